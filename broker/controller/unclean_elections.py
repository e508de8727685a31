"""Holds unclean elections: asks the running replicas for their logs, and elects the replica with the best log (L2).

The metadata does not say how long a replica's log is. So the node that takes the request asks the replicas' nodes, and
names the leader to the controller. The logs don't change meanwhile, because a partition without a leader takes no
records. The controller still refuses the election if a replica with all committed records can lead.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final, NamedTuple
from uuid import UUID

from msgspec import structs

from broker.event_log import logger
from broker.node_context import NodeContext
from broker.peer_questions import ListLogs, ask
from broker.steps import gather
from kraft.errors import QuorumError
from metadata.answers import AdminAnswer, PartitionRefusal, PartitionsChanged
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.deciding.named_partitions import find_partition
from metadata.deciding.recovery_plan import LogEnd, NodeLogs, log_rank, without_unfinished_copies
from metadata.image import Image, Partition, Topic
from metadata.requests import AdminRequest, ElectLeadersRequest, PartitionName
from wire.errors import ErrorCode, RefusedError

LIST_TIMEOUT_S: Final = 3.0
NO_LEADER: Final = -1

Ask = Callable[[AdminRequest], Awaitable[AdminAnswer]]


class Choice(NamedTuple):
    """The leader that an unclean election gives to a partition, and what is known of the replicas' logs."""

    leader: int
    logs: Mapping[int, LogEnd | None]
    """The log of each replica that has answered, by broker id. It is None if the broker has no usable log."""
    silent_ids: tuple[int, ...]
    """The replicas that are in service, but have not answered."""
    absent_ids: tuple[int, ...]
    """The replicas that are not in service."""

    def end_offset_of(self, broker_id: int) -> int | None:
        """Return where a replica's log ends, or None if the replica has not answered."""
        if broker_id not in self.logs:
            return None
        return 0 if (log := self.logs[broker_id]) is None else log.end_offset

    def describe_loss(self) -> str:
        """Return sentences for an operator that say which records the election gives up."""
        if (end_offset := self.end_offset_of(self.leader)) is None:
            return f"Broker {self.leader} does not respond, so it is not known which records are lost."
        sentences = [f"Any records from offset {end_offset} on are lost."]
        for broker_id, log in sorted(self.logs.items(), key=lambda entry: entry[0] != self.leader):
            if log is None or not log.end_offset:
                sentences.append(f"Broker {broker_id} has no records.")
                continue
            text = f"Broker {broker_id}'s log {'' if log.is_intact else 'is damaged and '}ends at {log.end_offset}"
            sentences.append(f"{text}, and it sets the rest aside." if log.end_offset > end_offset else f"{text}.")
            if broker_id == self.leader and not log.is_intact:
                sentences.append("It serves only its intact records, and refuses writes until it is repaired.")
        sentences += [
            f"Broker {broker_id} does not respond. If it returns with more records, it sets them aside."
            for broker_id in sorted((*self.silent_ids, *self.absent_ids))
        ]
        return " ".join(sentences)


async def choose_leaders(
    node: NodeContext, partitions: Iterable[PartitionName], *, leader: int | None = None
) -> dict[PartitionName, Choice]:
    """Ask the replicas for their logs, and return the choice for each partition that has no leader but can get one.

    `leader` is the broker that the operator has named, or None to choose the best log.
    """
    image = node.image
    states = dict[PartitionName, tuple[UUID, Partition]]()
    for name in partitions:
        with suppress(RefusedError):  # the controller refuses an unknown partition
            topic, state = find_partition(image, name)
            if _can_elect(image, topic, name.partition) and leader in (None, *_in_service(image, state)):
                states[name] = topic.topic_id, state
    broker_ids = sorted({broker_id for _, state in states.values() for broker_id in _in_service(image, state)})
    listed = await list_logs(node, broker_ids)
    choices = {}
    for name, (topic_id, state) in states.items():
        running = _in_service(image, state)
        logs = {
            broker_id: listed[broker_id].get((topic_id, name.partition)) for broker_id in running if broker_id in listed
        }
        ranked = without_unfinished_copies(logs)
        # Among equal logs the last leader comes first, and then the order of the replicas decides.
        best = max(
            running,
            key=lambda broker_id: (
                broker_id in logs,
                log_rank(ranked.get(broker_id)),
                broker_id == state.last_known_leader,
            ),
        )
        choices[name] = Choice(
            leader=best if leader is None else leader,
            logs=logs,
            silent_ids=tuple(broker_id for broker_id in running if broker_id not in logs),
            absent_ids=tuple(broker_id for broker_id in state.replicas if broker_id not in running),
        )
    return choices


def lacks_answers(choice: Choice) -> bool:
    """Whether a replica in service has not answered, so that a better log than the chosen one may be running."""
    return bool(choice.silent_ids) and len(choice.logs) + len(choice.silent_ids) > 1


