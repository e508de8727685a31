"""Builds the records of an answer straight from the bytes of their batches, without parsing them into tuples first.

That is fast only as machine code. In Python it is slower than parsing and converting, whose loops run inside built-in
functions, so only a compiled node uses this module.

Invariant: the pass builds the same records as `records_in` and `Shape.convert`, ends the answer at the same offset, and
leaves the same allowance. It reports no errors of its own. It gives up at the first record that is damaged or does not
fit the format, and the caller then starts again with `records_in`, which decides what the client gets.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

from api.http.reads.batch_records import (
    BATCH_WEIGHT,
    CREATE_TIME,
    LOG_APPEND_TIME,
    RECORD_BYTES_MIN,
    VALUE_BYTES_A_WEIGHT,
    Allowance,
)
from api.http.reads.leader_reads import Batches
from api.http.reads.record_rendering import FetchedHeader, FormatMismatchError
from api.http.reads.record_shapes import Shape
from wire.errors import RefusedError
from wire.record_batch import (
    ATTRIBUTES_AT,
    BASE_TIMESTAMP_AT,
    CODEC_MASK,
    HEADER_BYTES,
    LAST_OFFSET_DELTA_AT,
    LENGTH_AT,
    LENGTH_END,
    LOG_APPEND_TIME_BIT,
    MAGIC_AT,
    MAX_TIMESTAMP_AT,
    RECORD_COUNT_AT,
    RecordBatch,
)
from wire.records import RECORDS_PER_BATCH_MAX, WHOLE_BYTES_MAX, TooManyHeadersError, read_varint
from wire.text import AS_JAVA

TIMESTAMP_MAX: Final = 1 << 60
"""The pass leaves larger timestamps to `records_in`, because compiled code compares larger numbers slowly."""
_LOW_ATTRIBUTES_AT: Final = ATTRIBUTES_AT + 1
"""The position of the lower byte of a batch's attributes, which has all the bits that this pass needs."""
_new_header: Final[Callable[..., object]] = FetchedHeader
_NO_HEADERS: Final[list[object]] = []


class _UnusualError(Exception):
    """The bytes are not those of an ordinary, intact batch."""


