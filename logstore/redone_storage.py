"""Shows the segments of a stopped node as they will be after the replay of its redo log, without writing anything.

The offline commands read through this storage, because after a power failure the files may lack acknowledged records.
The files of a running node are complete in the page cache, and are shown as they are.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from logstore.files.checkpoints import CLEAN_SHUTDOWN_FILE
from logstore.files.unreadable import read_with_zeros, try_read
from logstore.redo.replay import Patch, joined, plan_replay
from logstore.redo.ring_reader import read_ring
from logstore.redo_keeper import FILE_NAME, MISSING, is_marked
from logstore.segments.segment import LOG_SUFFIX
from logstore.storage import parent_directory

if TYPE_CHECKING:
    from logstore.files.checkpoints import PartitionKey
    from logstore.storage import FileStatus, Storage


class _DueReplay(NamedTuple):
    """What a replay would change in one log directory, and what it would find lacking."""

    patches: dict[str, list[Patch]]
    lacking: frozenset[PartitionKey] = frozenset()
    damage: str | None = None
    notes: tuple[str, ...] = ()


class RedoneStorage:
    """A `Storage` for reading. It reads each log directory's redo log once, at the first use of one of its segments.

    A block that the disk can't read is shown as zeros, which are damage, and `notes` names its file.
    """

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._replays: dict[str, _DueReplay] = {}
        self._patches: dict[int, list[Patch]] = {}
        self._paths: dict[int, str] = {}
        self._unreadable_blocks: dict[str, set[int]] = {}

    def __getattr__(self, name: str) -> Any:
        return getattr(self._storage, name)

    def find_loss(self, directory: str, key: PartitionKey) -> str | None:
        """Return why a log that has segments may lack acknowledged records even after the replay, or None."""
        replay = self._replay_of(directory)
        if replay.damage is not None:
            return f"the end of the log may be missing, because the redo log is lost: {replay.damage}"
        if key in replay.lacking:
            return "the redo log continues the log beyond the end of its files: synced records are missing"
        return None

    def notes(self) -> list[str]:
        """Return what a reader should know about the redo logs and the other files that have been read so far."""
        notes = [note for replay in self._replays.values() for note in replay.notes]
        for path, blocks in self._unreadable_blocks.items():
            if blocks:
                notes.append(f"The disk can't read {path} at byte {min(blocks):,}.")
        return notes

    def status(self, path: str) -> FileStatus | None:
        found = self._storage.status(path)
        patches = self._patches_of(path)
        if found is None or not patches:
            return found
        return found._replace(size_bytes=max(found.size_bytes, *(at + len(content) for at, content in patches)))

    def open_read_only(self, path: str) -> int:
        patches = self._patches_of(path)
        handle = self._storage.open_read_only(path)
        self._patches[handle] = patches
        self._paths[handle] = path
        return handle

    def close(self, handle: int) -> None:
        self._patches.pop(handle, None)
        self._paths.pop(handle, None)
        self._storage.close(handle)

    def pread(self, handle: int, size_bytes: int, position: int, /) -> bytes:
        unreadable = self._unreadable_blocks.setdefault(self._paths[handle], set())
        data = read_with_zeros(self._storage, handle, size_bytes, position, unreadable)
        for at, content in self._patches.get(handle, ()):
            start = max(at, position)
            end = min(at + len(content), position + size_bytes)
            if start < end:
                data = data[: start - position] + content[start - at : end - at] + data[end - position :]
        return data

    def _patches_of(self, path: str) -> list[Patch]:
        if not path.endswith(LOG_SUFFIX):
            return []
        return self._replay_of(parent_directory(parent_directory(path))).patches.get(path, [])

    def _replay_of(self, directory: str) -> _DueReplay:
        if directory not in self._replays:
            self._replays[directory] = _find_due_replay(self._storage, directory)
        return self._replays[directory]


def _find_due_replay(storage: Storage, directory: str) -> _DueReplay:
    path = f"{directory}/{FILE_NAME}"
    was_clean_shutdown = storage.status(f"{directory}/{CLEAN_SHUTDOWN_FILE}") is not None
    if storage.status(path) is None:
        return _DueReplay({}, damage=MISSING if not was_clean_shutdown and is_marked(storage, directory) else None)
    ring = read_ring(storage, path)
    if was_clean_shutdown and not any(ring.headers):
        return _DueReplay({})
    try:
        plan = plan_replay(storage, directory, ring, {})
        patches = {file: lost for file, due in plan.patches.items() if (lost := _lost_patches(storage, file, due))}
    except FileNotFoundError:
        return _DueReplay({})  # a running node has just deleted a file
    if patches or plan.runs or ring.damage:
        # A node that runs changes the ring and the files while they are read, and then they seem to disagree.
        again = read_ring(storage, path)
        if (again.headers, again.frames) != (ring.headers, ring.frames):
            return _DueReplay({})
    notes = [f"The disk can't read {path} at byte {position:,}." for position in ring.unreadable[:1]]
    if plan.runs:
        notes.append(
            f"{path} has records that continue no folder beside it. Unless their partition was deleted, the node's "
            "next start sets them aside, and --set-aside then reads them."
        )
    return _DueReplay(patches, frozenset(plan.lacking), ring.damage, tuple(notes))


def _lost_patches(storage: Storage, path: str, patches: list[Patch]) -> list[Patch]:
    """Return the patches that differ from the file."""
    handle = storage.open_read_only(path)
    try:
        return [
            patch
            for patch in joined(patches)
            if patch.content != try_read(storage, handle, len(patch.content), patch.position)
        ]
    finally:
        storage.close(handle)
