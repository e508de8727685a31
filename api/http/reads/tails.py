"""Waits for new records at the ends of partitions. All streams of a node that wait at the same offset share one wait.

Long polls use these waits too, when the node has no memory for their own (`many_partitions.py`).

Invariants: there is one wait for each partition, offset and isolation level, however many streams watch it. At most
`REMOTE_WAITS_MAX` waits use connections to other nodes, because writes need those connections too. The batches that the
waits return are kept for the streams, up to `RECENT_BYTES_MAX` in total.
"""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from typing import TYPE_CHECKING, Final, NamedTuple

from aiohttp import web

from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import count_request_bytes
from api.http.reads.leader_reads import FetchQuery, fetch_batches
from broker.access.audit import REQUESTER
from broker.access.identity import Identity, node_principal

if TYPE_CHECKING:
    from collections.abc import Callable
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
        self._recent: dict[Tail, Batches] = {}
        self._recent_bytes = 0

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

    def recent(self, tail: Tail) -> Batches | None:
        """Return the batches that a recent wait has found at `tail`, or None if they are not kept."""
        return self._recent.get(tail)

    async def _wait(self, topic: Topic, tail: Tail, wait: _Wait) -> None:
        # This wait serves the streams of many clients, so it fetches with the node's own identity. Each stream checks
        # the rights of its own client.
        REQUESTER.set(Identity(node_principal(self._context.node.broker_id), "", is_node=True))
        held = count_request_bytes(self._context.in_flight)
        try:
            while not self._context.is_draining:
                found = await self._fetch(topic, tail)
                if found.next_offset > tail.offset:
                    self._keep(tail, found)
                    break
                if found.withheld_bytes:
                    break  # each stream reads that batch in its own turn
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

    async def _fetch(self, topic: Topic, tail: Tail) -> Batches:
        leader = self._context.node.image.leader_of(topic, tail.partition)
        is_remote = leader is None or leader.broker_id != self._context.node.broker_id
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
            self._recent_bytes -= len(former.data) + ENTRY_BYTES
        self._recent[tail] = found
        self._recent_bytes += len(found.data) + ENTRY_BYTES
        while self._recent_bytes > RECENT_BYTES_MAX:
            self._recent_bytes -= len(self._recent.pop(next(iter(self._recent))).data) + ENTRY_BYTES


TAILS: Final = web.AppKey("tails", Tails)
