"""Parses the records for one answer out of the batches of a fetch, and avoids parsing the other records.

A record with too many headers is refused with 422. A batch whose records can't be decoded is refused with 500, which
can happen because a batch may be appended without being decoded. Both errors have `next_offset`, where the reader can
continue. They are raised only for the first record of an answer. At a later record, the answer just ends before it.
"""

import struct
from collections.abc import Iterator
from operator import attrgetter
from typing import Final, Literal, TypeAlias

from api.http.protocol.errors import SERIALIZATION, ApiError, damaged_range_error
from api.http.protocol.media import RECORD_BATCH
from api.http.reads.leader_reads import Batches
from metadata.integers import MAX_INT32
from wire.compression import TooLargeError
from wire.errors import RefusedError
from wire.record_batch import (
    CODEC_MASK,
    HEADER_BYTES,
    LENGTH_END,
    LOG_APPEND_TIME_BIT,
    Record,
    RecordBatch,
    read_header,
)
from wire.records import RUN_HEADERS_MAX, WHOLE_BYTES_MAX, TooManyHeadersError, parse_in_place

TimestampType: TypeAlias = Literal["CREATE_TIME", "LOG_APPEND_TIME"]
ANSWER_WEIGHT_MAX: Final = 10_000
"""The most work that one answer may cost, in the units of `Allowance.left`. It takes a few hundredths of a second."""
COLUMNS_WEIGHT_MAX: Final = 60_000
"""The same limit for an answer in columns on a compiled node, where a record costs about a sixth."""
STEP_WEIGHT: Final = 1000
"""The work after which other requests get a turn: about 1,000 records, or 512 KiB of values."""
VALUE_BYTES_A_WEIGHT: Final = 512
"""How many bytes of a value cost as much work as one record."""
BATCH_WEIGHT: Final = 4
"""The work for each batch, in addition to the work for its records."""
RECORD_BYTES_MIN: Final = 7
"""The size of an empty record in a batch."""
_HEADERS: Final = attrgetter("headers")
_VALUE: Final = attrgetter("value")
CREATE_TIME: Final = "CREATE_TIME"
LOG_APPEND_TIME: Final = "LOG_APPEND_TIME"
SMALL_BATCH_RECORDS: Final = 16
"""A batch with at most this many records is parsed with `parse_in_place`, which has the lowest cost per batch."""
# base_offset batch_length attributes last_offset_delta base_timestamp record_count
_HEADER: Final = struct.Struct(">qi9xhiq22xi")
_HeaderFields = tuple[int, int, int, int, int, int]

RecordRuns: TypeAlias = list[tuple[TimestampType, list[Record]]]
"""Records in the order of their offsets, divided into lists that each have one timestamp type."""


class Allowance:
    """Tracks how much more work and how many more bytes one answer may take.

    `left` limits the work of converting the records. Each record, each header and each 512 bytes of values count 1.
    `bytes_left` is what remains of the client's `max_bytes`. That limit must be applied again to single records,
    because a fetch returns at least one whole batch, however large the batch is.
    """

    __slots__ = ("bytes_left", "left", "max_bytes", "plain_batch_weight", "step_end")

    def __init__(self, max_bytes: int = MAX_INT32, *, is_for_columns: bool = False) -> None:
        self.left = COLUMNS_WEIGHT_MAX if is_for_columns else ANSWER_WEIGHT_MAX
        self.plain_batch_weight = 0 if is_for_columns else BATCH_WEIGHT
        """What `ColumnPass` counts for a batch that it reads in place. The fetch's size limits their number."""
        self.bytes_left = self.max_bytes = max_bytes
        self.step_end = self.left - STEP_WEIGHT
        """The value of `left` at which the current step is over."""

    def begins_step(self) -> bool:
        """Return True if the current step is over, and begin the next. The caller must then let other requests run."""
        if self.left > self.step_end:
            return False
        self.step_end = self.left - STEP_WEIGHT
        return True

    def take_record(self, size_bytes: int) -> bool:
        """Subtract a record's size from `bytes_left`. If it does not fit, end the answer and return False.

        The first record of an answer is taken whatever its size, because a reader could otherwise never get past it.
        """
        if size_bytes > self.bytes_left and self.bytes_left < self.max_bytes:
            self.left = 0
            return False
        self.bytes_left -= size_bytes
        return True

    def take_fitting(self, records: list[Record]) -> list[Record]:
        """Return the first records whose keys, values and headers fit into `bytes_left`, and subtract their size."""
        for index, (_, _, key, value, headers) in enumerate(records):
            size_bytes = RECORD_BYTES_MIN + len(key or b"") + len(value or b"")
            for name, content in headers:
                size_bytes += len(name) + len(content or b"")
            # This is `take_record`, without a call for each record, which an uncompiled node would notice.
            if size_bytes > self.bytes_left and self.bytes_left < self.max_bytes:
                self.left = 0
                return records[:index]
            self.bytes_left -= size_bytes
        return records


def _weight(records: list[Record]) -> int:
    value_bytes = sum(map(len, filter(None, map(_VALUE, records))))
    return len(records) + sum(map(len, map(_HEADERS, records))) + value_bytes // VALUE_BYTES_A_WEIGHT


def records_in(batches: Batches, *, max_records: int, allowance: Allowance | None = None) -> tuple[RecordRuns, int]:
    """Parse up to `max_records` records from `batches.start_offset` on. Return them, and the next offset to read.

    Fewer records are returned once the `allowance` is used up. The partitions of one answer share one allowance.
    """
    parser = BatchParser(batches, max_records=max_records, allowance=allowance or Allowance())
    for _ in parser.steps():
        pass
    return parser.runs, parser.next_offset


