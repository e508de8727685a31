"""The result of a fetch from one replica, and which of its batches a reader may see."""

from collections.abc import Iterator
from typing import NamedTuple

from broker.replication.divergence import EpochEnd
from logstore.log_answers import LogSlice
from wire.record_batch import RecordBatch, iterate_batches


class Fetched(NamedTuple):
    """Whole record batches, and the offsets of the log."""

    slice: LogSlice
    high_watermark: int
    log_start_offset: int
    log_end_offset: int
    diverging: EpochEnd | None = None
    """Where the fetcher's log diverges from this one (KIP-320); the slice is empty then."""
    last_stable_offset: int = -1
    aborted: tuple[tuple[int, int], ...] = ()
    """(producer id, first offset) of the aborted transactions in the slice, for a fetch of committed records."""


def visible_batches(fetched: Fetched) -> Iterator[RecordBatch]:
    """Yield the batches of a fetch without markers and without those of `fetched.aborted` (T1).

    The next fetch starts at `fetched.slice.next_offset`, also if no batch is left.
    """
    ahead = sorted(fetched.aborted, key=lambda aborted: -aborted[1])
    aborting: set[int] = set()
    for batch in iterate_batches(fetched.slice.data):
        while ahead and ahead[-1][1] <= batch.last_offset:
            aborting.add(ahead.pop()[0])
        if batch.is_control:
            aborting.discard(batch.producer_id)
        elif not (batch.is_transactional and batch.producer_id in aborting):
            yield batch
