"""Follows the asyncio task that has asked a consumer for records, so that they come again if that task fails."""

# ruff: noqa: SLF001 - a holder compares itself with other holders

from __future__ import annotations

import asyncio
from typing import Any, Self


class TaskHolder:
    """The task that has asked a consumer for records, as `member.Holder` describes it."""

    __slots__ = ("_cancellations_count", "_loop", "_task")

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self._task = task
        self._loop = task.get_loop()
        self._cancellations_count = task.cancelling()

    @classmethod
    def current(cls, last: Self | None = None) -> Self | None:
        """Return the calling task, or None outside of a task. That is `last` itself if nothing has changed since.

        Call it before the coroutine is awaited, because `asyncio.wait_for` may run the coroutine in another task.
        """
        if last is not None:
            known = last._task
            # With the loop as its argument, `current_task` makes no system call.
            if asyncio.current_task(last._loop) is known and known.cancelling() == last._cancellations_count:
                return last
        try:
            task = asyncio.current_task()
        except RuntimeError:  # another thread prepares the coroutine for `run_coroutine_threadsafe`
            return None
        return None if task is None else cls(task)

    def running_task(self) -> object:
        return asyncio.current_task()

    def is_running(self) -> bool:
        return asyncio.current_task(self._loop) is self._task

    def has_failed(self) -> bool:
        task = self._task
        return task.done() and (task.cancelled() or self._was_cancelled() or task.exception() is not None)

    def is_being_cancelled(self) -> bool:
        return self._was_cancelled() and not self.is_running()

    def is_interrupted(self) -> bool:
        return self._was_cancelled() or not (self._task.done() or self.is_running())

    def error(self) -> BaseException | None:
        return self._task.exception() if self._task.done() and not self._task.cancelled() else None

    def _was_cancelled(self) -> bool:
        """Whether the task was cancelled since it asked, even if it has caught the `CancelledError`."""
        return self._task.cancelling() > self._cancellations_count
