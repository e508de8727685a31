"""Which offsets ahead of a queue are jobs, noted while the log still has them.

Once retention or a trim has deleted offsets, nothing says which of them were markers or aborted records. So a queue
with a backlog looks ahead, a little at each sweep and before a trim. A log without transactions and without compaction
needs no read for that. Invariant (Q2): a count has the true number of jobs between its bounds.
"""

from bisect import bisect_right
from typing import Final

from broker.replication.fetched import Fetched, visible_batches
from broker.replication.replica import Replica
from broker.shares.partition import JobCount
from wire.errors import RefusedError

READ_BYTES: Final = 256 * 1024
GAPS_MAX: Final = 10_000
"""Bounds the memory. The census goes on when the workers have passed some gaps."""


class JobCensus:
    """What one leader has seen of the offsets that its queue has not given out yet."""

    def __init__(self, replica: Replica, *, committed_only: bool) -> None:
        self._replica = replica
        self._committed_only = committed_only
        # The census covers the offsets from `_first` to below `_end`. It downloads nothing from the store.
        self._first = self._end = replica.log.log_start_offset
        self._gaps: list[tuple[int, int]] = []
        """First offset and end of each run of offsets without a job, in order."""
        self._sparse_end = 0
        """The end of the last batch from which compaction has removed records. The header does not say which."""

    def look_ahead(self, next_offset: int) -> bool:
        """Forget what lies before `next_offset`, and read once; returns whether another call would get further."""
        log = self._replica.log
        if self._extend_without_reading():
            return False
        del self._gaps[: bisect_right(self._gaps, next_offset, key=lambda gap: gap[1])]
        self._first = max(self._first, next_offset)
        if self._end < max(next_offset, log.log_start_offset):
            self._first = self._end = max(next_offset, log.log_start_offset)
            self._gaps.clear()
        end_offset = log.last_stable_offset if self._committed_only else log.high_watermark
        if self._end >= end_offset or len(self._gaps) >= GAPS_MAX:
            return False
        try:
            # Not by `Replica.fetch_now`, since this is no fetch for the metrics.
            read = log.read(self._end, max_bytes=READ_BYTES, upper_offset=end_offset)
            aborted = log.aborted_transactions(self._end, read.next_offset) if self._committed_only else ()
        except RefusedError:  # the queue deals with damage when it gets there
            return False
        former_end = self._end
        for batch in visible_batches(Fetched(read, end_offset, log.log_start_offset, end_offset, aborted=aborted)):
            if batch.record_count:
                self._add_gap(batch.base_offset)
                self._end = batch.next_offset
                if batch.record_count <= batch.last_offset_delta:
                    self._sparse_end = batch.next_offset
        self._add_gap(read.next_offset)
        return former_end < self._end < end_offset

    def _extend_without_reading(self) -> bool:
        """Cover the whole log if each of its offsets is a job; returns whether that is so."""
        log = self._replica.log
        if log.producers.has_transactions or log.may_have_holes or log.config.mirror_source or self._gaps:
            return False
        self._end = max(self._end, log.high_watermark)
        return True

    def _add_gap(self, end: int) -> None:
        """Note that the offsets from the end of the census to below `end` are no jobs."""
        if end > self._end:
            joins_last = self._gaps and self._gaps[-1][1] == self._end
            self._gaps.append((self._gaps.pop()[0] if joins_last else self._end, end))
            self._end = end

    def count(self, first: int, end: int) -> JobCount:
        """How many of the offsets from `first` to below `end` were jobs when the census saw them."""
        if first >= end:
            return JobCount(0, 0)
        self._extend_without_reading()
        gap_count = 0
        for index in range(bisect_right(self._gaps, first, key=lambda gap: gap[1]), len(self._gaps)):
            gap_first, gap_end = self._gaps[index]
            if gap_first >= end:
                break
            gap_count += min(gap_end, end) - max(gap_first, first)
        seen_count = min(end, self._end) - max(first, self._first, self._sparse_end)
        return JobCount(max(0, seen_count - gap_count), end - first - gap_count)