class BatchParser:
    """Does what `records_in` does, in steps. `runs` and `next_offset` have the result when `steps` has ended."""

    def __init__(self, batches: Batches, *, max_records: int, allowance: Allowance) -> None:
        self.runs: RecordRuns = []
        self.next_offset = batches.next_offset
        self._batches = batches
        self._records_left = max_records
        self._allowance = allowance
        self._is_full = False

    def steps(self) -> Iterator[int]:
        """Parse the records. Whenever other requests should get a turn, yield the size of the batch that is open."""
        allowance = self._allowance
        data = bytes(self._batches.data)
        start = self._batches.start_offset
        position = 0
        while position < len(data) and not self._is_full:
            if allowance.left <= allowance.step_end and allowance.begins_step():
                yield 0
            small, position = _take_small_batches(data, position, start, self._records_left, allowance)
            if small:
                self.runs.append((CREATE_TIME, small))
                self._records_left -= len(small)
                if allowance.left <= allowance.step_end:
                    continue
            if position == len(data) or (batch := read_header(data, position)) is None:
                break
            position += batch.size_bytes
            if batch.last_offset >= start:
                yield from self._take_batch(batch, max(batch.base_offset, start))

    def _take_batch(self, batch: RecordBatch, start: int) -> Iterator[int]:
        """Append the records of one batch to `runs`, from the offset `start` on, or end the answer in this batch."""
        allowance = self._allowance
        following = start
        # A full answer ends only when another batch follows. If none follows, the reader continues at the end of the
        # fetch, which is past any transaction markers after its last record.
        if self._records_left == 0 or allowance.left <= 0:
            self._end_at(following)
            return
        fits_whole = not batch.attributes & CODEC_MASK and batch.size_bytes <= allowance.bytes_left
        try:
            plain = batch.plain_records()
            # One record more is parsed, to find out whether the answer ends inside this batch.
            for run in batch.parse_runs(plain, start, self._records_left + 1):
                records = [record for record in run if record.offset >= start] if run and run[0].offset < start else run
                if not records:
                    continue
                taken = records[: self._records_left] if allowance.left > 0 else []
                taken = taken if fits_whole else allowance.take_fitting(taken)
                if taken:
                    if fits_whole and following == start:
                        allowance.bytes_left -= batch.size_bytes
                    self.runs.append((LOG_APPEND_TIME if batch.is_log_append_time else CREATE_TIME, taken))
                    self._records_left -= len(taken)
                    following = taken[-1].offset + 1
                    allowance.left -= _weight(taken)
                if len(taken) < len(records):
                    self._end_at(following)
                    return
                if following <= batch.last_offset and allowance.begins_step():
                    yield len(plain)
        except (RefusedError, TooManyHeadersError) as refused:
            if not self.runs:
                raise _unreadable_batch_error(batch, refused) from None
            # The answer keeps the records that it has. The next fetch starts at the damage and reports it.
            self._end_at(following)
            return
        allowance.left -= BATCH_WEIGHT

    def _end_at(self, offset: int) -> None:
        self.next_offset = offset
        self._is_full = True


def _take_small_batches(
    data: bytes, position: int, start: int, left: int, allowance: Allowance
) -> tuple[list[Record], int]:
    """Parse the small, uncompressed batches from byte `position` on, as long as this step can take them whole.

    Return their records, and the position of the first batch that was not taken. `start` is the reader's offset, and
    `left` is how many more records it wants. This is the fast path for logs with very few records in each batch.
    """
    records: list[Record] = []
    unpack = _HEADER.unpack_from
    last_position = len(data) - HEADER_BYTES
    weight_left = allowance.left
    first_position = position
    end_max = min(len(data), position + allowance.bytes_left)
    weight_end = max(allowance.step_end, 0)
    while position <= last_position and weight_left > weight_end:
        header: _HeaderFields = unpack(data, position)
        base_offset, length, attributes, last_delta, base_timestamp, count = header
        end = position + LENGTH_END + length
        if attributes & (CODEC_MASK | LOG_APPEND_TIME_BIT) or base_offset < start or end > end_max:
            break
        if length > WHOLE_BYTES_MAX or not (0 < count == last_delta + 1 <= SMALL_BATCH_RECORDS and count <= left):
            break
        if not parse_in_place(
            data,
            position + HEADER_BYTES,
            end,
            count=count,
            base_offset=base_offset,
            base_timestamp=base_timestamp,
            records=records,
        ):
            break
        if count == 1:
            _, _, _, value, headers = records[-1]
            weight_left -= BATCH_WEIGHT + 1 + len(headers) + (len(value) // VALUE_BYTES_A_WEIGHT if value else 0)
        else:
            weight_left -= BATCH_WEIGHT + _weight(records[-count:])
        position = end
        left = left - count
    allowance.left = weight_left
    allowance.bytes_left -= position - first_position
    return records, position


def _unreadable_batch_error(batch: RecordBatch, refused: RefusedError | TooManyHeadersError) -> ApiError:
    if isinstance(refused, TooManyHeadersError):
        offset = batch.base_offset + refused.offset_delta
        message = (
            f"the record at offset {offset} has more than {RUN_HEADERS_MAX} headers: continue at offset {offset + 1},"
            f" or take the bytes with Accept: {RECORD_BATCH}"
        )
        return ApiError(422, SERIALIZATION, message, details={"offset": offset, "next_offset": offset + 1})
    message = (
        f"offsets {batch.base_offset} to {batch.last_offset} cannot be read: {refused.message}; continue at offset"
        f" {batch.next_offset}, or take the bytes with Accept: {RECORD_BATCH}"
    )
    error = damaged_range_error(message, batch.base_offset, batch.next_offset)
    error.details["cause"] = "too_large" if isinstance(refused, TooLargeError) else "malformed"
    return error
