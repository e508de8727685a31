"""Works on the raw bytes of repeated Produce requests for one partition, for the fast path in `repeated_produce.py`.

It finds the batch in a request without decoding the request, and makes the answer from a prepared template.
"""

from struct import Struct
from typing import Final

from api.kafka.records import produce
from api.kafka.records.produced_transaction import transactional_producer
from broker.batch_checks import LOOP_WEIGHT_MAX, PLAIN_BYTES
from broker.replication.replica import Replica
from metadata.image import Topic
from wire.codec import encode
from wire.compression import Compression
from wire.connection import RequestFrame, ServerConnection
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.produce import (
    VERSIONS,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from wire.record_batch import ATTRIBUTES_AT, CODEC_MASK, HEADER_BYTES, LENGTH_END

BATCH_BYTES_MAX: Final = LOOP_WEIGHT_MAX * PLAIN_BYTES
"""The largest batch for the fast path. A larger batch goes to `produce.handle`, which checks it in a thread."""
NO_RECORDS_BYTES: Final = 4
"""The number of bytes that follow the partition index in a request with one partition and no records.

In flexible versions they are a length of one byte and three empty lists of tags. In older versions they are a length of
four bytes.
"""
TAGS_BYTES: Final = 3
NO_TAGS: Final = bytes(TAGS_BYTES)
NUMBER_BYTES: Final = 8
LOG_START_SINCE: Final = 5
"""The first version whose response has the log start offset."""
CORRELATION_ID_END: Final = 8

_LENGTH: Final = Struct(">i")


class Destination:
    """A partition to which a connection produces repeatedly, with the bytes to recognise and answer its requests."""

    __slots__ = (
        "_after",
        "_before",
        "_pack",
        "_size",
        "acks",
        "in_transaction",
        "is_flexible",
        "name",
        "replica",
        "request",
        "timeout_ms",
        "topic",
        "version",
    )

    def __init__(self, version: int, request: ProduceRequest, topic: Topic, replica: Replica, timeout_ms: int) -> None:
        """`request` is the pattern of the repeated requests. It must have one partition and no records."""
        self.version = version
        self.is_flexible = VERSIONS.is_flexible(version)
        self.request = request
        self.name = b"".join(encode(request, version))[:-NO_RECORDS_BYTES]
        """The bytes with which the body of each such request begins, up to the length of its records."""
        self.acks = request.acks
        self.in_transaction = request.transactional_id is not None
        self.topic = topic
        self.replica = replica
        self.timeout_ms = timeout_ms
        # To find the numbers in the answer, encode it once with zeros and once with -1. After the correlation id,
        # the first byte that differs is the start of the base offset.
        low = self._encoded(0)
        high = self._encoded(-1)
        start = next(at for at in range(CORRELATION_ID_END, len(low)) if low[at] != high[at])
        self._size = low[: CORRELATION_ID_END - _LENGTH.size]
        self._before = low[CORRELATION_ID_END:start]
        numbers = 3 if version >= LOG_START_SINCE else 2
        self._after = low[start + numbers * NUMBER_BYTES :]
        self._pack = Struct(f">{len(self._size)}si{len(self._before)}s{numbers}q{len(self._after)}s").pack

    def is_named_by(self, frame: RequestFrame) -> bool:
        return frame.header.api_key == produce.API_KEY and frame.body[: len(self.name)].tobytes() == self.name

    def batch_of(self, frame: RequestFrame) -> memoryview | None:
        """Return the batch of a request that begins with `name`, or None if the request can't use the fast path."""
        if frame.header.api_version != self.version:
            return None
        records = _only_batch(frame.body, len(self.name), is_flexible=self.is_flexible)
        if records is None or (self.in_transaction and not _continues_transaction(self.replica, records)):
            return None
        if self.version < produce.ZSTD_SINCE and records[ATTRIBUTES_AT + 1] & CODEC_MASK == Compression.ZSTD:
            return None  # `produce.handle` refuses it
        return records

    def _encoded(self, number: int) -> bytes:
        header = RequestHeader(produce.API_KEY, self.version, number)
        return b"".join(ServerConnection.respond(header, self.response(number, number, number)))

    def response(self, base_offset: int, timestamp_ms: int, log_start_offset: int) -> ProduceResponse:
        (topic,) = self.request.topic_data
        index = topic.partition_data[0].index
        partition = PartitionProduceResponse(index, 0, base_offset, timestamp_ms, log_start_offset)
        return ProduceResponse([TopicProduceResponse(topic.name, topic.topic_id, [partition])])

    def encoded(self, correlation_id: int, base_offset: int, timestamp_ms: int, log_start_offset: int) -> bytes:
        """Return the encoded answer with these numbers. The bytes equal `ServerConnection.respond` of `response`."""
        if self.version < LOG_START_SINCE:
            return self._pack(self._size, correlation_id, self._before, base_offset, timestamp_ms, self._after)
        return self._pack(
            self._size, correlation_id, self._before, base_offset, timestamp_ms, log_start_offset, self._after
        )


def _continues_transaction(replica: Replica, batch: memoryview) -> bool:
    producer = transactional_producer(batch)
    try:
        return producer is not None and replica.log.has_open_transaction(producer.producer_id, producer.epoch)
    except RefusedError:
        return False


def _only_batch(body: memoryview, start: int, *, is_flexible: bool) -> memoryview | None:
    """Return the records of a request's body, whose length field is at `start`.

    Return None unless they are exactly one whole batch that is small enough to be checked on the event loop.
    """
    if is_flexible:
        size_bytes, start = _compact_size(body, start)
        end = start + size_bytes
        if body[end : end + TAGS_BYTES].tobytes() != NO_TAGS:  # a view compares itself slowly, item by item
            return None
    else:
        if len(body) < start + _LENGTH.size:
            return None
        (size_bytes,) = _LENGTH.unpack_from(body, start)
        start += _LENGTH.size
        end = start + size_bytes
    if not HEADER_BYTES <= size_bytes <= BATCH_BYTES_MAX or end > len(body):
        return None
    records = body[start:end]
    return records if _LENGTH.unpack_from(records, LENGTH_END - _LENGTH.size)[0] == size_bytes - LENGTH_END else None


def _compact_size(body: memoryview, start: int) -> tuple[int, int]:
    """Read the varint length of a compact bytes field at `start`. Return the length and the position of the bytes.

    The length is -1 if the field is null or the varint is invalid.
    """
    value = shift = 0
    for at in range(start, min(start + 5, len(body))):
        byte = body[at]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value - 1, at + 1
        shift += 7
    return -1, start
