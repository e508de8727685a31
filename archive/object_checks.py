"""Finds a backup's damaged objects while the cluster still has their records, and writes them again (R7).

Each object is due once in every `PERIOD_MS`, at a moment that its name decides. A backup verifies the objects whose
moment has passed since the last backup that verified them. So the cost per month is the same, however often it runs.
"""

from collections.abc import Awaitable, Callable
from hashlib import sha256
from typing import Final

from msgspec.structs import astuple

from archive.manifests import LARGE_COPY_BYTES, Entry, Manifest
from archive.objects import ArchiveObject, build_object
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError
from wire.record_batch import Buffer, iterate_batches

PERIOD_MS: Final = 30 * 24 * 3_600_000


def is_due(name: str, *, since_ms: int, now_ms: int) -> bool:
    """Return whether the object with this name has a moment after `since_ms`, and not after `now_ms`."""
    phase_ms = int.from_bytes(sha256(name.encode()).digest()[:8])
    return (now_ms + phase_ms) // PERIOD_MS > (since_ms + phase_ms) // PERIOD_MS


async def find_damaged_objects(
    files: PartitionFiles, manifest: Manifest, offset: int, *, since_ms: int, now_ms: int
) -> dict[Entry, DamagedFileError]:
    """Verify the objects from `offset` on that are due, and return the damaged ones. Raises StoreError.

    All objects of a small copy are due in every backup.
    """
    damaged = {}
    is_small = manifest.size_bytes <= LARGE_COPY_BYTES
    async for entry in files.objects_from(manifest, offset):
        if is_small or is_due(entry.name, since_ms=since_ms, now_ms=now_ms):
            try:
                await files.verify_object(entry)
            except DamagedFileError as error:
                damaged[entry] = error.with_traceback(None)  # the traceback holds the object's bytes
    return damaged


async def replace_object(
    files: PartitionFiles, entry: Entry, read_log: Callable[[int], Awaitable[ArchiveObject | None]]
) -> bool:
    """Write an object again from the log, under its old name, which also repairs the earlier checkpoints.

    `read_log` returns the log's batches from an offset on, and that log must continue the object's copy. Return False
    if it no longer has exactly these records, as after retention or compaction.
    """
    parts: list[Buffer] = []
    aborts: dict[tuple[int, int], int] = {}
    offset = entry.base_offset
    while offset < entry.end_offset:
        found = await read_log(offset)
        if found is None or not found.head.base_offset == offset < found.head.end_offset:
            return False
        head = found.head
        batches = found.batches
        size_bytes = sum(
            batch.size_bytes for batch in iterate_batches(batches) if batch.next_offset <= entry.end_offset
        )
        parts.append(batches[:size_bytes])
        for producer_id, first_offset, marker_offset in map(astuple, head.aborts):
            if first_offset < entry.end_offset:
                aborts[producer_id, first_offset] = marker_offset
        offset = head.end_offset
    built = build_object(
        parts,
        topic_id=files.topic_id,
        partition=files.partition,
        base_offset=entry.base_offset,
        end_offset=entry.end_offset,
        aborts=[(*abort, min(marker_offset, entry.end_offset - 1)) for abort, marker_offset in aborts.items()],
    )
    facts = built.head.size_bytes, built.head.newest_ms, built.head_bytes
    if facts != (entry.size_bytes, entry.newest_ms, entry.head_bytes):
        return False
    await files.store.put(files.prefix + entry.name, built.data)
    return True
