"""A store in memory that is slow, down, stores without answering, and carries out requests after their senders' end."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextvars import Context
from random import Random
from typing import Final

from archive.store import ListedFile, StoreError, missing_file, truncated_file
from tests.simulation.harness.machines.virtual_loop import VirtualLoop

QUICK_S: Final = (0.001, 0.02)
LATE_S: Final = (0.5, 4.0)


class RemoteFiles:
    """The files as a `Store` that never waits, for the checkers."""

    url = "simulated"

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}

    async def read(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        if key not in self.files:
            raise missing_file(self, key)  # type: ignore[arg-type] # it needs only the URL
        if end is not None and end > len(self.files[key]):
            raise truncated_file(self, key, end)  # type: ignore[arg-type] # the same
        return self.files[key][start:end]

    async def list(self, prefix: str) -> AsyncIterator[str]:
        for key in sorted(self.files):
            if key.startswith(prefix):
                yield key


class SimulatedStore:
    url = "simulated"
    has_server = False
    """So backups verify their earlier objects, as they do in a folder."""

    def __init__(self, loop: VirtualLoop, rng: Random) -> None:
        self.content = RemoteFiles()
        self.counts = Counter[str]()
        self.on_delete: Callable[[str], None] = lambda _key: None
        self._loop = loop
        self._rng = rng
        self.heal()

    def heal(self) -> None:
        self.is_down = self.hangs = False
        self.delay_s = QUICK_S
        self.unanswered_share = 0.0
        """Of the requests that change something: they fail, and are carried out at once or seconds later."""

    async def _travel(self) -> None:
        while self.hangs:  # noqa: ASYNC110 - commands use the store from loops of their own
            await asyncio.sleep(1.0)  # sleeps: virtual time
        await asyncio.sleep(self._rng.uniform(*self.delay_s))  # sleeps: virtual time
        if self.is_down:
            self.counts["refused"] += 1
            raise StoreError("the simulated store is down")

    async def _change(self, change: Callable[[], None]) -> None:
        """A request that has left is carried out, also if its sender dies or gives up."""
        await self._travel()
        is_answered = self._rng.random() >= self.unanswered_share
        delay_s = self._rng.uniform(*(self.delay_s if is_answered or self._rng.random() < 0.5 else LATE_S))
        self._loop.call_later(delay_s, change, context=Context())
        if not is_answered:
            self.counts["unanswered"] += 1
            raise StoreError("the simulated store does not answer")
        await asyncio.sleep(delay_s + QUICK_S[0])  # sleeps: virtual time

    async def is_missing(self) -> bool:
        return False

    async def make_folder(self) -> None:
        pass

    async def honours_conditions(self, _folder: str = "") -> bool:
        return True

    async def drop_from_cache(self, _key: str) -> None:
        pass

    async def archivable_files(self, _prefix: str) -> Sequence[ListedFile]:
        return ()

    async def put(self, key: str, data: bytes) -> None:
        self.counts["puts"] += 1
        await self._change(lambda: self.content.files.update({key: bytes(data)}))

    async def create(self, key: str, data: bytes) -> bool:
        results = []
        await self._change(lambda: results.append(self.content.files.setdefault(key, bytes(data)) == data))
        return results[0]

    async def read(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        await self._travel()
        self.counts["blocks read"] += start > 0
        data = await self.content.read(key, start, end)
        await self._travel()
        return data

    async def list(self, prefix: str) -> AsyncIterator[str]:
        await self._travel()
        keys = sorted(key for key in self.content.files if key.startswith(prefix))
        await self._travel()
        for key in keys:
            yield key

    async def folders(self, prefix: str) -> Sequence[str]:
        paths = [key.removeprefix(prefix) async for key in self.list(prefix)]
        return sorted({path.partition("/")[0] for path in paths if "/" in path})

    async def sizes(self, prefix: str) -> dict[str, int]:
        await self._travel()
        sizes = {key: len(data) for key, data in sorted(self.content.files.items()) if key.startswith(prefix)}
        await self._travel()
        return sizes

    async def delete(self, keys: Sequence[str]) -> None:
        def delete() -> None:
            for key in keys:
                if key in self.content.files:
                    self.on_delete(key)
                    self.counts["deleted"] += 1
                    del self.content.files[key]

        if keys:
            await self._change(delete)
