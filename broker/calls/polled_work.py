"""Work that may take longer than a request may wait. The caller repeats its request until the result is there."""

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final, Generic, TypeVar

from broker.errors import OutcomeUnknownError
from runtime.background.tasks import Tasks
from wire.errors import ErrorCode

WAIT_S: Final = 2.0
ABANDONED_S: Final = 30.0
"""Work is cancelled, and its result is dropped, when no caller has asked for it for this long."""

Result = TypeVar("Result")


class PolledWork(Generic[Result]):
    """The running pieces of one kind of work, by key."""

    def __init__(self, tasks: Tasks, name: str, *, is_for_client: bool = False) -> None:
        """An exception in the work stops the node, unless `is_for_client`, as in `Tasks.start`."""
        self._is_for_client = is_for_client
        self._tasks = tasks
        self._name = name
        self._running: dict[Hashable, tuple[asyncio.Task[Any], list[Result], asyncio.TimerHandle]] = {}

    async def poll(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, Result]]) -> Result | None:
        """Start `work` unless it runs for this key. Return its result, or None if it has not ended within `WAIT_S`.

        Raise OutcomeUnknownError if a bug has ended the work.
        """
        if (known := self._running.get(key)) is None:
            results: list[Result] = []
            task = self._tasks.start(_keep_result(work, results), self._name, is_for_client=self._is_for_client)
        else:
            task, results, timer = known
            timer.cancel()
        self._running[key] = task, results, asyncio.get_running_loop().call_later(ABANDONED_S, self._drop, key, task)
        await asyncio.wait([task], timeout=WAIT_S)
        if task.done() and not task.cancelled() and task.exception() is not None:
            self._drop(key, task)
            raise OutcomeUnknownError(ErrorCode.UNKNOWN_SERVER_ERROR, f"a bug has ended the {self._name}")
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
