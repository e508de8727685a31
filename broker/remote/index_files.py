"""Reads manifests, pages and the heads of objects through one small cache.

A cached file can't become stale, because the content under a name never changes. A manifest or a page that the store
has lost is rebuilt from the heads of the objects, so that readers go on (R4).
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any, Final, TypeVar

from archive.lost_index import LOST_FILE, rebuild_manifest, rebuild_page
from archive.manifests import Entry, Manifest, entries_from
from archive.objects import ObjectHead
from archive.partition_files import PartitionFiles
from archive.store import StoreError
from broker.remote.context import Key
from broker.remote.ownership import Ownership
from metadata.remote.remote_state import UploadedPartition
from runtime.background.tasks import Tasks

CACHE_BYTES: Final = 8 << 20
ENTRY_BYTES: Final = 350
"""The approximate memory of one entry, block or aborted transaction in the cache."""
AT_ONCE: Final = 16

Content = TypeVar("Content", Manifest, tuple[Entry, ...], ObjectHead)


class IndexFiles:
    """A cache of the manifests, pages and object heads that were used last.

    Callers that need the same file share one download, which goes on if a caller is cancelled. Methods that read raise
    StoreError.
    """

    def __init__(self, ownership: Ownership, tasks: Tasks, wall_ms: Callable[[], int]) -> None:
        self.doubted: set[Key] = set()
        """The partitions in which a file was missing or damaged. `Leaders` empties this set and checks their files."""
        self._wall_ms = wall_ms
        self._ownership = ownership
        self._tasks = tasks
        self._cached: OrderedDict[str, Any] = OrderedDict()
        self._cached_bytes = 0
        self._loading: dict[str, asyncio.Task[Any]] = {}
        self._slots = asyncio.Semaphore(AT_ONCE)

    def files(self, key: Key) -> PartitionFiles:
        return PartitionFiles(self._ownership.store, *key)

    async def manifest(self, key: Key, uploaded: UploadedPartition) -> Manifest:
        """Return the manifest that `uploaded` names, which must not be None.

        If it is lost, rebuild it from the objects.
        """

        async def read() -> Manifest:
            try:
                return await self.files(key).read_manifest(name)
            except LOST_FILE as error:
                self.doubted.add(key)
                return await rebuild_manifest(self.files(key), uploaded, error, now_ms=self._wall_ms())

        assert uploaded.manifest is not None
        name = uploaded.manifest
        return await self._get(name, read)

    async def page(self, key: Key, entry: Entry) -> tuple[Entry, ...]:
        async def read() -> tuple[Entry, ...]:
            try:
                return await self.files(key).read_page(entry)
            except LOST_FILE as error:
                self.doubted.add(key)
                return await rebuild_page(self.files(key), entry, error, now_ms=self._wall_ms())

        objects = await self._get(f"{entry.name} {entry.base_offset}", read)
        return entries_from(objects, entry.base_offset)

    async def head(self, key: Key, entry: Entry) -> ObjectHead:
        return await self._get(entry.name, lambda: self.files(key).read_head(entry))

    async def objects(
        self, key: Key, manifest: Manifest, offset: int, *, since_ms: int = -1
    ) -> AsyncGenerator[Entry, None]:
        """Yield the objects that end after `offset`, in order. Skip objects with only records older than `since_ms`."""
        # None stands for the objects that the manifest lists itself, which follow those of its pages.
        for page in (*entries_from(manifest.pages, offset), None):
            if page is None or page.newest_ms >= since_ms:
                for entry in entries_from(manifest.objects if page is None else await self.page(key, page), offset):
                    if entry.newest_ms >= since_ms:
                        yield entry

    async def objects_at(self, key: Key, manifest: Manifest, offset: int) -> tuple[Entry, ...]:
        """Return the object that covers `offset`, which must lie within the manifest, and the rest of its page."""
        pages = entries_from(manifest.pages, offset)
        return entries_from(await self.page(key, pages[0]) if pages else manifest.objects, offset)

    def add(self, name: str, content: Content) -> None:
        self.forget(name)
        self._cached[name] = content
        self._cached_bytes += _size_of(content)
        while self._cached_bytes > CACHE_BYTES:
            self.forget(next(iter(self._cached)))

    def forget(self, name: str) -> None:
        if (content := self._cached.pop(name, None)) is not None:
            self._cached_bytes -= _size_of(content)

    async def _get(self, name: str, read: Callable[[], Awaitable[Content]]) -> Content:
        content: Content | StoreError | None = self._cached.get(name)
        if content is not None:
            self._cached.move_to_end(name)
        else:
            if name not in self._loading:
                self._loading[name] = self._tasks.start(self._load(name, read), "download of an index")
            content = await asyncio.shield(self._loading[name])
        if isinstance(content, StoreError):
            raise type(content)(*content.args)
        assert content is not None
        return content

    async def _load(self, name: str, read: Callable[[], Awaitable[Content]]) -> Content | StoreError:
        """Download a file into the cache. A failure is returned, because an exception in a task would stop the node."""
        try:
            async with self._slots:
                content = await read()
        except StoreError as error:
            return error
        finally:
            del self._loading[name]
        self.add(name, content)
        return content


def _size_of(content: Manifest | tuple[Entry, ...] | ObjectHead) -> int:
    if isinstance(content, Manifest):
        return ENTRY_BYTES * (2 + len(content.pages) + len(content.objects))
    return ENTRY_BYTES * (
        2 + (len(content) if isinstance(content, tuple) else len(content.blocks) + len(content.aborts))
    )
