"""The records of the schedules' internal topic, and the record that a schedule writes to its own topic (pure).

A key is a byte for its kind, a topic id, and then a name. A value is a byte for its version, a time in six bytes, and
then MessagePack. The time stands in front so that a new coordinator can order the records without decoding them.

| kind | name | time | content |
|---|---|---|---|
| schedule | the digest of its id | when it is due | a `Schedule` |
| receipt | the digest of a request | when it expires | the request's answer |
| receipt of a deduplication id | the digest of a topic and a schedule's id | when it expires | see below |
| receipt of a moved job | the digest of a topic, a schedule's id and its former time | when it expires | its time |
| receipt of a cancelled job | the same, with the time in its reference | when it expires | nothing |
| intent | the number of a partition | the time of its batch | an `Intent` |

The receipt of a deduplication id has the schedule's time, and from metadata version 17 on a `Holder`. For a
reference that has the digest of its job's value, that digest is a further part of the last two receipts' names.
"""

import datetime as dt
from contextlib import suppress
from hashlib import blake2b
from typing import Final, NamedTuple, TypeVar
from uuid import UUID

from msgspec import DecodeError as MessagePackError
from msgspec import Struct, msgpack

from archive.schedules import Milliseconds, Schedule
from broker.coordination.effects import LogRecord
from broker.schedules.calls import Ticket
from broker.schedules.local_times import by_own_rules
from broker.schedules.timing import Occurrence
from wire.codec import DecodeError
from wire.record_batch import RecordFields

DIGEST_BYTES: Final = 16
TIME_BYTES: Final = 6
ENTRY: Final = b"e"
"""The kind of schedules and receipts. A receipt is an entry of the topic id `RECEIPTS`, which no topic has."""
INTENT: Final = b"i"
RECEIPTS: Final = UUID(int=0)
NAME_AT: Final = 1 + 16
_VERSION: Final = b"\x00"
_CONTENT_AT: Final = 1 + TIME_BYTES

ID_HEADER: Final = "__schedule.id"
DUE_HEADER: Final = "__schedule.due"
MISSED_HEADER: Final = "__schedule.missed"
_OWN_HEADERS: Final = frozenset({ID_HEADER, DUE_HEADER, MISSED_HEADER})

T = TypeVar("T")


class Intent(Struct, frozen=True, omit_defaults=True):
    """Says that one attempt may be made to append these schedules' records to a partition, as one batch."""

    topic_id: UUID
    partition: int
    ticket: Ticket
    occurrences: list[tuple[bytes, Occurrence]]
    """The digest of each schedule's id, and the time that its record stands for."""
    next_local_times: dict[bytes, dt.datetime] = {}
    """The local time of each `next_ms` of a cron line by digest, because a successor may have other time zone rules
    (metadata version 8)."""


class Holder(NamedTuple):
    """What tells a job from the others with its deduplication id."""

    due_ms: int
    value_digest: str | None


class _LastRun(Struct, gc=False):
    """The one field of a `Schedule` that `last_run_in` decodes."""

    last_run_ms: Milliseconds | None = None


def digest_of(*parts: str) -> bytes:
    """Return the digest by which a schedule or a request is known. It has a fixed size, unlike an id."""
    return blake2b(msgpack.encode(parts), digest_size=DIGEST_BYTES).digest()


def revision_of(schedule: Schedule) -> str:
    """Return a text that changes when a schedule gets another record or other times, but not when it repeats."""
    due_ms = None if schedule.timing.repeats else schedule.due_ms
    parts = schedule.timing, due_ms, schedule.partition, schedule.headers, schedule.key, schedule.value
    return blake2b(msgpack.encode(parts), digest_size=DIGEST_BYTES).hexdigest()


def deduplicated_id(deduplication_id: str) -> str:
    """Return the schedule's id for a deduplication id. Backups keep such ids, so this function must never change."""
    return digest_of("deduplication id", deduplication_id).hex()


def deduplication_receipt(topic_id: UUID, schedule_id: str) -> bytes:
    """Return the digest of the receipt which says that a topic has lately got a schedule with this deduplicated id."""
    return digest_of("deduplication receipt", topic_id.hex, schedule_id)


def move_receipt(topic_id: UUID, schedule_id: str, due_ms: int, value_digest: str | None) -> bytes:
    """Return the digest of the receipt with the new time of the job whose reference has these parts."""
    return digest_of("moved job", topic_id.hex, schedule_id, str(due_ms), *filter(None, [value_digest]))


def cancel_receipt(topic_id: UUID, schedule_id: str, due_ms: int, value_digest: str | None) -> bytes:
    """Return the digest of the receipt which says that the job with this reference was cancelled before its time."""
    return digest_of("cancelled job", topic_id.hex, schedule_id, str(due_ms), *filter(None, [value_digest]))


def entry_key(topic_id: UUID, digest: bytes) -> bytes:
    return ENTRY + topic_id.bytes + digest


def intent_key(intent: Intent) -> bytes:
    return INTENT + intent.topic_id.bytes + intent.partition.to_bytes(4)


def schedule_record(topic_id: UUID, digest: bytes, schedule: Schedule) -> LogRecord:
    return LogRecord(entry_key(topic_id, digest), encode_value(schedule.due_ms, schedule))


def encode_value(time_ms: int, content: object) -> bytes:
    return _VERSION + time_ms.to_bytes(TIME_BYTES) + msgpack.encode(content)


def time_in(value: bytes) -> int:
    """Return the time of a record's value. Raises DecodeError."""
    if value[:1] != _VERSION or len(value) < _CONTENT_AT:
        raise DecodeError("a record of schedules has an unknown version")
    return int.from_bytes(value[1:_CONTENT_AT])


def due_time_in(value: bytes) -> int:
    """Return the time of a schedule's or a receipt's value by this node's time zone rules. Raises DecodeError."""
    time_ms = time_in(value)
    if b"timezone" in value:  # most schedules have none, and need not be decoded
        with suppress(DecodeError):  # the delivery reports a damaged record
            return by_own_rules(content_in(value, Schedule)).due_ms
    return time_ms


def last_run_in(value: bytes) -> int | None:
    """Return the time of the last run in a schedule's value, or None if it has none."""
    if b"last_run_ms" in value:  # most schedules do not repeat, and need not be decoded
        with suppress(DecodeError):  # the delivery reports a damaged record
            return content_in(value, _LastRun).last_run_ms
    return None


def is_task_schedule(value: bytes) -> bool:
    """Return whether a schedule's id begins with `task:`, as the id of a periodic task does."""
    if b"task:" in value:  # most schedules need not be decoded
        with suppress(DecodeError):  # the delivery reports a damaged record
            return content_in(value, Schedule).schedule_id.startswith("task:")
    return False


def content_in(value: bytes, kind: type[T]) -> T:
    """Return the content of a record's value. Raises DecodeError."""
    try:
        return msgpack.decode(memoryview(value)[_CONTENT_AT:], type=kind)
    except MessagePackError as error:
        raise DecodeError(str(error)) from None


def delivered_record(schedule: Schedule, when: Occurrence, now_ms: int) -> RecordFields:
    """Return the record that a schedule writes to its topic.

    Headers of an earlier delivery are dropped, because a worker may schedule a job again with the headers that it got.
    """
    headers = [header for header in schedule.headers if header[0] not in _OWN_HEADERS]
    headers += [(ID_HEADER, schedule.schedule_id.encode()), (DUE_HEADER, b"%d" % when.due_ms)]
    if when.missed_count:
        headers.append((MISSED_HEADER, b"%d" % when.missed_count))
    return schedule.key, schedule.value, headers, now_ms
