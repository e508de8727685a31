"""Bounds the records that a node has read from one log by itself, and not yet written to another.

Due schedules and dead letters each have such a budget. The size of a copy is known only when it has been read. So one
task reads at a time, while the budget is not used up, and a limit is exceeded by one read at most.

One destination gets only a part of the budget, and one position in the queue. So a topic that takes no writes leaves
memory for the others, and a topic with a backlog does not go before them.
"""

import asyncio
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager
from typing import Final
from weakref import WeakValueDictionary

from broker.configuration.memory_budgets import shrunk
from broker.configuration.node_config import NodeConfig

COPY_BYTES_MAX: Final = 32 << 20
DESTINATION_PARTS: Final = 4


class _Limit:
    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self.freed = asyncio.Event()
        self._queue = asyncio.Lock()

    @asynccontextmanager
    async def room(self) -> AsyncIterator[None]:
        async with self._queue:
            while self.held_bytes >= self.bytes_max:
                self.freed.clear()
                await self.freed.wait()
            yield


class Claim:
    """The memory of one copy, which counts until `release`. Further calls of `release` do nothing."""

    def __init__(self, limits: list[_Limit], size_bytes: int) -> None:
        self._limits = limits
        self._size_bytes = size_bytes
        for limit in limits:
            limit.held_bytes += size_bytes

    def release(self) -> None:
        for limit in self._limits:
            limit.held_bytes -= self._size_bytes
            limit.freed.set()
        self._limits = []


class CopyBudget:
    def __init__(self, config: NodeConfig) -> None:
        self.total: Final = _Limit(shrunk(COPY_BYTES_MAX, config))
        self._parts = WeakValueDictionary[Hashable, _Limit]()
        """The limit of each destination that has a claim or a waiting task."""

    @asynccontextmanager
    async def reading(self, destination: Hashable) -> AsyncIterator[None]:
        """Wait until this task may read. The block must `claim` what it keeps, and must not wait for another node."""
        async with self._part(destination).room(), self.total.room():
            yield

    def claim(self, destination: Hashable, size_bytes: int) -> Claim:
        return Claim([self._part(destination), self.total], size_bytes)

    def _part(self, destination: Hashable) -> _Limit:
        return self._parts.setdefault(destination, _Limit(self.total.bytes_max // DESTINATION_PARTS))
