"""The transactional ids with which a node writes atomic batches: its own pool, and those of writers.

Invariants: an id of the pool serves one transaction at a time, and returns only when that is complete. A transaction
that its request leaves open, however that ends, is aborted; so are those of the pool after a restart (T3).
"""

import asyncio
import heapq
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from aiohttp import web

from api.http.routing.context import Context
from broker.appends.retries import Retries
from broker.calls.messages import Answer, BrokerCall
from broker.errors import OutcomeUnknownError
from broker.node import Node
from broker.producer import Producer
from broker.transactions.calls import AwaitEnd, EndTransaction, InitProducer
from broker.transactions.transaction import HTTP_ID_PREFIX, State, Transaction
from wire.errors import ErrorCode, RefusedError

AT_ONCE: Final = 16
POOL_SIZE: Final = 64
"""More than `AT_ONCE`: an id whose markers wait for an offline partition must not stop the batches for others."""
START_LOOK_S: Final = 0.1
CLOSE_WAIT_S: Final = 0.5


class TransactionalId:
    """A transactional id, with the producer id and epoch that this node has for it."""

    def __init__(self, node: Node, name: str) -> None:
        self.name = name
        self.producer: Producer | None = None
        self.timeout_ms = 0
        """The transaction timeout with which `producer` was initialized."""
        self.is_busy = False
        """Whether a transaction may be open or ending."""
        self._node = node

    async def ask(self, call: BrokerCall[Answer], retries: Retries) -> Answer:
        return await retries.run(lambda: self._node.transactions.call_coordinator(self.name, call))

    async def initialize(self, timeout_ms: int, retries: Retries, expected: Producer | None = None) -> Transaction:
        """Fence earlier producers. With `expected`, raises PRODUCER_FENCED if that one has a successor."""
        self.is_busy = True
        found = await self.ask(InitProducer(self.name, timeout_ms, expected), retries)
        self.producer, self.timeout_ms, self.is_busy = found.producer, timeout_ms, False
        return found

    async def look_up(self, retries: Retries) -> Transaction | None:
        """Return the state when the markers of the last decision are committed; None for an unknown id."""
        try:
            return await self.ask(AwaitEnd(self.name), retries)
        except RefusedError as refused:
            if refused.code is not ErrorCode.INVALID_PRODUCER_ID_MAPPING:
                raise
        return None

    async def abort(self, producer: Producer, retries: Retries) -> None:
        """Has no effect if the producer's transaction is decided, or the id has a newer producer."""
        call = EndTransaction(transactional_id=self.name, producer=producer, commits=False, raises_epoch=True)
        with suppress(RefusedError):
            await self.ask(call, retries)


class TransactionalIds:
    """Used on the node's loop."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._node = node = context.node
        self._pool = [TransactionalId(node, f"{HTTP_ID_PREFIX}node.{node.broker_id}.{n}") for n in range(POOL_SIZE)]
        self._free = list(range(POOL_SIZE))
        """A heap: the lowest numbers are used again, so that partitions remember few producers."""
        self._used_count = 0
        self._turns = asyncio.Semaphore(AT_ONCE)
        self._tasks = node.tasks.child()
        self._recovery = self._start(self._recover())

    def of_writer(self, writer: str, principal: str) -> TransactionalId:
        return TransactionalId(self._node, f"{HTTP_ID_PREFIX}writer.{writer}@{principal}")

    @asynccontextmanager
    async def use(self, writer: TransactionalId | None, retries: Retries) -> AsyncIterator[TransactionalId]:
        """Lend the writer's id, or one of the pool, for one transaction."""
        if writer is not None:
            try:
                yield writer
            finally:
                if writer.is_busy and writer.producer is not None:
                    self._start(self._abort_in_time(writer, writer.producer))
            return
        async with self._turns:
            while not self._free:
                retries.reason = f"{POOL_SIZE} earlier atomic batches of this node are still ending"
                await retries.pause()
            number = heapq.heappop(self._free)
            self._used_count = max(self._used_count, number + 1)
            try:
                yield self._pool[number]
            finally:
                if self._pool[number].is_busy:
                    self._start(self._reclaim(number))
                else:
                    heapq.heappush(self._free, number)

    async def close(self) -> None:
        """Give aborts a moment; the timeouts of their transactions do the rest."""
        self._recovery.cancel()
        await self._tasks.wait(CLOSE_WAIT_S)
        await self._tasks.close()

    async def _abort_in_time(self, writer: TransactionalId, producer: Producer) -> None:
        with suppress(TimeoutError, OutcomeUnknownError):
            async with asyncio.timeout(writer.timeout_ms / 1000):
                await writer.abort(producer, self._retries())

    async def _reclaim(self, number: int) -> None:
        one, retries = self._pool[number], self._retries()
        producer, one.producer = one.producer, None  # the next request initializes the id, which fences late calls
        with suppress(TimeoutError, RefusedError, OutcomeUnknownError):
            if producer is not None:
                await one.abort(producer, retries)
            await one.look_up(retries)
        heapq.heappush(self._free, number)

    async def _recover(self) -> None:
        while not self._node.is_in_service:  # noqa: ASYNC110 - the node has no event for it
            await asyncio.sleep(START_LOOK_S)
        if self._node.transactions.has_topic:
            await asyncio.gather(*map(self._abort_leftover, range(POOL_SIZE)))

    async def _abort_leftover(self, number: int) -> None:
        one, retries = self._pool[number], self._retries()
        with suppress(TimeoutError, RefusedError, OutcomeUnknownError):
            found = await one.look_up(retries)
            if found is not None and found.state is State.ONGOING and number >= self._used_count:
                await one.abort(found.producer, retries)

    def _retries(self) -> Retries:
        return Retries(lambda: self._context.is_draining, self._context.node.leader_changes)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        return self._tasks.start(work, "abort atomic batch")


TRANSACTIONAL_IDS: Final = web.AppKey("transactional_ids", TransactionalIds)
