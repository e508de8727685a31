"""Write the entries of the redo log into their segments, and keep those that do not fit there (S26, S27).

A replay does not depend on the metadata. It can be interrupted and repeated.
"""

from __future__ import annotations

from contextlib import ExitStack
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.files.partition_folder import PartitionName, parse_folder_name
from logstore.files.unreadable import try_read
from logstore.log.recovery import is_segment_name
from logstore.redo.frames import BLOCK_BYTES
from logstore.segments.segment import LOG_SUFFIX
from logstore.storage import write_fully
from logstore.unplaced import UNKNOWN_TOPIC, store_run
from wire.record_batch import iterate_batches

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from logstore.files.checkpoints import PartitionKey
    from logstore.redo.frames import Entry
    from logstore.redo.ring_reader import Ring
    from logstore.storage import Storage

FILES_AT_ONCE: Final = 64
"""How many segments are written before they are synced. Their syncs then share one commit of the file system."""
FILE_OVERHEAD_BYTES: Final = 4 * BLOCK_BYTES
"""The space that a file may need beyond its records: a last block, and its indexes or folders."""


class Patch(NamedTuple):
    """Bytes that belong at a position of a segment's file."""

    position: int
    content: bytes


class Plan(NamedTuple):
    """What a replay has to write in one log directory."""

    patches: dict[str, list[Patch]]
    """The patches of each segment file. A file without any is only synced."""
    runs: list[tuple[PartitionName, bytes]]
    """The batches that fit into no segment (`unplaced.py`)."""
    lacking: set[PartitionKey]
    """The partitions whose folders lack records even after the replay."""

    @property
    def needed_bytes(self) -> int:
        """The most space that the replay can take."""
        sizes = [sum(len(patch.content) for patch in of_file) for of_file in self.patches.values()]
        return sum(size + FILE_OVERHEAD_BYTES for size in (*sizes, *(len(batches) for _, batches in self.runs)))


def plan_replay(storage: Storage, directory: str, ring: Ring, start_offsets: Mapping[PartitionKey, int]) -> Plan:
    """Find where each entry belongs, without writing. `start_offsets` has the stored log starts. Raises OSError."""
    plan = Plan({}, [], set())
    names = {f"{directory}/{text}": parse_folder_name(text) for text in storage.list_directory(directory)}
    folders = {(name.topic_id, name.partition): (path, name) for path, name in names.items() if name is not None}
    for key in ring.uncertain | ring.entries:
        uncertain = ring.uncertain.get(key, [])
        entries = ring.entries.get(key, [])
        if key in folders:
            path, name = folders[key]
            folder = _Folder(storage, path, plan.patches)
            unplaced = [entry for entry in uncertain if not folder.has(entry)]
            if folder.can_write(entries):
                unplaced += [entry for entry in entries if not folder.add_patch(entry)]
            else:
                unplaced += entries
            if unplaced:
                plan.lacking.add(key)
        else:
            name = PartitionName(key[0], UNKNOWN_TOPIC, key[1])
            unplaced = uncertain + entries
        plan.runs.extend((name, batches) for batches in _runs(unplaced, start_offsets.get(key, 0)))
    return plan


