"""A partition's log as one share group reads it: the batches that workers may get, with the last reads kept.

Workers take a few records at a time, so a batch that is kept is read and decompressed once. Markers are left out, and
with `committed_only` so are the records of open and aborted transactions (Q4).
"""

from bisect import bisect_left, bisect_right
from operator import itemgetter
from typing import Final

from broker.replication.fetched import Fetched, visible_batches
from broker.replication.replica import Replica
from broker.shares.job_batch import JobBatch
from broker.shares.job_census import JobCensus
from logstore.log_answers import ALL_OFFSETS
from wire.record_batch import iterate_batches

READ_BYTES: Final = 128 * 1024
KEPT_READS: Final = 4
"""For each log: new records are read at one place, and those that come again at others."""
KEPT_BYTES_MAX: Final = 64 * 2**20
"""For all logs of a broker."""
BATCH_BYTES: Final = 400
"""The memory of the objects of one batch."""


class _Read:
    """The batches of the offsets from `first` to below `end`."""

    __slots__ = ("batches", "data", "end", "ends", "first", "hidden")

    def __init__(self, first: int, fetched: Fetched) -> None:
        self.first = first
        self.end = fetched.slice.next_offset
        self.data = fetched.slice.data
        self.batches = [JobBatch(header) for header in visible_batches(fetched)]
        self.ends = [batch.end for batch in self.batches]
        self.hidden: list[tuple[int, int]] | None = None
        """First offset and end of the other batches of `data`, once `hidden_count` has needed them."""


class KeptReads:
    """The memory that the logs of one broker keep; above the limit, the log that read longest ago loses its reads."""

    def __init__(self) -> None:
        self._sizes: dict[JobLog, int] = {}
        self._size_bytes = 0

    def count(self, log: "JobLog", size_bytes: int) -> None:
        """Set the size of what a log keeps."""
        self._size_bytes += size_bytes - self._sizes.pop(log, 0)
        while size_bytes and self._size_bytes > KEPT_BYTES_MAX and self._sizes:
            next(iter(self._sizes)).forget()
        if size_bytes:
            self._sizes[log] = size_bytes


class JobLog:
    """Used on the node's loop, while the replica leads."""

    def __init__(self, replica: Replica, kept: KeptReads) -> None:
        self.read_count = 0
        """Rises with each read from the disk."""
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
        """The end of what may be given out."""
        log = self._replica.log
        return log.last_stable_offset if self._committed_only else log.high_watermark

    def batch_from(self, offset: int, max_offsets: int = ALL_OFFSETS) -> JobBatch | int:
        """The first batch that ends after `offset`, or else an offset up to which there is none.

        `offset` is below `end_offset`. Raises as `Replica.fetch_now`.
        """
        for read in self._reads:
            if read.first <= offset < read.end:
                break
        else:
            read = self._read(offset, max_offsets)
        index = bisect_right(read.ends, offset)
        return read.batches[index] if index < len(read.batches) else read.end

    def hidden_count(self, first: int, end: int) -> int:
        """How many of these offsets belong to markers or aborted batches; `batch_from` has just found no job there."""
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
        """Count the records of a kept batch that have been decompressed."""
        self._kept_bytes += size_bytes
        self._kept.count(self, self._kept_bytes)

    def forget(self) -> None:
        self._reads.clear()
        self._kept_bytes = 0
        self._kept.count(self, 0)

    def _read(self, offset: int, max_offsets: int) -> _Read:
        fetched = self._replica.fetch_now(
            offset, max_bytes=READ_BYTES, committed_only=self._committed_only, max_offsets=max_offsets
        )
        self.read_count += 1
        read = _Read(offset, fetched)
        if read.end <= offset:  # the records are being fetched from the object store
            return read
        if read.batches:
            read.first = min(offset, read.batches[0].first)
        self._reads = [read, *(one for one in self._reads if one.end != offset)][:KEPT_READS]
        self._kept_bytes = sum(
            len(kept.data) + sum(BATCH_BYTES + batch.plain_bytes for batch in kept.batches) for kept in self._reads
        )
        self._kept.count(self, self._kept_bytes)
        return read
