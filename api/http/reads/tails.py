"""Waits for new records at the ends of partitions. All streams of a node that wait at the same offset share one wait.

Long polls use these waits too, when the node has no memory for their own (`many_partitions.py`).
A read of a whole topic also watches `Tail.beyond`, so that it learns of added partitions at once.

Invariants: there is one wait for each partition, offset and isolation level, however many streams watch it. At most
`REMOTE_WAITS_MAX` waits use connections to other nodes, because writes need those connections too. The batches that the
waits return are kept for the streams, up to `RECENT_BYTES_MAX` in total.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING, Final, NamedTuple

from aiohttp import web

from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import count_request_bytes
from api.http.reads.isolation import READ_COMMITTED
from api.http.reads.leader_reads import FetchQuery, fetch_batches
from broker.access.audit import REQUESTER
from broker.access.identity import Identity, node_principal
from wire.identifiers import NO_OFFSET

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from uuid import UUID

    from api.http.reads.isolation import Isolation
    from api.http.reads.leader_reads import Batches
    from api.http.routing.context import Context
    from metadata.image import Topic

REMOTE_WAITS_MAX: Final = 64
RECENT_BYTES_MAX: Final = 4 * 1024 * 1024
ENTRY_BYTES: Final = 1024
"""The approximate memory that a kept result takes in addition to its batches."""
PIECE_BYTES: Final = 32 * 1024
"""How much a stream reads at a time.

This limits the memory of a paused stream, and the time that it blocks the loop.
"""
WAIT_MS: Final = 10_000
REMOTE_WAIT_MS: Final = 3000
"""The timeout of a long poll at another node. It is short because other partitions may be waiting for their turn."""
FAILED_PAUSE_S: Final = 0.2
SHORT_WAIT_MS: Final = 100
"""The timeout of a long poll at another node while all `REMOTE_WAITS_MAX` slots are taken."""


class Tail(NamedTuple):
    """The offset in a partition at which streams wait for records, together with their isolation level."""

    topic_id: UUID
    partition: int
    offset: int
    isolation: Isolation

    @classmethod
    def beyond(cls, topic: Topic) -> Tail:
        """Return the tail of the partition that would be added next. It changes as soon as that partition exists."""
        return cls(topic.topic_id, len(topic.partitions), NO_OFFSET, READ_COMMITTED)


class _Kept(NamedTuple):
    number: int
    batches: Batches


class _Wait:
    __slots__ = ("task", "watchers")

    def __init__(self) -> None:
        self.watchers: list[Callable[[], None]] = []
        self.task: asyncio.Task[None] | None = None


class Tails:
    """The shared waits of one node's streams, and the batches that these waits have returned recently."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._waits: dict[Tail, _Wait] = {}
        self._remote_slots = asyncio.Semaphore(REMOTE_WAITS_MAX)
        self._recent: dict[Tail, _Kept] = {}
        self._recent_bytes = 0
        self.kept_count = 0
        """How many results the waits have kept so far."""

    def watch(self, topic: Topic, tail: Tail, on_change: Callable[[], None]) -> None:
        """Call `on_change` once, as soon as there are records at `tail` or the partition can't be read there."""
        wait = self._waits.get(tail)
        if wait is None:
            wait = self._waits[tail] = _Wait()
            wait.task = self._context.tasks.start(self._wait(topic, tail, wait), "wait of streams")
        wait.watchers.append(on_change)

    def unwatch(self, tail: Tail, on_change: Callable[[], None]) -> None:
        wait = self._waits.get(tail)
        if wait is None or on_change not in wait.watchers:
            return
        wait.watchers.remove(on_change)
        if not wait.watchers:
            del self._waits[tail]
            assert wait.task is not None
            wait.task.cancel()

    @contextmanager
    def watching(self, topic: Topic, tail: Tail) -> Iterator[asyncio.Event]:
        """Watch `tail` during the block. The event is set when it changes."""
        has_changed = asyncio.Event()
        self.watch(topic, tail, has_changed.set)
        try:
            yield has_changed
        finally:
            self.unwatch(tail, has_changed.set)

    def recent(self, tail: Tail, *, since_count: int) -> Batches | None:
        """Return the batches that a recent wait has found at `tail`, or None if they are not kept.

        `since_count` is the `kept_count` at the stream's start. Earlier batches may have been trimmed by then.
        """
        kept = self._recent.get(tail)
        return None if kept is None or kept.number < since_count else kept.batches

    async def _wait(self, topic: Topic, tail: Tail, wait: _Wait) -> None:
        # This wait serves the streams of many clients, so it fetches with the node's own identity. Each stream checks
        # the rights of its own client.
        REQUESTER.set(Identity(node_principal(self._context.node.broker_id), "", is_node=True))
        held = count_request_bytes(self._context.in_flight)
        try:
            if tail.offset == NO_OFFSET:
                await self._wait_for_partition(tail)
            else:
                await self._wait_for_records(topic, tail)
        except Exception as error:  # noqa: BLE001 - a bug costs only this wait
            if not isinstance(error, ApiError):
                self._context.tasks.on_client_bug(error)
            # The error is not passed on. After the pause each stream reads for itself, and so gets its own error or
            # waits here again.
            await self._context.node.leader_changes.sleep(FAILED_PAUSE_S)
        finally:
            held.release()
            if self._waits.get(tail) is wait:
                del self._waits[tail]
            for on_change in wait.watchers:
                on_change()

    async def _wait_for_partition(self, tail: Tail) -> None:
        """Return when the partition exists, or its topic is deleted."""
        node = self._context.node
        while tail.topic_id in node.image.topics and node.image.partition(tail.topic_id, tail.partition) is None:
            await node.leader_changes.sleep(WAIT_MS / 1000)

    async def _wait_for_records(self, topic: Topic, tail: Tail) -> None:
        while not self._context.is_draining:
            found = await self._fetch(topic, tail)
            if found.next_offset > tail.offset:
                self._keep(tail, found)
                return
            if found.withheld_bytes:
                return  # each stream reads that batch in its own turn

    async def _fetch(self, topic: Topic, tail: Tail) -> Batches:
        # `topic` may be as old as the first stream that has waited here, so the leader comes from the latest image.
        state = self._context.node.image.partition(tail.topic_id, tail.partition)
        is_remote = state is None or state.leader != self._context.node.broker_id
        async with self._remote_slots if is_remote else nullcontext():
            wait_ms = WAIT_MS
            if is_remote:
                wait_ms = SHORT_WAIT_MS if self._remote_slots.locked() else REMOTE_WAIT_MS
            query = FetchQuery(tail.offset, None, PIECE_BYTES, 1, wait_ms, tail.isolation)
            return await fetch_batches(
                self._context, topic, tail.partition, query, may_forward=True, waits_for_turn=False
            )

    def _keep(self, tail: Tail, found: Batches) -> None:
        if (former := self._recent.pop(tail, None)) is not None:
            self._recent_bytes -= len(former.batches.data) + ENTRY_BYTES
        self._recent[tail] = _Kept(self.kept_count, found)
        self.kept_count += 1
        self._recent_bytes += len(found.data) + ENTRY_BYTES
        while self._recent_bytes > RECENT_BYTES_MAX:
            oldest = self._recent.pop(next(iter(self._recent)))
            self._recent_bytes -= len(oldest.batches.data) + ENTRY_BYTES


TAILS: Final = web.AppKey("tails", Tails)
