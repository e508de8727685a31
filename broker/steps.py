"""Does long work on the event loop in short steps, so that other requests run between the steps.

What the work iterates over must not change during a pause. So take a copy of any list or dict that other code changes.
Even a short list can pause, because earlier work may have used up the step. So check a condition after the last pause,
and act on it without another.
"""

import asyncio
import heapq
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator, Sequence
from itertools import islice
from time import perf_counter
from typing import Any, Final, TypeVar

from runtime.background.client_tasks import pause
from runtime.background.client_threads import in_thread
from runtime.background.node_loop import NodeLoop

STEP_S: Final = 0.005
"""The length of a step: far below what a client notices, and long enough that the pauses cost next to nothing."""
SHORT_STEP_S: Final = 0.00025
"""The length of a step in an iteration that has lasted for four steps already.

A hundred busy tasks then make an iteration of 44 ms, not of 500 ms.
"""
STEP_BYTES: Final = 512 << 10
"""Work that reads, checks, copies or sends records ends a step once it has handled this many bytes.

Such a step takes less than a millisecond. It is much shorter than `STEP_S`, because a backlog is read for minutes, and
every other request on the node waits for a few steps meanwhile.
"""
PARTITION_BYTES_MAX: Final = 2 << 20
"""The most bytes of one partition in one answer, unless a single batch is larger.

A partition's records, offsets and aborted transactions are read in one step, so that they fit together. This limit
keeps that step short, whatever the client asks for.
"""
FILTERED_AT_ONCE: Final = 200
SORTED_AT_ONCE: Final = 2_000
TASKS_AT_ONCE: Final = 50
"""How many tasks are created between two pauses, since all new tasks begin in the same iteration of the loop."""

Item = TypeVar("Item")
Result = TypeVar("Result")


class _Step:
    """The step that the last task with a `Pace` has begun. Callbacks that belong to no task count as one task."""

    __slots__ = ("began_s", "iteration_began_s", "task_id")

    def __init__(self) -> None:
        self.task_id = 0
        self.began_s = self.iteration_began_s = 0.0

    def due_s(self, step_s: float) -> float:
        """Return the end of the running task's step, by `perf_counter`. Begin a step if the task has none."""
        loop = asyncio.get_running_loop()
        if not isinstance(loop, NodeLoop):
            return perf_counter() + step_s
        iteration_began_s = loop.iterations.began_s
        task_id = id(asyncio.current_task(loop))
        if task_id != self.task_id or iteration_began_s != self.iteration_began_s:
            self.task_id = task_id
            self.iteration_began_s = iteration_began_s
            self.began_s = perf_counter()
        is_crowded = self.began_s - iteration_began_s >= 4 * STEP_S
        return self.began_s + (min(step_s, SHORT_STEP_S) if is_crowded else step_s)


_STEP: Final = _Step()


class Pace:
    """Pauses long work whenever its task has run for a step. Create it on the event loop.

    On a `NodeLoop`, a new `Pace` continues the step that its task is in. So many short pieces of work pause as one long
    piece does.
    """

    __slots__ = ("_due_s", "_step_s")

    def __init__(self, step_s: float | None = None) -> None:
        """`step_s` replaces `STEP_S`, for work that lasts long and must not be noticed by small requests."""
        self._step_s = STEP_S if step_s is None else step_s
        self._due_s = _STEP.due_s(self._step_s)

    @property
    def is_due(self) -> bool:
        """Whether the current step has lasted long enough."""
        return perf_counter() >= self._due_s

    async def pause_if_due(self) -> None:
        if perf_counter() >= self._due_s:
            await pause()
            self._due_s = _STEP.due_s(self._step_s)

    async def collect(self, items: Iterable[Item]) -> list[Item]:
        """Return the items as a list, and pause between items when that is due. Pass a generator that computes them."""
        found = []
        for item in items:
            found.append(item)
            if perf_counter() >= self._due_s:
                await self.pause_if_due()
        return found

    async def finish(self, steps: Generator[None, None, Result]) -> Result:
        """Run a generator to its end and return its result. The generator yields wherever the work may pause."""
        try:
            while True:
                next(steps)
                if perf_counter() >= self._due_s:
                    await self.pause_if_due()
        except StopIteration as end:
            result: Result = end.value
            return result


