"""The route `POST .../partitions/{partition_id}/replicas:repair`, which repairs damage or accepts its loss (S18)."""

from collections.abc import AsyncIterator
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import ALTER_CLUSTER
from api.http.protocol.answers import Answer
from api.http.protocol.errors import EXISTS, ApiError
from api.http.routing.consequences import (
    Consequence,
    ProposedRequest,
    loss_now,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import PARTITION
from api.http.routing.route import SecondCopy
from broker.access.changes import audited
from broker.repair.loss_calls import AcceptedLoss, LossKind, RepairPartition, Survey
from metadata.image import Topic
from metadata.integers import MAX_INT32, MAX_INT64
from wire.errors import NEEDS_OPERATOR, RefusedError

_Number = Annotated[int, Meta(ge=0, le=MAX_INT64)]


class LossAcceptance(Struct, forbid_unknown_fields=True):
    partition_epoch: _Number
    offset: _Number
    next_offset: _Number
    kind: LossKind = "batches"


class PartitionRepair(Struct, forbid_unknown_fields=True):
    accept_loss: LossAcceptance | None = None
    """Gives up the `loss` of an earlier response for good. It is refused if the replicas have changed since."""
    lost_node_ids: Annotated[list[Annotated[int, Meta(ge=0, le=MAX_INT32)]], Meta(max_length=100)] = []
    """Nodes that are gone for good, so that their replicas need not respond."""


class GuessedTransaction(Answer):
    producer_id: int
    first_offset: int
    is_aborted: bool
    """Whether its records up to the loss will count as aborted. Otherwise its producer's next marker decides."""


class DamagedOffsets(Answer):
    offset: int
    next_offset: int


class ReplicaEnd(Answer):
    broker_id: int
    intact_end_offset: int
    """The offset after the log's intact part, which may have damaged batches inside."""
    end_offset: int


class LostBatches(Answer):
    partition_epoch: int
    offset: int
    next_offset: int
    """The offset after the last lost one."""
    may_revive_values: bool
    """Whether the topic is compacted, so that older values of the lost records' keys may count again."""
    transactions: list[GuessedTransaction]
    """The transactions whose end may be among the lost batches."""
    kind: LossKind | UnsetType = UNSET
    """What an acceptance does. `batches`, which is the default, gives these offsets up.

    `version` fills them with another replica's compacted version. `end` gives up all records from `offset` on.
    """
    source_replica_ids: list[int] | UnsetType = UNSET
    """The replica whose log is kept (`end`), or those with a usable (`version`) or an unusable (`batches`) version."""
    ignored_replica_ids: list[int] | UnsetType = UNSET
    """The replicas on `lost_node_ids` that have not responded. Giving up `batches` removes them from the partition."""
    further_damage: list[DamagedOffsets] | UnsetType = UNSET
    """The first further ranges that stay damaged, and need an acceptance of their own."""
    replica_ends: list[ReplicaEnd] | UnsetType = UNSET
    """Where the replicas' logs end, if `kind` is `end`."""


class PartitionRepairData(Answer):
    topic_name: str
    partition_id: int
    state: Literal["intact", "copying", "lost", "running"]
    """`intact`: no replica knows of damage. `copying`: the leader is intact, and damaged followers will copy it.

    `lost`: no replica can repair `loss`. Repeat the request while the state is `running`.
    """
    damaged_replica_ids: list[int]
    loss: LostBatches | None
    """The first damaged offsets that no replica can repair."""


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    topic = await proposed.topic()
    name = f"{topic.name}-{proposed.partition(topic)}"
    if (loss := (await proposed.body(PartitionRepair)).accept_loss) is not None:
        yield loss_now(f"The damaged records of {name} from offset {loss.offset} on are given up for good.")


@route(
    "POST",
    PARTITION + "/replicas:repair",
    "repairReplicas",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences,
    body_is_optional=True,
    example={},
    errors={409: "a replica does not respond or may still repair the damage, or the replicas have changed"},
)
async def post_repair(context: Context, topic: Topic, partition: int, body: PartitionRepair) -> PartitionRepairData:
    """Repair the known damage of a partition now, and show or accept what is lost."""
    node = context.node
    name = f"{topic.name}-{partition}"
    wanted = body.accept_loss
    leader = node.image.leader_of(topic, partition)
    accepted = None if wanted is None else AcceptedLoss(wanted.partition_epoch, wanted.offset, wanted.next_offset)
    kind: LossKind = "batches" if wanted is None else wanted.kind
    call = RepairPartition(topic.topic_id, partition, accepted, kind, tuple(body.lost_node_ids))
    change: dict[str, object] = {"change": "accept a loss", "partition": name, "kind": kind}
    try:
        with audited(change | {"offsets": (accepted.offset, accepted.next_offset)} if accepted else None):
            survey = await node.calls.call(node.broker_id if leader is None else leader.broker_id, call)
    except RefusedError as refused:
        if refused.code is NEEDS_OPERATOR:
            raise ApiError(409, EXISTS, refused.message) from None
        raise
    loss = None if survey is None else _loss_of(survey)
    damaged_ids = [] if survey is None else list(survey.damaged_ids)
    state: Literal["intact", "copying", "lost", "running"]
    if survey is None:
        state = "running"
    elif loss:
        state = "lost"
    elif damaged_ids:
        state = "copying"
    else:
        state = "intact"
    return PartitionRepairData(
        topic_name=topic.name,
        partition_id=partition,
        state=state,
        damaged_replica_ids=damaged_ids,
        loss=loss,
    )


def _loss_of(survey: Survey) -> LostBatches | None:
    if survey.loss is None:
        return None
    return LostBatches(
        partition_epoch=survey.partition_epoch,
        offset=survey.loss.offset,
        next_offset=survey.loss.next_offset,
        may_revive_values=survey.may_revive_values,
        transactions=[GuessedTransaction(**guess._asdict()) for guess in survey.loss.guesses],
        kind=survey.kind,
        source_replica_ids=list(survey.source_ids),
        ignored_replica_ids=list(survey.ignored_ids),
        further_damage=[DamagedOffsets(offset=first, next_offset=end) for first, end in survey.later_gaps],
        replica_ends=[
            ReplicaEnd(
                broker_id=extent.broker_id, intact_end_offset=extent.intact_end_offset, end_offset=extent.end_offset
            )
            for extent in survey.extents
        ],
    )
