"""Sends the states of one share group's queues on this broker to the group's coordinator, which stores them.

One write is under way at a time, and the next write has all changes that have come meanwhile. A write that fails is
repeated with the latest states until it succeeds or is fenced, so no change is ever undone.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SavedShare
from broker.groups.share.updates import size_bytes
from broker.node_context import NodeContext
from broker.shares.calls import SAVE_WAIT_S, SaveShares
from runtime.background.backoff import Backoff
from runtime.background.tasks import Tasks
from wire.errors import RefusedError

FIRST_PAUSE_S: Final = 0.01
PAUSE_S_MAX: Final = 0.25
BLOCKED_LINKS_WAIT_S: Final = 3.0
"""Replaces `SAVE_WAIT_S` while this broker's links are blocked, so that the worker can ask elsewhere in time (L6).

It must outlast an HTTP request's own retries (`leader_wait_s`). A retry would find the change applied already, and
report that the lock has ended or that it has cleared no dead letter.
"""
SAVED_AT_ONCE: Final = 500
"""The most states in one call, because this broker and the coordinator each handle a call in one loop iteration."""
SAVED_BYTES_AT_ONCE: Final = 128 * 1024
"""The size at which a call takes no further state, for the same reason."""
REPEATED_BYTES_PER_S: Final = 4 * 2**20
"""A failed write is repeated with the whole state. This rate keeps a large state from filling the core meanwhile."""


class Saved(Protocol):
    """What `StateWriter` needs of a queue: its state to store, and callbacks for the outcome of the write."""

    @property
    def is_closed(self) -> bool: ...

    @property
    def is_dropped(self) -> bool: ...

    def to_save(self) -> tuple[SavedShare, int | None]:
        """Return the whole state and None, or a change and the sequence of the write that it changes."""

    def on_saved(self, sequence: int) -> None: ...

    def on_save_failed(self, reason: str) -> None: ...

    def on_fenced(self) -> None: ...


class StateWriter:
    """Joins the changes of one share group's queues into writes to the coordinator. Used on the node's loop."""

    def __init__(
        self, group_id: str, save: Callable[[SaveShares], Awaitable[list[bool]]], tasks: Tasks, node: NodeContext
    ) -> None:
        self._node = node
        self._group_id = group_id
        self._save = save
        self._tasks = tasks
        self._loop = asyncio.get_running_loop()
        self._changed: dict[Saved, None] = {}
        self._waiting: list[tuple[float, Callable[[], None]]] = []
        """The callbacks of the requests that wait, each with the time at which its wait began."""
        self._is_writing = False

    def add(self, changed: Saved) -> None:
        """Include this queue's state in the next write, and start that write if no write is under way."""
        self._changed[changed] = None
        self._start()

    def call_when_saved(self, callback: Callable[[], None]) -> None:
        """Call `callback` when all changes so far are stored or fenced, or when writes have failed for too long.

        That is `SAVE_WAIT_S` or `BLOCKED_LINKS_WAIT_S`. The callback gets no outcome, so it must ask `Queue.is_saved`.
        """
        self._waiting.append((self._loop.time(), callback))
        self._start()

    async def wait_until_saved(self) -> None:
        """Wait until all changes so far are stored or fenced, or until writes have failed for too long.

        It raises no error in the last two cases, so the caller must ask `Queue.is_saved`.
        """
        future: asyncio.Future[None] = self._loop.create_future()
        self.call_when_saved(lambda: None if future.done() else future.set_result(None))
        await future

    def _start(self) -> None:
        if not self._is_writing:
            self._is_writing = True
            self._tasks.start(self._write_all(), "state of a share group")

    async def _write_all(self) -> None:
        backoff = Backoff(FIRST_PAUSE_S, PAUSE_S_MAX, alarm=self._node.leader_changes)
        while self._changed or self._waiting:
            changed, self._changed = list(self._changed), {}
            served, self._waiting = self._waiting, []
            has_failed = bool(changed) and not await self._write(changed)
            if has_failed:
                waiting = [*served, *self._waiting]
                due_s = self._loop.time() - (BLOCKED_LINKS_WAIT_S if self._node.has_blocked_links else SAVE_WAIT_S)
                self._waiting = [waiter for waiter in waiting if waiter[0] > due_s]
                served = [waiter for waiter in waiting if waiter[0] <= due_s]
                # Write the failed states again, but give up a closed queue's state once no request waits.
                self._changed |= dict.fromkeys(queue for queue in changed if self._waiting or not queue.is_closed)
            for _, callback in served:
                callback()
            if has_failed:
                await backoff.pause()
            else:
                backoff.reset()
        self._is_writing = False

    async def _write(self, changed: list[Saved]) -> bool:
        """Send the states and pass each outcome to its queue. Return False if a call itself has failed."""
        unsent = deque(changed)
        while True:
            call, sent = self._next_call(unsent)
            try:
                outcomes = await self._save(call) if sent else []
            except (RefusedError, OutcomeUnknownError) as error:
                for queue in (*sent, *unsent):
                    queue.on_save_failed(error.message)
                if (call_bytes := sum(size_bytes(share.state) for share in call.shares)) > 4 * SAVED_BYTES_AT_ONCE:
                    await asyncio.sleep(call_bytes / REPEATED_BYTES_PER_S)
                return False
            for queue, share, is_saved in zip(sent, call.shares, outcomes, strict=True):
                if is_saved:
                    queue.on_saved(share.state.sequence)
                else:
                    queue.on_fenced()
            if not unsent:
                return True
            await asyncio.sleep(0)  # a coordinator on this broker may have answered without a pause

    def _next_call(self, unsent: deque[Saved]) -> tuple[SaveShares, list[Saved]]:
        """Take as many queues from `unsent` as fit into one call, and return that call and its queues."""
        call = SaveShares(self._group_id, [], {})
        sent: list[Saved] = []
        call_bytes = 0
        while unsent and len(sent) < SAVED_AT_ONCE and call_bytes < SAVED_BYTES_AT_ONCE:
            queue = unsent.popleft()
            if queue.is_dropped:
                continue
            share, base = queue.to_save()
            if base is not None:
                call.bases[len(sent)] = base
            call.shares.append(share)
            sent.append(queue)
            call_bytes += size_bytes(share.state)
        return call, sent