async def collect(items: Iterable[Item]) -> list[Item]:
    """Return the items as a list, with pauses for other requests. This is `Pace.collect` with a new `Pace`."""
    return await Pace().collect(items)


def runs(items: Iterable[Item], count: int) -> Iterator[list[Item]]:
    """Yield the items in lists of at most `count`."""
    rest = iter(items)
    while run := list(islice(rest, count)):
        yield run


async def convert_in_runs(
    convert: Callable[[Sequence[Item]], list[Result]], items: Sequence[Item], *, count: int
) -> list[Result]:
    """Call `convert` for `count` items at a time, with pauses between the calls, and return the joined results."""
    if len(items) <= count:
        return convert(items)
    converted = await collect(map(convert, runs(items, count)))
    return [result for run in converted for result in run]


async def keep(is_kept: Callable[[Item], object], items: Iterable[Item]) -> list[Item]:
    """Return the items for which `is_kept` is true. The work pauses regularly, even while no item is kept."""
    kept = await collect([item for item in run if is_kept(item)] for run in runs(items, FILTERED_AT_ONCE))
    return [item for run in kept for item in run]


async def sort(items: Iterable[Item], *, key: Callable[[Item], Any] | None = None) -> list[Item]:
    """Return the items in sorted order, as `sorted` does, but with pauses for other requests."""
    pace = Pace()
    by = key or _itself
    parts = await pace.collect(sorted(run, key=by) for run in runs(await pace.collect(items), SORTED_AT_ONCE))
    return parts[0] if len(parts) == 1 else await pace.collect(heapq.merge(*parts, key=by))


def _itself(item: Any) -> Any:
    return item


async def gather(coroutines: Iterable[Coroutine[Any, Any, Result]]) -> list[Result]:
    """Run the coroutines concurrently and return their results, as `asyncio.gather` does.

    The tasks begin over several iterations of the loop, and the first error cancels the other tasks.
    """
    tasks: list[asyncio.Task[Result]] = []
    try:
        for run in runs(coroutines, TASKS_AT_ONCE):
            if tasks:
                await asyncio.sleep(0)
            tasks += map(asyncio.create_task, run)
        # `asyncio.gather` would queue a callback for each task that has succeeded already, all in the same iteration.
        await asyncio.gather(*(task for task in tasks if not task.done() or task.cancelled() or task.exception()))
        return [task.result() for task in tasks]
    except BaseException:
        _cancel(tasks)
        raise


async def first_results(coroutines: Iterable[Coroutine[Any, Any, Result]]) -> list[Result | None]:
    """Run the coroutines concurrently until the first of them ends, and cancel the others.

    Return a result for each coroutine, which is None if it had not ended. The tasks are created and cancelled over
    several iterations of the loop.
    """
    tasks: list[asyncio.Task[Result]] = []
    try:
        for run in runs(coroutines, TASKS_AT_ONCE):
            if tasks:
                await asyncio.sleep(0)
            tasks += map(asyncio.create_task, run)
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return [task.result() if task.done() and not task.cancelled() else None for task in tasks]
    finally:
        _cancel(tasks)


def _cancel(tasks: list[asyncio.Task[Any]]) -> None:
    for task in tasks[-TASKS_AT_ONCE:]:
        if not task.cancel() and not task.cancelled():
            task.exception()  # otherwise asyncio logs it
    del tasks[-TASKS_AT_ONCE:]
    if tasks:
        asyncio.get_running_loop().call_soon(_cancel, tasks)


async def in_thread_if(is_long: bool, work: Callable[[], Result]) -> Result:  # noqa: FBT001 - it reads as a sentence
    """Return the result of `work`, computed in a thread if `is_long`. `work` must use nothing that the loop changes."""
    return await in_thread(work) if is_long else work()


def begin(work: Coroutine[Any, Any, Result]) -> Result | asyncio.Future[Result]:
    """Run the first step of `work` at once. Return its result if it has finished, and else a task for the rest.

    `work` has no task during its first step. So it must pause once before it waits for a future or sets a timeout.
    """
    try:
        awaited = work.send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    assert awaited is None, "the first step ends with a pause"
    return asyncio.ensure_future(work)
