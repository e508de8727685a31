"""The transactions that one pass of the cleaner meets: which batches are aborted, and which markers still have data."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.segments.aborted_transactions import Abort
    from wire.record_batch import RecordBatch


class TransactionData(Enum):
    """What a pass did with the batches of a transaction."""

    ABSENT = "absent"
    REMOVED = "removed"
    KEPT = "kept"


class TransactionWalk:
    """Gets batches in the order of the log."""

    def __init__(self, aborts: Iterable[Abort]) -> None:
        self._aborts: dict[int, list[Abort]] = {}
        """By producer id, the next one last."""
        for abort in sorted(aborts, reverse=True):
            self._aborts.setdefault(abort.producer_id, []).append(abort)
        self._data: dict[int, TransactionData] = {}
        self._index_entries: list[Abort] = []

    def abort_of(self, batch: RecordBatch) -> Abort | None:
        """The aborted transaction to which a batch or a marker belongs."""
        aborts = self._aborts.get(batch.producer_id) if batch.is_transactional else None
        while aborts and aborts[-1].marker_offset < batch.base_offset:
            aborts.pop()
        return aborts[-1] if aborts and aborts[-1].first_offset <= batch.last_offset else None

    def on_data(self, batch: RecordBatch, *, is_kept: bool) -> None:
        """Note a batch that is no marker; one that stays without records counts as kept."""
        if batch.is_transactional and (is_kept or batch.producer_id not in self._data):
            self._data[batch.producer_id] = TransactionData.KEPT if is_kept else TransactionData.REMOVED

    def on_marker(self, batch: RecordBatch) -> TransactionData:
        """End the transaction of a marker. The pass must have begun at the first segment."""
        data = self._data.pop(batch.producer_id, TransactionData.ABSENT)
        if data is not TransactionData.ABSENT and (abort := self.abort_of(batch)) is not None:
            self._index_entries.append(abort)
        return data

    def take_index_entries(self) -> tuple[Abort, ...]:
        """The aborts that had data, of the markers since the last call."""
        entries, self._index_entries = tuple(self._index_entries), []
        return entries
