"""The program that imports the function of `kraft work --call` or the queue of `--tasks`, and runs the jobs.

The command runs this file as a script in a new interpreter, because the application may have packages with the same
names as Kraft's. So the file imports only `kraft_log`.

The process holds no lock and has no connection to the cluster. Blocking functions run in threads, and coroutines on one
event loop in the main thread. That loop starts only with the first coroutine, because under gevent blocking functions
run in the main thread too, and Django refuses every query in a thread with a running loop.

With one job at a time, blocking functions run in the main thread, while the loop stands still. Only that thread may set
signal handlers, or use an SQLite connection that the import has opened.
"""

import _thread
import asyncio
import contextlib
import inspect
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from typing import Any, Final

from kraft_log._clock import monotonic
from kraft_log.core.hosting.messages import (
    HostOptions,
    InterruptJob,
    JobEnded,
    Message,
    Ready,
    ReportFailure,
    Signalled,
    StartJob,
    Stopping,
    Unusable,
    frame_of,
    read_messages,
)
from kraft_log.core.hosting.process import handle_signals, run_host, set_up_log
from kraft_log.core.logs import jobs_log, log
from kraft_log.core.queues.delivery_log import application_prints_json, delivery_line, log_delivery
from kraft_log.core.queues.handlers import (
    JobOutcome,
    await_function,
    call_function,
    check_function,
    job_name,
    signature_of,
)
from kraft_log.core.queues.job_scope import JobScope, flush_reports, is_observed, open_scope
from kraft_log.core.runtimes.blocking_runtime import JobThreads
from kraft_log.core.tasks.task_declaration import Declaration
from kraft_log.records import Job

WAKE_S: Final = 1.0
"""How often the main thread wakes, because only then does it handle a signal that another thread has received."""
LEFTOVERS_S: Final = 0.05
"""How often a coroutine that has ended past its time limit checks whether what it may have started has ended too."""


@dataclass(slots=True)
class _RunningJob:
    number: int
    job: Job = field(repr=False)  # an error report may show this process's frames (N3)
    started_s: float
    task: asyncio.Task[None] | None = None
    is_interrupted: bool = False
    scope: JobScope | None = None


class _Executor(ThreadPoolExecutor):
    """The loop's default executor, which `asyncio.to_thread` uses. It knows which of its calls have not ended."""

    def __init__(self) -> None:
        super().__init__(thread_name_prefix="asyncio")
        self.unfinished: set[Future[Any]] = set()

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Future[Any]:
        future = super().submit(function, *arguments, **keywords)
        self.unfinished.add(future)
        future.add_done_callback(self.unfinished.discard)
        return future


