"""Encodes the usual response to a Fetch straight from its results, without the messages of `wire/messages/fetch.py`.

A response is *plain* if its partitions have only offsets and records: no error, no diverging epoch, no aborted
transaction and no preferred read replica. Invariant: its bytes are those of the equal `FetchResponse`.
"""

import struct
from typing import Final

from broker.fetches.fetch_set import FetchedPartition, TopicKey
from broker.fetches.partition_fetches import Answers
from wire.connection import EncodedAnswer
from wire.encoding import varint
from wire.schema import Buffer  # noqa: TC001 - the compiler needs it

PLAIN_SINCE: Final = 11
"""The first version that is encoded here. Older versions lack some fields, and few clients still use them."""
FLEXIBLE_SINCE: Final = 12
COPIED_BYTES_MAX: Final = 4096
"""Records up to this size are copied into the response, which is cheaper than sending them as another buffer."""

# The length, the correlation id, no throttle time and no error, and the session id.
_START: Final = struct.Struct(">ii6xi").pack
_FLEXIBLE_START: Final = struct.Struct(">ii7xi").pack
_START_BYTES: Final = 14  # without the length
# The index, no error, three offsets, the length of the list of aborted transactions, and the preferred read replica.
_PARTITION: Final = struct.Struct(">i2xqqqii").pack
_FLEXIBLE_PARTITION: Final = struct.Struct(">i2xqqqBi").pack
_INT16: Final = struct.Struct(">h").pack
_INT32: Final = struct.Struct(">i").pack
_NO_TAGS: Final = b"\0"
_NO_REPLICA: Final = -1


def is_plain(answers: Answers) -> bool:
    """Return whether `encode_plain` can express these results."""
    for answered in answers.values():
        found = answered.fetched
        if found is None or found.diverging is not None or len(found.aborted) or found.preferred_id >= 0:
            return False
        if found.stored_ms:
            return False
    return True


def encode_plain(
    by_topic: dict[TopicKey, list[FetchedPartition]],
    answers: Answers,
    *,
    version: int,
    correlation_id: int,
    session_id: int,
    lists_aborted: bool,
) -> EncodedAnswer:
    """Encode the results of the partitions in `by_topic`.

    With `lists_aborted`, the list of aborted transactions is empty, and otherwise it is null.
    """
    is_flexible = version >= FLEXIBLE_SINCE
    pack_partition = _FLEXIBLE_PARTITION if is_flexible else _PARTITION
    aborted_length = (0 if lists_aborted else -1) + is_flexible
    buffers: list[Buffer] = []
    parts: list[Buffer] = [_length(len(by_topic), is_flexible=is_flexible)]
    for topic, partitions in by_topic.items():
        parts.append(_name(topic, is_flexible=is_flexible) if isinstance(topic, str) else topic.bytes)
        parts.append(_length(len(partitions), is_flexible=is_flexible))
        for partition in partitions:
            found = answers[partition].fetched
            assert found is not None
            end = found.high_watermark
            stable = found.last_stable_offset
            start = found.log_start_offset
            records = found.slice.data
            records_bytes = len(records)
            parts.append(pack_partition(partition.index, end, stable, start, aborted_length, _NO_REPLICA))
            parts.append(_length(records_bytes, is_flexible=is_flexible))
            if records_bytes > COPIED_BYTES_MAX:
                buffers.append(b"".join(parts))
                buffers.append(records)
                parts = []
            elif records_bytes:
                parts.append(records)
            if is_flexible:
                parts.append(_NO_TAGS)
        if is_flexible:
            parts.append(_NO_TAGS)
    if is_flexible:
        parts.append(_NO_TAGS)
    if parts:
        buffers.append(b"".join(parts))
    size_bytes = _START_BYTES + is_flexible
    for buffer in buffers:
        size_bytes += len(buffer)
    buffers[0] = (_FLEXIBLE_START if is_flexible else _START)(size_bytes, correlation_id, session_id) + buffers[0]
    return EncodedAnswer(buffers)


def _name(topic: str, *, is_flexible: bool) -> bytes:
    name = topic.encode()
    start: bytes = varint(len(name) + 1) if is_flexible else _INT16(len(name))
    return start + name


def _length(count: int, *, is_flexible: bool) -> bytes:
    """Encode the length of a list or of records."""
    return varint(count + 1) if is_flexible else _INT32(count)
