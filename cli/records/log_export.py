"""Reads the committed records of partition folders on disk, for `kraft log export`.

Invariants: markers and aborted records are never printed, and a record that several folders have at the same offset is
printed once. Everything else that is left out is reported. Memory grows only with the number of aborted transactions.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from pathlib import Path
from typing import Final

from cli.local.data_directory import display_path
from cli.records.outputs.record_format import ConsumedRecord
from cli.terminal.rendering import count
from logstore.inspection import InspectedLog, iterate_folder
from logstore.storage import Storage
from wire.errors import RefusedError
from wire.markers import read_marker
from wire.record_batch import RecordBatch

NO_END: Final = 2**63


class TransactionEnd(Enum):
    COMMITTED = auto()
    ABORTED = auto()
    OPEN = auto()
    """The folder has no marker for the transaction, so it may have been committed or aborted."""


class Folder:
    """One partition folder, with the outcomes of its transactions and its damage."""

    def __init__(self, storage: Storage, log: InspectedLog) -> None:
        self.log = log
        self.damage: list[str] = []
        self._storage = storage
        self.end_offset = 0
        self._uncommitted: dict[int, list[tuple[int, int, TransactionEnd]]] = defaultdict(list)
        """The aborted and open transactions of each producer id, in order, as (first offset, end offset, outcome)."""
        self._scan()

    def _scan(self) -> None:
        """Read the whole folder once to find its end, its damage and its transactions that were not committed."""
        first_offsets: dict[int, int] = {}
        is_torn = False

        def leave_open(end_offset: int) -> None:
            for producer_id, first_offset in first_offsets.items():
                self._uncommitted[producer_id].append((first_offset, end_offset, TransactionEnd.OPEN))
            first_offsets.clear()

        batches = iterate_folder(self._storage, self.log.folder) if self.log.segments else ()
        for found in batches:
            if (batch := found.batch) is None:
                location = f"{display_path(Path(found.path))} at byte {found.position:,}"
                is_torn = self.end_offset >= self.log.recovery_point >= 0
                self.damage.append(f"{location}: {found.size_bytes:,} bytes are not an intact batch: {found.reason}")
                # The markers of the open transactions may have been in the damaged bytes.
                leave_open(self.end_offset)
                continue
            self.end_offset = batch.next_offset
            is_torn = False
            if batch.is_transactional and not batch.is_control:
                first_offsets.setdefault(batch.producer_id, batch.base_offset)
            elif batch.producer_id in first_offsets and (outcome := _outcome_of_marker(batch)) is not None:
                first_offset = first_offsets.pop(batch.producer_id)
                if outcome is not TransactionEnd.COMMITTED:
                    self._uncommitted[batch.producer_id].append((first_offset, batch.base_offset, outcome))
        leave_open(NO_END)
        if is_torn:  # an unfinished last batch beyond the recovery point was never acknowledged (S18)
            self.damage.pop()
        if self.log.redo_loss is not None:
            self.damage.append(f"{display_path(Path(self.log.folder))}: {self.log.redo_loss}")

    def records(self, from_offset: int) -> Iterator[tuple[ConsumedRecord, TransactionEnd]]:
        """Yield each record from `from_offset` on with the outcome of its transaction.

        Markers and records before the log start offset are left out. A record outside a transaction counts as
        committed.
        """
        log = self.log
        from_offset = max(from_offset, self.log.log_start_offset)
        if not log.segments:
            return
        for found in iterate_folder(self._storage, log.folder, from_offset=from_offset):
            if (batch := found.batch) is None or batch.is_control or batch.base_offset >= self.end_offset:
                continue
            try:
                records = batch.records()
            except RefusedError as refused:
                self.damage.append(f"{display_path(Path(found.path))} at byte {found.position:,}: {refused.message}")
                continue
            outcome = self._outcome(batch)
            for record in records:
                if record.offset >= from_offset:
                    fields = (record.offset, record.timestamp_ms, record.key, record.value, tuple(record.headers))
                    yield ConsumedRecord(log.topic_name, log.partition, *fields), outcome

    def _outcome(self, batch: RecordBatch) -> TransactionEnd:
        ranges = self._uncommitted.get(batch.producer_id, []) if batch.is_transactional else []
        index = bisect_right(ranges, batch.base_offset, key=lambda found: found[0]) - 1
        return ranges[index][2] if index >= 0 and batch.base_offset < ranges[index][1] else TransactionEnd.COMMITTED


def _outcome_of_marker(batch: RecordBatch) -> TransactionEnd | None:
    try:
        marker = read_marker(batch)
    except RefusedError:
        return TransactionEnd.OPEN
    if marker is None:
        return None
    return TransactionEnd.COMMITTED if marker.commits else TransactionEnd.ABORTED


class Cursor:
    """Walks through another folder of the same partition, to find the records that both folders have."""

    def __init__(self, folder: Folder, from_offset: int, *, is_earlier: bool) -> None:
        self._records = folder.records(from_offset)
        self._next = next(self._records, None)
        self._is_earlier = is_earlier

    def covers(self, record: ConsumedRecord, outcome: TransactionEnd) -> bool:
        """Return whether the other folder has the same record and is responsible for it, so that the caller skips it.

        If only one of the two folders knows how the record's transaction ended, that folder is responsible. Otherwise
        the folder that comes first in the export is. Call this method in ascending order of offsets.
        """
        while self._next is not None and self._next[0].offset < record.offset:
            self._next = next(self._records, None)
        if self._next is None or self._next[0] != record:
            return False
        is_open = outcome is TransactionEnd.OPEN
        is_open_there = self._next[1] is TransactionEnd.OPEN
        return self._is_earlier if is_open == is_open_there else is_open


class Export:
    """One run of `kraft log export` over several folders. `damage` collects the locations that could not be read."""

    def __init__(self, storage: Storage, *, from_offset: int, with_open: bool, notice: Callable[[str], None]) -> None:
        self.damage: list[str] = []
        self._storage = storage
        self._from_offset = from_offset
        self._with_open = with_open
        self._notice = notice

    def records(self, logs: Sequence[InspectedLog]) -> Iterator[ConsumedRecord]:
        """Yield the records partition by partition.

        A partition's folders are read in the order of their start offsets.
        """
        partitions = defaultdict(list)
        for log in sorted(logs, key=lambda log: (log.partition, log.log_start_offset, Path(log.directory).name)):
            partitions[log.partition, log.topic_id].append(log)
        for same_partition in partitions.values():
            folders = [Folder(self._storage, log) for log in same_partition]
            for index in range(len(folders)):
                yield from self._records_of(folders, index)
            self.damage += dict.fromkeys(location for folder in folders for location in folder.damage)

    def _records_of(self, folders: Sequence[Folder], index: int) -> Iterator[ConsumedRecord]:
        folder = folders[index]
        left_out = 0
        start = max(self._from_offset, folder.log.log_start_offset)
        others = [
            Cursor(other, start, is_earlier=number < index)
            for number, other in enumerate(folders)
            if number != index and other.log.log_start_offset < folder.end_offset and start < other.end_offset
        ]
        for record, outcome in folder.records(start):
            if outcome is TransactionEnd.ABORTED or any(other.covers(record, outcome) for other in others):
                continue
            if outcome is TransactionEnd.COMMITTED or self._with_open:
                yield record
            else:
                left_out += 1
        if left_out:
            self._notice(
                f"Left out {count(left_out, 'record')} of transactions whose end is not in "
                f"{display_path(Path(folder.log.folder))}: --open-transactions prints them."
            )