def unanswered_refusal(name: PartitionName, choice: Choice) -> PartitionRefusal:
    """Return the refusal for a partition whose choice `lacks_answers`."""
    message = (
        f"broker {choice.silent_ids[0]} is online but does not say how long its log is, so no leader was elected: "
        "try again, stop that broker, or name the leader"
    )
    return _refusal(name, RefusedError(ErrorCode.REQUEST_TIMED_OUT, message))


async def elect_uncleanly(
    node: NodeContext, send: Ask, request: ElectLeadersRequest
) -> tuple[PartitionsChanged, dict[PartitionName, Choice]]:
    """Hold an operator's unclean election. Return the controller's answer, and the choices.

    `send` sends a request to the controller. Raise its errors.
    """
    names = request.partitions or tuple(islice(_partitions_to_elect(node.image), MAX_CHANGES_PER_COMMAND))
    choices = await choose_leaders(node, names, leader=request.leader)
    unanswered = {name: choice for name, choice in choices.items() if request.leader is None and lacks_answers(choice)}
    # The controller says why a partition without a choice gets no leader. It gets NO_LEADER for such a partition,
    # because with None it would choose blindly if its image is newer than this node's.
    unchosen = NO_LEADER if request.leader is None else request.leader
    leaders = {name: choices[name].leader if name in choices else unchosen for name in names if name not in unanswered}
    answer = await send_elections(node, send, leaders, choices)
    refusals = (*answer.refusals, *(unanswered_refusal(name, choice) for name, choice in unanswered.items()))
    return structs.replace(answer, refusals=refusals), choices


async def send_elections(
    node: NodeContext, send: Ask, leaders: Mapping[PartitionName, int], choices: Mapping[PartitionName, Choice]
) -> PartitionsChanged:
    """Have the controller elect these leaders, log what each election gives up, and return the joined answers."""
    by_leader: defaultdict[int, list[PartitionName]] = defaultdict(list)
    for name, leader in leaders.items():
        by_leader[leader].append(name)
    changed = 0
    refusals = list[PartitionRefusal]()
    for leader, names in by_leader.items():
        try:
            answer = await send(ElectLeadersRequest(partitions=tuple(names), election="UNCLEAN", leader=leader))
        except RefusedError as refused:
            if not changed:
                raise
            refusals += [_refusal(name, refused) for name in names]  # an error would say that nothing has changed
            continue
        assert isinstance(answer, PartitionsChanged), answer
        changed += answer.changed
        refusals += answer.refusals
        _log_losses(node.image, {name: choices[name] for name in names if name in choices}, answer.refusals)
    return PartitionsChanged(index=node.image.applied_index, changed=changed, refusals=tuple(refusals))


def _log_losses(image: Image, choices: Mapping[PartitionName, Choice], refusals: Sequence[PartitionRefusal]) -> None:
    refused = {(refusal.topic_id, refusal.partition) for refusal in refusals}
    for name, choice in choices.items():
        if (image.topic_ids.get(name.name or ""), name.partition) not in refused:
            log = f"{name.name}-{name.partition}"
            logger().warning("leader elected uncleanly", log=log, leader=choice.leader, loss=choice.describe_loss())


async def list_logs(node: NodeContext, broker_ids: Sequence[int]) -> dict[int, dict[tuple[UUID, int], LogEnd]]:
    """Ask these brokers for their logs, and return the answers that come in time, by broker id."""
    answers = await gather(_list_logs(node, broker_id) for broker_id in broker_ids)
    return {broker_id: logs for broker_id, logs in zip(broker_ids, answers, strict=True) if logs is not None}


async def _list_logs(node: NodeContext, broker_id: int) -> dict[tuple[UUID, int], LogEnd] | None:
    try:
        answer = await ask(node.quorum, broker_id, ListLogs(), NodeLogs, timeout_s=LIST_TIMEOUT_S)
    except (QuorumError, RefusedError):
        return None
    return {(log.topic_id, log.partition): log for log in answer.logs}


def _partitions_to_elect(image: Image) -> Iterator[PartitionName]:
    for topic in image.topics.values():
        for index in range(len(topic.partitions)):
            if _can_elect(image, topic, index):
                yield PartitionName(name=topic.name, partition=index)


def _can_elect(image: Image, topic: Topic, index: int) -> bool:
    """Whether the partition has no leader, and has replicas in service of which none has all committed records."""
    state = topic.partitions[index]
    if image.leader_of(topic, index) is not None or not (running := _in_service(image, state)):
        return False
    return {*state.in_sync_replicas, *state.eligible_leader_replicas}.isdisjoint(running)


def _in_service(image: Image, state: Partition) -> list[int]:
    return [
        broker_id for broker_id in state.replicas if broker_id in image.brokers and image.brokers[broker_id].in_service
    ]


def _refusal(name: PartitionName, error: RefusedError) -> PartitionRefusal:
    return PartitionRefusal(
        topic_id=name.topic_id, partition=name.partition, code=error.code, message=error.message, name=name.name
    )