class _Host:
    """Runs the jobs that arrive on the socket, and sends their verdicts."""

    def __init__(
        self,
        function: Callable[[Job], object],
        link: socket.socket,
        runner: asyncio.Runner,
        options: HostOptions,
        *,
        group: str,
        sends_lines: bool,
    ) -> None:
        self._group = group
        self._function = function
        self._is_async = inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)
        self._link = link
        self._sending = threading.Lock()
        self._runner = runner
        self._loop = runner.get_loop()
        self._uses_threads = options.slots_count > 1
        self._accepts_late = options.accepts_late
        self._sends_lines = sends_lines
        self._is_stopping = False
        self._needs_loop = False
        self._is_closed = False
        self._main_jobs: deque[_RunningJob] = deque()
        """The jobs whose function the main thread is to call, outside the loop."""
        self._has_news = threading.Event()
        """What wakes the main thread until it needs the loop. From then on, `_loop_has_news` does."""
        self._loop_has_news = asyncio.Event()
        self._executor = _Executor()
        self._loop.set_default_executor(self._executor)
        self._threads = JobThreads(options.slots_count)
        self._jobs: dict[int, _RunningJob] = {}

    def serve(self, ready: Ready) -> None:
        """Run jobs until the command closes the socket."""
        # The handler may have interrupted `_send`, so another thread sends. `threading` would wait for that thread.
        handle_signals(lambda: _thread.start_new_thread(self._send, (Signalled(),)))
        threading.Thread(target=self._read_all, daemon=True).start()
        self._send(ready)
        while not self._is_closed:
            if self._main_jobs:
                self._call(self._main_jobs.popleft())
            elif self._needs_loop:
                self._runner.run(self._serve_coroutines())
            else:
                self._has_news.wait(WAKE_S)
                self._has_news.clear()
        self._runner.run(self._threads.close())

    async def _serve_coroutines(self) -> None:
        while not self._is_closed and not self._main_jobs:
            timer = self._loop.call_later(WAKE_S, self._loop_has_news.set)
            await self._loop_has_news.wait()
            self._loop_has_news.clear()
            timer.cancel()

    def _wake_main_thread(self) -> None:
        self._has_news.set()
        if self._needs_loop:
            with contextlib.suppress(RuntimeError):  # the main thread has woken by itself, and closed the loop
                self._loop.call_soon_threadsafe(self._loop_has_news.set)

    def _read_all(self) -> None:
        try:
            for messages in read_messages(self._link):
                failures = [message for message in messages if isinstance(message, ReportFailure)]
                _report_failures(failures, self._group)
                now_s = monotonic()
                self._start(
                    [_RunningJob(start.number, start.job, now_s) for start in messages if isinstance(start, StartJob)]
                )
                for message in messages:
                    if isinstance(message, Stopping):
                        self._announce_stop()
                    elif isinstance(message, InterruptJob) and (running := self._jobs.get(message.number)) is not None:
                        running.job.has_lock = message.has_lock
                        running.job.is_overdue = message.is_overdue
                        running.job.is_cancelled = message.is_cancelled
                        if self._needs_loop:
                            self._on_loop(self._interrupt, running)
                        else:
                            self._interrupt(running)
        except Exception:  # noqa: BLE001 - such as when no thread can be started; the command replaces the process
            traceback.print_exc()
            os._exit(1)
        if self._jobs:  # the command has died, and other workers will get these jobs
            os.killpg(0, signal.SIGKILL)
        self._is_closed = True
        self._wake_main_thread()

    def _announce_stop(self) -> None:
        self._is_stopping = True
        for running in self._jobs.copy().values():
            running.job.is_stopping = True

    def _on_loop(self, function: Callable[..., object], *arguments: object) -> None:
        self._loop.call_soon_threadsafe(function, *arguments)
        if not self._needs_loop:
            self._needs_loop = True
            self._has_news.set()

    def _start(self, jobs: list[_RunningJob]) -> None:
        for running in jobs:
            self._jobs[running.number] = running
            running.job.is_stopping = self._is_stopping
        if self._is_async:
            self._on_loop(self._call_on_loop, jobs)
        elif self._uses_threads:
            for running in jobs:
                self._threads.spawn(self._call_in_thread(running))
        else:
            self._main_jobs.extend(jobs)
            self._wake_main_thread()

    def _call_on_loop(self, jobs: list[_RunningJob]) -> None:
        for running in jobs:
            context = copy_context()
            self._await(running, context.run(self._begin, running), context)

    async def _call_in_thread(self, running: _RunningJob) -> None:
        self._call(running)

    def _call(self, running: _RunningJob) -> None:
        context = copy_context()
        result = context.run(self._begin, running)
        if isinstance(result, JobOutcome):
            context.run(self._end, running, result)
        else:  # a plain decorator has hidden that the function is async
            self._on_loop(self._await, running, result, context)

    def _begin(self, running: _RunningJob) -> JobOutcome | Awaitable[object]:
        """Call the function. All parts of a delivery run in one context, which no other job sees."""
        running.scope = open_scope(running.job, self._group)
        return call_function(self._function, running.job)

    def _await(self, running: _RunningJob, result: JobOutcome | Awaitable[object], context: Context) -> None:
        # Python 3.11 would make a system call to look up the running loop.
        running.task = asyncio.Task(self._finish(running, result), loop=self._loop, context=context)
        if running.is_interrupted:
            self._interrupt(running)

    async def _finish(self, running: _RunningJob, result: JobOutcome | Awaitable[object]) -> None:
        if not isinstance(result, JobOutcome):
            result = await await_function(result, running.job, lambda: running.is_interrupted)
        if running.job.is_overdue or running.job.is_cancelled:
            await self._await_leftovers(running.job)
        self._end(running, result)

    async def _await_leftovers(self, job: Job) -> None:
        """Wait for the executor's present calls and for all child processes, which a cancellation does not end (Q7).

        Some may belong to other jobs. If the wait lasts past the time limit, the command replaces this process, and so
        ends all of them. Before that limit, child processes are not awaited, because some may never end.
        """
        calls = self._executor.unfinished.copy()
        while not all(call.done() for call in calls) or (job.is_overdue and _has_children()):
            with contextlib.suppress(asyncio.CancelledError):  # the job's own cancellation may come only now
                await asyncio.sleep(LEFTOVERS_S)

    def _interrupt(self, running: _RunningJob) -> None:
        running.is_interrupted = True
        if running.task is not None:
            # The cancellation is deferred, because a task that is cancelled before its first step sends no verdict.
            self._loop.call_soon_threadsafe(running.task.cancel)
        elif not running.job.has_lock and running.number in self._jobs:
            log.warning(
                "%s: its function runs in a thread, which can't be stopped, and keeps running", job_name(running.job)
            )

    def _end(self, running: _RunningJob, verdict: JobOutcome) -> None:
        is_too_late = running.job.is_overdue and not verdict.may_be_late(accepts_late=self._accepts_late)
        if running.scope is not None:
            running.scope.end(verdict.name, is_too_late=is_too_late)
        delivery = running.job, "release" if is_too_late else verdict.name, monotonic() - running.started_s
        log_delivery(*delivery)
        has_line = self._sends_lines and not jobs_log.isEnabledFor(logging.INFO)  # a task may have set up logging
        # What the job has printed would be lost if the process is killed later because of another job.
        with contextlib.suppress(Exception):
            sys.stdout.flush()
        del self._jobs[running.number]
        line = f"kraft: {delivery_line(*delivery)}\n" if has_line else ""
        is_reported = running.scope is not None and running.scope.failure is not None
        # Verdicts are not gathered, because the next job may block the loop or crash the process.
        self._send(JobEnded(running.number, verdict, line, is_reported))

    def _send(self, message: Message) -> None:
        # `_read_all` notices if the command has died, and a late signal may find the socket closed.
        with self._sending, contextlib.suppress(OSError):
            self._link.sendall(frame_of(message))


