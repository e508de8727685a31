"""Inspect log directories for `kraft log dirs|verify|dump|export`.

The functions change nothing and take no lock, so they work whether or not a node is running. Each finding has a
location, a message and a severity. If a node is writing, its unfinished last batch may be reported as a torn write,
which is only a note. Give them a `RedoneStorage`, or they miss records that a power failure has left in the redo log.
"""

from __future__ import annotations

from enum import StrEnum
from itertools import pairwise, zip_longest
from typing import TYPE_CHECKING, Final, NamedTuple, Self

from logstore.files.checkpoints import (
    CLEANER_FILE,
    HIGH_WATERMARK_FILE,
    LOG_START_FILE,
    RECOVERY_POINT_FILE,
    CheckpointError,
    PartitionKey,
    RecoveryLine,
    read_offsets,
)
from logstore.files.partition_folder import read_partition_name
from logstore.log.recovery import STEM_LENGTH, is_segment_name
from logstore.producers.transactions import Transactions
from logstore.redone_storage import RedoneStorage
from logstore.segments.aborted_transactions import Abort, AbortIndex, BrokenIndexError
from logstore.segments.batch_walk import BrokenBatchError, scan_batches
from logstore.segments.gaps import load_gaps, next_intact
from logstore.segments.offset_index import OffsetIndex
from logstore.segments.segment import LOG_SUFFIX
from logstore.segments.time_index import TimeIndex
from logstore.set_aside import SET_ASIDE, TRUNCATED_TAILS, UNPLACED, list_destinations
from wire.errors import RefusedError
from wire.markers import read_marker

if TYPE_CHECKING:
    from collections.abc import Iterator
    from uuid import UUID

    from logstore.storage import Storage
    from wire.record_batch import RecordBatch


class Severity(StrEnum):
    NOTE = "note"
    DAMAGE = "damage"


class FolderState(StrEnum):
    """Whether a partition folder is a live replica, or holds records that the node took out of a log (S21)."""

    LIVE = "live"
    SET_ASIDE = "set-aside"
    TRUNCATED_TAIL = "cut-tail"


_STATES_BY_FOLDER: Final = {
    SET_ASIDE: FolderState.SET_ASIDE,
    TRUNCATED_TAILS: FolderState.TRUNCATED_TAIL,
    UNPLACED: FolderState.SET_ASIDE,
}


class Finding(NamedTuple):
    """One problem that `verify_log` has found, at the byte `position` of the file `path`. `offset` is -1 if unknown."""

    severity: Severity
    path: str
    position: int
    offset: int
    message: str


class InspectedBatch(NamedTuple):
    """One batch of a segment file, or one damaged range. For a damaged range `batch` is None, and `reason` says why."""

    path: str
    position: int
    size_bytes: int
    batch: RecordBatch | None
    reason: str


class InspectedLog(NamedTuple):
    """A summary of one partition folder, from its file names, file sizes and checkpoints. Unknown offsets are -1."""

    directory: str
    folder: str
    topic_id: UUID
    topic_name: str
    partition: int
    size_bytes: int
    segments: int
    log_start_offset: int
    log_end_offset: int
    recovery_point: int
    high_watermark: int
    is_damaged: bool
    may_have_holes: bool
    """Whether offsets may be missing between batches, because the log is or may have been compacted."""
    state: FolderState
    redo_loss: str | None = None
    """Why the log may lack acknowledged records at its end even after the replay of the redo log."""


class VerifiedLog(NamedTuple):
    """The result of `verify_log` for one partition: the numbers of intact batches and records, and the findings."""

    log: InspectedLog
    batches: int
    records: int
    log_end_offset: int
    findings: list[Finding]
    open_transactions: dict[int, int]
    """The first offset on disk of each transaction without a marker, by producer id."""


class _SegmentFile:
    def __init__(self, storage: Storage, path: str) -> None:
        status = storage.status(path)
        if status is None:
            raise FileNotFoundError(path)
        self.path = path
        self.size_bytes = status.size_bytes
        self._storage = storage
        self._handle = storage.open_read_only(path)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._storage.close(self._handle)

    def read_at(self, size_bytes: int, position: int) -> bytes:
        return self._storage.pread(self._handle, size_bytes, position)

    def batches(self, position: int, offset: int, *, may_have_holes: bool) -> Iterator[tuple[int, RecordBatch]]:
        return scan_batches(self.read_at, position, self.size_bytes, offset, may_have_holes=may_have_holes)


