"""Follow transactions through one pass of the cleaner: which batches are aborted, and which markers still have data."""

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

    def abort_of(self, batch: RecordBatch) -> Abort | None:
        """Return the aborted transaction to which a batch or a marker belongs, or None if it belongs to none."""
        aborts = self._aborts.get(batch.producer_id) if batch.is_transactional else None
        while aborts and aborts[-1].marker_offset < batch.base_offset:
            aborts.pop()
        return aborts[-1] if aborts and aborts[-1].first_offset <= batch.last_offset else None

    def on_data(self, batch: RecordBatch, *, is_kept: bool) -> None:
        """Note whether the cleaner keeps a batch that is not a marker. A batch that stays without records is kept."""
        if batch.is_transactional and (is_kept or batch.producer_id not in self._data):
            self._data[batch.producer_id] = TransactionData.KEPT if is_kept else TransactionData.REMOVED

    def on_marker(self, batch: RecordBatch) -> TransactionData:
        """End the transaction of this marker, and return what the pass did with the transaction's batches.

        The result is right only if the pass began at the log's first segment.
        """
        data = self._data.pop(batch.producer_id, TransactionData.ABSENT)
        if data is not TransactionData.ABSENT and (abort := self.abort_of(batch)) is not None:
            self._index_entries.append(abort)
        return data

    def take_index_entries(self) -> tuple[Abort, ...]:
        """Return the entries for a cleaned segment's abort index, and begin a new list.

        They are the aborts whose markers came since the last call, and of which the pass has met at least one batch.
        """
        entries, self._index_entries = tuple(self._index_entries), []
        return entries
