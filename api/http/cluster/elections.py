"""The route `POST /partitions:elect-leaders`, which elects leaders at an operator's request (KIP-460).

An unclean election may lose acknowledged records, so it is refused unless the request accepts that loss. It elects the
running replica with the best log, and the answer says what is given up. A partition that already has the wanted leader
counts as a success.
"""

from collections.abc import AsyncIterator
from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, structs

from api.http.access.needs import ALTER_CLUSTER
from api.http.cluster.partition_outcomes import (
    PARTITIONS_MAX,
    NamedPartition,
    PartitionFailure,
    check_no_duplicates,
    failures_of,
)
from api.http.protocol.answers import Answer
from api.http.protocol.errors import bad_request
from api.http.routing.consequences import (
    Consequence,
    ProposedRequest,
    loss_now,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import SecondCopy
from broker.controller.partition_admin import change_partitions, elect_all
from broker.controller.unclean_elections import (
    Choice,
    choose_leaders,
    elect_uncleanly,
    lacks_answers,
    unanswered_refusal,
)
from metadata.answers import AdminAnswer
from metadata.integers import MAX_INT32
from metadata.requests import ElectLeadersRequest, PartitionName
from metadata.retention_changes import counted
from wire.errors import ErrorCode

LOSSES_SHOWN_MAX: Final = 20


class Election(Struct, forbid_unknown_fields=True):
    election: Literal["PREFERRED", "UNCLEAN", "DESIGNATED"] = "PREFERRED"
    partitions: Annotated[list[NamedPartition], Meta(min_length=1, max_length=PARTITIONS_MAX)] | None = None
    """The partitions to elect leaders for.

    A PREFERRED election may omit it, and then covers all that need an election.
    """
    leader_id: Annotated[int, Meta(ge=0, le=MAX_INT32)] | None = None
    """The broker that is to become the leader. It is not allowed in a PREFERRED election."""
    accept_data_loss: bool = False
    """Must be true for an UNCLEAN election, which may lose acknowledged records."""
    dry_run: bool = False
    """Whether an UNCLEAN election only says which leaders it would elect, and which records would be lost."""


class ReplicaLogEnd(Answer):
    broker_id: int
    end_offset: int | None
    """The offset after the last record of the broker's log, or null if the broker does not respond."""


class ElectedLeader(Answer):
    topic_name: str
    partition_id: int
    leader_id: int | None
    changed: bool
    message: str | UnsetType = UNSET
    """Why the leader has not changed. Only present if `changed` is false."""
    loss: str | UnsetType = UNSET
    """Which records an UNCLEAN election loses, in sentences for an operator."""
    logs: list[ReplicaLogEnd] | UnsetType = UNSET
    """Where the log of each replica ended before an UNCLEAN election. Only present together with `loss`."""


class ElectionOutcomes(Answer):
    successes: list[ElectedLeader]
    failures: list[PartitionFailure]


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    """Yield which leader an unclean election would give to the first partitions, and what that would give up."""
    body = await proposed.body(Election)
    if body.election != "UNCLEAN" or body.dry_run or body.partitions is None:
        return
    yield loss_now("An unclean election loses the acknowledged records that the new leader lacks.", records=None)
    shown = body.partitions[:LOSSES_SHOWN_MAX]
    names = [PartitionName(name=partition.topic_name, partition=partition.partition_id) for partition in shown]
    planned = await _try_unclean(proposed.context, names, body.leader_id)
    for row in planned.successes:
        yield loss_now(f"{row.topic_name}-{row.partition_id}: broker {row.leader_id} would lead. {row.loss}")
    for refused in planned.failures:
        yield loss_now(f"{refused.topic_name}-{refused.partition_id}: {refused.message}", records=None)
    if more_count := len(body.partitions) - len(shown):
        yield loss_now(f"The losses of {counted(more_count, 'more partition')} are not counted.", records=None)


@route(
    "POST",
    CLUSTER + "/partitions:elect-leaders",
    "electKafkaLeaders",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences,
    body_is_optional=True,
    example={"partitions": [{"topic_name": "orders", "partition_id": 0}]},
    status=207,
)
async def post_elect_leaders(context: Context, body: Election) -> ElectionOutcomes:
    """Elect the leaders of partitions: by default their preferred leaders."""
    _check(body)
    if body.partitions is None:
        return await _elect_all_preferred(context)
    keys = [(partition.topic_name, partition.partition_id) for partition in body.partitions]
    check_no_duplicates(keys)

    names = [PartitionName(name=name, partition=index) for name, index in keys]
    if body.dry_run:
        return await _try_unclean(context, names, body.leader_id)
    choices: dict[PartitionName, Choice] = {}

    async def elect(partitions: tuple[PartitionName, ...]) -> AdminAnswer:
        election = ElectLeadersRequest(partitions=partitions, election=body.election, leader=body.leader_id)
        if body.election != "UNCLEAN":
            return await context.admin(election)
        answer, chosen = await elect_uncleanly(context.node, context.admin, election)
        choices.update(chosen)
        return answer

    refusals = await change_partitions(names, elect)
    not_needed = {key: r.message for key, r in refusals.items() if r.code is ErrorCode.ELECTION_NOT_NEEDED}
    failed = {key: refusal for key, refusal in refusals.items() if key not in not_needed}
    successes = [
        _result(context, *key, not_needed.get(key), None if key in not_needed else choices.get(name))
        for key, name in zip(keys, names, strict=True)
        if key not in failed
    ]
    failures = failures_of(context.node.image, failed)
    return ElectionOutcomes(successes=successes, failures=failures)


async def _try_unclean(context: Context, names: list[PartitionName], leader_id: int | None) -> ElectionOutcomes:
    """Return the leaders that an unclean election would choose. Leave out the partitions that would get none."""
    successes = []
    refusals = {}
    for name, choice in (await choose_leaders(context.node, names, leader=leader_id)).items():
        key = name.name or "", name.partition
        if leader_id is None and lacks_answers(choice):
            refusals[key] = unanswered_refusal(name, choice)
        else:
            successes.append(structs.replace(_result(context, *key, "a dry run", choice), leader_id=choice.leader))
    failures = failures_of(context.node.image, refusals)
    return ElectionOutcomes(successes=successes, failures=failures)


def _check(wanted: Election) -> None:
    if wanted.election != "UNCLEAN" and wanted.dry_run:
        raise bad_request(f"dry_run belongs to an UNCLEAN election, not to a {wanted.election} one: leave it out")
    if wanted.election == "UNCLEAN" and not (wanted.accept_data_loss or wanted.dry_run):
        raise bad_request("an UNCLEAN election may lose acknowledged records: add accept_data_loss=true to accept that")
    if wanted.election != "UNCLEAN" and wanted.accept_data_loss:
        raise bad_request(
            f"accept_data_loss belongs to an UNCLEAN election, not to a {wanted.election} one: leave it out"
        )
    if wanted.election == "PREFERRED" and wanted.leader_id is not None:
        raise bad_request(
            "leader_id belongs to a DESIGNATED or UNCLEAN election: the preferred leader is the first replica"
        )
    if wanted.election != "PREFERRED" and wanted.partitions is None:
        raise bad_request(f"partitions is missing: name the partitions for the {wanted.election} election")


async def _elect_all_preferred(context: Context) -> ElectionOutcomes:
    """Elect the first replica in each partition where it is in sync but does not lead.

    Return those that changed.
    """
    successes = [
        _result(context, topic.name, index, None)
        for topic, index in await elect_all(context.node, context.admin, "PREFERRED")
        if topic.partitions[index].leader == topic.partitions[index].replicas[0]
    ]
    return ElectionOutcomes(successes=successes, failures=[])


def _result(
    context: Context, topic_name: str, partition: int, unchanged_because: str | None, choice: Choice | None = None
) -> ElectedLeader:
    topic = context.node.image.topic(topic_name)
    state = None if topic is None else context.node.image.partition(topic.topic_id, partition)
    leader_id = None if state is None or state.leader < 0 else state.leader
    return ElectedLeader(
        topic_name=topic_name,
        partition_id=partition,
        leader_id=leader_id,
        changed=unchanged_because is None,
        message=UNSET if unchanged_because is None else unchanged_because,
        loss=UNSET if choice is None else choice.describe_loss(),
        logs=UNSET if choice is None else _log_ends(choice),
    )


def _log_ends(choice: Choice) -> list[ReplicaLogEnd]:
    broker_ids = sorted((*choice.logs, *choice.silent_ids, *choice.absent_ids))
    return [ReplicaLogEnd(broker_id=broker_id, end_offset=choice.end_offset_of(broker_id)) for broker_id in broker_ids]
