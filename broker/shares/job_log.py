"""A partition's log as one share group reads it: only the batches that workers may get, with a cache of recent reads.

Workers take a few records at a time, and the cache lets a batch be read and decompressed only once for them. Markers
are left out. With `committed_only`, the records of open and aborted transactions are left out too (Q4).
"""

from bisect import bisect_left, bisect_right
from operator import itemgetter
from typing import Final

from broker.replication.fetched import Fetched, Load, visible_batches
from broker.replication.replica import Replica
from broker.shares.job_batch import JobBatch
from broker.shares.job_census import JobCensus
from logstore.log_answers import ALL_OFFSETS
from wire.record_batch import iterate_batches

READ_BYTES: Final = 128 * 1024
KEPT_READS: Final = 4
"""How many reads each `JobLog` caches. It needs several, because new and retried records lie at different offsets."""
KEPT_BYTES_MAX: Final = 64 * 2**20
"""The limit on the memory of the cached reads of all queues on a broker."""
BATCH_BYTES: Final = 400
"""The estimated memory of the Python objects for one cached batch, without its data."""


class _Read:
    """One cached read, which covers the offsets [first, end). `batches` has the batches that workers may get."""

    __slots__ = ("batches", "data", "end", "ends", "first", "hidden")

    def __init__(self, first: int, fetched: Fetched) -> None:
        self.first = first
        self.end = fetched.slice.next_offset
        self.data = fetched.slice.data
        self.batches = [JobBatch(header) for header in visible_batches(fetched)]
        self.ends = [batch.end for batch in self.batches]
        self.hidden: list[tuple[int, int]] | None = None
        """The (first offset, end) of each marker and aborted batch in `data`. None until `hidden_count` needs it."""


class KeptReads:
    """Limits the memory of the cached reads on one broker, by emptying the cache of the log that read longest ago."""

    def __init__(self) -> None:
        self._sizes: dict[JobLog, int] = {}
        self._size_bytes = 0

    def count(self, log: "JobLog", size_bytes: int) -> None:
        """Note that `log` caches `size_bytes` in total. Empty the caches of other logs while the limit is exceeded."""
        self._size_bytes += size_bytes - self._sizes.pop(log, 0)
        while size_bytes and self._size_bytes > KEPT_BYTES_MAX and self._sizes:
            next(iter(self._sizes)).forget()
        if size_bytes:
            self._sizes[log] = size_bytes


class JobLog:
    """Reads and caches a partition's batches for one queue. Used on the node's loop, while the replica leads."""

    def __init__(self, replica: Replica, kept: KeptReads) -> None:
        self.read_count = 0
        """The number of reads that missed the cache so far. Callers use it to limit the work of one step."""
        self.loading: Load | None = None
        """Set by a read that has found nothing because a thread must load its records. The caller resets it."""
        self.census = JobCensus(replica, committed_only=False)
        self._replica = replica
        self._kept = kept
        self._committed_only = False
        self._reads: list[_Read] = []
        self._kept_bytes = 0

    def set_isolation(self, *, committed_only: bool) -> None:
        if committed_only != self._committed_only:
            self._committed_only = committed_only
            self.census = JobCensus(self._replica, committed_only=committed_only)
            self.forget()

    @property
    def end_offset(self) -> int:
        """The offset up to which records may be given out: the last stable offset or the high watermark."""
        log = self._replica.log
        return log.last_stable_offset if self._committed_only else log.high_watermark

    def batch_from(self, offset: int, max_offsets: int = ALL_OFFSETS) -> JobBatch | int:
        """Return the first batch for workers that ends after `offset`, which must be below `end_offset`.

        If the read has no such batch, return the offset at which the read ended instead. Raises as `Replica.fetch_now`
        does.
        """
        for read in self._reads:
            if read.first <= offset < read.end:
                break
        else:
            read = self._read(offset, max_offsets)
        index = bisect_right(read.ends, offset)
        return read.batches[index] if index < len(read.batches) else read.end

    def hidden_count(self, first: int, end: int) -> int:
        """Return how many of the offsets [first, end) belong to markers or aborted batches.

        It looks only at a cached read, so call it right after `batch_from` has found no job at these offsets.
        """
        read = next((read for read in self._reads if read.first <= first < read.end), None)
        if read is None:
            return 0
        if read.hidden is None:
            visible = {batch.first for batch in read.batches}
            batches = iterate_batches(read.data)
            read.hidden = [
                (batch.base_offset, batch.next_offset) for batch in batches if batch.base_offset not in visible
            ]
        begin, stop = bisect_right(read.hidden, first, key=itemgetter(1)), bisect_left(read.hidden, (end, 0))
        return sum(min(end, batch_end) - max(first, batch_first) for batch_first, batch_end in read.hidden[begin:stop])

    def count_plain(self, size_bytes: int) -> None:
        """Add `size_bytes` to the size of the cache, because the records of a cached batch have been decompressed."""
        self._kept_bytes += size_bytes
        self._kept.count(self, self._kept_bytes)

    def forget(self) -> None:
        self._reads.clear()
        self._kept_bytes = 0
        self._kept.count(self, 0)

    def _read(self, offset: int, max_offsets: int) -> _Read:
        fetched = self._replica.fetch_now(
            offset, max_bytes=READ_BYTES, committed_only=self._committed_only, max_offsets=max_offsets, cached_only=True
        )
        self.read_count += 1
        read = _Read(offset, fetched)
        if read.end <= offset:  # the records are being loaded from the disk or from the object store
            self.loading = fetched.loading
            return read
        if read.batches:
            read.first = min(offset, read.batches[0].first)
        self._reads = [read, *(one for one in self._reads if one.end != offset)][:KEPT_READS]
        self._kept_bytes = sum(
            len(kept.data) + sum(BATCH_BYTES + batch.plain_bytes for batch in kept.batches) for kept in self._reads
        )
        self._kept.count(self, self._kept_bytes)
        return read
