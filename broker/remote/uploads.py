"""Writes a partition's next manifest: with new objects from its log, and without those that retention lets go.

Nothing here counts before the quorum commits the manifest, so an attempt may end at any point; the sweep deletes what
it leaves. Invariant (R2): objects have only records below the last stable offset, and follow each other without a gap.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial
from typing import Final

from msgspec.structs import asdict, replace

from archive import objects
from archive.manifests import Entry, Manifest
from archive.names import FileKind, Writer, parse_key
from archive.objects import BLOCK_BYTES, StoredObject, build_object
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, StoreError
from broker.remote.budget import Budget
from broker.remote.context import RemoteContext
from broker.remote.index_files import IndexFiles
from broker.remote.led_partition import LedPartition
from broker.replication.stored_records import CopyEnd, continues, is_as_written, last_batch
from logstore.log_config import KEEP_ALL, LogConfig
from logstore.partition_log import PartitionLog
from logstore.tiered_log import bytes_from, position_of
from metadata.image import SAFEGUARDS_METADATA_VERSION, Image
from metadata.integers import MAX_INT64
from metadata.remote.remote_changes import NewManifest, NewManifestWithCrc
from metadata.remote.remote_state import UNKNOWN_CRC, StoredPartition

MEMORY_BYTES: Final = 32 << 20
"""For the objects under way; building one needs its size once more."""
OBJECTS_A_MANIFEST: Final = 16
LATER_MANIFESTS_TRIED: Final = 10


def storable_end(log: PartitionLog) -> int:
    """Later records may still be truncated, or belong to a transaction whose outcome is open (R2)."""
    return log.readable_end_offset(committed_only=True)


def has_gap(led: LedPartition, stored: StoredPartition) -> bool:
    """Whether the log begins after the store's end, as when the metadata is older than both."""
    return led.log.config.is_tiered and stored.next_offset < led.log.log_start_offset


def is_manifest_due(led: LedPartition, now_ms: int) -> bool:
    """Whether `Uploads.next_manifest` has work; raises OSError and KAFKA_STORAGE_ERROR."""
    log, stored = led.log, led.stored
    if has_gap(led, stored) or _is_object_due(led, max(stored.next_offset, log.log_start_offset)):
        return True
    if stored.manifest is None:
        return False
    if led.is_retention_due and led.oldest is not None and led.oldest[0] == stored.manifest:
        oldest = led.oldest[1]
        is_needed = oldest.end_offset > stored.start_offset and not _has_expired(led, oldest, stored.size_bytes, now_ms)
        led.is_retention_due = not is_needed
    is_checked = led.is_retention_due or led.wanted_offset > 0
    return led.is_retention_due or not stored.has_records or (is_checked and needs_fresh_copy(led, stored))


def _is_object_due(led: LedPartition, offset: int) -> bool:
    """An object is written when it is full, or when a closed segment or a checkpoint waits for its records."""
    log, active = led.log, led.log.segments.active
    if active is None or log.config.remote_log_copy_disable or offset >= (end_offset := storable_end(log)):
        return False
    if offset < max(active.base_offset, led.wanted_offset):
        return True
    size_bytes = led.bytes_from(offset)
    if size_bytes < objects.OBJECT_BYTES:
        return False
    return size_bytes - bytes_from(log, end_offset, position_of(log, end_offset)) >= objects.OBJECT_BYTES


def needs_fresh_copy(led: LedPartition, stored: StoredPartition) -> bool:
    """Whether a log that is whole on disk is copied from its start: its copy is of another history, may lack a
    tombstone that the cleaner has removed, has lost a file, or is twice its size.
    """
    log = led.log
    is_whole = not log.config.is_tiered or log.log_start_offset <= stored.start_offset
    if not stored.has_records or stored.is_freed or not is_whole or log.config.remote_log_copy_disable:
        return False
    if log.damaged_from is not None or not led.replica.knows_high_watermark:
        return False
    if stored.manifest == led.broken_manifest or not led.continues_store():
        return True
    is_passed = log.compaction.clean_end_offset > max(stored.end_offset, led.copied_clean_end)
    return is_passed or (log.config.compacts and stored.size_bytes > 2 * log.size_bytes)


def _has_expired(led: LedPartition, entry: Entry, stored_bytes: int, now_ms: int) -> bool:
    """Whether retention lets the first object go; the partition has `stored_bytes` in the store."""
    config = led.log.config
    age_ms, size_bytes = config.total_retention if config.is_tiered else KEEP_ALL
    if age_ms >= 0 and now_ms - _newest_ms(entry, config, now_ms) > age_ms:
        return True
    return 0 <= size_bytes <= stored_bytes - entry.size_bytes + led.bytes_from(led.stored.next_offset)