def segment_base_offset(path: str) -> int:
    """Return the base offset in a segment file's name. Raise ValueError for any other name."""
    name = path.rpartition("/")[2]
    if not is_segment_name(name):
        raise ValueError(f"not a segment file (20 digits and {LOG_SUFFIX}): {path}")
    return int(name[:STEM_LENGTH])


def segment_paths(storage: Storage, folder: str) -> list[str]:
    """Return the paths of the segment files in a partition folder, in the order of their offsets."""
    return [f"{folder}/{name}" for name in sorted(storage.list_directory(folder)) if is_segment_name(name)]


def iterate_segment(
    storage: Storage, path: str, *, from_offset: int = 0, may_have_holes: bool = True
) -> Iterator[InspectedBatch]:
    """Yield each batch of a segment file that ends after `from_offset`, with its CRC checked, and each damaged range.

    If `may_have_holes` is false, the topic was never compacted, so missing offsets count as damage.
    """
    with _SegmentFile(storage, path) as segment:
        position = 0
        expected = segment_base_offset(path)
        while position < segment.size_bytes:
            try:
                for at, batch in segment.batches(position, expected, may_have_holes=may_have_holes):
                    position = at + batch.size_bytes
                    expected = batch.next_offset
                    if batch.next_offset > from_offset:
                        yield InspectedBatch(path, at, batch.size_bytes, batch, "")
            except BrokenBatchError as broken:
                found = next_intact(segment.read_at, broken.position, segment.size_bytes, expected)
                end, expected = found if found is not None else (segment.size_bytes, expected)
                yield InspectedBatch(path, broken.position, end - broken.position, None, broken.reason)
                position = end


def iterate_folder(storage: Storage, folder: str, *, from_offset: int = 0) -> Iterator[InspectedBatch]:
    """Yield the batches of all segments of a partition folder, except segments wholly below `from_offset`."""
    paths = segment_paths(storage, folder)
    for path, following in zip_longest(paths, paths[1:]):
        if following is None or segment_base_offset(following) > from_offset:
            yield from iterate_segment(storage, path, from_offset=from_offset)


def state_of(directory: str) -> FolderState:
    """Return the state of the partition folders in `directory`, judging by its path.

    The folders are live, unless `directory` is a folder under `set-aside/`, `cut-tails/` or `unplaced/`.
    """
    return _STATES_BY_FOLDER.get(directory.rpartition("/")[0].rpartition("/")[2], FolderState.LIVE)


def list_all_logs(storage: Storage, directory: str) -> list[InspectedLog]:
    """List the partition folders of a log directory, including those under `set-aside/` and `cut-tails/`.

    `directory` may also be `set-aside` or `cut-tails` itself, or a folder in one of them.
    """
    parent, _, name = directory.rpartition("/")
    own = list_destinations(storage, parent) if name in _STATES_BY_FOLDER else []
    paths = [path for path in (*own, *list_destinations(storage, directory)) if path.startswith(f"{directory}/")]
    return [log for path in (directory, *paths) for log in list_logs(storage, path)]