class OnePass:
    """Builds the records of one fetch in a shape, up to `max_records` and as far as the allowance reaches."""

    def __init__(self, batches: Batches, shape: Shape, *, max_records: int, allowance: Allowance) -> None:
        self.records: list[Any] = []
        self.next_offset = batches.next_offset
        self.has_given_up = False
        """Whether the records must be dropped. The allowance is then as it was before the pass."""
        self._data = bytes(batches.data)
        self._position = 0
        self._start_offset = batches.start_offset
        self._shape = shape
        self._records_left = max_records
        self._allowance = allowance
        self._is_full = False

        # The other attributes describe the current batch.
        self._base_offset = self._last_offset = self._base_timestamp = self._append_timestamp = 0
        self._is_log_append_time = False
        self._fits_whole = False
        """Whether the batch counts against the allowance with its whole size, instead of record by record."""
        self._uncounted_bytes = 0
        """The size of a batch that fits whole, until its first record is taken."""
        self._read_offset = 0
        """The offset of the last record that was read, whether or not it was taken."""
        self._following_offset = 0
        """Where the reader continues if the answer ends now."""
        self._headers_bytes = 0
        """The size of the headers that `_read_headers` has read last, as the allowance counts it."""

    def steps(self) -> Iterator[int]:
        """Do the work. Whenever other requests should get a turn, yield the size of the batch that is open."""
        allowance = self._allowance
        weight_left = allowance.left
        bytes_left = allowance.bytes_left
        try:
            while not self._is_full and self._position + HEADER_BYTES <= len(self._data):
                if allowance.begins_step():
                    yield 0
                if (batch := self._take_plain_batches()) is not None:
                    plain = batch.plain_records()
                    for run, count in batch.encoded_runs(plain, self._following_offset, self._records_left + 1):
                        if allowance.begins_step():
                            yield len(plain)
                        if not self._take_run(run, 0, len(run), count):
                            break
                    else:
                        allowance.left -= BATCH_WEIGHT
                    plain = b""  # it can be large, and the next step does not count it
        except (_UnusualError, IndexError, RefusedError, TooManyHeadersError, FormatMismatchError):
            allowance.left = weight_left
            allowance.bytes_left = bytes_left
            self.has_given_up = True
        if self._is_full:
            self.next_offset = self._following_offset

    def _take_plain_batches(self) -> RecordBatch | None:
        """Take batches in place until the step is over, or return the first that must be decompressed or sliced."""
        data = self._data
        allowance = self._allowance
        while self._position + HEADER_BYTES <= len(data):
            position = self._position
            base_offset = _read_fixed(data, position, 8)
            length = _read_fixed(data, position + LENGTH_AT, 4)
            magic = data[position + MAGIC_AT]
            attributes = data[position + _LOW_ATTRIBUTES_AT]
            last_delta = _read_fixed(data, position + LAST_OFFSET_DELTA_AT, 4)
            base_timestamp = _read_fixed(data, position + BASE_TIMESTAMP_AT, 8)
            count = _read_fixed(data, position + RECORD_COUNT_AT, 4)
            records_at = position + HEADER_BYTES
            end = position + LENGTH_END + length
            if magic != 2 or not records_at <= end <= len(data) or not 0 <= count <= RECORDS_PER_BATCH_MAX:
                raise _UnusualError
            if not -TIMESTAMP_MAX <= base_timestamp <= TIMESTAMP_MAX:
                raise _UnusualError
            self._position = end
            if base_offset + last_delta < self._start_offset:
                continue
            self._following_offset = max(base_offset, self._start_offset)
            if self._records_left == 0 or allowance.left <= 0:
                self._is_full = True
                break
            is_compressed = attributes & CODEC_MASK != 0
            self._base_offset = base_offset
            self._last_offset = base_offset + last_delta
            self._base_timestamp = base_timestamp
            self._is_log_append_time = attributes & LOG_APPEND_TIME_BIT != 0
            if self._is_log_append_time:
                self._append_timestamp = _read_fixed(data, position + MAX_TIMESTAMP_AT, 8)
            self._fits_whole = not is_compressed and end - position <= allowance.bytes_left
            self._uncounted_bytes = end - position if self._fits_whole else 0
            self._read_offset = base_offset - 1
            is_wanted_whole = base_offset >= self._start_offset and count <= self._records_left
            if is_compressed or not is_wanted_whole or end - records_at > WHOLE_BYTES_MAX:
                return RecordBatch(data, position)
            if not self._take_run(data, records_at, end, count):
                break
            # In this pass a batch costs little beside its records, so it does not shorten the step. Each pause costs
            # time, since the records so far leave the processor's cache while other requests run.
            allowance.left -= BATCH_WEIGHT
            allowance.step_end -= BATCH_WEIGHT
            if allowance.left <= allowance.step_end:
                break
        return None

    def _take_run(self, data: bytes, position: int, run_end: int, count: int) -> bool:
        """Take the wanted ones of the `count` records in `data[position:run_end]`. Return False if the answer is full.

        The records that are not taken are checked too, because `records_in` refuses a run with any damage.
        """
        timestamp_type = LOG_APPEND_TIME if self._is_log_append_time else CREATE_TIME
        weight = values_bytes = 0
        for _ in range(count):
            length, position = _read_number(data, position)
            end = position + length
            timestamp_delta, position = _read_number(data, position + 1)  # after the attributes, which are unused
            offset_delta, position = _read_number(data, position)
            key_bytes, key_at = _read_number(data, position)
            value_bytes, value_at = _read_number(data, key_at + max(key_bytes, 0))
            headers_count, position = _read_number(data, value_at + max(value_bytes, 0))
            offset = self._base_offset + offset_delta
            if end > run_end or key_bytes < -1 or value_bytes < -1 or not 0 <= 2 * headers_count <= end - position:
                raise _UnusualError
            headers = _NO_HEADERS
            if headers_count:
                headers, position = self._read_headers(data, position, headers_count)
            if position != end or not self._read_offset < offset <= self._last_offset:
                raise _UnusualError
            self._read_offset = offset
            if offset < self._start_offset or self._is_full:
                continue
            size_bytes = max(key_bytes, 0) + max(value_bytes, 0) + (self._headers_bytes if headers_count else 0)
            if not self._admit(RECORD_BYTES_MIN + size_bytes):
                self._is_full = True
                continue
            key = None if key_bytes < 0 else data[key_at : key_at + key_bytes]
            value = None if value_bytes < 0 else data[value_at : value_at + value_bytes]
            timestamp = self._append_timestamp if self._is_log_append_time else self._base_timestamp + timestamp_delta
            self.records.append(self._shape.build(offset, timestamp, timestamp_type, headers, key, value))
            self._following_offset = offset + 1
            weight += 1 + headers_count
            values_bytes += max(value_bytes, 0)
        if position != run_end:
            raise _UnusualError
        self._allowance.left -= weight + values_bytes // VALUE_BYTES_A_WEIGHT
        return not self._is_full

    def _admit(self, size_bytes: int) -> bool:
        """Count one more record of this size and return True, or return False if the answer has no space for it."""
        allowance = self._allowance
        if self._records_left == 0 or allowance.left <= 0:
            return False
        if self._fits_whole:
            allowance.bytes_left -= self._uncounted_bytes
            self._uncounted_bytes = 0
        elif not allowance.take_record(size_bytes):
            return False
        self._records_left -= 1
        return True

    def _read_headers(self, data: bytes, position: int, count: int) -> tuple[list[object], int]:
        """Return `count` headers and the position after them. The caller checks that they end with their record."""
        headers: list[object] = []
        self._headers_bytes = 0
        for _ in range(count):
            name_bytes, name_at = _read_number(data, position)
            value_bytes, value_at = _read_number(data, name_at + max(name_bytes, 0))
            if name_bytes < 0 or value_bytes < -1:
                raise _UnusualError
            position = value_at + max(value_bytes, 0)
            name = data[name_at : name_at + name_bytes].decode("utf-8", AS_JAVA)
            headers.append(_new_header(name, None if value_bytes < 0 else data[value_at:position]))
            self._headers_bytes += len(name) + position - value_at
        return headers, position


def _read_fixed(data: bytes, position: int, size_bytes: int) -> int:
    """Read a signed number in big-endian order. Unlike `struct`, compiled code creates no object for that."""
    number = data[position]
    if number > 0x7F:
        number -= 0x100
    for at in range(position + 1, position + size_bytes):
        number = number << 8 | data[at]
    return number


def _read_number(data: bytes, position: int) -> tuple[int, int]:
    """Read a zigzag varint as `read_varint` does, but faster if it has one or two bytes.

    A timestamp's delta may have more than five bytes, but only if the batch spans more than half a year. That raises
    RefusedError here, so the pass gives up.
    """
    number = data[position]
    if number <= 0x7F:
        position += 1
    elif (high := data[position + 1]) <= 0x7F:
        number = number - 0x80 + high * 0x80
        position = position + 2
    else:
        return read_varint(data, position)
    return (number >> 1 if number & 1 == 0 else -1 - (number >> 1)), position
