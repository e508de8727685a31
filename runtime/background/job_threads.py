"""A pool of threads for short and frequent jobs, such as syncs.

It is cheaper than `ThreadPoolExecutor`, which makes a future with a condition for each job and lets its threads take
turns at one queue. Here a job needs only one lock, and goes to the thread that was busy last. Invariant: jobs begin in
the order in which they were submitted.
"""

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Final

import structlog

from runtime.background.timer import Timer
from runtime.system.threads import NoThreadError, start_thread

RETRY_S: Final = 0.5
_starved: Final[set["JobThreads"]] = set()
_log = structlog.get_logger("kraft.threads")


def starved_pools() -> list[str]:
    """Return the names of this process's pools that have jobs, but can't start their first thread."""
    return sorted(pool.name for pool in list(_starved))


class ThreadJob:
    __slots__ = ("_error", "_running", "_task")

    def __init__(self, task: Callable[[], None]) -> None:
        self._task: Callable[[], None] | None = task
        self._error: BaseException | None = None
        self._running = threading.Lock()
        self._running.acquire()

    def run(self) -> None:
        task, self._task = self._task, None  # a task often refers to its job, and a cycle waits for the collector
        assert task is not None
        try:
            task()
        except BaseException as error:  # noqa: BLE001 - it is raised again by `result`
            self._error = error
        self._running.release()

    def result(self) -> object:
        """Block until the task has run; raises its exception."""
        with self._running:
            if self._error is not None:
                raise self._error
        return None


class JobThreads:
    """A pool of up to `count` threads. A new thread is started only when all existing threads are busy.

    If the system refuses a thread, the job waits for one of the others. A pool without any thread retries on the
    caller's event loop. So a caller that blocks in `result` needs `starts_now`, with which the constructor starts the
    first thread or raises NoThreadError.
    """

    def __init__(self, count: int, name: str, *, starts_now: bool = False) -> None:
        self._count = count
        self.name = name
        self._lock = threading.RLock()  # the garbage collector may shut a pool down in any thread
        self._threads: list[threading.Thread] = []
        self._idle: list[SimpleQueue[ThreadJob | None]] = []
        """The inboxes of the threads that have no job. A thread ends when it gets None through its inbox."""
        self._backlog: deque[ThreadJob] = deque()
        self._is_shut_down = False
        if starts_now:
            self._start_thread()

    def submit(self, task: Callable[[], None], /) -> ThreadJob:
        """Run `task` in a thread; raises RuntimeError after `shutdown`."""
        job = ThreadJob(task)
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError(f"the {self.name} threads are shut down")
            if self._idle:
                self._idle.pop().put(job)
            else:
                self._backlog.append(job)
                if len(self._threads) < self._count and self not in _starved:
                    self._grow()
        return job

    def shutdown(self, *, wait: bool = True) -> None:
        """Let the threads end when all jobs have run. With `wait`, block until then."""
        with self._lock:
            self._is_shut_down = True
            _starved.discard(self)
            while self._idle:
                self._idle.pop().put(None)
        if wait:
            for thread in self._threads:
                thread.join()
            self._work()  # the jobs that never got a thread

    def _grow(self) -> None:
        try:
            self._start_thread()
        except NoThreadError as error:
            if not self._threads and not self._is_shut_down:
                if self not in _starved:
                    _log.warning("thread not started, its work waits", reason=str(error))
                _starved.add(self)
                Timer(asyncio.get_running_loop()).set_after(RETRY_S, self._grow)

    def _start_thread(self) -> None:
        self._threads.append(start_thread(self._work, f"{self.name}_{len(self._threads)}"))
        _starved.discard(self)

    def _work(self) -> None:
        inbox: SimpleQueue[ThreadJob | None] = SimpleQueue()
        while True:
            with self._lock:
                if self._backlog:
                    inbox.put(self._backlog.popleft())
                elif self._is_shut_down:
                    return
                else:
                    self._idle.append(inbox)
            if (job := inbox.get()) is not None:
                job.run()
