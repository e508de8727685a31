"""Builds the record batches of HTTP writes, with the topic's compression and within the topic's limits.

Invariant: how this node joins and compresses records never makes a leader refuse them. A record is refused here
only if the topic would refuse it in a batch of its own, and the error then names it (`broker/write_refusals.py`).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from api.http.protocol.errors import ApiError, bad_request, from_refusal
from api.http.writes.idempotence import PRODUCER_SEQ
from broker.schemas.validation import validation_of
from broker.steps import Pace, in_thread_if
from logstore.log_config import NO_DECOMPRESSED_LIMIT, LogConfig
from metadata.topic_configs import MAX_DECOMPRESSED, in_force, size_limit_advice
from wire.compression import DECOMPRESSED_BYTES_ALWAYS_ALLOWED, DEFAULT_LEVELS, TooLargeError, decompressed_bytes_cap
from wire.errors import ErrorCode, InvalidRecord, InvalidRecordsError
from wire.record_batch import HEADER_BYTES, Compression, RecordBatch, build_batch
from wire.record_check import check_records

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from api.http.routing.context import Context
    from api.http.writes.idempotence import ProducerStamp
    from metadata.image import Topic
    from wire.record_batch import RecordFields

RECORD_OVERHEAD_BYTES: Final = 40
"""The most that a record without headers adds to its key and value: seven varints and an attribute byte, rounded up."""
LOOP_BYTES_MAX: Final = 2 * 1024 * 1024
"""The largest uncompressed batch that is built on the event loop. A larger batch is built in a thread."""
LOOP_PACKED_BYTES_MAX: Final = 64 * 1024
"""The most bytes of records that are compressed on the event loop. More are compressed in a thread."""
GZIP_LEVEL_UNSET: Final = -1
"""Kafka's value of `compression.gzip.level` that selects the library's default."""

_COMPRESSION: Final = {
    "gzip": Compression.GZIP,
    "snappy": Compression.SNAPPY,
    "lz4": Compression.LZ4,
    "zstd": Compression.ZSTD,
}
_WEAKER_CODECS: Final = (Compression.LZ4, Compression.NONE)
"""The codecs for records that the topic's own codec shrinks more than a leader allows. lz4 stays below 256 times."""


class _Packing(NamedTuple):
    """A topic's settings for the batches that a node builds."""

    batch_bytes_max: int
    codec: Compression = Compression.NONE
    level: int | None = None
    record_bytes_max: int = NO_DECOMPRESSED_LIMIT
    """The limit for a record in a compressed batch."""


def message_bytes_max(context: Context, topic: Topic) -> int:
    return int(in_force("max.message.bytes", topic.configs, context.node.topic_defaults))


def compressed_record_bytes_max(context: Context, topic: Topic) -> int:
    """Return the size up to which `too_large_when_compressed` refuses no record."""
    return _packing(context, topic).record_bytes_max


def record_bytes(record: RecordFields) -> int:
    """Return an upper bound for the size that the record takes in an uncompressed batch."""
    key, value, headers, _ = record
    size = RECORD_OVERHEAD_BYTES + (len(key) if key else 0) + (len(value) if value else 0)
    for name, content in headers:
        # The two lengths take at most 10 bytes, and each character of the name at most 4.
        size += 10 + 4 * len(name) + (len(content) if content else 0)
    return size