def list_logs(storage: Storage, directory: str) -> list[InspectedLog]:
    """List the partition folders of a log directory by topic and partition, from names, sizes and checkpoints."""
    points, starts, high_watermarks = (
        _read_checkpoint(storage, f"{directory}/{name}")
        for name in (RECOVERY_POINT_FILE, LOG_START_FILE, HIGH_WATERMARK_FILE)
    )
    state = state_of(directory)
    compacted = _compacted_logs(storage, directory) if state is FolderState.LIVE else None
    found = []
    for name in storage.list_directory(directory):
        partition = read_partition_name(storage, directory, name)
        if partition is None:
            continue
        key: PartitionKey = (partition.topic_id, partition.partition)
        folder = f"{directory}/{name}"
        paths = segment_paths(storage, folder)
        sizes = [status.size_bytes for path in paths if (status := storage.status(path)) is not None]
        start_offset = max(segment_base_offset(paths[0]) if paths else 0, *starts.get(key, (0,)))
        point = points.get(key, ())
        redo_loss = storage.find_loss(directory, key) if paths and isinstance(storage, RedoneStorage) else None
        found.append(
            InspectedLog(
                directory=directory,
                folder=folder,
                topic_id=partition.topic_id,
                topic_name=partition.topic_name,
                partition=partition.partition,
                size_bytes=sum(sizes),
                segments=len(paths),
                log_start_offset=start_offset,
                log_end_offset=max(start_offset, _log_end(storage, paths, sizes, point)),
                recovery_point=point[0] if point else -1,
                high_watermark=high_watermarks[key][0] if high_watermarks.get(key) else -1,
                is_damaged=bool(load_gaps(storage, folder) or redo_loss),
                may_have_holes=compacted is None or key in compacted,
                state=state,
                redo_loss=redo_loss,
            )
        )
    return sorted(found, key=lambda log: (log.topic_name, log.partition))


def _read_checkpoint(storage: Storage, path: str) -> dict[PartitionKey, tuple[int, ...]]:
    try:
        return read_offsets(storage, path)
    except CheckpointError:
        return {}


def _compacted_logs(storage: Storage, directory: str) -> dict[PartitionKey, tuple[int, ...]] | None:
    """Return the entries of the cleaner's checkpoint, which lists the logs that are or were compacted.

    Return None if the file is damaged.
    """
    try:
        return read_offsets(storage, f"{directory}/{CLEANER_FILE}")
    except CheckpointError:
        return None


def _log_end(storage: Storage, paths: list[str], sizes: list[int], point: tuple[int, ...]) -> int:
    """Return the log's end offset, by scanning its last segment up to the first broken batch.

    The scan begins at the recovery point `point` if that is in the last segment.
    """
    if not paths:
        return point[0] if point else 0
    base_offset = segment_base_offset(paths[-1])
    position = 0
    offset = base_offset
    if len(point) >= POINT_NUMBERS:
        synced = RecoveryLine.parse(point).point
        if synced.segment_base_offset == base_offset and synced.position <= sizes[-1]:
            position = synced.position
            offset = synced.offset
    with _SegmentFile(storage, paths[-1]) as segment:
        try:
            for _, batch in segment.batches(position, offset, may_have_holes=True):
                offset = batch.next_offset
        except BrokenBatchError:
            return offset
    return offset


POINT_NUMBERS: Final = 3


def verify_log(storage: Storage, log: InspectedLog) -> VerifiedLog:
    """Read all segments of a partition and check CRCs, offsets, epochs, markers, indexes and the recovery point."""
    findings: list[Finding] = []
    batches = records = 0
    expected = -1
    epoch = -1
    transactions = _TransactionCheck()
    paths = segment_paths(storage, log.folder)
    for path in paths:
        base_offset = segment_base_offset(path)
        if 0 <= expected < base_offset and not log.may_have_holes:
            findings.append(
                Finding(Severity.DAMAGE, path, 0, expected, f"offsets {expected} to {base_offset - 1} are missing")
            )
        expected = max(expected, base_offset)
        positions: dict[int, tuple[int, int]] = {}
        for found in iterate_segment(storage, path, may_have_holes=log.may_have_holes):
            if found.batch is None:
                findings.append(_classify(log, found, expected, is_last=path == paths[-1], storage=storage))
                continue
            batches += 1
            records += found.batch.record_count
            positions[found.position] = found.batch.base_offset, found.batch.last_offset
            if found.batch.partition_leader_epoch < epoch:
                message = f"leader epoch {found.batch.partition_leader_epoch} after {epoch}"
                findings.append(Finding(Severity.DAMAGE, path, found.position, found.batch.base_offset, message))
            epoch = max(epoch, found.batch.partition_leader_epoch)
            expected = found.batch.next_offset
            if found.batch.is_transactional:
                findings += transactions.add(found, found.batch)
        findings += _verify_indexes(storage, path, positions)
        findings += transactions.verify_index(storage, path)
    end_offset = max(expected, 0)
    if end_offset < log.recovery_point:
        message = (
            f"the log ends at {end_offset}, below its recovery point {log.recovery_point}: synced records are missing"
        )
        findings.append(Finding(Severity.DAMAGE, paths[-1] if paths else log.folder, 0, end_offset, message))
    if log.redo_loss is not None:
        findings.append(Finding(Severity.DAMAGE, paths[-1] if paths else log.folder, 0, end_offset, log.redo_loss))
    return VerifiedLog(log, batches, records, end_offset, findings, transactions.first_offsets)


