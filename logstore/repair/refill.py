"""Fill a gap with batches of other replicas that do not fit in place, by writing its segment again (S18).

That is needed if the file has lost bytes, if the gap's first and last batches are lost, or if compaction has left
another version of the batches. The offsets that no replica supplies remain as smaller gaps.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from logstore.files.disk import storage_refusal
from logstore.log.compaction_basis import extend_basis
from logstore.log.compaction_state import Basis
from logstore.repair.loss import state_before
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
        self._supplied: tuple[range, list[RecordBatch]] | None = None
        self._is_same_version = not self._segment.may_have_holes
        self._has_remainder = False

    def supply(self, batches: list[RecordBatch] | None, next_offset: int) -> None:
        """Take the batches from `offset` up to `next_offset`. An empty list is a hole, and None says they are lost."""
        first = batches[0].base_offset if batches else self.offset
        if self._segment.may_have_holes:  # in any other log, the offsets of a donor's hole stay a gap
            first = min(first, self.offset)
        is_usable = batches is not None and first >= self._filled_offset
        self._supplied = (range(first, next_offset), batches or []) if is_usable else None
        self._is_same_version = self._is_same_version and not any(map(is_placeholder, batches or ()))
        self.offset = next_offset
        self.is_waiting = False

    def _replacement(self, file: CleanedFile) -> Iterator[RecordBatch | None]:
        while self.offset < self._part.next_offset:
            self.is_waiting = True
            yield None
            if self._supplied is not None:
                offsets, batches = self._supplied
                self._leave_gap(file, offsets.start)
                yield from batches
                self._filled_offset = offsets.stop
        if self._filled_offset == self._part.offset:
            raise storage_refusal(f"no replica has sent the batches of {self._log.name} from {self._part.offset} on")
        self._leave_gap(file, self._part.next_offset)

    def _leave_gap(self, file: CleanedFile, next_offset: int) -> None:
        """Write zeros for the lost offsets up to here, so that a scan finds the gap again after a crash.

        There is room for a marker at each offset, because a gap's size says which transactions may have ended in it.
        """
        if (count := next_offset - self._filled_offset) > 0:
            position = file.size_bytes
            self._has_remainder = True
            file.append_damaged(bytes(min(count, FILLER_MARKERS_MAX) * MARKER_BYTES))
            self._moved_gaps.append(
                LogGap(file.base_offset, position, file.size_bytes, self._filled_offset, next_offset)
            )

    def replace(self, destination: str | None) -> None:
        """Put the copy in the segment's place. The damaged bytes are set aside unless all batches are back."""
        log = self._log
        self.check_current()
        if self._segment.may_have_holes:
            # The other replica may have compacted more (S25), or less, so that the cleaner must see these keys again.
            extend_basis(log, Basis(log.log_end_offset, log.leader_epochs.latest or 0), syncs=True)
            log.compaction.clean_end_offset = min(log.compaction.clean_end_offset, self._segment.base_offset)
        super().replace(None if self._is_same_version and not self._has_remainder else destination)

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
        before = state_before(log, gap).transactions if log.producers.has_transactions else None
        self._unseen = (
            {} if before is None else {producer_id: start.offset for producer_id, start in before.open.items()}
        )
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
        return not (self._has_failed or self._unseen) and self._open_ids <= running_ids

    def add(self, batches: list[RecordBatch] | None, next_offset: int) -> None:
        """Take the next batches as `Refill.supply` does. Raises KAFKA_STORAGE_ERROR."""
        self.offset = next_offset
        if batches is None:
            self._has_failed = self._log.producers.has_transactions
        elif not all(self._note(batch) for batch in batches if batch.is_transactional):
            self._has_failed = True

    def _note(self, batch: RecordBatch) -> bool:
        producer_id = batch.producer_id
        offset = batch.base_offset
        if offset < self._gap.offset:
            if batch.record_count and not batch.is_control and offset >= self._unseen.get(producer_id, offset + 1):
                del self._unseen[producer_id]
                self._open_ids.add(producer_id)
        elif batch.is_control and producer_id in self._open_ids:
            self._open_ids.remove(producer_id)
            return offset < self._gap.next_offset or self._has_marker(offset)
        elif not batch.is_control and offset < self._gap.next_offset:
            self._open_ids.add(producer_id)
        return offset >= self._gap.next_offset or self._log.producers.has_transactions

    def _has_marker(self, offset: int) -> bool:
        if any(gap.offset <= offset < gap.next_offset for gap in self._log.gaps):
            return False
        data = self._log.read(offset, max_bytes=1, upper_offset=offset + 1).data
        return any(batch.is_control and batch.record_count for batch in iterate_batches(data))
