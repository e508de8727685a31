"""Searches by timestamp among the records that are only in the store.

The manifest leads to the object, and the object's head leads to the block, so only that block is downloaded.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Final

from archive.manifests import Entry, entries_from
from archive.objects import Block
from archive.store import StoreError
from broker.errors import StoreUnavailableError
from broker.remote.context import RemoteContext
from broker.remote.index_files import IndexFiles
from broker.remote.reads import TieredReads, gap_reason
from broker.replication.replica import STORE_WAIT_MS
from logstore.log_answers import TimestampOffset
from logstore.partition_log import PartitionLog
from wire.record_batch import iterate_batches
from wire.record_filter import offsets_and_timestamps

AT_ONCE: Final = 8


class TieredSearches:
    """Searches uploaded records by timestamp. All methods raise StoreUnavailableError if the store fails or is slow."""

    def __init__(self, context: RemoteContext, index: IndexFiles, reads: TieredReads) -> None:
        self._context = context
        self._index = index
        self._reads = reads
        self._slots = asyncio.Semaphore(AT_ONCE)

    async def find_timestamp(self, log: PartitionLog, timestamp_ms: int) -> TimestampOffset | None:
        """Return the first record at or after `timestamp_ms` among the records below the log's start, or None."""
        key = log.key
        end_offset = log.log_start_offset
        uploaded = self._context.uploaded(key)
        if uploaded.manifest is None:
            return None
        async with self._in_time(log):
            manifest = await self._index.manifest(key, uploaded)
            async with aclosing(
                self._index.objects(key, manifest, uploaded.start_offset, since_ms=timestamp_ms)
            ) as found:
                async for entry in found:
                    if entry.base_offset >= end_offset:
                        break
                    head = await self._index.head(key, entry)
                    for block in head.blocks[head.block_index(uploaded.start_offset) :]:
                        if block.newest_ms >= timestamp_ms and block.base_offset < end_offset:
                            record = await self._find_in(log, entry, block, timestamp_ms, uploaded.start_offset)
                            if record is not None:
                                return record if record.offset < end_offset else None
            # The record may be in the gap between the copy and the log, and None would make the reader skip it (R4).
            if uploaded.next_offset < end_offset:
                raise StoreError(gap_reason(log, uploaded))
        return None

    async def _find_in(
        self, log: PartitionLog, entry: Entry, block: Block, timestamp_ms: int, start_offset: int
    ) -> TimestampOffset | None:
        async with self._slots:
            data = await self._index.files(log.key).read_blocks(entry, [block])
        for batch in iterate_batches(data):
            if batch.max_timestamp >= timestamp_ms and batch.next_offset > start_offset:
                for offset, record_ms in offsets_and_timestamps(batch):
                    if record_ms >= timestamp_ms and offset >= start_offset:
                        return TimestampOffset(offset, record_ms, batch.partition_leader_epoch)
        return None

    async def newest_ms(self, log: PartitionLog) -> int:
        """Return the greatest timestamp in the partition's uploaded objects from its start on, or -1 if none."""
        uploaded = self._context.uploaded(log.key)
        if uploaded.manifest is None:
            return -1
        async with self._in_time(log):
            manifest = await self._index.manifest(log.key, uploaded)
        entries = entries_from((*manifest.pages, *manifest.objects), uploaded.start_offset)
        return max((entry.newest_ms for entry in entries), default=-1)

    @asynccontextmanager
    async def _in_time(self, log: PartitionLog) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(STORE_WAIT_MS / 1000):
                yield
        except TimeoutError:
            raise StoreUnavailableError.of_slow_store(log.name) from None
        except StoreError as error:
            self._reads.on_failure(log, error)
            raise StoreUnavailableError(log.name, str(error)) from None