class _TransactionCheck:
    """Follows the transactions through the batches of a log, and compares their aborts with the indexes."""

    def __init__(self) -> None:
        self._transactions = Transactions()
        self._aborts: list[Abort] = []

    @property
    def first_offsets(self) -> dict[int, int]:
        return {producer_id: start.offset for producer_id, start in self._transactions.open.items()}

    def add(self, found: InspectedBatch, batch: RecordBatch) -> list[Finding]:
        try:
            marker = read_marker(batch)
        except RefusedError as refused:
            return [Finding(Severity.DAMAGE, found.path, found.position, batch.base_offset, refused.message)]
        if not batch.is_control:
            self._transactions.begin(batch.producer_id, batch.base_offset, now_ms=0)
        elif marker is not None:
            if abort := self._transactions.end(batch.producer_id, batch.base_offset, commits=marker.commits):
                self._aborts.append(abort)
            self._transactions.settle(batch.next_offset)
        return []

    def verify_index(self, storage: Storage, path: str) -> list[Finding]:
        """Compare the abort index of the segment at `path` with the aborts that `add` has seen since the last call.

        An index that is missing or not up to date is not a finding, because the node completes it from the log.
        """
        aborts, self._aborts = self._aborts, []
        index = AbortIndex(storage, path.removesuffix(LOG_SUFFIX), segment_base_offset(path))
        try:
            index.load()
            indexed = {(abort.marker_offset, abort.producer_id) for abort in index.from_offset(0)}
        except BrokenIndexError as broken:
            return [Finding(Severity.NOTE, index.path, 0, -1, f"{broken}: the node rebuilds the index before its use")]
        for offset, producer_id, *_ in aborts:
            if offset < index.end_offset and (offset, producer_id) not in indexed:
                message = f"the index lacks an abort of producer {producer_id}: delete the file and restart the node"
                return [Finding(Severity.NOTE, index.path, 0, offset, message)]
        return []


def _classify(log: InspectedLog, found: InspectedBatch, offset: int, *, is_last: bool, storage: Storage) -> Finding:
    """Return the finding for broken bytes: a note for a torn write, and damage otherwise, as recovery decides (S18)."""
    status = storage.status(found.path)
    reaches_end = is_last and status is not None and found.position + found.size_bytes >= status.size_bytes
    if reaches_end and offset >= log.recovery_point:
        message = f"{found.size_bytes} bytes of an unfinished batch ({found.reason})"
        message += ": cut at the next start" if log.state is FolderState.LIVE else ""
        return Finding(Severity.NOTE, found.path, found.position, offset, message)
    message = f"{found.size_bytes} bytes are no intact batch: {found.reason}"
    is_expected = log.state is FolderState.SET_ASIDE and "-hole" in log.folder.split("/")[-2]
    return Finding(Severity.NOTE if is_expected else Severity.DAMAGE, found.path, found.position, offset, message)


def _verify_indexes(storage: Storage, path: str, positions: dict[int, tuple[int, int]]) -> Iterator[Finding]:
    """Check a segment's offset and time indexes. A wrong index is only a note, because the node rebuilds it.

    `positions` maps the position of each batch to the batch's first and last offset.
    """
    stem = path.removesuffix(LOG_SUFFIX)
    base_offset = segment_base_offset(path)
    offset_index = OffsetIndex(storage, stem)
    time_index = TimeIndex(storage, stem)
    for relative, position in offset_index.entries():
        if base_offset + relative not in positions.get(position, ()):
            message = f"the index has offset {base_offset + relative} at byte {position}, where the log does not"
            yield Finding(Severity.NOTE, offset_index.path, position, base_offset + relative, message)
            break
    times = time_index.entries()
    if any(later[0] <= earlier[0] for earlier, later in pairwise(times)):
        yield Finding(Severity.NOTE, time_index.path, 0, -1, "timestamps in the index do not increase")
