"""The event loop that the async tasks of `Queue.work` and `Queue.drain` share."""

import asyncio
import contextlib
import inspect
import threading
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from kraft_log._mutex import new_mutex, start_safely
from kraft_log.core.queues.handlers import await_function
from kraft_log.records import Job

POLL_INTERVAL_S: Final = 0.1
"""How often a coroutine's job is checked for a cancel. The worker sees only the thread that waits for the coroutine."""

T = TypeVar("T")


async def until_cancelled(job: Job, rest: Awaitable[T]) -> T:
    """Await the rest of a job for which a worker's thread waits, and cancel it if the job is cancelled."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None

    def watch() -> None:
        if job.is_cancelled:
            task.cancel()
        elif not task.done():
            loop.call_later(POLL_INTERVAL_S, watch)

    loop.call_later(POLL_INTERVAL_S, watch)
    return await rest


class TaskLoop:
    """A blocking handler that runs the coroutines of another handler on one loop, while each job's thread waits.

    The loop has its own thread, because the caller may have a loop already. That thread starts only with the first
    coroutine, because under gevent all threads are one, and Django refuses queries in a thread with a running loop.
    """

    def __init__(self, handler: Callable[[Job], object], given_loop: asyncio.AbstractEventLoop | None = None) -> None:
        """With `given_loop`, the coroutines run there instead. That loop must run in another thread than the worker."""
        self._handler = handler
        self._given_loop = given_loop
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._thread = threading.Thread(target=self._serve, name="kraft-loop", daemon=True)
        self._starting = new_mutex()
        self._closed = asyncio.Event()

    def __call__(self, job: Job) -> object:
        if not inspect.iscoroutine(result := self._handler(job)):
            return result
        loop = self._given_loop or self._own_loop()
        rest = until_cancelled(job, await_function(result, job, self._closed.is_set))
        return asyncio.run_coroutine_threadsafe(rest, loop).result()

    def _own_loop(self) -> asyncio.AbstractEventLoop:
        with self._starting:
            loop = self._runner.get_loop()
            if self._thread.ident is None:
                start_safely(self._thread)
        return loop

    def close(self) -> None:
        """Cancel what the tasks have left running, and close the loop."""
        if self._thread.is_alive():
            self._runner.get_loop().call_soon_threadsafe(self._closed.set)
            self._thread.join()

    def _serve(self) -> None:
        with self._runner:
            while not self._closed.is_set():
                # The first two leave the loop if a job's subtask raises them. The job gets them too, and must still
                # end. The third comes if a job cancels all of the loop's tasks.
                with contextlib.suppress(SystemExit, KeyboardInterrupt, asyncio.CancelledError):
                    self._runner.run(self._closed.wait())