class _Folder:
    """Finds where the entries of one partition belong, and adds them to `patches`.

    No segment is created for an entry. A missing file was deleted by retention if a later segment exists, and is lost
    otherwise.
    """

    def __init__(self, storage: Storage, path: str, patches: dict[str, list[Patch]]) -> None:
        self._storage = storage
        self._path = path
        self._patches = patches
        self._last_path = f"{path}/{max(filter(is_segment_name, storage.list_directory(path)), default='')}"
        self._sizes: dict[str, int | None] = {}

    def _file_of(self, entry: Entry) -> tuple[str, int | None]:
        path = f"{self._path}/{entry.base_offset:020d}{LOG_SUFFIX}"
        if path not in self._sizes:
            status = self._storage.status(path)
            self._sizes[path] = None if status is None else status.size_bytes
        return path, self._sizes[path]

    def can_write(self, entries: list[Entry]) -> bool:
        """Return whether the disk can read the blocks that these entries fill only in part, as a write has to."""
        for _, grouped in groupby(entries, key=lambda entry: entry.base_offset):
            of_segment = list(grouped)
            path, size_bytes = self._file_of(of_segment[0])
            if size_bytes is None:
                continue
            starts = {entry.position for entry in of_segment}
            ends = {entry.position + len(entry.content) for entry in of_segment}
            edges = starts.symmetric_difference(ends)  # entries that follow each other are written at once
            blocks = sorted({edge - edge % BLOCK_BYTES for edge in edges if edge % BLOCK_BYTES})
            handle = self._storage.open_read_only(path)
            try:
                if not all(self._can_read(handle, block) for block in blocks):
                    return False
            finally:
                self._storage.close(handle)
        return True

    def _can_read(self, handle: int, position: int) -> bool:
        """Try twice, because one failure may pass, and must not keep durable records out of their log (S3)."""
        return any(try_read(self._storage, handle, 1, position) is not None for _ in range(2))

    def add_patch(self, entry: Entry) -> bool:
        """Make a patch of an entry. Return False if it does not fit, because the bytes before it are lost."""
        path, size_bytes = self._file_of(entry)
        if size_bytes is None:
            return path < self._last_path
        if entry.position > size_bytes:
            return False
        self._patches.setdefault(path, []).append(Patch(entry.position, entry.content))
        self._sizes[path] = max(size_bytes, entry.position + len(entry.content))
        return True

    def has(self, entry: Entry) -> bool:
        """Return whether an entry that must not be replayed adds nothing to its segment, once that is synced."""
        path, size_bytes = self._file_of(entry)
        if size_bytes is None:
            return path < self._last_path
        handle = self._storage.open_read_only(path)
        try:
            if path not in self._patches:
                self._patches[path] = []
                self._storage.drop_clean_pages(handle, entry.position)  # they may show what a failed sync has lost
            return entry.content == try_read(self._storage, handle, len(entry.content), entry.position)
        finally:
            self._storage.close(handle)


def _runs(entries: list[Entry], start_offset: int) -> Iterator[bytes]:
    """Join the entries that follow each other in a segment, and leave out the batches below the log's start."""
    for _, of_segment in groupby(entries, key=lambda entry: entry.base_offset):
        for _, batches in joined([Patch(entry.position, entry.content) for entry in of_segment]):
            deleted_bytes = sum(
                batch.size_bytes for batch in iterate_batches(batches) if batch.next_offset <= start_offset
            )
            if deleted_bytes < len(batches):
                yield batches[deleted_bytes:]


def replay(storage: Storage, directory: str, plan: Plan) -> None:
    """Write all that the plan has, durably. Raises OSError.

    Every patch is written without comparing, because after a failed sync the page cache shows bytes that the disk does
    not have.
    """
    for name, batches in plan.runs:
        store_run(storage, directory, name, batches)
    paths = list(plan.patches)
    for first in range(0, len(paths), FILES_AT_ONCE):
        _write_and_sync(storage, {path: plan.patches[path] for path in paths[first : first + FILES_AT_ONCE]})


def _write_and_sync(storage: Storage, patches: Mapping[str, list[Patch]]) -> None:
    with ExitStack() as files:
        handles = []
        for path, of_file in patches.items():
            handles.append(handle := storage.open(path))
            files.callback(storage.close, handle)
            for patch in joined(of_file):
                write_fully(storage, handle, patch.content, patch.position)
            storage.start_writeback(handle)
        for handle in handles:
            storage.fdatasync(handle)


def joined(patches: list[Patch]) -> Iterator[Patch]:
    """Join the patches that follow each other in their file."""
    first = 0
    end = patches[0].position if patches else -1
    for index, patch in enumerate([*patches, Patch(-1, b"")]):
        if patch.position != end:
            yield Patch(patches[first].position, b"".join(part.content for part in patches[first:index]))
            first = index
        end = patch.position + len(patch.content)
