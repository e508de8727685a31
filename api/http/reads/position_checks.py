"""`POST .../positions:check`: tells a reader without a group whether its offsets still mean the same records (S17).

Three things give an offset to another record. A topic that is recreated or restored has another id. A log loss has a
leader epoch, as for the commits of groups (G4). A cluster that is started from copies of all its directories knows of
neither, so the reader also names its last record, which the log must still have.
"""

from typing import Annotated, Final

from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import READ_TOPIC
from api.http.access.quotas import READS, ClientQuota
from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer
from api.http.protocol.errors import DAMAGED, OFFSET_OUT_OF_RANGE, OTHER_HISTORY, RETRIABLE, ApiError
from api.http.protocol.fields import OffsetField, PartitionField
from api.http.reads.answer_records import AnswerRecords
from api.http.reads.isolation import READ_COMMITTED
from api.http.reads.leader_reads import FetchQuery, fetch_batches
from api.http.reads.many_partitions import AT_ONCE
from api.http.routing.consequences import NO_CONSEQUENCES
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import TOPIC
from api.http.routing.paths import check_partition, loss_mark
from api.http.routing.route import SecondCopy
from broker.groups.log_loss_watch import ask_for_loss_offsets
from broker.groups.log_losses import LogLoss
from broker.steps import gather
from metadata.bounds import MAX_PARTITIONS_PER_TOPIC
from metadata.image import Topic
from metadata.integers import MAX_INT32
from wire.identifiers import uuid_to_text

ADVICE: Final = "so the position does not apply any more: read the topic from its start, or from a time"


class LastRecord(Struct, forbid_unknown_fields=True):
    offset: OffsetField
    timestamp: int
    """The record's time, in milliseconds since the epoch."""


class PartitionPosition(Struct, forbid_unknown_fields=True):
    partition_id: PartitionField
    offset: OffsetField
    """The next offset to read."""
    leader_epoch: Annotated[int, Meta(ge=0, le=MAX_INT32)] = 0
    """The leader epoch from the reader's previous check, or 0 if no read has had the header `Loss-Mark` yet."""
    last_record: LastRecord | None = None
    """The last record that was read. If the log still has its offset, it must have the same timestamp."""


class PositionCheck(Struct, forbid_unknown_fields=True):
    topic_id: Annotated[str, Meta(max_length=22)] | None = None
    """The header `Topic-Id` of the reads."""
    loss_mark: Annotated[int, Meta(ge=0)] = 0
    """The highest header `Loss-Mark` of the reads. A node that does not know these losses yet responds with 503."""
    partitions: Annotated[list[PartitionPosition], Meta(max_length=MAX_PARTITIONS_PER_TOPIC)] = []


class CheckedPosition(Answer):
    loss_mark: int
    """The position needs another check when a read has a higher header `Loss-Mark`."""
    leader_epochs: list[int]
    """The present leader epoch of each of the topic's partitions, for the next check."""


@route(
    "POST",
    TOPIC + "/positions:check",
    "checkKraftPosition",
    needs=READ_TOPIC,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    example={"partitions": [{"partition_id": 0, "offset": 0}]},
    errors={409: "the position does not apply to the topic any more"},
    quota=READS,
)
async def post_position_check(
    request: web.Request, context: Context, topic: Topic, body: PositionCheck
) -> CheckedPosition:
    """Check that stored offsets still mean the same records, after a possible restore, recreation or log loss."""
    if body.topic_id not in (None, uuid_to_text(topic.topic_id)):
        cause = f"topic {topic.name} was recreated or restored, or the position is from another topic or cluster"
        raise _other_history(cause)
    if loss_mark(topic) < body.loss_mark:
        raise ApiError(503, RETRIABLE, f"this node does not know the latest log loss of topic {topic.name} yet: retry")
    positions = {check_partition(topic, position.partition_id): position for position in body.partitions}
    await _check_losses(context, topic, positions)
    quota = ClientQuota(context.node.quota_usage, client_rights().identity, request)
    lasts = [(index, position.last_record) for index, position in positions.items() if position.last_record is not None]
    for start in range(0, len(lasts), AT_ONCE):
        sizes = await gather(_check_last_record(context, topic, *last) for last in lasts[start : start + AT_ONCE])
        quota.charge_read(sum(sizes))
    epochs = [partition.leader_epoch for partition in topic.partitions]
    return CheckedPosition(loss_mark=loss_mark(topic), leader_epochs=epochs)


def _other_history(reason: str, **details: int) -> ApiError:
    return ApiError(409, OTHER_HISTORY, f"{reason}, {ADVICE}", details={"reason": reason, **details})


async def _check_losses(context: Context, topic: Topic, positions: dict[int, PartitionPosition]) -> None:
    """Raise ApiError (409) if a position lies beyond the first log loss after its leader epoch."""
    losses = []
    for index, position in positions.items():
        later = [epoch for epoch in topic.loss_epochs_of(index) if epoch > position.leader_epoch]
        if later and position.offset:
            losses.append(LogLoss(topic.topic_id, index, later[0]))
    loss_offsets = await ask_for_loss_offsets(context.node.image, context.node.calls, losses)
    for loss in losses:
        name = f"{topic.name}-{loss.partition}"
        offset = positions[loss.partition].offset
        if loss not in loss_offsets:
            raise ApiError(503, RETRIABLE, f"the leader of {name} has not said which records its log has lost: retry")
        if offset > (first_lost := max(0, loss_offsets[loss])):
            cause = f"{name} has lost its records from offset {first_lost} on, after they were read up to {offset}"
            raise _other_history(cause, partition_id=loss.partition, next_offset=first_lost)


async def _check_last_record(context: Context, topic: Topic, partition: int, last: LastRecord) -> int:
    """Raise ApiError (409) if the log has another record at that offset, or ends before it. Return the bytes read."""
    name = f"{topic.name}-{partition}"
    cause = f"{name} no longer has the record that was read at offset {last.offset}, as after a start from an old copy"
    replaced = _other_history(cause, partition_id=partition)
    wanted = FetchQuery(last.offset, None, 1, 1, 0, READ_COMMITTED, 1)
    try:
        batches = await fetch_batches(context, topic, partition, wanted, may_forward=True)
        taken = AnswerRecords(context.in_flight, max_records=1, max_bytes=1)
        records, _ = await taken.take_columns(batches, topic.name)
    except ApiError as error:
        if error.error_code == OFFSET_OUT_OF_RANGE and last.offset >= error.details["earliest_offset"]:
            raise replaced from None
        if error.error_code in (OFFSET_OUT_OF_RANGE, DAMAGED):  # neither retention nor damage changes an offset
            return 0
        raise
    if batches.log_end_offset <= last.offset:
        raise replaced
    if batches.end_offset <= last.offset:
        raise ApiError(503, RETRIABLE, f"offset {last.offset} of {name} is not known to be committed yet: retry")
    # Compaction may have removed the record, and the read then begins with a later one.
    if records and records.first_offset == last.offset and records.timestamps[0] != last.timestamp:
        raise replaced
    return len(batches.data)