async def build_batches(
    context: Context, topic: Topic, records: Sequence[RecordFields], *, records_bytes_max: int
) -> bytearray:
    """Encode the records as one or more batches.

    `records_bytes_max` must be at least the size of all keys and values. If it is small enough, the records need not be
    measured. Raises ApiError (413 or 400) that names the records which are too large for the topic.
    """
    packing = _packing(context, topic)
    bound = records_bytes_max + HEADER_BYTES + RECORD_OVERHEAD_BYTES * len(records)
    if bound <= min(packing.batch_bytes_max, packing.record_bytes_max) and not _is_long(bound, packing):
        return build_batch(records, compression=packing.codec, compression_level=packing.level)
    batches = bytearray()
    pace = Pace()
    too_large = []
    too_large_inside = list[InvalidRecord]()
    for start, end, size_bytes in _runs(records, packing, bound):
        await pace.pause_if_due()
        batch = await _build(context, topic, records[start:end], packing, size_bytes)
        if len(batch) > packing.batch_bytes_max:
            too_large.append(InvalidRecord(start, _too_large_reason(topic, batch, packing.batch_bytes_max)))
            continue
        if end - start == 1 and size_bytes > packing.record_bytes_max:
            too_large_inside += await _check_record_limit(batch, start, packing, size_bytes)
        batches += batch
    if too_large:
        raise _error_naming(ErrorCode.MESSAGE_TOO_LARGE, too_large)
    if too_large_inside:
        raise _error_naming(ErrorCode.INVALID_RECORD, too_large_inside)
    await pace.pause_if_due()
    return batches


async def build_idempotent_batch(
    context: Context, topic: Topic, records: Sequence[RecordFields], producer: ProducerStamp, *, records_bytes_max: int
) -> bytearray:
    """Encode the records as one batch that carries the producer's id, epoch and sequence.

    Raises ApiError if they do not fit into one batch: 413 for a single record, and 400 for several. Other refusals are
    left to the leader, because only it knows whether an earlier attempt has written the batch (S15).
    """
    packing = _packing(context, topic)
    limit_bytes = packing.batch_bytes_max
    bound = records_bytes_max + HEADER_BYTES + RECORD_OVERHEAD_BYTES * len(records)
    batch = await _build(context, topic, records, packing, bound, producer=producer)
    if len(batch) > limit_bytes and len(records) == 1:
        raise record_too_large_error(topic, batch, limit_bytes)
    if len(batch) > limit_bytes:
        raise bad_request(
            f"with {PRODUCER_SEQ} the records must fit into one batch, but they make {len(batch)} bytes, above "
            f"max.message.bytes={limit_bytes}: send fewer at once"
        )
    has_large_record = bound > packing.record_bytes_max and max(map(record_bytes, records)) > packing.record_bytes_max
    if has_large_record and not await too_large_when_compressed(context, topic, records):
        # Alone, such a record would not be compressed, and so have no limit. Its neighbours must not change that.
        plain = await _build(context, topic, records, _Packing(limit_bytes), bound, producer=producer)
        return plain if len(plain) <= limit_bytes else batch
    return batch


async def too_large_when_compressed(
    context: Context, topic: Topic, records: Sequence[RecordFields]
) -> list[InvalidRecord]:
    """Return the records that the topic's `max.decompressed.message.bytes` refuses even in a batch of their own."""
    packing = _packing(context, topic)
    refused: list[InvalidRecord] = []
    pace = Pace()
    for index, record in enumerate(records):
        if pace.is_due:
            await pace.pause_if_due()
        if (size_bytes := record_bytes(record)) > packing.record_bytes_max:
            batch = await _build(context, topic, [record], packing, size_bytes)
            refused += await _check_record_limit(batch, index, packing, size_bytes)
    return refused


async def _check_record_limit(
    batch: bytearray, index: int, packing: _Packing, size_bytes: int
) -> Sequence[InvalidRecord]:
    """Run the leader's check on a batch that has only the record at `index`. Return that record if it is refused."""
    check = partial(check_records, RecordBatch(batch, 0), first_index=index, decompressed_max=packing.record_bytes_max)
    try:
        await in_thread_if(_is_long(size_bytes, packing), check)
    except InvalidRecordsError as refused:
        return refused.records
    return ()


def record_too_large_error(topic: Topic, batch: bytearray, limit_bytes: int) -> ApiError:
    """Return the 413 for a batch of one record, which its client can't divide."""
    return _error_naming(ErrorCode.MESSAGE_TOO_LARGE, [InvalidRecord(0, _too_large_reason(topic, batch, limit_bytes))])


def _too_large_reason(topic: Topic, batch: bytearray, limit_bytes: int) -> str:
    advice = size_limit_advice(topic.name, len(batch))
    return (
        f"the record (a batch of {len(batch)} bytes) is above {limit_bytes} bytes: send a smaller record, or {advice}"
    )


