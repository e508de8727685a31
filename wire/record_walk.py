"""Walk through a batch's uncompressed records, and copy some of them, without decoding values or headers.

These are the loops of compaction (`record_filter.py`). They create no object for a record.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from wire.records import RECORD_BYTES_MIN, invalid, read_varint, varint

if TYPE_CHECKING:
    from collections.abc import Callable

    from mypy_extensions import i64  # compiled code keeps such a number in a register

    from wire.record_batch import RecordBatch

PROGRESS_RECORDS: Final = 100
"""A walk reports its progress after so many records, and at its end."""
PROGRESS_RECORD_BYTES: Final = 1024
"""A large record counts as one more for each so many bytes, because its key and its copy take longer."""
COPY_BYTES: Final = 256 << 10
"""Neighbouring records are copied together up to about this size, because other threads wait for a copy."""


class RecordWalk:
    """A cursor over the records of a batch. After `advance`, its attributes describe the current record.

    The record is `data[start:end]`. `rest_at` is the position after its timestamp delta, and the bytes from there on
    stay the same when the timestamp delta is rewritten.

    The records are known to be valid only when `advance` has returned False.
    """

    def __init__(
        self,
        batch: RecordBatch,
        data: bytes,
        on_progress: Callable[[int], object] | None = None,
        *,
        count: int | None = None,
    ) -> None:
        """Begin before the first record of `data`, which has all uncompressed records of `batch`, or `count` of them.

        `on_progress` gets the number of records since its last call, so that a thread can pause for other threads.
        Raises RefusedError(INVALID_RECORD) if `data` is too short for the records.
        """
        self._count: i64 = batch.record_count if count is None else count
        if self._count < 0 or self._count * RECORD_BYTES_MIN > len(data):
            raise invalid(f"the batch announces {self._count} records in {len(data)} bytes")
        self.data = data
        self.start: i64 = 0
        self.end: i64 = 0
        self.rest_at: i64 = 0
        self.timestamp_delta = 0
        self.offset_delta: i64 = -1
        self.has_key = False
        self.is_tombstone = False
        self._key_at: i64 = 0
        self._key_end: i64 = 0
        self._at: i64 = 0
        """The position of the next field."""
        self._walked_count: i64 = 0
        self._unreported_count: i64 = 0
        self._last_offset_delta: i64 = batch.last_offset_delta
        self._on_progress = on_progress

    def key(self) -> bytes:
        """Return the current record's key, which is empty unless the record `has_key`."""
        return self.data[self._key_at : self._key_end]

    def advance(self) -> bool:
        """Go to the next record, or return False after the last. A malformed one raises RefusedError."""
        if self._walked_count == self._count:
            self._check_end()
            self._report_progress()
            return False
        if self._unreported_count >= PROGRESS_RECORDS:
            self._report_progress()
        self._read_record()
        self._walked_count += 1
        self._unreported_count += 1 + (self.end - self.start) // PROGRESS_RECORD_BYTES
        return True

    def check_remaining(self) -> None:
        """Advance to the end, only to check the records."""
        while self.advance():
            pass

    def _read_record(self) -> None:
        self.start = self.end
        self._at = self.end
        record_bytes: i64 = self._read_varint(5)
        self.end = self._at + record_bytes
        if record_bytes < RECORD_BYTES_MIN - 1 or self.end > len(self.data):
            raise invalid(f"a record claims {record_bytes} bytes, {len(self.data) - self._at} are left")
        self._at += 1  # the unused attributes
        self.timestamp_delta = self._read_varint(10)
        self.rest_at = self._at
        offset_delta: i64 = self._read_varint(5)

        key_bytes: i64 = self._read_varint(5)
        self.has_key = key_bytes >= 0
        self._key_at = self._at
        if self.has_key:
            self._at += key_bytes
        self._key_end = self._at
        if key_bytes < -1 or self._at >= self.end:
            raise invalid(f"a record's key claims {key_bytes} bytes, too many")

        value_bytes: i64 = self._read_varint(5)
        self.is_tombstone = value_bytes < 0
        if not self.is_tombstone:
            self._at += value_bytes
        if value_bytes < -1 or self._at >= self.end:
            raise invalid(f"a record's value claims {value_bytes} bytes, too many")

        if offset_delta <= self.offset_delta:
            raise invalid("the offsets of the records do not rise")
        self.offset_delta = offset_delta

    def _read_varint(self, bytes_max: int) -> int:
        """Read the next field. For speed, a varint of one or two bytes is decoded here."""
        data = self.data
        at = self._at
        if at + 1 < len(data):
            zigzag: i64 = data[at]
            if zigzag < 0x80:
                self._at = at + 1
                return (zigzag >> 1) ^ -(zigzag & 1)
            high: i64 = data[at + 1]
            if high < 0x80:
                self._at = at + 2
                zigzag = zigzag & 0x7F | high << 7
                return (zigzag >> 1) ^ -(zigzag & 1)
        try:
            number, self._at = read_varint(data, at, bytes_max=bytes_max)
        except IndexError:
            raise invalid("the records end inside a record") from None
        return number

    def _check_end(self) -> None:
        if self.end != len(self.data):
            raise invalid(f"{len(self.data) - self.end} bytes remain after the last of {self._count} records")
        if self._count and self.offset_delta > self._last_offset_delta:
            raise invalid(f"the offset delta {self.offset_delta} of a record lies outside of its batch")

    def _report_progress(self) -> None:
        if self._on_progress is not None:
            self._on_progress(self._unreported_count)
        self._unreported_count = 0


