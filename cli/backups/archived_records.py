"""Reads a partition's copy as a reader of committed records would see it, in pieces of a few MiB with checked CRCs."""

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from typing import Final, TypeVar

from archive.checkpoints import Checkpoint, PartitionCopy, checkpoint_numbers, read_checkpoint
from archive.frames import damaged_file
from archive.lost_index import LOST_FILE, rebuild_manifest
from archive.manifests import Entry, Manifest, entries_from
from archive.objects import BLOCK_BYTES, ArchiveObject, ObjectHead
from archive.partition_files import PartitionFiles
from archive.store import MissingFileError, Store, StoreError
from broker.replication.fetched import Fetched, visible_batches
from logstore.log_answers import LogSlice
from wire.record_batch import RecordBatch

PIECE_BLOCKS: Final = 4
OBJECTS_AT_ONCE: Final = 16

T = TypeVar("T")


class CurrentCopies:
    """Lets a restore switch to a newer copy of a partition, when the store's owner deletes the files being read.

    A cluster that still runs deletes the files of all but its last two checkpoints. A backup has no such owner.
    """

    def __init__(self, store: Store, checkpoint: Checkpoint) -> None:
        self._store = store
        self._number = checkpoint.number
        self._is_swept = checkpoint.token is not None
        self._topics = {topic.topic_id: topic for topic in checkpoint.topics}
        self._reading = asyncio.Lock()

    async def read(
        self, files: PartitionFiles, copy: PartitionCopy, work: Callable[[PartitionCopy], Awaitable[T]]
    ) -> T:
        """Return the result of `work(copy)`. If a file is missing, call `work` again with the newest checkpoint's copy.

        Raises the MissingFileError if the store is a backup, or has no other copy that reaches at least as far.
        """
        while True:
            try:
                return await work(copy)
            except MissingFileError:
                later = await self._later_copy(files) if self._is_swept else None
                if later is None or later == copy or later.end_offset < copy.end_offset:
                    raise
                copy = later

    async def _later_copy(self, files: PartitionFiles) -> PartitionCopy | None:
        async with self._reading:
            number = max(await checkpoint_numbers(self._store), default=0)
            if number > self._number:
                newest = await read_checkpoint(self._store, number)
                self._number = number
                self._topics = {topic.topic_id: topic for topic in newest.topics}
        topic = self._topics.get(files.topic_id)
        return topic.partitions[files.partition] if topic is not None and topic.has_records else None


async def read_manifest_of(
    files: PartitionFiles, copy: PartitionCopy, on_rebuilt: Callable[[StoreError], None] = lambda _: None
) -> Manifest:
    """Return the manifest of a copy that has records. Raises StoreError, also if it lacks offsets of the copy.

    If the manifest or one of its pages is lost, it is rebuilt from the objects, and `on_rebuilt` gets the error.
    """
    assert copy.manifest is not None
    try:
        manifest = await files.read_manifest(copy.manifest)
        for page in entries_from(manifest.pages, copy.start_offset):
            await files.read_page(page)
    except LOST_FILE as error:
        manifest = await rebuild_manifest(files, copy, error, now_ms=time.time_ns() // 1_000_000)
        on_rebuilt(error)
    if manifest.start_offset > copy.start_offset or manifest.end_offset < copy.end_offset:
        location = f"{files.prefix}{copy.manifest} in {files.store.url}"
        raise damaged_file(location, "it has fewer offsets than the checkpoint says")
    return manifest


async def read_pieces(
    files: PartitionFiles, manifest: Manifest, offset: int, *, blocks_max: int = PIECE_BLOCKS
) -> AsyncGenerator[Fetched, None]:
    """Yield the manifest's batches from `offset` on, in pieces of up to `blocks_max` blocks. Raises StoreError.

    The first piece may begin before `offset`, and the caller must skip these batches.
    """
    batches_end = 0
    async for entry, stored in _with_small_objects(files, manifest, offset, blocks_max * BLOCK_BYTES):
        head = await files.read_head(entry) if stored is None else stored.head
        if head.blocks and head.blocks[0].base_offset < batches_end:
            # The objects overlap. Release 0.2.0 could write such a copy, by continuing the store's history with the
            # different history of directories that were put back from a backup (R2).
            location = f"{files.prefix}{entry.name} in {files.store.url}"
            raise damaged_file(location, f"it has other records for offset {batches_end - 1} than the file before it")
        batches_end = head.blocks[-1].end_offset if head.blocks else batches_end
        if stored is not None:
            yield _piece(head, stored.batches, entry.base_offset, entry.end_offset)
            continue
        for index in range(head.block_index(offset), len(head.blocks), blocks_max):
            blocks = head.blocks[index : index + blocks_max]
            data = await files.read_blocks(entry, blocks)
            yield _piece(head, data, blocks[0].base_offset, blocks[-1].end_offset)


async def _with_small_objects(
    files: PartitionFiles, manifest: Manifest, offset: int, bytes_max: int
) -> AsyncGenerator[tuple[Entry, ArchiveObject | None], None]:
    """Yield the entry of each object from `offset` on, and the object itself unless it has more than `bytes_max`.

    Neighbouring objects are downloaded together, up to `bytes_max` in all, because a quiet partition has many tiny
    ones. A StoreError is raised only when the iteration reaches its object.
    """

    async def download(entry: Entry) -> ArchiveObject | StoreError | None:
        try:
            return await files.read_object(entry) if entry.size_bytes <= bytes_max else None
        except StoreError as error:
            return error

    async def neighbours() -> AsyncGenerator[list[Entry], None]:
        for page in (*entries_from(manifest.pages, offset), None):
            some: list[Entry] = []
            for entry in entries_from(manifest.objects if page is None else await files.read_page(page), offset):
                if len(some) == OBJECTS_AT_ONCE or sum(member.size_bytes for member in (*some, entry)) > bytes_max:
                    yield some
                    some = []
                some.append(entry)
            yield some

    async for some in neighbours():
        for entry, outcome in zip(some, await asyncio.gather(*map(download, some)), strict=True):
            if isinstance(outcome, StoreError):
                raise outcome
            yield entry, outcome


def _piece(head: ObjectHead, data: bytes | memoryview, offset: int, end_offset: int) -> Fetched:
    aborted = head.aborted_transactions(offset, end_offset)
    return Fetched(LogSlice(data, offset, end_offset), end_offset, offset, end_offset, aborted=aborted)


def committed_batches(piece: Fetched, offset: int, end_offset: int) -> Iterator[RecordBatch]:
    """Yield the piece's batches of committed records that end after `offset` and not after `end_offset`."""
    return (
        batch for batch in visible_batches(piece) if batch.record_count and offset < batch.next_offset <= end_offset
    )
