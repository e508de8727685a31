"""Fill a gap with batches of other replicas that do not fit in place, by writing its segment again (S18).

That is needed if the file has lost bytes, if the gap's first and last batches are lost, or if compaction has left
another version of the batches. The offsets that no replica supplies remain as smaller gaps.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.files.disk import storage_refusal
from logstore.log.compaction_basis import extend_basis
from logstore.log.compaction_state import Basis
from logstore.repair.loss import open_transaction_starts, state_before
from logstore.repair.rewrite import SegmentRewrite
from logstore.segments.gaps import MARKER_BYTES, LogGap
from wire.placeholders import is_placeholder
from wire.record_batch import RecordBatch, iterate_batches

if TYPE_CHECKING:
    from collections.abc import Iterator

    from logstore.compaction.cleaned_file import CleanedFile
    from logstore.partition_log import PartitionLog
    from logstore.segments.aborted_transactions import Abort

FILLER_MARKERS_MAX: Final = 10_000


class _Supply(NamedTuple):
    """All batches that another replica has in the offsets [offset, next_offset)."""

    offset: int
    next_offset: int
    batches: list[RecordBatch]


class Refill(SegmentRewrite):
    """Replaces a gap by the batches that its caller supplies. Before each `copy`, call `supply` if it `is_waiting`."""

    def __init__(self, log: PartitionLog, gap: LogGap) -> None:
        super().__init__(log, gap)
        if log.may_have_holes:
            log.allow_holes()  # the segment may be older than the topic's cleanup policy
        self.offset = max(gap.offset, log.log_start_offset)  # trimmed records must not return (E1)
        """The offset from which batches are needed next."""
        self.is_waiting = False
        self._filled_offset = gap.offset
        self._supplied: _Supply | None = None
        self._is_same_version = not self._segment.may_have_holes
        self._has_remainder = False

    def supply(self, batches: list[RecordBatch] | None, next_offset: int) -> None:
        """Take the batches from `offset` up to `next_offset`. An empty list is a hole, and None says they are lost."""
        first = batches[0].base_offset if batches else self.offset
        if self._segment.may_have_holes:  # in any other log, the offsets of a donor's hole stay a gap
            first = min(first, self.offset)
        if batches is None or first < self._filled_offset:
            self._supplied = None
        else:
            self._supplied = _Supply(first, next_offset, batches)
        if self._is_same_version and batches:
            self._is_same_version = not any(map(is_placeholder, batches))
        self.offset = next_offset
        self.is_waiting = False

    def _replacement(self, file: CleanedFile) -> Iterator[RecordBatch | None]:
        while self.offset < self._part.next_offset:
            self.is_waiting = True
            yield None
            supplied = self._supplied
            if supplied is not None:
                self._leave_gap(file, supplied.offset)
                yield from supplied.batches
                self._filled_offset = supplied.next_offset
        if self._filled_offset == self._part.offset:
            raise storage_refusal(f"no replica has sent the batches of {self._log.name} from {self._part.offset} on")
        self._leave_gap(file, self._part.next_offset)

    def _leave_gap(self, file: CleanedFile, next_offset: int) -> None:
        """Write zeros for the lost offsets up to here, so that a scan finds the gap again after a crash.

        There is room for a marker at each offset, because a gap's size says which transactions may have ended in it.
        """
        lost_count = next_offset - self._filled_offset
        if lost_count <= 0:
            return
        position = file.size_bytes
        self._has_remainder = True
        file.append_damaged(bytes(min(lost_count, FILLER_MARKERS_MAX) * MARKER_BYTES))
        gap = LogGap(
            file.base_offset,
            position=position,
            end_position=file.size_bytes,
            offset=self._filled_offset,
            next_offset=next_offset,
        )
        self._moved_gaps.append(gap)

    def replace(self, destination: str | None) -> None:
        """Put the copy in the segment's place. The damaged bytes are set aside unless all batches are back."""
        log = self._log
        self.check_current()
        if self._segment.may_have_holes:
            # The other replica may have compacted more (S25), or less, so that the cleaner must see these keys again.
            extend_basis(log, Basis(log.log_end_offset, log.leader_epochs.latest or 0), syncs=True)
            log.compaction.clean_end_offset = min(log.compaction.clean_end_offset, self._segment.base_offset)
        has_all_batches_back = self._is_same_version and not self._has_remainder
        super().replace(None if has_all_batches_back else destination)

    def _changes_transactions(self, aborts: list[Abort]) -> bool:  # noqa: ARG002 - the base class passes it
        return self._log.producers.has_transactions and not self._is_same_version

    def _kept_aborts(self, aborts: list[Abort]) -> Iterator[Abort]:
        return (abort for abort in aborts if abort.marker_offset < self._segment.next_offset)


