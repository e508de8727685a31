"""Notes which offsets ahead of a queue are jobs, while the log still has them, so that expired jobs can be counted.

Once retention or a trim has deleted offsets, nothing says which of them were markers or aborted records. So a queue
with a backlog reads ahead, a little at each of the leader's sweeps and before a trim. A log without transactions and
without compaction needs no read for that.

Invariant (Q2): the true number of jobs lies between the two bounds of a count.
"""

from bisect import bisect_right
from functools import partial
from typing import Final, NamedTuple

from broker.replication.fetched import Fetched, Load, visible_batches
from broker.replication.replica import Replica
from broker.shares.partition import JobCount
from logstore.log_answers import LogSlice, NotCachedError
from wire.errors import RefusedError
from wire.record_batch import iterate_batches

READ_BYTES: Final = 256 * 1024
NON_JOB_RANGES_MAX: Final = 10_000
"""The most ranges that a census keeps, which bounds its memory. It reads on when the workers have passed some."""


class _NonJobRange(NamedTuple):
    """The offsets from `first` to below `end`, which are not known to be jobs."""

    first: int
    end: int
    may_be_jobs: bool
    """True if compaction has removed records here, which may have been jobs. False for markers and aborted records."""


class JobCensus:
    """Records which of the offsets that a queue has not given out yet are jobs, as far as this leader has read them."""

    def __init__(self, replica: Replica, *, committed_only: bool) -> None:
        self.loading: Load | None = None
        """Set if the last `look_ahead` has read nothing because a thread must load the records first."""
        self._replica = replica
        self._committed_only = committed_only
        # The census covers the offsets from `_first` to below `_end`. It downloads nothing from the store.
        self._first = self._end = replica.log.log_start_offset
        self._non_jobs: list[_NonJobRange] = []

    def look_ahead(self, next_offset: int) -> bool:
        """Forget the offsets before `next_offset`, and extend the census by one read of the log.

        Return whether another call would extend it further.
        """
        log = self._replica.log
        self.loading = None
        if self._extend_without_reading():
            return False
        del self._non_jobs[: bisect_right(self._non_jobs, next_offset, key=lambda non_jobs: non_jobs.end)]
        self._first = max(self._first, next_offset)
        if self._end < max(next_offset, log.log_start_offset):
            self._first = self._end = max(next_offset, log.log_start_offset)
            self._non_jobs.clear()
        end_offset = log.last_stable_offset if self._committed_only else log.high_watermark
        if self._end >= end_offset or len(self._non_jobs) >= NON_JOB_RANGES_MAX:
            return False
        try:
            if (read := self._read(end_offset)) is None:
                return False
            aborted = log.aborted_transactions(self._end, read.next_offset) if self._committed_only else ()
        except RefusedError:  # the queue deals with damage when it gets there
            return False
        former_end = self._end
        holes_may_be_jobs = not log.config.mirror_source
        fetched = Fetched(read, end_offset, log.log_start_offset, end_offset, aborted=aborted)
        visible = {batch.position for batch in visible_batches(fetched)}
        for batch in iterate_batches(read.data):
            self._add_non_jobs(batch.base_offset, may_be_jobs=holes_may_be_jobs)
            if batch.position not in visible:
                self._add_non_jobs(batch.next_offset, may_be_jobs=False)
            elif batch.record_count <= batch.last_offset_delta:  # the header does not say which records are left
                self._add_non_jobs(batch.next_offset, may_be_jobs=True)
            self._end = batch.next_offset
        self._add_non_jobs(read.next_offset, may_be_jobs=holes_may_be_jobs)
        return former_end < self._end < end_offset

    def _read(self, end_offset: int) -> LogSlice | None:
        # Read the log directly, because `Replica.fetch_now` would count this read as a fetch in the metrics.
        read = partial(self._replica.log.read, self._end, max_bytes=READ_BYTES, upper_offset=end_offset)
        try:
            return read(cached_only=True)
        except NotCachedError as missing:
            self.loading = self._replica.load_pages(missing)
        return read() if self.loading is None else None

    def _extend_without_reading(self) -> bool:
        """Extend the census to the high watermark if every offset of the log must be a job.

        Return whether that is so.
        """
        log = self._replica.log
        if log.producers.has_transactions or log.may_have_holes or log.config.mirror_source or self._non_jobs:
            return False
        self._end = max(self._end, log.high_watermark)
        return True

    def _add_non_jobs(self, end: int, *, may_be_jobs: bool) -> None:
        """Extend the census to `end` with a range of offsets that are not known to be jobs."""
        if end > self._end:
            ranges = self._non_jobs
            joins_last = ranges and ranges[-1].end == self._end and ranges[-1].may_be_jobs == may_be_jobs
            ranges.append(_NonJobRange(ranges.pop().first if joins_last else self._end, end, may_be_jobs))
            self._end = end

    def count(self, first: int, end: int) -> JobCount:
        """Return the bounds for how many of the offsets [first, end) are or were jobs.

        An offset that the census has not covered counts only for the upper bound.
        """
        if first >= end:
            return JobCount(0, 0)
        self._extend_without_reading()
        at_least = min(end, self._end) - max(first, self._first)
        at_most = end - first
        for index in range(bisect_right(self._non_jobs, first, key=lambda non_jobs: non_jobs.end), len(self._non_jobs)):
            non_jobs = self._non_jobs[index]
            if non_jobs.first >= end:
                break
            overlap = min(non_jobs.end, end) - max(non_jobs.first, first)
            at_least -= overlap
            at_most -= 0 if non_jobs.may_be_jobs else overlap
        return JobCount(max(0, at_least), at_most)