def _newest_ms(entry: Entry, config: LogConfig, now_ms: int) -> int:
    """As for a segment (S20): the time of the upload replaces a timestamp that is missing or far ahead."""
    is_credible = 0 <= entry.newest_ms <= max(now_ms, entry.stored_ms) + config.message_timestamp_after_max_ms
    return entry.newest_ms if is_credible else entry.stored_ms


def _last_crc(led: LedPartition, end_offset: int) -> int:
    """The CRC of the batch that ends at this offset, if it is one that every replica has in the same form."""
    led.check_current()
    batch = last_batch(led.log, end_offset) if end_offset > led.log.log_start_offset else None
    return batch.crc if batch is not None and batch.next_offset == end_offset and is_as_written(batch) else UNKNOWN_CRC


def with_crc(change: NewManifest, last_crc: int, image: Image) -> NewManifest:
    """The change with the CRC of its last batch, if that is known and every node can read it."""
    if last_crc == UNKNOWN_CRC or image.cluster_metadata_version < SAFEGUARDS_METADATA_VERSION:
        return change
    return NewManifestWithCrc(**asdict(change), last_crc=last_crc)


async def later_manifest(files: PartitionFiles, log: PartitionLog, number: int) -> Manifest | None:
    """A manifest after the one with this number that reaches the log.

    Metadata that was put back from a backup has forgotten its commit. Raises StoreError and KAFKA_STORAGE_ERROR.
    """
    keys = [key async for name in files.store.list(files.prefix) if (key := parse_key(name)) is not None]
    names = [key.name for key in keys if key.number > number and key.name.endswith(FileKind.MANIFEST)]
    for name in sorted(names, reverse=True)[:LATER_MANIFESTS_TRIED]:
        with suppress(MissingFileError, DamagedFileError):
            later = await files.read_manifest(name)
            end = CopyEnd(later.end_offset, later.last_leader_epoch, later.last_crc)
            if not log.is_closed and end.offset >= log.log_start_offset and continues(log, end):
                return later
    return None


