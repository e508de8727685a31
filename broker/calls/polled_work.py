"""Work that may take longer than a request may wait. The caller repeats its request until the result is there."""

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final, Generic, TypeVar

from runtime.background.tasks import Tasks

WAIT_S: Final = 2.0
ABANDONED_S: Final = 30.0
"""Work is cancelled, and its result is dropped, when no caller has asked for it for this long."""

Result = TypeVar("Result")


class PolledWork(Generic[Result]):
    """The running pieces of one kind of work, by key. An exception in the work stops the node."""

    def __init__(self, tasks: Tasks, name: str) -> None:
        self._tasks = tasks
        self._name = name
        self._running: dict[Hashable, tuple[asyncio.Task[Any], list[Result], asyncio.TimerHandle]] = {}

    async def poll(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, Result]]) -> Result | None:
        """Start `work` unless it runs for this key. Return its result, or None if it has not ended within `WAIT_S`."""
        if (known := self._running.get(key)) is None:
            results: list[Result] = []
            task = self._tasks.start(_keep_result(work, results), self._name)
        else:
            task, results, timer = known
            timer.cancel()
        self._running[key] = task, results, asyncio.get_running_loop().call_later(ABANDONED_S, self._drop, key, task)
        await asyncio.wait([task], timeout=WAIT_S)
        if not results:
            return None
        self._drop(key, task)
        return results[0]

    def _drop(self, key: Hashable, task: asyncio.Task[Any]) -> None:
        if (known := self._running.get(key)) is not None and known[0] is task:
            del self._running[key]
            known[2].cancel()
            task.cancel()


async def _keep_result(work: Callable[[], Coroutine[Any, Any, Result]], results: list[Result]) -> None:
    results.append(await work())
