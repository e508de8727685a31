"""What the cleaner's thread knows about a log: a copy that the node's loop makes before a cleaning (`cleaner.py`)."""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.log_config import DAY_MS
from logstore.segments.batch_walk import OFFSET_SPAN

if TYPE_CHECKING:
    from collections.abc import Iterator

    from logstore.log.log_mark import LogMark
    from logstore.log_config import LogConfig
    from logstore.producers.producer_state import ProducerSnapshot
    from logstore.segments.aborted_transactions import Abort
    from logstore.segments.segment import Segment

MERGED_SEGMENTS_MAX: Final = 64
"""The most segments that one cleaning merges into one, because one iteration of the loop renames all their files."""


class SegmentFile(NamedTuple):
    """The path, offsets and size that a segment had when the cleaning was planned."""

    path: str
    base_offset: int
    next_offset: int
    size_bytes: int
    first_ms: int = 0
    newest_ms: int = 0
    """The times of the segment's first and newest records. Both are 0 unless retention by age applies to the log."""


class CleaningPlan(NamedTuple):
    """The input of a cleaning: the segments to clean, and the settings.

    The segments follow each other from the log's first segment on, unless the cleaning `is_partial`.
    """

    folder: str
    segments: tuple[Segment, ...]
    files: tuple[SegmentFile, ...]
    log_start_offset: int
    log_end_offset: int
    first_dirty_offset: int
    first_mapped_offset: int
    """The offset from which the map gets the keys. It is `first_dirty_offset`, unless the plan `skips_keys`."""
    config: LogConfig
    now_ms: int
    drops_tombstones: bool
    producers: ProducerSnapshot
    """The producer state. Its batches and markers must stay, because the state is rebuilt from them."""
    aborts: tuple[Abort, ...]
    """The aborted transactions that overlap the segments. All other transactions in the segments are committed.

    A partial plan has only those whose markers are in its segments.
    """
    markers_end_offset: int
    """The offset below which the markers of these transactions lie, or 0 if the log has no transactions."""
    reserved_bytes: int
    """The free space that a copy must leave."""
    writers_reserved_bytes: int
    """The free space below which the log's writers are refused."""
    mark: LogMark
    is_partial: bool

    @property
    def end_offset(self) -> int:
        return self.files[-1].next_offset

    @property
    def skips_keys(self) -> bool:
        """Whether the cleaning continues one that has passed over a segment, and so lacks the first dirty keys."""
        return self.first_mapped_offset > self.first_dirty_offset

    def covers(self, offset: int) -> bool:
        """Return whether `offset` lies in one of the segments. A full plan also covers what was deleted before them."""
        index = bisect_right(self.files, offset, key=lambda file: file.base_offset) - 1
        if index < 0:
            return not self.is_partial
        return offset < self.files[index].next_offset


def merged_groups(plan: CleaningPlan, end_offset: int) -> Iterator[tuple[int, int]]:
    """Yield (first index, count) for each group of consecutive segments that can be merged into one segment.

    Only the segments that begin below `end_offset` are included.

    Retention counts from a segment's newest record, so a merge makes the older records stay longer. A group therefore
    spans at most `segment.ms` (E1). If that is short, it may span a tenth of the retention, but at most a day.
    """
    span_ms = max(plan.config.segment_ms, min(plan.config.retention_ms // 10, DAY_MS))
    first = count = size_bytes = 0
    for index, file in enumerate(plan.files):
        if file.base_offset >= end_offset:
            break
        fits = count < MERGED_SEGMENTS_MAX and size_bytes + file.size_bytes <= plan.config.segment_bytes
        merged = plan.files[first : index + 1]
        oldest_ms = min(merged_file.first_ms for merged_file in merged)
        newest_ms = max(merged_file.newest_ms for merged_file in merged)
        is_close = newest_ms - oldest_ms <= span_ms
        offsets_fit = file.next_offset - plan.files[first].base_offset < OFFSET_SPAN
        can_merge = fits and is_close and offsets_fit
        if count and not can_merge:
            yield first, count
            first = index
            count = 0
            size_bytes = 0
        count += 1
        size_bytes += file.size_bytes
    if count:
        yield first, count
