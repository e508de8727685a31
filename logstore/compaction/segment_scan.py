"""Read the batches of one segment in the cleaner's thread, and check their CRCs and offsets."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logstore.segments.batch_walk import BrokenBatchError, scan_batches
from logstore.segments.gaps import LogGap, SegmentStretch, gap_at
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from logstore.compaction.cleaning_plan import SegmentFile
    from logstore.segments.segment import Segment
    from logstore.storage import Storage
    from wire.record_batch import RecordBatch


class DamagedSegmentError(Exception):
    """The cleaner has found damage in a segment with committed records (S18). `gap` is the damaged range."""

    def __init__(self, segment: Segment, gap: LogGap, reason: str) -> None:
        super().__init__(f"offsets {gap.offset} to {gap.next_offset - 1}: {reason}")
        self.segment = segment
        self.gap = gap


class SegmentScan:
    """One pass over a segment, through a descriptor of its own. The caller must `close` it."""

    def __init__(self, storage: Storage, segment: Segment, file: SegmentFile) -> None:
        """Open the segment, which is read as far as `file` says. Raises OSError."""
        self._storage = storage
        self._segment = segment
        self._file = file
        self._next_offset = file.base_offset
        self._batches: Iterator[tuple[int, RecordBatch]] = scan_batches(
            self._read_at,
            0,
            file.size_bytes,
            file.base_offset,
            end_offset=file.next_offset,
            may_have_holes=segment.may_have_holes,
        )
        self._handle = storage.open_read_only(file.path)

    def next_batch(self) -> RecordBatch | None:
        """Return the next batch, or None after the last. Raises DamagedSegmentError or RefusedError."""
        try:
            found = next(self._batches, None)
        except BrokenBatchError as broken:
            raise DamagedSegmentError(self._segment, self._gap_at(broken.position), broken.reason) from broken
        if found is None:
            return None
        _, batch = found
        self._next_offset = batch.next_offset
        return batch

    def close(self) -> None:
        self._batches = iter(())  # the generator refers to this object, so its bytes would wait for the collector
        self._storage.close(self._handle)

    def _read_at(self, size_bytes: int, position: int) -> bytes:
        try:
            return self._storage.pread(self._handle, size_bytes, position)
        except OSError as error:
            raise RefusedError(ErrorCode.CORRUPT_MESSAGE, f"the disk cannot read {self._file.path}: {error}") from error

    def _gap_at(self, position: int) -> LogGap:
        file = self._file
        holes = self._segment.may_have_holes
        rest = SegmentStretch(file.base_offset, position, file.size_bytes, self._next_offset, file.next_offset, holes)
        return gap_at(self._read_at, rest)
