"""Decide what a cleaning keeps of each batch. The invariants of `cleaning.py` are the rules for that.

A dirty batch is opened again only if the `OffsetMap` can't tell that it stays whole or goes whole.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from logstore.compaction.transaction_walk import TransactionData, TransactionWalk
from wire.compression import TooLargeError
from wire.record_filter import delete_horizon_ms, empty_batch, filtered_batch
from wire.record_walk import KeptRecords, RecordWalk
from wire.records import TIMESTAMP_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from logstore.compaction.cleaning_plan import CleaningPlan, SegmentFile
    from logstore.compaction.offset_map import OffsetMap
    from logstore.storage import Bytes
    from wire.record_batch import RecordBatch

HORIZON_MAX_MS: Final = 1 << 53
"""The latest delete horizon that is written (the year 287396), however large `delete.retention.ms` is."""


class CleaningTotals:
    """The totals of a cleaning so far."""

    def __init__(self) -> None:
        self.removed_records = 0
        self.keyless_records = 0


class BatchFilter:
    """Filters the batches of one cleaning, which the caller must pass in the order of the log."""

    def __init__(
        self,
        plan: CleaningPlan,
        offsets: OffsetMap,
        transactions: TransactionWalk,
        on_progress: Callable[[int], object],
    ) -> None:
        """Prepare the filter. `on_progress` is for each `RecordWalk`."""
        self.end_offset = plan.first_dirty_offset
        """The offset up to which the map has the keys. The caller sets it when it has filled the map."""
        self.transactions = transactions
        self.totals = CleaningTotals()
        self.tombstones_due_ms: dict[int, int] = {}
        self.markers_due_ms: int | None = None
        self._plan = plan
        self._plan_end_offset = plan.end_offset
        self._map = offsets
        self._on_progress = on_progress
        self._segment_last_offset = plan.files[0].next_offset - 1
        self._keeps_tombstones = plan.skips_keys
        """Whether an earlier record may have stayed that a later tombstone deletes."""

    def fork(self) -> BatchFilter:
        """Return a filter that decides the same about the next batches, but has no effect on this filter."""
        forked = BatchFilter(self._plan, self._map, self.transactions.fork(), self._on_progress)
        forked.end_offset = self.end_offset
        forked._keeps_tombstones = self._keeps_tombstones
        return forked

    def begin_segment(self, file: SegmentFile) -> None:
        """Note that the next batches are from this segment."""
        self._segment_last_offset = file.next_offset - 1

    def filtered(self, batch: RecordBatch) -> Bytes | None:
        """Return what stays of a batch, or None if the whole batch can be dropped.

        If the batch is unchanged, the result is the very object `batch.source`, which callers test with `is`.
        """
        if self._plan.is_partial:
            return self._without_due_tombstones(batch)
        if batch.is_control:
            return self._filtered_marker(batch)
        kept = self._filtered_data(batch)
        self.transactions.on_data(batch, is_kept=kept is not None)
        return kept

    def pass_over(self, batch: RecordBatch) -> None:
        """Note that a batch stays unfiltered. Its transaction's marker and all later tombstones then stay too."""
        self._keeps_tombstones = True
        if batch.is_control:
            self.transactions.on_marker(batch)
        else:
            self.transactions.on_data(batch, is_kept=True)

    def placeholder(self, last: RecordBatch) -> Bytes:
        """Return a batch for a cleaned segment that would otherwise be empty, so that it still has a timestamp.

        `last` is the last batch that was dropped. A marker stays whole, and any other batch stays without its records.
        """
        if last.is_control:
            return last.source
        self.transactions.on_data(last, is_kept=True)
        return empty_batch(last)

    def _filtered_marker(self, batch: RecordBatch) -> Bytes | None:
        found = self.transactions.on_marker(batch)
        if batch.base_offset >= self.end_offset or found is TransactionData.KEPT:
            return batch.source
        if found is TransactionData.ABSENT and self._drops_tombstones(batch):
            return batch.source if self._must_stay(batch) else None
        marker = RecordWalk(batch, batch.plain_records())
        kept = KeptRecords(marker)
        while marker.advance():
            kept.add_current()
        horizon_ms = self._horizon(batch, kept, begins_again=found is TransactionData.REMOVED)
        return batch.source if horizon_ms is None else filtered_batch(batch, kept, horizon_ms=horizon_ms)

    def _must_stay(self, batch: RecordBatch) -> bool:
        is_last_batch = batch.next_offset == self._plan_end_offset
        return self._plan.producers.needs(batch) or is_last_batch

    def _filtered_data(self, batch: RecordBatch) -> Bytes | None:
        if batch.base_offset >= self.end_offset:
            return batch.source
        # The map knows only batches whose records were checked when it was filled.
        if self._map.supersedes_all(batch):
            return self._without_records(batch)
        if self._map.keeps_all(batch):
            return batch.source
        data = self._open(batch)
        if data is None:
            return batch.source
        record = RecordWalk(batch, data, self._on_progress)
        is_aborted = self.transactions.abort_of(batch) is not None
        is_trimmed = batch.next_offset <= self._plan.log_start_offset
        if is_aborted or is_trimmed:
            record.check_remaining()
            return self._without_records(batch)
        kept = self._kept_records(batch, record)
        if not kept.count:
            return self._without_records(batch)
        self.totals.removed_records += batch.record_count - kept.count
        # Tombstones that must stay get no horizon, which would only call the cleaner back again and again.
        horizon_ms = None if self._keeps_tombstones else self._horizon(batch, kept)
        if horizon_ms is None and kept.count == batch.record_count:
            return batch.source
        return filtered_batch(batch, kept, horizon_ms=horizon_ms, on_progress=self._on_progress)

    def _open(self, batch: RecordBatch) -> bytes | None:
        """Return the uncompressed records of a batch. If they are too large, note that and return None."""
        try:
            return batch.plain_records()
        except TooLargeError:
            self._keeps_tombstones = True
            return None

    def _kept_records(self, batch: RecordBatch, record: RecordWalk) -> KeptRecords:
        """Walk through a batch that consumers can read, and return the records that stay."""
        drops_tombstones = self._drops_tombstones(batch) and not self._keeps_tombstones
        kept = KeptRecords(record)
        while record.advance():
            offset = batch.base_offset + record.offset_delta
            if offset >= self.end_offset:  # the map does not have its key
                kept.add_current()
                continue
            if not record.has_key:
                self.totals.keyless_records += 1
                continue
            if record.is_tombstone and drops_tombstones:
                continue
            if not self._map.supersedes(record, offset):
                kept.add_current()
        return kept

    def _without_records(self, batch: RecordBatch) -> Bytes | None:
        """Return what stays of a batch that loses all its records, as `filtered` does."""
        self.totals.removed_records += batch.record_count
        if not self._must_stay(batch):
            return None
        return empty_batch(batch) if batch.record_count else batch.source

    # ---- tombstones

    def _without_due_tombstones(self, batch: RecordBatch) -> Bytes | None:
        """Return what a partial cleaning keeps of a batch, as `filtered` does.

        The batch of a transaction stays even without records. The next full cleaning then sees that the transaction
        had batches until then, and keeps its marker for another `delete.retention.ms`.
        """
        is_dirty = batch.last_offset >= self._plan.first_dirty_offset
        if batch.is_control or is_dirty or self._keeps_tombstones:
            return batch.source
        data = self._open(batch)
        if data is None:
            # No earlier segment has such a batch, or the last full cleaning would have noted no tombstone of this one.
            return batch.source
        horizon_ms = delete_horizon_ms(batch)
        if horizon_ms is None:
            return batch.source
        record = RecordWalk(batch, data, self._on_progress)
        kept = KeptRecords(record)
        while record.advance():
            if not record.is_tombstone:
                kept.add_current()
        if kept.count == batch.record_count:
            return batch.source
        if not self._drops_tombstones(batch):
            self._note_due(batch, horizon_ms)
            return batch.source
        self.totals.removed_records += batch.record_count - kept.count
        if kept.count:
            return filtered_batch(batch, kept)
        if batch.is_transactional or self._must_stay(batch):
            return empty_batch(batch)
        return None

    def _note_due(self, batch: RecordBatch, due_ms: int) -> None:
        """Note when a marker that stays, or the tombstones of a batch that stay, may be removed."""
        if batch.is_control:
            self.markers_due_ms = max(due_ms, self.markers_due_ms or due_ms)
        else:
            last_offset = self._segment_last_offset
            self.tombstones_due_ms[last_offset] = min(due_ms, self.tombstones_due_ms.get(last_offset, due_ms))

    def _drops_tombstones(self, batch: RecordBatch) -> bool:
        """Return whether the tombstones of this batch, or the marker that it is, may be removed now.

        The plan must allow that, the batch must have been clean before this cleaning, and its delete horizon must have
        passed.
        """
        horizon_ms = delete_horizon_ms(batch)
        if not self._plan.drops_tombstones or horizon_ms is None:
            return False
        is_due = horizon_ms <= self._plan.now_ms
        was_clean = batch.last_offset < self._plan.first_dirty_offset
        return is_due and was_clean

    def _horizon(self, batch: RecordBatch, kept: KeptRecords, *, begins_again: bool = False) -> int | None:
        """Return the delete horizon to write into a marker or a batch with tombstones, or None to write none.

        The delete horizon is the time from which they may be removed (KIP-534). A batch that was clean before keeps the
        horizon that it has. In a dirty batch, an earlier horizon from the leader is replaced, because this log may have
        held older records of the key until now. `begins_again` asks for the same treatment of a marker whose
        transaction had batches until now. The method also notes when the batch is due.
        """
        can_expire = kept.count > 0 if batch.is_control else kept.has_tombstone
        if batch.last_offset >= self.end_offset or not can_expire:
            return None
        known_ms = delete_horizon_ms(batch)
        is_last_of_log = batch.next_offset == self._plan.log_end_offset
        if known_ms is None and is_last_of_log:
            return None
        wanted_ms = min(self._plan.now_ms + self._plan.config.delete_retention_ms, HORIZON_MAX_MS)
        is_clean = batch.last_offset < self._plan.first_dirty_offset and not begins_again
        if known_ms is not None:
            is_late_enough = known_ms >= wanted_ms
            if is_clean or is_late_enough:
                self._note_due(batch, known_ms)
                return None
        base_ms = batch.base_timestamp - wanted_ms
        oldest_delta = base_ms + kept.oldest_delta
        newest_delta = base_ms + kept.newest_delta
        if oldest_delta < -TIMESTAMP_MAX or newest_delta > TIMESTAMP_MAX:
            return None  # the timestamps cannot be encoded, so the tombstone stays
        self._note_due(batch, wanted_ms)
        return wanted_ms
