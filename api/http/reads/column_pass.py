"""Takes the records of an answer straight from the bytes of their batches, as columns, without an object for each.

That is fast only as machine code. In Python it is slower than `BatchParser`, so only a compiled node uses this module.

Invariant: the pass takes the same records as `records_in`, ends the answer at the same offset, and leaves the same
allowance, except that small batches count less in an answer in columns. It reports no errors of its own. It gives up at
the first damaged record, and the caller then starts again with `records_in`, which decides what the client gets.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from api.http.reads.batch_records import BATCH_WEIGHT, RECORD_BYTES_MIN, VALUE_BYTES_A_WEIGHT, Allowance
from api.http.reads.record_columns import RecordColumns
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
from wire.records import RECORDS_PER_BATCH_MAX, WHOLE_BYTES_MAX, TooManyHeadersError
from wire.text import AS_JAVA

if TYPE_CHECKING:
    from collections.abc import Iterator

    from mypy_extensions import i64  # compiled code keeps such a number in a register

    from api.http.reads.leader_reads import Batches

NUMBER_MAX: Final = 1 << 60
"""The pass leaves larger timestamps and offsets to `records_in`, so that none of its sums exceeds 64 bits."""
_LOW_ATTRIBUTES_AT: Final = ATTRIBUTES_AT + 1
"""The position of the lower byte of a batch's attributes, which has all the bits that this pass needs."""


class _UnusualError(Exception):
    """The bytes are not those of an ordinary, intact batch."""


class ColumnPass:
    """Takes the records of one fetch, up to `max_records` and as far as the allowance reaches."""

    def __init__(self, batches: Batches, *, max_records: int, allowance: Allowance) -> None:
        self.next_offset = batches.next_offset
        self.has_given_up = False
        """Whether the records must be dropped. The allowance is then as it was before the pass."""
        self.count: i64 = 0
        """How many records the pass has taken so far."""
        self._data = bytes(batches.data)
        self._position: i64 = 0
        self._start_offset: i64 = batches.start_offset
        self._records_left: i64 = max_records
        self._allowance = allowance
        self._is_full = False
        self._last_names: list[str] = []
        self._last_encoded_names: list[bytes] = []

        # `RecordColumns` explains these attributes.
        self._first_offset: i64 = 0
        self._offsets: list[int] = []
        self._timestamps: list[Any] = []
        self._are_log_append_times: list[bool] = []
        self._keys: list[bytes | None] = []
        self._values: list[bytes | None] = []
        self._header_counts: list[int] = []
        self._header_names: list[str] = []
        self._header_values: list[bytes | None] = []

        # The other attributes describe the current batch.
        self._base_offset: i64 = 0
        self._last_offset: i64 = 0
        self._base_timestamp: i64 = 0
        """With LogAppendTime, this is the timestamp of all records."""
        self._is_log_append_time = False
        self._fits_whole = False
        """Whether the batch counts against the allowance with its whole size, instead of record by record."""
        self._uncounted_bytes: i64 = 0
        """The size of a batch that fits whole, until its first record is taken."""
        self._read_offset: i64 = 0
        """The offset of the last record that was read, whether or not it was taken."""
        self._following_offset: i64 = 0
        """Where the reader continues if the answer ends now."""
        self._headers_bytes: i64 = 0
        """The size of the headers that `_take_headers` has read last, as the allowance counts it."""

    def columns(self) -> RecordColumns:
        """Return the records, once `steps` has ended."""
        return RecordColumns(
            self._first_offset,
            self._offsets,
            self._timestamps,
            self._are_log_append_times,
            self._keys,
            self._values,
            self._header_counts,
            self._header_names,
            self._header_values,
        )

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
        except (_UnusualError, IndexError, RefusedError, TooManyHeadersError):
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
            magic: i64 = data[position + MAGIC_AT]
            attributes: i64 = data[position + _LOW_ATTRIBUTES_AT]
            last_delta = _read_fixed(data, position + LAST_OFFSET_DELTA_AT, 4)
            base_timestamp = _read_fixed(data, position + BASE_TIMESTAMP_AT, 8)
            count = _read_fixed(data, position + RECORD_COUNT_AT, 4)
            records_at = position + HEADER_BYTES
            end = position + LENGTH_END + length
            if magic != 2 or not records_at <= end <= len(data) or not 0 <= count <= RECORDS_PER_BATCH_MAX:
                raise _UnusualError
            if not (-NUMBER_MAX <= base_timestamp <= NUMBER_MAX and 0 <= base_offset <= NUMBER_MAX):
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
                self._base_timestamp = _read_fixed(data, position + MAX_TIMESTAMP_AT, 8)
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
            allowance.left -= allowance.plain_batch_weight
            allowance.step_end -= allowance.plain_batch_weight
            if allowance.left <= allowance.step_end:
                break
        return None

    def _take_run(self, data: bytes, position: i64, run_end: i64, count: i64) -> bool:
        """Take the wanted ones of the `count` records in `data[position:run_end]`. Return False if the answer is full.

        The records that are not taken are checked too, because `records_in` refuses a run with any damage.
        """
        weight: i64 = 0
        values_bytes: i64 = 0
        # Neighbours often have the same timestamp, and then share its object.
        timestamp: object = self._base_timestamp
        last_timestamp_delta: i64 = 0
        for _ in range(count):
            length, position = _read_number(data, position)
            end = position + length
            timestamp_delta, position = _read_number(data, position + 1)  # after the attributes, which are unused
            offset_delta, position = _read_number(data, position)
            key_bytes, key_at = _read_number(data, position)
            key_end = key_at + key_bytes if key_bytes > 0 else key_at
            value_bytes, value_at = _read_number(data, key_end)
            value_end = value_at + value_bytes if value_bytes > 0 else value_at
            headers_count, position = _read_number(data, value_end)
            offset = self._base_offset + offset_delta
            if end > run_end or key_bytes < -1 or value_bytes < -1 or not 0 <= 2 * headers_count <= end - position:
                raise _UnusualError
            size_bytes = RECORD_BYTES_MIN + (key_end - key_at) + (value_end - value_at)
            if headers_count != 0:
                position = self._take_headers(data, position, headers_count)
                size_bytes += self._headers_bytes
            if position != end or not self._read_offset < offset <= self._last_offset:
                raise _UnusualError
            self._read_offset = offset
            if offset < self._start_offset or not self._admit(size_bytes):
                self._drop_headers(headers_count)
                continue
            if timestamp_delta != last_timestamp_delta and not self._is_log_append_time:
                last_timestamp_delta = timestamp_delta
                timestamp = self._base_timestamp + timestamp_delta
            self._fill_optional_columns(offset, headers_count)
            self._timestamps.append(timestamp)
            self._keys.append(None if key_bytes < 0 else data[key_at:key_end])
            self._values.append(None if value_bytes < 0 else data[value_at:value_end])
            self.count += 1
            self._following_offset = offset + 1
            weight += 1 + headers_count
            values_bytes += value_end - value_at
        if position != run_end:
            raise _UnusualError
        self._allowance.left -= weight + values_bytes // VALUE_BYTES_A_WEIGHT
        return not self._is_full

    def _admit(self, size_bytes: i64) -> bool:
        """Count one more record of this size and return True, or return False if the answer has no space for it."""
        allowance = self._allowance
        if self._is_full or self._records_left == 0 or allowance.left <= 0:
            self._is_full = True
            return False
        if self._fits_whole:
            allowance.bytes_left -= self._uncounted_bytes
            self._uncounted_bytes = 0
        elif not allowance.take_record(size_bytes):
            self._is_full = True
            return False
        self._records_left -= 1
        return True

    def _fill_optional_columns(self, offset: i64, headers_count: i64) -> None:
        """Add the next record to the columns that stay empty until a record needs them."""
        if self.count == 0:
            self._first_offset = offset
        elif offset != self._first_offset + self.count:
            if len(self._offsets) == 0:
                self._offsets.extend(range(self._first_offset, self._first_offset + self.count))
            self._offsets.append(offset)
        if self._is_log_append_time or len(self._are_log_append_times) != 0:
            if len(self._are_log_append_times) == 0:
                self._are_log_append_times.extend([False] * len(self._values))
            self._are_log_append_times.append(self._is_log_append_time)
        if headers_count != 0 or len(self._header_counts) != 0:
            if len(self._header_counts) == 0:
                self._header_counts.extend([0] * len(self._values))
            self._header_counts.append(headers_count)

    def _take_headers(self, data: bytes, position: i64, count: i64) -> i64:
        """Take `count` headers, and return the position after them. The caller checks that their record ends there."""
        self._headers_bytes = 0
        for index in range(count):
            name_bytes, name_at = _read_number(data, position)
            if name_bytes < 0:
                raise _UnusualError
            value_bytes, value_at = _read_number(data, name_at + name_bytes)
            if value_bytes < -1:
                raise _UnusualError
            position = value_at + value_bytes if value_bytes > 0 else value_at
            name = self._name_at(data, name_at, name_bytes, index)
            self._header_names.append(name)
            self._header_values.append(None if value_bytes < 0 else data[value_at:position])
            self._headers_bytes += len(name) + position - value_at
        return position

    def _name_at(self, data: bytes, position: i64, size_bytes: i64, index: i64) -> str:
        """Return the name of a record's header number `index`. Records mostly repeat their names, and share them."""
        if index < len(self._last_names) and _has_at(data, position, size_bytes, self._last_encoded_names[index]):
            return self._last_names[index]
        encoded = data[position : position + size_bytes]
        name = _name_of(encoded)
        if index < len(self._last_names):
            self._last_encoded_names[index] = encoded
            self._last_names[index] = name
        else:
            self._last_encoded_names.append(encoded)
            self._last_names.append(name)
        return name

    def _drop_headers(self, count: i64) -> None:
        for _ in range(count):
            self._header_names.pop()
            self._header_values.pop()


