"""Follows the asyncio tasks that ask a consumer for records, so that no record is finished while a task handles it.

A request may run in another task than the one that has made it. With `wait_for` or `wait` that is safe, because the
asking task waits for the answer, and so is done with its last record. With a read-ahead it is not. Only the callbacks
of a task show who waits for it, and asyncio has no public way to list them.
"""

# ruff: noqa: SLF001 - a holder compares itself with other holders

from __future__ import annotations

import asyncio
import gc
from functools import partial
from typing import Any, Self

from kraft_log.records import Record


class TaskHolder:
    """The task that has asked a consumer for records, as `member.Holder` describes it."""

    __slots__ = ("_cancellations_count", "_is_unclaimed", "_loop", "_task")

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self._task = task
        self._loop = task.get_loop()
        self._cancellations_count = task.cancelling()
        self._is_unclaimed = False
        """Whether its records came while the task did not wait for them, so that it may never have seen them."""

    @classmethod
    def current(cls, last: Self | None = None) -> Self | None:
        """Return the calling task, or None outside of a task. That is `last` itself if nothing has changed since.

        Call it before the coroutine is awaited, because `asyncio.wait_for` may run the coroutine in another task.
        """
        if last is not None and not last._is_unclaimed:
            known = last._task
            # With the loop as its argument, `current_task` makes no system call.
            if asyncio.current_task(last._loop) is known and known.cancelling() == last._cancellations_count:
                return last
        try:
            task = asyncio.current_task()
        except RuntimeError:  # another thread prepares the coroutine for `run_coroutine_threadsafe`
            return None
        return None if task is None else cls(task)

    def is_waiting(self) -> bool:
        """Whether this is the calling task, or waits for the calling task and was not cancelled."""
        running = asyncio.current_task(self._loop)
        return running is self._task or (self._task in _tasks_waiting_for(running) and not self._was_cancelled())

    def note_delivery(self) -> None:
        self._is_unclaimed = not self.is_waiting()

    def may_finish(self, previous: Self | None, owner: Self | None) -> bool:
        running = asyncio.current_task()
        if running is self._task and (previous is None or previous._task is running):
            return True
        waiting = _tasks_waiting_for(running)
        is_awaited = bool(waiting)
        waiting.add(running)
        if self._task not in waiting and not (self._task.done() and is_awaited):
            return False
        if previous is None or previous._task in waiting:
            return True
        if not previous._task.done():
            return False
        # If the block's task has ended, code outside of asyncio makes a task for each call, and waits in its own way.
        is_driven_from_outside = owner is None or owner._task.done()
        return is_awaited or is_driven_from_outside or not previous._has_fetched_like(self._task)

    def _has_fetched_like(self, task: asyncio.Task[Any]) -> bool:
        """Whether this ended task has returned its records to another task, and `task` runs the same function."""
        if self.has_failed() or _function_of(self._task) is not _function_of(task):
            return False
        result = self._task.result()
        return any(isinstance(part, Record) for part in (result if isinstance(result, list | tuple) else [result]))

    def has_failed(self) -> bool:
        task = self._task
        return task.done() and (task.cancelled() or self._was_cancelled() or task.exception() is not None)

    def is_being_cancelled(self) -> bool:
        return self._was_cancelled() and self._task is not asyncio.current_task()

    def is_interrupted(self) -> bool:
        if self._was_cancelled() or self._is_unclaimed:
            return True
        return not (self._task.done() or self._task is asyncio.current_task())

    def error(self) -> BaseException | None:
        return self._task.exception() if self._task.done() and not self._task.cancelled() else None

    def _was_cancelled(self) -> bool:
        """Whether the task was cancelled since it asked, even if it has caught the `CancelledError`."""
        return self._task.cancelling() > self._cancellations_count


def _function_of(task: asyncio.Task[Any]) -> object:
    return getattr(task.get_coro(), "cr_code", None)


def _tasks_waiting_for(task: asyncio.Task[Any] | None) -> set[object]:
    """Return the tasks that the end of `task` wakes, directly or through `wait`, `wait_for` and `shield`.

    A `gather` of several awaitables does not count, because one of the others may be handling the last record.
    """
    found: set[object] = {task}
    futures: list[object] = [task]
    while futures:
        for callback, _ in getattr(futures.pop(), "_callbacks", None) or ():
            for part in _parts_of(callback):
                if isinstance(part, asyncio.Future) and part not in found and not _gathers_several(part):
                    found.add(part)
                    futures.append(part)
    return {future for future in found if isinstance(future, asyncio.Task) and future is not task}


def _gathers_several(future: object) -> bool:
    return len(getattr(future, "_children", ())) > 1


def _parts_of(callback: object) -> list[object]:
    """Return the objects that a callback is bound to."""
    if isinstance(callback, partial):
        return list(callback.args)
    cells = getattr(callback, "__closure__", None) or ()
    return [getattr(callback, "__self__", None), *gc.get_referents(*cells)]
