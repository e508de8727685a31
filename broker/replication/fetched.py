"""The result of a fetch from one replica, and which of its batches a reader may see."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

from broker.replication.divergence import EpochEnd
from logstore.log_answers import LogSlice
from wire.record_batch import RecordBatch, iterate_batches


class Load(Protocol):
    """The work of a thread that loads records from the disk. It is a future, which all its readers share."""

    def add_done_callback(self, callback: Callable[[object], object], /) -> None: ...


@dataclass(slots=True)
class Fetched:
    """The result of a fetch from one replica: whole record batches, and the current offsets of the log."""

    slice: LogSlice
    high_watermark: int
    log_start_offset: int
    log_end_offset: int
    diverging: EpochEnd | None = None
    """Set if the fetching client's log diverges from this log, and says where (KIP-320). The slice is then empty."""
    last_stable_offset: int = -1
    aborted: tuple[tuple[int, int], ...] = ()
    """(producer id, first offset) of the aborted transactions in the slice, for a fetch of committed records."""
    loading: Load | None = None
    """Set if the slice is empty because its records are still being loaded. Read again when the load is done."""
    preferred_id: int = -1
    """The broker from which the consumer should read instead (KIP-392), or -1. The slice is then empty."""
    stored_ms: int = 0
    """For a follower that catches up, a time at which the leader had stored the slice. Otherwise 0."""


def visible_batches(fetched: Fetched) -> Iterator[RecordBatch]:
    """Yield the fetched batches, except transaction markers and the batches of aborted transactions (T1).

    `fetched.aborted` names the aborted transactions. The next fetch starts at `fetched.slice.next_offset`, even if this
    function yields nothing.
    """
    # The list is in descending order, so that `pop` gives the aborted transaction that begins next.
    ahead = sorted(fetched.aborted, key=lambda aborted: -aborted[1])
    aborting: set[int] = set()
    for batch in iterate_batches(fetched.slice.data):
        while ahead and ahead[-1][1] <= batch.last_offset:
            aborting.add(ahead.pop()[0])
        if batch.is_control:
            aborting.discard(batch.producer_id)
        elif not (batch.is_transactional and batch.producer_id in aborting):
            yield batch
