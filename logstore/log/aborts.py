"""Find the aborted transactions in a range of offsets, and repair the segments' abort indexes from the log.

The producer state knows the offsets of the log's first and last abort marker. So a log without aborts has no index
files, and a read beyond the last abort opens no index. A lookup stops as soon as all transactions of its range have
ended, however long the log is.

Invariant (T1): an answer comes only from complete indexes. If an index can't be completed, the read is refused.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING

from logstore.files.disk import read_refusal, storage_refusal
from logstore.log.damage import known_transactions, note_damage
from logstore.producers.replay import BrokenHeadersError
from logstore.segments.aborted_transactions import BrokenIndexError
from wire.errors import RefusedError

if TYPE_CHECKING:
    from logstore.log.log_state import LogState
    from logstore.producers.transactions import Transactions
    from logstore.segments.aborted_transactions import Abort
    from logstore.segments.segment import Segment


def find_aborts(log: LogState, offset: int, end_offset: int) -> list[Abort]:
    """Return the aborted transactions that overlap [offset, end_offset), in the order of their markers.

    Raise KAFKA_STORAGE_ERROR if the disk can't read them.
    """
    transactions = known_transactions(log)
    found: list[Abort] = []
    if transactions is not None and transactions.last_abort_offset >= offset:
        found = _find_indexed(log, transactions, offset, end_offset)
    if not log.producers.guesses:
        return found
    indexed = {(abort.producer_id, abort.first_offset) for abort in found}
    guesses = (guess for guess in log.producers.guesses if (guess.producer_id, guess.first_offset) not in indexed)
    return sorted(
        [*found, *(guess for guess in guesses if guess.first_offset < end_offset and offset <= guess.marker_offset)]
    )


def _find_indexed(log: LogState, transactions: Transactions, offset: int, end_offset: int) -> list[Abort]:
    found: list[Abort] = []
    for segment in log.segments.from_offset(max(offset, transactions.first_abort_offset)):
        try:
            aborts, is_last = _search_or_repair(log, segment, transactions, offset, end_offset)
        except OSError as error:
            raise read_refusal(segment.aborts.path, error) from error
        found += aborts
        if is_last or segment.next_offset > transactions.last_abort_offset:
            break
    return found


def recover_indexes(log: LogState) -> None:
    """Complete the log's abort indexes when the log is opened, so that no reader has to wait for that.

    Errors are ignored, because a lookup completes the indexes that it needs too.
    """
    with contextlib.suppress(RefusedError, OSError):
        transactions = known_transactions(log)
        if transactions is not None:
            first = transactions.first_abort_offset
            for segment in log.segments.from_offset(first if first >= 0 else log.log_end_offset):
                _complete(log, segment, transactions)


def _search_or_repair(
    log: LogState, segment: Segment, transactions: Transactions, offset: int, end_offset: int
) -> tuple[list[Abort], bool]:
    # A broken index is cleared in the first round, and rebuilt from the log in the second.
    for _ in range(2):
        if not segment.aborts.is_complete:
            _complete(log, segment, transactions)
        try:
            return _search(segment, offset, end_offset)
        except BrokenIndexError:
            segment.aborts.clear()
    raise storage_refusal(f"{segment.aborts.path} does not read as it was written: check the disk")


def _search(segment: Segment, offset: int, end_offset: int) -> tuple[list[Abort], bool]:
    """Return the segment's aborts that overlap the range, and whether the search can stop after this segment."""
    found = []
    for abort in segment.aborts.from_offset(offset):
        if abort.first_offset < end_offset:
            found.append(abort)
        if abort.stable_offset >= end_offset:
            return found, True
    return found, segment.aborts.stable_offset >= end_offset


def _complete(log: LogState, segment: Segment, transactions: Transactions) -> None:
    """Load a segment's abort index, and read the entries that its file lacks from the log."""
    index = segment.aborts
    try:
        index.load()
    except BrokenIndexError:
        index.clear()
    if index.end_offset > segment.next_offset:
        index.truncate_to(segment.next_offset)
    stable_offset = 0
    if index.end_offset == segment.next_offset or index.end_offset > transactions.last_abort_offset:
        index.complete()
    else:
        aborts, stable_offset = _replay(log, max(index.end_offset, transactions.first_abort_offset), segment)
        index.complete(aborts)
    # The file may describe only synced batches. A segment that is not active was synced when the log rolled.
    if segment is not log.segments.active and log.disk.failure is None:
        log.disk.attempt(partial(index.flush, segment.next_offset, stable_offset=stable_offset))


def _replay(log: LogState, offset: int, segment: Segment) -> tuple[list[Abort], int]:
    """Read the segment's aborts from `offset` on from the log. Note any new damage as a gap, and try again."""
    while True:
        try:
            return log.producers.replay_aborts(log.segments, offset, segment.next_offset)
        except BrokenHeadersError as found:
            note_damage(log, found.segment, found.broken)