def _has_at(data: bytes, position: i64, size_bytes: i64, wanted: bytes) -> bool:
    """Return whether these bytes of `data` equal `wanted`. Unlike a slice, this creates no object."""
    if size_bytes != len(wanted):
        return False
    at: i64 = 0
    while at < size_bytes and data[position + at] == wanted[at]:
        at += 1
    return at == size_bytes


def _name_of(content: bytes) -> str:
    try:
        return content.decode()  # compiled code has a short way only for this form of the call
    except UnicodeDecodeError:
        return content.decode("utf-8", AS_JAVA)


def _read_fixed(data: bytes, position: i64, size_bytes: i64) -> i64:
    """Read a signed number in big-endian order. Unlike `struct`, compiled code creates no object for that."""
    number: i64 = data[position]
    if number > 0x7F:
        number -= 0x100
    for at in range(position + 1, position + size_bytes):
        byte: i64 = data[at]
        number = number * 0x100 + byte
    return number


def _read_number(data: bytes, position: i64) -> tuple[i64, i64]:
    """Read a zigzag varint of at most five bytes. Return its value and the position after it.

    A timestamp's delta may have more bytes, but only if the batch spans more than half a year. The pass then gives up.
    """
    number: i64 = 0
    shift: i64 = 0
    while shift < 35:
        byte: i64 = data[position]
        position += 1
        number |= (byte & 0x7F) << shift
        if byte <= 0x7F:
            return (number >> 1) ^ -(number & 1), position
        shift += 7
    raise _UnusualError
