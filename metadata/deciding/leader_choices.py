"""Turns an operator's request to elect leaders into a command (pure, ElectLeaders, KIP-460).

An election is refused in these cases:

- The new leader is not in service, or it is not in sync and the election is not unclean. An eligible replica may
  replace a leader that its followers do not reach (L7).
- The election is unclean, but the partition has a leader or can elect one without a loss of records (L2).
- The new leader has a greater impairment than the current leader (`fitness.py`), such as a full disk. It would only
  hand the partition back.
"""

from collections.abc import Iterator
from typing import Final

from msgspec import structs

from metadata.answers import PartitionRefusal, PartitionsChanged
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.commands import ChangePartitions, PartitionChange
from metadata.deciding.decision_context import DecisionContext
from metadata.deciding.elections import change_leader, eligible_after, first_with_space, last_resort
from metadata.deciding.fitness import Impairment
from metadata.deciding.leader_balance import may_take_over
from metadata.deciding.named_partitions import collect_changes, find_partition
from metadata.image import Image, Partition, Topic
from metadata.requests import ElectLeadersRequest, PartitionName
from wire.errors import ErrorCode, RefusedError

OBJECTIONS: Final = {
    Impairment.FULL_DISK: "has a full disk and would refuse writes: free space there first",
    Impairment.UNREACHED: "is not reached by the other replicas, which could not copy its records: see `kraft status`",
    Impairment.BLOCKED_LINKS: (
        "has failing links to other brokers and would hand the partition back: see `kraft status`"
    ),
    Impairment.SLOW_DISK: "has a slow disk and would delay clients: see `kraft status`",
    Impairment.FAILING_DISK: "has a disk that keeps damaging records: replace it first, see `kraft status`",
    Impairment.WRONG_CLOCK: "has a wrong clock and would hand the partition back: set its clock first",
}


def elect_leaders(request: ElectLeadersRequest, context: DecisionContext) -> ChangePartitions | PartitionsChanged:
    """Return the command for the elections, or the answer if no leader changes.

    Raises RefusedError(INVALID_REQUEST).
    """
    if request.partitions is None:
        if request.election == "DESIGNATED" or request.leader is not None:
            raise RefusedError(
                ErrorCode.INVALID_REQUEST, "partitions is missing: name the partitions for this leader or election"
            )
        return _answer(request, list(_changes_for_all(request, context)), [], context)
    changes, refusals = collect_changes(
        context.image, request.partitions, lambda requested: _change(request, requested, context)
    )
    return _answer(request, changes, refusals, context)


def partitions_with_new_leader(before: Image, after: Image) -> Iterator[tuple[Topic, int]]:
    """The partitions, as (topic, index), that have another leader in `after` than in `before`."""
    for topic_id, topic in after.topics.items():
        old = before.topics.get(topic_id)
        if old is None or old is topic:
            continue
        for index, (was, is_now) in enumerate(zip(old.partitions, topic.partitions, strict=False)):
            if is_now.leader not in (-1, was.leader):
                yield topic, index


def _answer(
    request: ElectLeadersRequest,
    changes: list[PartitionChange],
    refusals: list[PartitionRefusal],
    context: DecisionContext,
) -> ChangePartitions | PartitionsChanged:
    if not changes:
        return PartitionsChanged(index=context.image.applied_index, changed=0, refusals=tuple(refusals))
    return ChangePartitions(
        cause=f"an operator's {request.election.lower()} election", changes=tuple(changes), refused=tuple(refusals)
    )


def _changes_for_all(request: ElectLeadersRequest, context: DecisionContext) -> Iterator[PartitionChange]:
    """Yield the elections of all partitions that allow one, as many as fit into one command."""
    left = MAX_CHANGES_PER_COMMAND
    for topic in context.image.topics.values():
        for index, partition in enumerate(topic.partitions):
            try:
                leader = _choose_leader(request, topic, index, partition, context)
            except RefusedError:
                continue
            if left == 0:
                return
            left -= 1
            yield _leader_change(request, topic, index, leader, context)


def _change(request: ElectLeadersRequest, requested: PartitionName, context: DecisionContext) -> PartitionChange:
    topic, partition = find_partition(context.image, requested)
    leader = _choose_leader(request, topic, requested.partition, partition, context)
    return _leader_change(request, topic, requested.partition, leader, context)


