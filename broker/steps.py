"""Long work on the event loop, done in steps between which other requests have their turn.

What a step iterates over must not change during a pause: take a copy of a list or dict that others change.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from itertools import islice
from time import perf_counter
from typing import Any, Final, TypeVar

STEP_S: Final = 0.005
"""Far below what a client notices, and long enough that the pauses cost nothing."""
TASKS_AT_ONCE: Final = 50
"""New tasks begin in the same turn of the loop, so only so many are made for one turn."""

Item = TypeVar("Item")
Result = TypeVar("Result")


class Pace:
    """The steps of one piece of work."""

    __slots__ = ("_due_s",)

    def __init__(self) -> None:
        self._due_s = perf_counter() + STEP_S

    @property
    def is_due(self) -> bool:
        """Whether the current step has lasted long enough."""
        return perf_counter() >= self._due_s

    async def pause_if_due(self) -> None:
        if perf_counter() >= self._due_s:
            await asyncio.sleep(0)
            self._due_s = perf_counter() + STEP_S

    async def collect(self, items: Iterable[Item]) -> list[Item]:
        """Return the items, which a generator computes, with pauses between them."""
        found = []
        for item in items:
            found.append(item)
            if perf_counter() >= self._due_s:
                await self.pause_if_due()
        return found


async def collect(items: Iterable[Item]) -> list[Item]:
    """As `Pace.collect`, for work that has only this one list."""
    return await Pace().collect(items)


def runs(items: Iterable[Item], count: int) -> Iterator[list[Item]]:
    """Yield the items in lists of at most `count`."""
    rest = iter(items)
    while run := list(islice(rest, count)):
        yield run


async def convert_in_runs(
    convert: Callable[[Sequence[Item]], list[Result]], items: Sequence[Item], *, count: int
) -> list[Result]:
    """Return `convert(items)`, called for `count` items at a time."""
    if len(items) <= count:
        return convert(items)
    converted = await collect(map(convert, runs(items, count)))
    return [result for run in converted for result in run]


async def gather(coroutines: Iterable[Coroutine[Any, Any, Result]]) -> list[Result]:
    """As `asyncio.gather`, but the tasks begin in several turns of the loop. The first error cancels the others."""
    tasks: list[asyncio.Task[Result]] = []
    try:
        for run in runs(coroutines, TASKS_AT_ONCE):
            if tasks:
                await asyncio.sleep(0)
            tasks += map(asyncio.create_task, run)
        return await asyncio.gather(*tasks)
    except BaseException:
        for task in tasks:
            if not task.cancel() and not task.cancelled():
                task.exception()  # otherwise asyncio logs it
        raise


async def in_thread_if(is_long: bool, work: Callable[[], Result]) -> Result:  # noqa: FBT001 - it reads as a sentence
    """Return the result of work that has no steps, and touches nothing that the loop changes."""
    return await asyncio.get_running_loop().run_in_executor(None, work) if is_long else work()


def begin(work: Coroutine[Any, Any, Result]) -> Result | asyncio.Future[Result]:
    """Run the first step at once; returns the result if that was all, else a task for the rest.

    Before `work` waits for a future or sets a timeout, it must have paused once: until then it has no task.
    """
    try:
        awaited = work.send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    assert awaited is None, "the first step ends with a pause"
    return asyncio.ensure_future(work)