class KeptRecords:
    """The records of a walk that stay in their batch."""

    def __init__(self, walk: RecordWalk) -> None:
        self.count = 0
        self.has_tombstone = False
        self.oldest_delta = 0
        self.newest_delta = 0
        """The lowest and the highest timestamp delta."""
        self._walk = walk
        self._copied: list[bytes] = []
        self._run_start: i64 = 0
        self._run_end: i64 = 0
        """The position of the last run of neighbouring records, which is not copied yet."""

    def add_current(self) -> None:
        """Keep the walk's current record."""
        record = self._walk
        if record.start != self._run_end or self._run_end - self._run_start >= COPY_BYTES:
            self._copied.append(record.data[self._run_start : self._run_end])
            self._run_start = record.start
        self._run_end = record.end
        if not self.count or record.timestamp_delta < self.oldest_delta:
            self.oldest_delta = record.timestamp_delta
        if not self.count or record.timestamp_delta > self.newest_delta:
            self.newest_delta = record.timestamp_delta
        if record.is_tombstone:
            self.has_tombstone = True
        self.count += 1

    def joined(self) -> bytes:
        """Return the encoded records."""
        return b"".join([*self._copied, self._walk.data[self._run_start : self._run_end]])


def shifted_records(record: RecordWalk, shift_ms: int) -> bytes:
    """Return the walk's records with `shift_ms` added to their timestamp deltas.

    They then keep their timestamps in a batch whose base timestamp is `shift_ms` earlier.
    """
    shifted: list[bytes] = []
    while record.advance():
        timestamp = varint(record.timestamp_delta + shift_ms)
        rest = record.data[record.rest_at : record.end]
        length = varint(1 + len(timestamp) + len(rest))
        shifted.append(b"".join((length, b"\x00", timestamp, rest)))
    return b"".join(shifted)


def timestamps_of(batch: RecordBatch) -> list[int]:
    """Return the timestamps that readers see in a stored batch, without repeating that of a neighbour.

    Raises RefusedError if the records are malformed.
    """
    if batch.is_control or not batch.record_count:
        return []
    if batch.is_log_append_time:
        return [batch.max_timestamp]
    record = RecordWalk(batch, batch.plain_records())
    timestamps: list[int] = []
    while record.advance():
        timestamp_ms = batch.base_timestamp + record.timestamp_delta
        if not timestamps or timestamp_ms != timestamps[-1]:
            timestamps.append(timestamp_ms)
    return timestamps
