"""Track which transactions were aborted, and which of them still have batches, during one pass of the cleaner."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.segments.aborted_transactions import Abort
    from wire.record_batch import RecordBatch


class TransactionData(Enum):
    """What a pass of the cleaner did with a transaction's batches: it found none, removed all, or kept at least one."""

    ABSENT = "absent"
    REMOVED = "removed"
    KEPT = "kept"


class TransactionWalk:
    """Tracks the transactions during one pass of the cleaner. The caller must pass batches in the order of the log."""

    def __init__(self, aborts: Iterable[Abort]) -> None:
        self._aborts: dict[int, list[Abort]] = {}
        """The aborted transactions that the pass has not left behind, by producer id. Each list has its oldest last."""
        for abort in sorted(aborts, reverse=True):
            self._aborts.setdefault(abort.producer_id, []).append(abort)
        self._data: dict[int, TransactionData] = {}
        self._index_entries: list[Abort] = []

    def fork(self) -> TransactionWalk:
        """Return a walk that continues from the same batch, and leaves this walk unchanged."""
        forked = TransactionWalk(abort for aborts in self._aborts.values() for abort in aborts)
        forked._data = self._data.copy()
        return forked

    def abort_of(self, batch: RecordBatch) -> Abort | None:
        """Return the aborted transaction to which a batch or a marker belongs, or None if it belongs to none."""
        if not batch.is_transactional:
            return None
        aborts = self._aborts.get(batch.producer_id)
        while aborts and aborts[-1].marker_offset < batch.base_offset:
            aborts.pop()
        if not aborts:
            return None
        oldest = aborts[-1]
        return oldest if oldest.first_offset <= batch.last_offset else None

    def on_data(self, batch: RecordBatch, *, is_kept: bool) -> None:
        """Note whether the cleaner keeps a batch that is not a marker. A batch that stays without records is kept."""
        if not batch.is_transactional:
            return
        if is_kept:
            self._data[batch.producer_id] = TransactionData.KEPT
        elif batch.producer_id not in self._data:
            self._data[batch.producer_id] = TransactionData.REMOVED

    def on_marker(self, batch: RecordBatch) -> TransactionData:
        """End the transaction of this marker, and return what the pass did with the transaction's batches.

        The result is right only if the pass began at the log's first segment.
        """
        data = self._data.pop(batch.producer_id, TransactionData.ABSENT)
        if data is TransactionData.ABSENT:
            return data
        abort = self.abort_of(batch)
        if abort is not None:
            self._index_entries.append(abort)
        return data

    def take_index_entries(self) -> tuple[Abort, ...]:
        """Return the entries for a cleaned segment's abort index, and begin a new list.

        They are the aborts whose markers came since the last call, and of which the pass has met at least one batch.
        """
        entries = tuple(self._index_entries)
        self._index_entries = []
        return entries
