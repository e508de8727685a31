"""A partition's log as one share group reads it: only the batches that workers may get, with a cache of recent reads.

Workers take a few records at a time, and the cache lets a batch be read and decompressed only once for them. Markers
are left out. With `committed_only`, the records of open and aborted transactions are left out too (Q4).

In an ordered queue, the next job of each key may lie in another batch. So a large batch that had to be read a second
time stays cached for longer, in the memory that the recent reads of the node's queues leave free.
"""

import math
from bisect import bisect_left, bisect_right
from operator import attrgetter, itemgetter
from typing import Final

from broker.configuration.memory_budgets import shrunk
from broker.configuration.node_config import NodeConfig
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
"""The limit on the memory of the cached reads of all queues on a broker with 2 GiB or more."""
BATCH_BYTES: Final = 400
"""The estimated memory of the Python objects for one cached batch, without its data."""
RECORD_BYTES: Final = 80
"""The estimated memory for the position and the key's hash of one record."""
LARGE_BYTES: Final = 16 * 1024
"""The size of its decompressed records from which reading a batch again costs more than the rest of a delivery."""
_end_of: Final = attrgetter("end")


class _Read:
    """One cached read, which covers the offsets [first, end). `batches` has the batches that workers may get."""

    __slots__ = ("batches", "data", "end", "ends", "first", "hidden", "is_repeated")

    def __init__(self, first: int, fetched: Fetched, *, is_repeated: bool) -> None:
        self.is_repeated = is_repeated
        """Whether the read was for jobs that the queue had reached before."""
        self.first = first
        self.end = fetched.slice.next_offset
        self.data = fetched.slice.data
        self.batches = [JobBatch(header) for header in visible_batches(fetched)]
        self.ends = [batch.end for batch in self.batches]
        self.hidden: list[tuple[int, int]] | None = None
        """The (first offset, end) of each marker and aborted batch in `data`. None until `hidden_count` needs it."""


class KeptReads:
    """Limits the memory of the cached reads on one broker.

    At the limit it drops the oldest large batches, and then empties the cache of the log that read longest ago.
    """

    def __init__(self, config: NodeConfig) -> None:
        self.bytes_max = shrunk(KEPT_BYTES_MAX, config)
        self._sizes: dict[JobLog, int] = {}
        self._large: dict[JobBatch, tuple[JobLog, int]] = {}
        """The log and the size of each large batch, the oldest first."""
        self._size_bytes = 0

    def count(self, log: "JobLog", size_bytes: int) -> None:
        """Note that `log` caches `size_bytes` of recent reads, and free other memory while the limit is exceeded."""
        self._size_bytes += size_bytes - self._sizes.pop(log, 0)
        while self._size_bytes > self.bytes_max and self._large:
            self.drop_large(next(iter(self._large)))
        while size_bytes and self._size_bytes > self.bytes_max and self._sizes:
            next(iter(self._sizes)).forget()
        if size_bytes:
            self._sizes[log] = size_bytes

    def keep_large(self, log: "JobLog", batch: JobBatch, size_bytes: int) -> None:
        """Add a batch to `log.large`, unless its offsets are there. The next `count` enforces the limit."""
        index = bisect_right(log.large, batch.first, key=_end_of)
        if index == len(log.large) or batch.end <= log.large[index].first:
            log.large.insert(index, batch)
            self._large[batch] = log, size_bytes
            self._size_bytes += size_bytes

    def drop_large(self, batch: JobBatch) -> None:
        log, size_bytes = self._large.pop(batch)
        log.large.remove(batch)
        self._size_bytes -= size_bytes


class JobLog:
    """Reads and caches a partition's batches for one queue. Used on the node's loop, while the replica leads."""

    def __init__(self, replica: Replica, kept: KeptReads) -> None:
        self.read_count = 0
        """The number of reads that missed the cache so far. Callers use it to limit the work of one step."""
        self.loading: Load | None = None
        """Set by a read that has found nothing because a thread must load its records. The caller resets it."""
        self.census = JobCensus(replica, committed_only=False)
        self.large: list[JobBatch] = []
        """The large batches of earlier reads, sorted by offset. `KeptReads` adds and removes them."""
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
            index = bisect_right(self.large, offset, key=_end_of)
            if index < len(self.large) and self.large[index].first <= offset:
                return self.large[index]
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
        begin = bisect_right(read.hidden, first, key=itemgetter(1))
        stop = bisect_left(read.hidden, (end, 0))
        return sum(min(end, batch_end) - max(first, batch_first) for batch_first, batch_end in read.hidden[begin:stop])

    def count_plain(self, size_bytes: int) -> None:
        """Add `size_bytes` to the size of the cache, because the records of a cached batch have been decompressed."""
        self._kept_bytes += size_bytes
        self._kept.count(self, self._kept_bytes)

    def forget_large(self, end_offset: float = math.inf) -> None:
        """Drop the large batches that lie below `end_offset`."""
        while self.large and self.large[0].end <= end_offset:
            self._kept.drop_large(self.large[0])

    def forget(self) -> None:
        self.forget_large()
        self._reads.clear()
        self._kept_bytes = 0
        self._kept.count(self, 0)

    def _read(self, offset: int, max_offsets: int) -> _Read:
        fetched = self._replica.fetch_now(
            offset, max_bytes=READ_BYTES, committed_only=self._committed_only, max_offsets=max_offsets, cached_only=True
        )
        self.read_count += 1
        read = _Read(offset, fetched, is_repeated=max_offsets != ALL_OFFSETS)
        if read.end <= offset:  # the records are being loaded from the disk or from the object store
            self.loading = fetched.loading
            return read
        if read.batches:
            read.first = min(offset, read.batches[0].first)
        earlier = self._reads
        self._reads = [read, *(earlier_read for earlier_read in earlier if earlier_read.end != offset)][:KEPT_READS]
        for earlier_read in earlier:
            if earlier_read.is_repeated and earlier_read not in self._reads:
                self._keep_large_batches(earlier_read)
        self._kept_bytes = sum(
            len(kept.data) + sum(BATCH_BYTES + batch.plain_bytes for batch in kept.batches) for kept in self._reads
        )
        self._kept.count(self, self._kept_bytes)
        return read

    def _keep_large_batches(self, read: _Read) -> None:
        for batch in read.batches:
            if batch.plain_bytes >= LARGE_BYTES:
                # A batch is a view of its read's data, and so keeps all that data alive.
                size_bytes = len(read.data) + batch.plain_bytes + RECORD_BYTES * batch.header.record_count
                self._kept.keep_large(self, batch, size_bytes)
