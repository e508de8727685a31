"""The executor for a node's blocking work.

`ThreadPoolExecutor.submit` raises if the system refuses a thread, and still runs the work later. Each caller would have
to handle both. This executor only delays the work, as `JobThreads` describes.
"""

import weakref
from collections.abc import Callable
from concurrent.futures import Executor, Future
from typing import ParamSpec, TypeVar

from runtime.background.job_threads import JobThreads

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


class ThreadPool(Executor):
    """Up to `count` threads, which start when they are needed. Submit work on an event loop."""

    def __init__(self, count: int, name: str) -> None:
        self._threads = JobThreads(count, name)
        self._cancels_futures = False
        weakref.finalize(self, self._threads.shutdown, wait=False)

    def submit(
        self, work: Callable[Arguments, Result], /, *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Future[Result]:
        submitted = Future[Result]()
        # An error's traceback keeps the variables of `run`. With the future among them, they would form a cycle, which
        # would keep a refused batch in memory until the next garbage collection.
        unstarted = [submitted]

        def run() -> None:
            future = unstarted.pop()
            if self._cancels_futures:
                future.cancel()
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(work(*args, **kwargs))
                except BaseException as error:  # noqa: BLE001 - the future raises it
                    future.set_exception(error)
                    del future

        self._threads.submit(run)
        return submitted

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002 - as inherited
        self._cancels_futures = cancel_futures
        self._threads.shutdown(wait=wait)