class Uploads:
    def __init__(self, context: RemoteContext, index: IndexFiles) -> None:
        self.uploaded_bytes = 0
        self._context = context
        self._index = index
        self._memory = Budget(MEMORY_BYTES)
        self._thread = context.node.machine.threads(1, "store-objects")

    def close(self) -> None:
        self._thread.shutdown(cancel_futures=True)

    def writer(self) -> Writer:
        quorum_id = self._context.image.quorum_id
        assert quorum_id is not None, "a topic is stored before metadata version 4"
        return Writer(quorum_id, lambda bits: self._context.node.machine.new_id().int % (1 << bits))

    async def next_manifest(self, led: LedPartition, mended: Manifest | None = None) -> NewManifest | None:
        """Write the files, and return the change that makes them count; None if nothing has changed.

        `mended` is a draft that a repair has made in place of the stored manifest. Raises StoreError, RefusedError and
        OSError.
        """
        log, stored, files = led.log, led.stored, self._index.files(led.log.key)
        writer = self.writer()
        is_fresh = needs_fresh_copy(led, stored)
        clean_end = log.compaction.clean_end_offset
        if mended is None or is_fresh:
            draft = before = await self._first_draft(led, files, stored, is_fresh=is_fresh)
        else:
            draft, before = mended, None
        if not is_fresh:
            start_offset = stored.start_offset if log.config.is_tiered else log.log_start_offset
            draft = await self._retain(led, files, await files.trim(draft, start_offset))
        if draft.end_offset >= log.log_start_offset:
            draft = await self._add_objects(led, files, draft, writer, is_fresh=is_fresh)
        has_objects = bool(draft.pages or draft.objects)
        is_same = (draft.number, draft.end_offset) == (stored.number + 1, stored.end_offset)
        if is_same and draft == before and not is_fresh and has_objects == (stored.manifest is not None):
            await self._note_oldest(led, stored.manifest, draft)
            return None
        name = await files.put_manifest(draft, writer) if has_objects else None
        if name is not None:
            self._index.add(name, draft)
        await self._note_oldest(led, name, draft)
        if is_fresh:
            led.copied_clean_end = clean_end
        change = NewManifest(
            topic_id=log.topic_id,
            partition=log.partition,
            leader_epoch=led.leader_epoch,
            expected_number=stored.number,
            number=draft.number,
            manifest=name,
            start_offset=draft.start_offset,
            end_offset=draft.end_offset,
            last_leader_epoch=draft.last_leader_epoch,
            size_bytes=draft.size_bytes,
            is_fresh_copy=is_fresh and not log.config.is_tiered,  # whose start stays: a trim may have moved it
        )
        return with_crc(change, draft.last_crc, self._context.image)

    async def _first_draft(
        self, led: LedPartition, files: PartitionFiles, stored: StoredPartition, *, is_fresh: bool
    ) -> Manifest:
        if not is_fresh and has_gap(led, stored) and (later := await later_manifest(files, led.log, stored.number)):
            return files.next_manifest(later)
        if stored.manifest is not None and stored.has_records and not is_fresh:
            return replace(await self._index.manifest(led.log.key, stored), number=stored.number + 1)
        offset = max(led.log.log_start_offset, 0 if is_fresh else stored.next_offset)
        return files.empty_manifest(number=stored.number + 1, offset=offset)

    async def _retain(self, led: LedPartition, files: PartitionFiles, draft: Manifest) -> Manifest:
        """The draft without the objects that have expired, if a check is due."""
        if not led.is_retention_due:
            return draft
        led.is_retention_due = False
        start_offset, size_bytes, now_ms = (
            draft.start_offset,
            draft.size_bytes,
            self._context.node.clock_check.deletion_ms(),
        )
        async with aclosing(self._index.objects(led.log.key, draft, start_offset)) as entries:
            async for entry in entries:
                if not _has_expired(led, entry, size_bytes, now_ms):
                    break
                start_offset, size_bytes = entry.end_offset, size_bytes - entry.size_bytes
        return await files.trim(draft, start_offset)

    async def _note_oldest(self, led: LedPartition, name: str | None, manifest: Manifest) -> None:
        if name is not None:
            led.oldest = name, await self._index.object_at(led.log.key, manifest, manifest.start_offset)

    async def _add_objects(
        self, led: LedPartition, files: PartitionFiles, draft: Manifest, writer: Writer, *, is_fresh: bool
    ) -> Manifest:
        """A fresh copy is committed only when it is complete, since it replaces the one before."""
        fresh_end, count = storable_end(led.log) if is_fresh else 0, 0
        while draft.end_offset < fresh_end or (count < OBJECTS_A_MANIFEST and _is_object_due(led, draft.end_offset)):
            size_bytes = min(max(led.bytes_from(draft.end_offset), BLOCK_BYTES), objects.OBJECT_BYTES)
            await self._memory.take(size_bytes)
            try:
                built = await self._build(led, draft.end_offset, size_bytes)
                if built is None:
                    break
                last_crc = _last_crc(led, built.head.end_offset)
                draft = await files.append(draft, built, writer, now_ms=self._context.node.machine.clock.wall_ms())
                draft = replace(draft, last_crc=last_crc)
                self.uploaded_bytes += built.head.size_bytes
                del built
            finally:
                self._memory.give_back(size_bytes)
            led.check_current()
            count += 1
        return draft

    @asynccontextmanager
    async def object_again(
        self, led: LedPartition, base_offset: int, end_offset: int, size_bytes: int | None
    ) -> AsyncIterator[StoredObject]:
        """An object for stored offsets from `base_offset` on; it has all up to `end_offset` if their size is known."""
        size_bytes = objects.OBJECT_BYTES if size_bytes is None else size_bytes + BLOCK_BYTES
        await self._memory.take(size_bytes)
        try:
            if (built := await self._build(led, base_offset, size_bytes, end_offset)) is None:
                raise StoreError(f"the store has lost offsets from {base_offset} on, and the log can't replace them")
            yield built
            self.uploaded_bytes += built.head.size_bytes
        finally:
            self._memory.give_back(size_bytes)

    async def _build(
        self, led: LedPartition, base_offset: int, max_bytes: int, upper_offset: int = MAX_INT64
    ) -> StoredObject | None:
        """The next object; None if no whole batch is stable."""
        led.check_current()
        log, offset, end_offset = led.log, base_offset, min(storable_end(led.log), upper_offset)
        parts: list[bytes | memoryview] = []
        while offset < end_offset and max_bytes > 0:
            found = log.read(offset, max_bytes=min(BLOCK_BYTES, max_bytes), upper_offset=end_offset)
            if found.next_offset <= offset:
                break
            parts.append(found.data)
            offset, max_bytes = found.next_offset, max_bytes - len(found.data)
            await asyncio.sleep(0)
            led.check_current()
        if offset == base_offset:
            return None
        if base_offset < log.log_start_offset:
            return None  # a trim may have deleted the index of their aborts
        build = partial(
            build_object,
            parts,
            topic_id=log.topic_id,
            partition=log.partition,
            base_offset=base_offset,
            end_offset=offset,
            aborts=log.aborted_ranges(base_offset, offset),
        )
        return await asyncio.get_running_loop().run_in_executor(self._thread, build)