def _leader_change(
    request: ElectLeadersRequest, topic: Topic, index: int, leader: int, context: DecisionContext
) -> PartitionChange:
    partition = topic.partitions[index]
    unclean = request.election == "UNCLEAN"
    brokers = context.image.brokers
    if unclean or leader in partition.in_sync_replicas:
        return change_leader(topic.topic_id, index, partition, leader, brokers, unclean=unclean)
    # An eligible replica joins the in-sync replicas as their leader. The former leader stays in sync, so that writes go
    # on as soon as it fetches.
    in_sync = tuple(r for r in partition.replicas if r == leader or r in partition.in_sync_replicas)
    joined = structs.replace(partition, in_sync_replicas=in_sync)
    return structs.replace(
        change_leader(topic.topic_id, index, joined, leader, brokers, unclean=False),
        eligible_leader_replicas=eligible_after(partition, in_sync, brokers, context.rules_of(topic)),
        joining_broker_epochs=((leader, brokers[leader].epoch),),
    )


def _choose_leader(
    request: ElectLeadersRequest, topic: Topic, index: int, partition: Partition, context: DecisionContext
) -> int:
    match request.election:
        case "PREFERRED":
            return _preferred_leader(topic, partition, context)
        case "DESIGNATED":
            return _designated_leader(topic, index, request.leader, context)
        case "UNCLEAN":
            if context.image.leader_of(topic, index) is not None:
                raise RefusedError(ErrorCode.ELECTION_NOT_NEEDED, f"broker {partition.leader} leads already")
            return _unclean_leader(partition, request.leader, context)


def _preferred_leader(topic: Topic, partition: Partition, context: DecisionContext) -> int:
    first = partition.replicas[0]
    if partition.leader == first:
        raise RefusedError(ErrorCode.ELECTION_NOT_NEEDED, f"the preferred replica {first} leads already")
    if first not in context.usable_brokers or not may_take_over(partition, first):
        raise RefusedError(
            ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
            f"the preferred replica {first} is not online and in sync; in sync are {list(partition.in_sync_replicas)}",
        )
    _check_fitness(topic, partition, first, context, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)
    return first


def _check_fitness(topic: Topic, partition: Partition, leader: int, context: DecisionContext, code: ErrorCode) -> None:
    """Raise RefusedError with `code` if the new `leader` is so unfit that it would hand the partition back."""
    if impairment := context.fitness.objection(leader, partition, _needed_count(topic, partition, context)):
        raise RefusedError(code, f"broker {leader} {OBJECTIONS[impairment]}")


def _needed_count(topic: Topic, partition: Partition, context: DecisionContext) -> int:
    return partition.in_sync_replicas_needed(context.rules_of(topic).min_in_sync_replicas)


def _designated_leader(topic: Topic, index: int, leader: int | None, context: DecisionContext) -> int:
    partition = topic.partitions[index]
    candidates = context.fitness.candidates(partition, _needed_count(topic, partition, context))
    able = [r for r in partition.replicas if r in context.usable_brokers and r in candidates and partition.leader != -1]
    if leader is None:
        if not able:
            raise RefusedError(
                ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
                f"no other replica than the leader {partition.leader} is online and in sync",
            )
        leader = first_with_space(able, context.passed_over)
    if leader == partition.leader:
        raise RefusedError(ErrorCode.ELECTION_NOT_NEEDED, f"broker {leader} leads already")
    if leader not in partition.replicas:
        raise RefusedError(
            ErrorCode.INVALID_REQUEST, f"broker {leader} is no replica: the replicas are {list(partition.replicas)}"
        )
    if leader not in able:
        raise RefusedError(
            ErrorCode.INELIGIBLE_REPLICA,
            f"broker {leader} is not online and in sync: it could lack acknowledged records; choose one of {able}",
        )
    # Readers wait at a leader's gap, so it is as bad as a failing disk.
    has_gap = partition.leader in context.fitness.gap_ids(topic.topic_id, index)
    objection = context.fitness.objection(leader, partition, _needed_count(topic, partition, context))
    if not (has_gap and objection <= Impairment.FAILING_DISK):
        _check_fitness(topic, partition, leader, context, ErrorCode.INELIGIBLE_REPLICA)
    return leader


def _unclean_leader(partition: Partition, leader: int | None, context: DecisionContext) -> int:
    clean = {*partition.in_sync_replicas, *partition.eligible_leader_replicas}
    if awaited := sorted(clean.intersection(context.usable_brokers)):
        raise RefusedError(
            ErrorCode.ELECTION_NOT_NEEDED,
            f"brokers {awaited} are online and hold all records: one of them is about to be elected",
        )
    there = [r for r in partition.replicas if r in context.usable_brokers]
    chosen = last_resort(partition, there) if leader is None else leader
    if chosen not in there:
        raise RefusedError(
            ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
            f"of the replicas {list(partition.replicas)} only {there} are online"
            if there
            else f"none of the replicas {list(partition.replicas)} is online: start one",
        )
    return chosen