def _report_failures(failures: list[ReportFailure], group: str) -> None:
    """Report the failures before any further job begins, because that job may crash this process too."""
    for failure in failures:
        context = copy_context()
        if (scope := context.run(open_scope, failure.job, group)) is not None:
            context.run(scope.end_after_loss, failure.problem)
    if failures:
        flush_reports()


def _has_children() -> bool:
    if not hasattr(os, "waitid"):  # macOS before Python 3.13
        listing = subprocess.run(["/bin/ps", "-A", "-oppid="], capture_output=True, check=False)
        return listing.stdout.split().count(b"%d" % os.getpid()) > 1  # `ps` itself is a child
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def _handler_of(found: Any, *, runs_tasks: bool) -> tuple[Callable[[Job], object], Declaration | None] | Unusable:
    """Return the handler for the imported object, and its declaration if it is a queue."""
    tasks = sys.modules.get("kraft_log.tasks")
    try:
        if runs_tasks:
            if tasks is None or not isinstance(found, tasks.Queue):
                return Unusable("it must be a kraft_log.tasks.Queue. For a function that takes a job, use --call.")
            return found._handler(), found._declaration()  # noqa: SLF001 - these parts of a queue exist for workers
        if tasks is not None and isinstance(found, tasks.Queue | tasks.Task):
            return Unusable("to run tasks, name their queue: kraft work --tasks MODULE:QUEUE")
        _check_takes_job(found)
    except TypeError as error:
        return Unusable(str(error))
    return found, None


def _trimmed_topics(options: HostOptions) -> list[str]:
    """Return the topics for `Ready`. The function may also be the application's own wrapper of Django's handler."""
    django_worker = sys.modules.get("kraft_log.django_worker")
    if django_worker is None:
        return []
    return list(filter(django_worker._deletes_finished, options.topics))  # noqa: SLF001 - it exists for this call


def _check_takes_job(function: Any) -> None:
    try:
        signature_of(function).bind("job")
    except TypeError:  # otherwise every job would fail, and end in the dead letters
        raise TypeError("it must be a function that takes one argument, the job") from None
    except ValueError:  # a built-in function without a signature
        pass
    check_function(function)


def _may_use_other_cluster(client: Any) -> bool:
    """Return whether a queue's client names its cluster, while the command has only found one by default."""
    is_chosen = any(map(os.environ.get, ("KRAFT_BOOTSTRAP_SERVER", "KRAFT_COMMAND_CONFIG")))
    return client is not None and client._names_cluster and not is_chosen  # noqa: SLF001 - as above


def _serve(found: Any, link: socket.socket, options: HostOptions) -> None:
    if isinstance(loaded := _handler_of(found, runs_tasks=options.runs_tasks), Unusable):
        link.sendall(frame_of(loaded))
        return
    function, declaration = loaded
    os.register_at_fork(after_in_child=link.close)  # only this process may report the end of a job
    prints_json = options.prints_json or application_prints_json()
    ready = Ready(prints_json, declaration, _trimmed_topics(options), is_observed())
    sends_lines = set_up_log(options, as_json=ready.prints_json)
    if options.runs_tasks:
        found._warn_if_eager()  # noqa: SLF001 - as above
    if options.runs_tasks and _may_use_other_cluster(client := found._given_client):  # noqa: SLF001 - as above
        log.warning(
            "the queue enqueues with %r, but this worker uses the default cluster: name the same cluster with -b or "
            "KRAFT_BOOTSTRAP_SERVER",
            client,
        )
    group = options.group if declaration is None else declaration.name
    # With a factory, the loop does not become the thread's current loop, which a blocking function might close.
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        _Host(function, link, runner, options, group=group, sends_lines=sends_lines).serve(ready)


if __name__ == "__main__":
    run_host(_serve)
