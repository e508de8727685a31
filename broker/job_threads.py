"""A pool of threads for short and frequent jobs, such as syncs.

It is cheaper than `ThreadPoolExecutor`, which makes a future with a condition for each job and lets its threads take
turns at one queue. Here a job needs only one lock, and goes to the thread that was busy last. Invariant: jobs begin in
the order in which they were submitted.
"""

import threading
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Protocol

from logstore.flusher import Job


class JobRunner(Protocol):
    """The part of an `Executor` that jobs need."""

    def submit(self, task: Callable[[], None], /) -> Job: ...

    def shutdown(self) -> None: ...


class _ThreadJob:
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
    """A pool of up to `count` threads. A new thread is started only when all existing threads are busy."""

    def __init__(self, count: int, name: str) -> None:
        self._count = count
        self._name = name
        self._lock = threading.Lock()
        self._threads: list[threading.Thread] = []
        self._idle: list[SimpleQueue[_ThreadJob | None]] = []
        """The inboxes of the threads that have no job. A thread ends when it gets None through its inbox."""
        self._backlog: deque[_ThreadJob] = deque()
        self._is_shut_down = False

    def submit(self, task: Callable[[], None], /) -> Job:
        """Run `task` in a thread; raises RuntimeError after `shutdown`."""
        job = _ThreadJob(task)
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError(f"the {self._name} threads are shut down")
            if self._idle:
                self._idle.pop().put(job)
            elif len(self._threads) < self._count:
                name = f"{self._name}_{len(self._threads)}"
                thread = threading.Thread(target=self._work, args=(job,), name=name, daemon=True)
                thread.start()
                self._threads.append(thread)
            else:
                self._backlog.append(job)
        return job

    def shutdown(self) -> None:
        """Block until all jobs have run and the threads have ended."""
        with self._lock:
            self._is_shut_down = True
            while self._idle:
                self._idle.pop().put(None)
        for thread in self._threads:
            thread.join()

    def _work(self, job: _ThreadJob | None) -> None:
        inbox: SimpleQueue[_ThreadJob | None] = SimpleQueue()
        while job is not None:
            job.run()
            with self._lock:
                if self._backlog:
                    inbox.put(self._backlog.popleft())
                elif self._is_shut_down:
                    inbox.put(None)
                else:
                    self._idle.append(inbox)
            job = inbox.get()
