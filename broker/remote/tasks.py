"""Short tasks that no request owns, and a limit for the memory that they hold."""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

Result = TypeVar("Result")


class Tasks:
    """Tasks that end by themselves or with the node. An exception of one is a bug."""

    def __init__(self, on_bug: Callable[[BaseException], None]) -> None:
        self._on_bug = on_bug
        self._running: dict[asyncio.Task[Any], None] = {}

    def start(self, work: Coroutine[Any, Any, Result], name: str) -> asyncio.Task[Result]:
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._running[task] = None
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task: asyncio.Task[Any]) -> None:
        del self._running[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_bug(error)

    async def close(self) -> None:
        for task in self._running:
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)


class Budget:
    """Bytes that tasks take in the order of their requests. A request above the limit gets all of it."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.taken_bytes = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    async def take(self, size_bytes: int) -> None:
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append((size_bytes, turn))
        self.give_back(0)
        try:
            await turn
        except asyncio.CancelledError:
            self.give_back(0 if turn.cancelled() else size_bytes)
            raise

    def give_back(self, size_bytes: int) -> None:
        self.taken_bytes -= size_bytes
        while self._waiting:
            wanted_bytes, turn = self._waiting[0]
            if not turn.cancelled():
                if self.taken_bytes and self.taken_bytes + wanted_bytes > self.limit_bytes:
                    return
                self.taken_bytes += wanted_bytes
                turn.set_result(None)
            self._waiting.popleft()


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> None:
    """Return when the event is set, and clear it; or at the timeout."""
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        return
    event.clear()
