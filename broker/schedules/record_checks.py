"""Checks the record of a schedule against its topic's rules, when it is scheduled and again when it is due."""

from collections.abc import Sequence
from typing import Final

from archive.schedules import Schedule
from broker.node_context import NodeContext
from broker.schedules.records import delivered_record
from broker.schedules.timing import Occurrence
from broker.schemas.client import SchemaClient
from broker.schemas.validation import check_at_leader
from broker.steps import collect
from logstore.append_rules import check_append
from logstore.log_config import LogConfig
from metadata.image import Topic
from metadata.topic_configs import size_limit_advice
from wire.errors import ErrorCode, InvalidRecord, InvalidRecordsError, RefusedError
from wire.record_batch import RecordBatch, build_batch

REQUEST_BYTES_MAX: Final = 4 << 20
"""The most bytes of records in one request, and so in one schedule. They must fit into one batch of the internal
topic."""
FRAME_BYTES: Final = 200
"""An upper bound for the bytes of a batch's header, a record's lengths, and the headers that a delivery adds."""
HEADER_FRAME_BYTES: Final = 8


def batch_bytes_of(schedule: Schedule) -> int:
    """Return an upper bound for the size of a batch that has only this schedule's record."""
    names_bytes = sum(len(name.encode()) - len(name) + HEADER_FRAME_BYTES for name, _ in schedule.headers)
    return FRAME_BYTES + len(schedule.schedule_id.encode()) + schedule.size_bytes + names_bytes


def batch_bytes_max(node: NodeContext, topic: Topic) -> int:
    return _log_config(node, topic).max_message_bytes


def check_size(schedule: Schedule, limit_bytes: int, advice: str = "raise that setting") -> None:
    if batch_bytes_of(schedule) > limit_bytes:
        reason = (
            f"the record is above max.message.bytes={limit_bytes} of its topic, with its id and {FRAME_BYTES} bytes "
            f"for the headers of its delivery: {advice}, or schedule a smaller record"
        )
        raise RefusedError(ErrorCode.MESSAGE_TOO_LARGE, reason)


async def check_records(node: NodeContext, schemas: SchemaClient, topic: Topic, schedules: Sequence[Schedule]) -> None:
    """Raise RefusedError if the topic would refuse one of these records now: for its size, its key or its schema."""
    config = _log_config(node, topic)
    now_ms = node.clock.wall_ms()

    too_large = list[InvalidRecord]()

    def batch_of(index: int, schedule: Schedule) -> bytearray:
        try:
            check_size(schedule, config.max_message_bytes, size_limit_advice(topic.name, batch_bytes_of(schedule)))
        except RefusedError as refused:
            too_large.append(InvalidRecord(index, refused.message))
        return build_batch([delivered_record(schedule, Occurrence(now_ms, 0, None), now_ms)])

    batches = bytearray().join(await collect(map(batch_of, range(len(schedules)), schedules)))
    if too_large:
        raise InvalidRecordsError(ErrorCode.MESSAGE_TOO_LARGE, too_large[0].message, too_large)
    checked = await check_at_leader(schemas, topic, batches, config, now_ms=now_ms)
    if (fault := (checked or check_append(batches, config, now_ms=now_ms)).fault) is not None:
        raise fault


def naming_too_large(refused: RefusedError, batch: bytearray, config: LogConfig) -> RefusedError:
    """Return a leader's refusal of a batch of due records, with the records that are too large even alone.

    The coordinator has checked the sizes, but its node's file may have another default than the leader's.
    """
    if refused.code is not ErrorCode.MESSAGE_TOO_LARGE:
        return refused
    reason = f"the record is above max.message.bytes={config.max_message_bytes} of its topic's leader"
    too_large = [
        InvalidRecord(index, reason)
        for index, record in enumerate(RecordBatch(batch, 0).records())
        if len(build_batch([(record.key, record.value, record.headers, 0)])) > config.max_message_bytes
    ]
    return InvalidRecordsError(refused.code, reason, too_large) if too_large else refused


def _log_config(node: NodeContext, topic: Topic) -> LogConfig:
    return LogConfig.from_topic_configs({**node.topic_defaults, **topic.configs})