def _error_naming(code: ErrorCode, records: list[InvalidRecord]) -> ApiError:
    return from_refusal(InvalidRecordsError(code, records[0].message, records))


def _packing(context: Context, topic: Topic) -> _Packing:
    configs = topic.configs
    defaults = context.node.topic_defaults
    batch_bytes_max = message_bytes_max(context, topic)
    codec = _COMPRESSION.get(in_force("compression.type", configs, defaults))
    if codec is None:
        return _Packing(batch_bytes_max)
    level = None
    if codec in DEFAULT_LEVELS:
        level = int(in_force(f"compression.{codec.name.lower()}.level", configs, defaults))
    if codec is Compression.GZIP and level == GZIP_LEVEL_UNSET:
        level = None
    return _Packing(batch_bytes_max, codec, level, int(in_force(MAX_DECOMPRESSED, configs, defaults)))


def _is_long(size_bytes: int, packing: _Packing) -> bool:
    """Return whether building a batch of this size would block the event loop."""
    return size_bytes > (LOOP_BYTES_MAX if packing.codec is Compression.NONE else LOOP_PACKED_BYTES_MAX)


def _runs(records: Sequence[RecordFields], packing: _Packing, bound: int) -> Iterator[tuple[int, int, int]]:
    """Divide the records into runs that each make a valid batch. Yield the start, the end and the size of each run.

    A record that may be above a limit gets a run of its own. `bound` is the caller's estimate for one whole batch.
    """
    limit_bytes = packing.batch_bytes_max
    if packing.codec is not Compression.NONE:
        limit_bytes = min(limit_bytes, DECOMPRESSED_BYTES_ALWAYS_ALLOWED)
    if bound <= limit_bytes:  # this is quicker than the loop
        sizes = list(map(record_bytes, records))
        size = HEADER_BYTES + sum(sizes)
        if size <= limit_bytes and max(sizes) <= packing.record_bytes_max:
            yield 0, len(records), size
            return
    start = 0
    size = HEADER_BYTES
    follows_large = False
    for index, record in enumerate(records):
        added = record_bytes(record)
        is_large = added > packing.record_bytes_max
        if (is_large or follows_large or size + added > limit_bytes) and index > start:
            yield start, index, size
            start = index
            size = HEADER_BYTES
        size += added
        follows_large = is_large
    yield start, len(records), size


async def _build(
    context: Context,
    topic: Topic,
    records: Sequence[RecordFields],
    packing: _Packing,
    size_bytes: int,
    *,
    producer: ProducerStamp | None = None,
) -> bytearray:
    """Build one batch, which may be above the topic's size limit. `size_bytes` is at least its uncompressed size.

    If the topic's codec shrinks the records more than a leader allows, the batch gets a weaker codec.
    """
    build = partial(build_batch, records, **producer._asdict() if producer else {})
    is_long = _is_long(size_bytes, packing)
    first = await in_thread_if(is_long, partial(build, compression=packing.codec, compression_level=packing.level))
    batch = first
    for codec in _WEAKER_CODECS:
        may_expand_too_far = size_bytes > decompressed_bytes_cap(len(batch) - HEADER_BYTES)
        if not may_expand_too_far or not await in_thread_if(is_long, partial(_expands_too_far, batch)):
            break
        batch = await in_thread_if(is_long, partial(build, compression=codec))
    if batch is not first and len(batch) > packing.batch_bytes_max and not _leader_decodes(context, topic):
        return first  # only this batch fits, and its leader does not measure how far it expands
    return batch


def _expands_too_far(batch: bytearray) -> bool:
    try:
        RecordBatch(batch, 0).plain_records(is_stored=False)
    except TooLargeError:
        return True
    return False


def _leader_decodes(context: Context, topic: Topic) -> bool:
    config = LogConfig.from_topic_configs({**context.node.topic_defaults, **topic.configs})
    return config.reads_records or validation_of(topic) is not None
