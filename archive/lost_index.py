"""Finds a copy's objects again when the manifest or the page that lists them is missing or damaged (R4).

The head of each object names the object's offsets, and a checkpoint or the metadata says where the copy ends. So the
objects can be chained backwards from that end.

The partition's folder may also have objects of failed uploads and of earlier copies, perhaps of another history (R2).
`chain` says how it avoids such objects. This module writes nothing to the store.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from archive.frames import PREFIX_BYTES, frame_bytes
from archive.manifests import Entry, Manifest
from archive.names import FileKind, PartitionKey, parse_key
from archive.objects import decode_head
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError

LOST_FILE: Final = (MissingFileError, DamagedFileError)
HEADS_AT_ONCE: Final = 16


class Copy(Protocol):
    """The description of a partition's uploaded records, which can come from a checkpoint or from the metadata."""

    @property
    def manifest(self) -> str | None: ...
    @property
    def start_offset(self) -> int: ...
    @property
    def end_offset(self) -> int: ...
    @property
    def last_leader_epoch(self) -> int: ...
    @property
    def size_bytes(self) -> int: ...


class Candidate(NamedTuple):
    """An object of the expected size that the lost manifest or page may have listed."""

    entry: Entry
    last_leader_epoch: int
    rank: tuple[bool, int]
    """Whether the object has the same writer as the lost file, and the number in its name. The higher rank wins."""


async def find_candidates(files: PartitionFiles, lost_name: str, *, now_ms: int) -> list[Candidate]:
    """Return the objects that the lost manifest or page `lost_name` may have listed.

    Raises StoreError. It reads the head of every object whose number is not above the lost file's number. It skips
    objects that have a damaged head or the wrong size.
    """

    async def read(key: PartitionKey) -> Candidate | None:
        path = files.prefix + key.name
        try:
            head_bytes = min(frame_bytes(await files.store.read(path, 0, PREFIX_BYTES)), sizes[path])
            head = decode_head(await files.store.read(path, 0, head_bytes), label=path)
        except LOST_FILE:
            return None
        if (head.topic_id, head.partition, head_bytes + head.size_bytes) != (*key[:2], sizes[path]):
            return None
        # The time of the upload was only in the lost file. With `now_ms`, retention deletes nothing too early.
        entry = Entry(key.name, head.base_offset, head.end_offset, head.size_bytes, head.newest_ms, head_bytes, now_ms)
        return Candidate(entry, head.last_leader_epoch, (key.writer_id == lost.writer_id, key.number))

    lost = _key_of(files, lost_name)
    sizes = await files.store.sizes(files.prefix)
    keys = [
        key
        for path in sorted(sizes)
        if path.endswith(FileKind.OBJECT) and (key := parse_key(path)) is not None and key.number <= lost.number
    ]
    candidates: list[Candidate] = []
    for first in range(0, len(keys), HEADS_AT_ONCE):
        for result in await asyncio.gather(*map(read, keys[first : first + HEADS_AT_ONCE]), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            if result is not None:
                candidates.append(result)
    return candidates


def chain(candidates: Sequence[Candidate], start_offset: int, end_offset: int, last_leader_epoch: int) -> list[Entry]:
    """Return the objects that lead to `end_offset` without a gap, in the order of their offsets.

    The chain is built backwards to `start_offset`, and begins later if an object is missing. Of several objects with
    the same end, the object with the highest rank wins, because a later copy replaces an earlier copy. The chain also
    stops where objects of two histories have the same rank.

    `last_leader_epoch` is the leader epoch of the copy's last batch, or -1 if it is unknown.
    """
    by_end: defaultdict[int, list[Candidate]] = defaultdict(list)
    for candidate in candidates:
        is_last = candidate.entry.end_offset == end_offset
        if not is_last or last_leader_epoch < 0 or candidate.last_leader_epoch in {-1, last_leader_epoch}:
            by_end[candidate.entry.end_offset].append(candidate)
    entries: list[Entry] = []
    while end_offset > start_offset and (ending := by_end.get(end_offset)):
        best = max(ending, key=lambda candidate: (candidate.rank, -candidate.entry.base_offset))
        if any(other.rank == best.rank and other.last_leader_epoch != best.last_leader_epoch for other in ending):
            break
        entries.append(best.entry)
        end_offset = best.entry.base_offset
    return entries[::-1]


async def rebuild_manifest(files: PartitionFiles, copy: Copy, error: Exception, *, now_ms: int) -> Manifest:
    """Rebuild a copy's lost manifest from the heads of its objects.

    The result has no pages. `error` is the failure of reading the manifest. It is raised again if objects are missing
    too.
    """
    assert copy.manifest is not None
    whole = Entry(copy.manifest, copy.start_offset, copy.end_offset, copy.size_bytes, -1)
    objects = await rebuild_page(files, whole, error, now_ms=now_ms, last_leader_epoch=copy.last_leader_epoch)
    empty = files.empty_manifest(number=_key_of(files, copy.manifest).number, offset=copy.start_offset)
    return replace(empty, end_offset=copy.end_offset, last_leader_epoch=copy.last_leader_epoch, objects=objects)


async def rebuild_page(
    files: PartitionFiles, page: Entry, error: Exception, *, now_ms: int, last_leader_epoch: int = -1
) -> tuple[Entry, ...]:
    """Rebuild the entries of a lost page from the heads of its objects.

    `error` is the failure of reading the page. It is raised again if objects are missing too.
    """
    candidates = await find_candidates(files, page.name, now_ms=now_ms)
    entries = chain(candidates, page.base_offset, page.end_offset, last_leader_epoch)
    # The page's size may include objects below its start, so the chain may be smaller than the page. A larger chain
    # belongs to another copy.
    size_bytes = sum(entry.size_bytes for entry in entries)
    if not entries or entries[0].base_offset > page.base_offset or size_bytes > page.size_bytes:
        raise error
    return tuple(entries)


def _key_of(files: PartitionFiles, name: str) -> PartitionKey:
    key = parse_key(files.prefix + name)
    assert key is not None, f"{name} is not the name of a partition's file"
    return key
