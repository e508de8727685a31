"""Check the batches of a log against the disk itself, in small steps, and record the damage that shows (S18).

The reads bypass the page cache, which would hide a bad sector and lose the pages that clients need.
"""

from __future__ import annotations

from bisect import bisect_right
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.log.damage import note_gap
from logstore.log.epoch_repair import repair_epochs
from logstore.log.log_mark import LogMark
from logstore.repair.patch import first_segment_ending_after
from logstore.segments.batch_walk import BrokenBatchError, scan_batches
from logstore.segments.gaps import LogGap, SegmentStretch, gap_at
from wire.errors import RefusedError
from wire.record_batch import HEADER_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from logstore.log.leader_epochs import EpochStart
    from logstore.partition_log import PartitionLog
    from logstore.segments.segment import Segment
    from wire.record_batch import RecordBatch

BLOCK_BYTES: Final = 256 << 10
WINDOW_BYTES: Final = 32 << 10
BATCHES_BETWEEN_RESTS: Final = 32
EPOCH_REPAIRS_MAX: Final = 8
"""How many epochs one step corrects. If more differ, the history is wrong rather than a bit."""


class _Boundary(NamedTuple):
    """Where a batch or a gap begins or ends in a segment."""

    position: int
    offset: int


class _OddEpoch(NamedTuple):
    """A batch whose leader epoch differs from the history."""

    position: int
    size_bytes: int
    header: bytes


def plan_scan(log: PartitionLog, offset: int, end_offset: int, rest: Callable[[], object]) -> Scan | None:
    """Return the scan from about `offset` to the next gap or segment, or None if nothing is left below `end_offset`.

    The scan's thread calls `rest` often, so that the node's loop gets the interpreter.
    """
    offset = max(offset, log.log_start_offset)
    for gap in log.gaps:
        if gap.offset <= offset < gap.next_offset:
            offset = gap.next_offset
    segment = first_segment_ending_after(log, offset)
    if segment is None or offset >= end_offset:
        return None
    start = _Boundary(0, segment.base_offset)
    end = _Boundary(segment.size_bytes, segment.next_offset)
    if offset > segment.base_offset:
        with suppress(OSError):
            indexed = segment.indexed_before(offset - segment.base_offset)
            if indexed is not None:
                start = _Boundary(*indexed)
    for gap in segment.gaps:
        if gap.next_offset <= offset:
            start = max(start, _Boundary(gap.end_position, gap.next_offset))
        else:
            end = min(end, _Boundary(gap.position, gap.offset))
    stretch = SegmentStretch(
        segment.base_offset,
        position=start.position,
        end_position=end.position,
        offset=start.offset,
        next_offset=end.offset,
        may_have_holes=segment.may_have_holes,
    )
    return Scan(log, segment, stretch, min(end.offset, end_offset), rest)


class Scan:
    """Checks a stretch of a segment.

    Call `step` in any thread while it returns True. After each step, call `record_gap` and `repair_epochs` on the
    node's loop, if the scan is current.
    """

    def __init__(
        self, log: PartitionLog, segment: Segment, stretch: SegmentStretch, end_offset: int, rest: Callable[[], object]
    ) -> None:
        self.offset = stretch.offset
        """The offset below which all batches were checked."""
        self.read_bytes = 0
        self._log = log
        self._segment = segment
        self._mark = LogMark(log, segment)
        self._read = partial(log.disk.storage.read_uncached, segment.file.path, BLOCK_BYTES)
        self._blocks: dict[int, bytes] = {}
        self._gap: LogGap | None = None
        self._stretch = stretch
        self.end_offset = end_offset
        self._rest = rest
        self._epochs: list[EpochStart] = []
        with suppress(RefusedError):  # the CRCs are checked even if the history can't be read
            self._epochs = log.leader_epochs.starts()
        self._epoch_offsets = [epoch_start.start_offset for epoch_start in self._epochs]
        self._odd_epochs: list[_OddEpoch] = []
        """Each batch of the last step whose epoch differs from the history."""

    @property
    def is_current(self) -> bool:
        """Whether the segment is as planned. Otherwise the results and errors of the last step mean nothing."""
        return self._mark.is_current

    def step(self) -> bool:
        """Check about one block, and return whether there is more to check. Raises OSError."""
        left = self._stretch
        read_bytes = self.read_bytes
        position = left.position
        batches = scan_batches(
            self._read_at,
            position,
            left.end_position,
            self.offset,
            end_offset=left.next_offset,
            may_have_holes=left.may_have_holes,
            window_bytes=WINDOW_BYTES,
        )
        try:
            for count, (at, batch) in enumerate(batches, 1):
                position = at + batch.size_bytes
                self.offset = batch.next_offset
                self._check_epoch(at, batch)
                is_finished = self.offset >= self.end_offset
                has_read_block = self.read_bytes > read_bytes
                if is_finished or has_read_block:
                    self._stretch = left._replace(position=position)
                    return not is_finished
                if count % BATCHES_BETWEEN_RESTS == 0:
                    self._rest()
            if left.may_have_holes or self.offset >= self.end_offset:
                self.offset = self.end_offset
                return False
        except BrokenBatchError:
            pass
        # A batch is broken, or the file ends before its last offsets.
        self._gap = gap_at(self._read_at, left._replace(position=position, offset=self.offset))
        self.offset = self._gap.next_offset
        return False

    def record_gap(self) -> None:
        """Record the gap that the last step has found, if any. The scan must be current."""
        if self._gap is not None:
            note_gap(self._log, self._segment, self._gap)

    def _check_epoch(self, position: int, batch: RecordBatch) -> None:
        index = bisect_right(self._epoch_offsets, batch.base_offset)
        if index and self._epochs[index - 1].epoch != batch.partition_leader_epoch:
            self._odd_epochs.append(_OddEpoch(position, batch.size_bytes, bytes(batch.buffer[:HEADER_BYTES])))

    def repair_epochs(self) -> None:
        """Correct the flipped leader epochs that the last step has found, which no CRC covers."""
        found = self._odd_epochs[:EPOCH_REPAIRS_MAX]
        self._odd_epochs = []
        for batch in found:
            with suppress(OSError, RefusedError):  # a read of the batch, or the next pass, tries again
                repair_epochs(
                    self._log, self._segment, batch.header, position=batch.position, size_bytes=batch.size_bytes
                )

    def _read_at(self, size_bytes: int, position: int) -> bytes:
        starts = range(position - position % BLOCK_BYTES, position + size_bytes, BLOCK_BYTES)
        return b"".join(self._block(at)[max(0, position - at) : position + size_bytes - at] for at in starts)

    def _block(self, position: int) -> bytes:
        if position not in self._blocks:
            last_block = dict(list(self._blocks.items())[-1:])
            self._blocks = last_block | {position: self._read(position)}
            self.read_bytes += len(self._blocks[position])
        return self._blocks[position]
