"""Reads the records that are only in the store.

A read never waits: it takes records from the cache, or starts a download and returns nothing. A download belongs to no
fetch, so it finishes even if every fetch times out first. An answer has batches of only one object, together with the
aborted transactions that this object lists (T1).

While a reader continues, more and more of the next chunks are downloaded in advance, also from later objects. A quiet
partition gets a tiny object at each checkpoint, so the time to read it would otherwise be that of its many requests.

Invariant (R4): when the store fails, the reader gets a retriable error and never skips a record.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from archive.manifests import Entry
from archive.objects import ObjectHead
from archive.store import MissingFileError, StoreError, TruncatedFileError
from broker.errors import StoreUnavailableError
from broker.event_log import logger
from broker.remote import chunks
from broker.remote.chunks import Chunk, ChunkCache, Source, cost_of, is_small
from broker.remote.context import Key, RemoteContext
from broker.remote.index_files import IndexFiles
from broker.replication.tiered_records import TieredRead, TieredSlice
from logstore.log_answers import LogSlice
from logstore.partition_log import PartitionLog
from metadata.remote.remote_state import UploadedPartition
from runtime.background.tasks import Tasks
from wire.record_batch import Buffer

AHEAD_MAX: Final = 64
AHEAD_BYTES_MAX: Final = 9 << 20
"""How far the downloads may be ahead of one reader: `AHEAD_MAX` small objects, or eight whole blocks."""
AHEAD_DOWNLOADS_MAX: Final = 128
"""With this many downloads under way, no read-ahead starts."""
DOWNLOADS_MAX: Final = 2_000
"""The limit on downloads, including those that wait for memory. At the limit, a reader gets nothing and asks again."""
FAILURE_KEPT_S: Final = 1.0
"""How long the readers of an offset get the error of a failed download, before a read starts a new download."""
TROUBLE_KEPT_S: Final = 30.0
WANTED_S: Final = 0.6
"""The time after which a download may have lost its reader, if no read has asked for it again."""
ASKS_AGAIN_S: Final = 0.02


@dataclass(slots=True)
class _Download:
    log: PartitionLog
    on_end: Callable[[], None]
    ahead: int
    asked_s: float | None = None
    """The time at which a read last asked for this download. None for a read-ahead that no read has asked for yet."""
    failure: str | None = field(default=None, init=False)


def gap_reason(log: PartitionLog, uploaded: UploadedPartition) -> str:
    """Return the message for the offsets between the end of the known copy and the start of the log.

    It does not advise a trim, because the store may still have these records if the metadata is older than the store.
    """
    return (
        f"offsets {uploaded.next_offset} to {log.log_start_offset - 1} of {log.name} are neither on the leader's disk "
        "nor in a known manifest"
    )


def trim_command(log: PartitionLog, offset: int) -> str:
    """Return the command, in backticks, with which an operator trims the partition up to `offset`.

    A topic name that begins with a dash comes after `--`, so that it is not taken for an option.
    """
    topic = log.topic_name
    options = f"-p {log.partition} -o {offset}"
    arguments = f"{options} -- {topic}" if topic.startswith("-") else f"{topic} {options}"
    return f"`kraft topic trim {arguments}`"


class TieredReads:
    def __init__(self, context: RemoteContext, index: IndexFiles, tasks: Tasks) -> None:
        self.cache = ChunkCache()
        self.downloaded_bytes = self.failures = 0
        self._context = context
        self._index = index
        self._tasks = tasks
        self._downloads: dict[tuple[Source, int], _Download] = {}
        self._trouble: tuple[str, float] | None = None

    @property
    def trouble(self) -> str | None:
        if self._trouble is None or self._context.now_s - self._trouble[1] > TROUBLE_KEPT_S:
            return None
        return self._trouble[0]

    def read(self, wanted: TieredRead) -> TieredSlice:
        """Return the wanted batches from the cache, or start their download and return an empty slice.

        Raises StoreUnavailableError if that download has just failed.
        """
        log = wanted.log
        offset = wanted.offset
        source = log.topic_id, log.partition, wanted.leader_epoch
        while offset < log.log_start_offset:
            if (chunk := self.cache.find(source, offset)) is None:
                self._ask_for(source, offset, wanted)
                return TieredSlice(LogSlice(b"", wanted.offset, wanted.offset))
            if chunk.ends and offset < chunk.ends[-1]:
                return self._slice(chunk, offset, wanted)
            # The rest of this chunk has no records, so go on with the next chunk.
            self.cache.on_read(chunk, is_finished=True)
            offset = chunk.end_offset
        return TieredSlice(LogSlice(b"", offset, offset))

    def _slice(self, first: Chunk, offset: int, wanted: TieredRead) -> TieredSlice:
        """Return the batches from `offset` on, out of the chunk `first` and the next cached chunks of its object."""
        parts: list[memoryview] = []
        aborts: dict[tuple[int, int], None] = {}
        chunk: Chunk | None = first
        left_bytes = wanted.max_bytes
        enough_offset = offset + wanted.max_offsets
        start_offset = offset
        while chunk is not None and offset < enough_offset:
            data, offset = chunk.batches(
                offset,
                max_bytes=left_bytes,
                upper_offset=wanted.upper_offset,
                enough_offset=enough_offset,
                at_least_one=wanted.at_least_one and not parts,
            )
            if not data:
                break
            if len(data) > max(wanted.max_bytes, wanted.batch_bytes_max):
                return TieredSlice(LogSlice(b"", wanted.offset, wanted.offset, len(data)))
            parts.append(data)
            left_bytes -= len(data)
            for abort in chunk.aborts:
                if abort.marker_offset >= start_offset and abort.first_offset < offset:
                    aborts[abort.producer_id, abort.first_offset] = None
            self.cache.on_read(chunk, is_finished=offset == chunk.end_offset)
            if offset < chunk.end_offset:
                break
            self._read_ahead(chunk, wanted)
            chunk = self.cache.find(chunk.source, offset) if offset < first.object_end_offset else None
        if not parts:
            return TieredSlice(LogSlice(b"", wanted.offset, wanted.offset))
        # Copy the batches, because a view would keep its whole chunk in memory while a slow client reads a part of it.
        batches = b"".join(parts)
        return TieredSlice(LogSlice(batches, int.from_bytes(batches[:8], "big"), offset), tuple(aborts))

    def _ask_for(self, source: Source, offset: int, wanted: TieredRead) -> None:
        download = self._downloads.get((source, offset))
        if download is None and len(self._downloads) < DOWNLOADS_MAX:
            download = self._start(source, offset, _Download(wanted.log, wanted.on_download, 1))
        if download is not None:
            self._watch(source, offset, download)
            download.asked_s = self._context.now_s
            if download.failure is not None:
                raise StoreUnavailableError(wanted.log.name, download.failure)

    def _watch(self, source: Source, offset: int, download: _Download) -> None:
        """Have health report this download if a reader waits for it too long.

        A store that hangs gives no error (H2).
        """
        node = self._context.node
        name = download.log.name
        node.unserved.on_stall(
            f"store of {name}",
            f"remote storage does not deliver the older records of {name}: it hangs, or is too slow",
            lambda: self._downloads.get((source, offset)) is download,
            since_ms=node.clock.monotonic_ms(),
        )

    def _read_ahead(self, chunk: Chunk, wanted: TieredRead) -> None:
        """Start the downloads of the chunks that follow `chunk`.

        Read-ahead stops when half of the budget is taken, so that it delays no reader that waits.
        """
        budget = self.cache.budget
        ahead = min(2 * chunk.ahead, AHEAD_MAX)
        spare_bytes = budget.limit_bytes // 2 - budget.taken_bytes
        distance_bytes = 0
        for offset, cost in zip(chunk.following[: chunk.ahead], chunk.following_costs, strict=False):
            distance_bytes += cost
            if offset >= wanted.log.log_start_offset or distance_bytes > AHEAD_BYTES_MAX:
                return
            if (chunk.source, offset) not in self._downloads and self.cache.find(chunk.source, offset) is None:
                spare_bytes -= cost
                if spare_bytes < 0 or len(self._downloads) >= AHEAD_DOWNLOADS_MAX:
                    return
                self._start(chunk.source, offset, _Download(wanted.log, wanted.on_download, ahead))

    def _start(self, source: Source, offset: int, download: _Download) -> _Download:
        self._downloads[source, offset] = download
        # A bug stops the node, because all readers share the download, the cache and its budget of memory.
        self._tasks.start(self._run(source, offset, download), "download")
        return download

    async def _run(self, source: Source, offset: int, download: _Download) -> None:
        try:
            await self._download(source, offset, download)
        except StoreError as error:
            download.failure = str(error)
            self.on_failure(download.log, error)
            download.on_end()
            await asyncio.sleep(FAILURE_KEPT_S)
        finally:
            del self._downloads[source, offset]
        download.on_end()

    def on_failure(self, log: PartitionLog, error: StoreError) -> None:
        self.failures += 1
        # The check that follows compares names and sizes, so it would not find damage inside a file.
        if isinstance(error, MissingFileError | TruncatedFileError):
            self._index.doubted.add(log.key)
        if self.trouble is None:
            logger().error("read from the store failed", log=log.name, reason=str(error))
        self._trouble = f"readers of {log.name} wait: {error}", self._context.now_s

    async def _download(self, source: Source, offset: int, download: _Download) -> None:
        key = download.log.key
        index = self._index
        uploaded = self._context.uploaded(key)
        if offset >= uploaded.next_offset:
            raise StoreError(gap_reason(download.log, uploaded))
        if uploaded.manifest is None or offset < uploaded.start_offset:
            return  # deleted meanwhile, as the next read finds
        entry, *later = (await index.objects_at(key, await index.manifest(key, uploaded), offset))[: AHEAD_MAX + 1]
        head = None if is_small(entry) else await index.head(key, entry)
        cost = chunks.OVERHEAD_BYTES + entry.size_bytes if head is None else cost_of(head, head.block_index(offset))
        began_s = self._context.now_s
        await self.cache.budget.take(cost)
        try:
            if self._context.now_s - began_s < WANTED_S or await self._is_wanted(download):
                head, data = await self._read_block(key, entry, head, offset)
                self.downloaded_bytes += len(data)
                chunk = Chunk(source, head, head.block_index(offset), data, ahead=download.ahead, later=later)
                cost -= chunk.size_bytes
                self.cache.add(chunk)
        finally:
            self.cache.budget.give_back(cost)

    async def _read_block(
        self, key: Key, entry: Entry, head: ObjectHead | None, offset: int
    ) -> tuple[ObjectHead, Buffer]:
        """Return an object's head and its block for `offset`. Without `head`, both come with the same request."""
        files = self._index.files(key)
        if head is not None:
            blocks = head.blocks[head.block_index(offset) :][:1]
            return head, await files.read_blocks(entry, blocks) if blocks else b""
        whole = await files.read_object(entry)
        block = next(iter(whole.head.blocks[whole.head.block_index(offset) :]), None)
        return whole.head, b"" if block is None else whole.batches[block.position : block.position + block.size_bytes]

    async def _is_wanted(self, download: _Download) -> bool:
        """Return whether a download that has waited long for memory is still worth making.

        If no read has asked for it lately, wake the waiting fetches and see whether any of them asks again.
        """
        asked_s = download.asked_s
        if asked_s is None or self._context.now_s - asked_s < WANTED_S:
            return True
        download.on_end()
        await asyncio.sleep(ASKS_AGAIN_S)
        return download.asked_s != asked_s