class VersionCheck:
    """Checks that another replica's version of a compacted gap changes the outcome of no transaction (T1).

    Compaction removes a marker some time after the last record of its transaction, and on each replica at another time.
    Records without their marker would join their producer's next transaction. So the other replica must still have a
    record of each transaction that is open before the gap, and this log must still have the marker of each transaction
    that is open after it. Call `add` with that replica's batches while the check `needs_more`.
    """

    def __init__(self, log: PartitionLog, gap: LogGap) -> None:
        """Raises KAFKA_STORAGE_ERROR or OSError."""
        self._log = log
        self._gap = gap
        self._unseen: dict[int, int] = {}
        """The first offset of each transaction that is open before the gap and has shown no record, by producer id."""
        if log.producers.has_transactions:
            self._unseen = open_transaction_starts(state_before(log, gap))
        self._open_ids = set[int]()
        self._has_failed = False
        self.offset = max(log.log_start_offset, min([gap.offset, *self._unseen.values()]))
        """The offset from which batches are needed next."""
        self.span = gap._replace(offset=min(self.offset, gap.offset), next_offset=log.log_end_offset)

    @property
    def needs_more(self) -> bool:
        end_offset = self.span.next_offset if self._open_ids else self._gap.next_offset
        return not self._has_failed and self.offset < end_offset

    @property
    def has_passed(self) -> bool:
        running_ids = {transaction.producer_id for transaction in self._log.open_transactions()}
        if self._has_failed or self._unseen:
            return False
        return self._open_ids <= running_ids

    def add(self, batches: list[RecordBatch] | None, next_offset: int) -> None:
        """Take the next batches as `Refill.supply` does. Raises KAFKA_STORAGE_ERROR."""
        self.offset = next_offset
        if batches is None:
            self._has_failed = self._log.producers.has_transactions
            return
        for batch in batches:
            if not batch.is_transactional:
                continue
            is_consistent = self._note(batch)
            if not is_consistent:
                self._has_failed = True
                return

    def _note(self, batch: RecordBatch) -> bool:
        """Track the transaction of a batch, and return whether the batch is consistent with this log."""
        producer_id = batch.producer_id
        offset = batch.base_offset
        is_before_gap = offset < self._gap.offset
        is_after_gap = offset >= self._gap.next_offset
        if is_before_gap:
            has_records = batch.record_count != 0 and not batch.is_control
            is_of_unseen_transaction = producer_id in self._unseen and offset >= self._unseen[producer_id]
            if has_records and is_of_unseen_transaction:
                del self._unseen[producer_id]
                self._open_ids.add(producer_id)
        elif batch.is_control and producer_id in self._open_ids:
            self._open_ids.remove(producer_id)
            if is_after_gap:
                return self._has_marker(offset)
            return True  # the refill brings this marker
        elif not batch.is_control and not is_after_gap:
            self._open_ids.add(producer_id)
        return is_after_gap or self._log.producers.has_transactions

    def _has_marker(self, offset: int) -> bool:
        if any(gap.offset <= offset < gap.next_offset for gap in self._log.gaps):
            return False
        data = self._log.read(offset, max_bytes=1, upper_offset=offset + 1).data
        return any(batch.is_control and batch.record_count for batch in iterate_batches(data))
