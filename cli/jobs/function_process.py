"""The handler of `kraft work --call` and `--tasks`: a Python process that runs the jobs, and its replacement.

`function_host.py` is the program of that process, and `service_host.py` that of a relay's or an inbox's. Python can't
stop a thread, so a function that ignores its time limit is ended together with its process.

Invariant (Q7): the jobs of a process that crashes or is killed get their verdicts only when that process and all its
descendants have ended.
"""

import contextlib
import itertools
import socket
import threading
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from cli.jobs import function_host, service_host
from cli.jobs.guarded_processes import GRACE_S, GuardedProcess, exit_text
from cli.jobs.health import Part
from cli.jobs.unreported_failures import UnreportedFailures
from cli.jobs.worker_pool import WorkerPool
from cli.terminal.failure import ExitCode, Failure
from kraft_log.core.hosting.messages import (
    HostOptions,
    InterruptJob,
    JobEnded,
    Message,
    Pulse,
    Ready,
    ReportFailure,
    Signalled,
    StartJob,
    Stopping,
    Unusable,
    Vitals,
    frame_of,
    read_messages,
)
from kraft_log.core.hosting.process import host_command
from kraft_log.core.logs import log
from kraft_log.core.queues.handlers import GIVE_BACK, JobOutcome, UnusableHandlerError, fate_after_failure, job_name
from kraft_log.core.queues.worker import WATCH_S
from kraft_log.records import Job
from runtime.background.backoff import Backoff
from runtime.system import IS_LINUX

if TYPE_CHECKING:
    from kraft_log.core.tasks.task_declaration import Declaration

FIRST_PAUSE_S: Final = 0.25
PAUSE_S_MAX: Final = 30.0
"""The longest pause before a crashed process is replaced. The pause doubles with each crash in a row."""
HEALTHY_S: Final = 60.0
"""A crash is not the next in a row if the process has run for this long, or has done a job."""
EXIT_S: Final = 30.0
"""How long a process without jobs may take to exit, for the application's `atexit` functions and threads."""


class Call(NamedTuple):
    """The function, queue, outbox or inbox as `module:name`, and the environment of the processes that import it."""

    name: str
    environment: Mapping[bytes, bytes]
    options: HostOptions
    jobs_max: int | None
    """After how many jobs a process is replaced."""
    part: Part

    def __str__(self) -> str:
        if self.options.service is not None:
            return f"--{self.options.service} {self.name}"
        return f"{'--tasks' if self.options.runs_tasks else '--call'} {self.name}"


def keep_process(pool: WorkerPool, call: Call) -> None:
    """Work on the queue with one process after another, until the queue is drained or the pool stops.

    Raise Failure if the first process can't import the function. If a later process can't, the cause may pass, as
    during a deployment, so that counts as a crash.
    """
    threads: dict[FunctionProcess, threading.Thread] = {}
    failures = UnreportedFailures()
    with pool.catching_failure():
        _replace_processes(pool, call, threads, failures)
    for thread in threads.values():
        thread.join()
    if failures.are_waiting:  # the command is stopping, so a last process starts only to report them
        with pool.catching_failure(), contextlib.closing(FunctionProcess(pool, call, failures)) as process:
            process.has_reported.wait(EXIT_S)


def _prepare_queue(pool: WorkerPool, call: Call, process: "FunctionProcess") -> bool:
    """Set up in the cluster what the process's code asks for. Return False if the pool stops meanwhile."""
    if process.declaration is not None:
        return pool.declare(process.declaration, call.options.topics)
    return not process.trimmed_topics or pool.delete_finished_jobs(process.trimmed_topics)


def _replace_processes(
    pool: WorkerPool, call: Call, threads: "dict[FunctionProcess, threading.Thread]", failures: UnreportedFailures
) -> None:
    """Start one process after another. `threads` gets the thread of each process's worker."""
    backoff = Backoff(FIRST_PAUSE_S, PAUSE_S_MAX)
    pause_s = 0.0
    has_been_ready = False
    while not pool.stop.wait(pause_s):
        process = FunctionProcess(pool, call, failures)
        is_ready = process.wait_until_ready()
        pool.health.note_crash(call.part, has_crashed=not is_ready)
        if is_ready and _prepare_queue(pool, call, process):
            has_been_ready = True
            ready_s = time.monotonic()
            if call.options.service is not None:
                _serve_until_retired(pool, call, process)
            else:
                _work_until_retired(pool, call, process, threads)
            if not process.retired.is_set():
                return
            if process.has_done_job or time.monotonic() > ready_s + HEALTHY_S:
                backoff.reset()
        else:
            process.close()
        if pool.stop.is_set():
            return
        if process.crash is None:
            backoff.reset()
            pause_s = 0.0
            continue
        if not has_been_ready and not process.was_frozen:
            exit_code = ExitCode.NOT_FOUND if process.crash.is_missing else ExitCode.FAILURE
            # Usually all processes fail in the same way, and only the first should show its traceback.
            if pool.fail(Failure(f"{call}: {process.crash.problem}", exit_code)):
                click.echo(process.crash.traceback, err=True, nl=False)
            return
        pause_s = backoff.take_s()
        notice = f"{call}: {process.crash.problem}; a new process starts in {pause_s:g} s"
        pool.notices.print(notice, level="WARNING", traceback=process.crash.traceback)


def _serve_until_retired(pool: WorkerPool, call: Call, process: "FunctionProcess") -> None:
    """Wait until the process of a relay or an inbox has ended or must end, and let it exit."""
    while not (call.options.drains_service or pool.stop.is_set() or process.retired.wait(WATCH_S)):
        pass
    process.close()


def _work_until_retired(
    pool: WorkerPool, call: Call, process: "FunctionProcess", threads: "dict[FunctionProcess, threading.Thread]"
) -> None:
    """Start the worker of the process, and wait until it has ended or leaves slots unused."""
    for former in [former for former, thread in threads.items() if not thread.is_alive()]:
        del threads[former]
    thread = threading.Thread(target=_work_with, args=(pool, call, process, list(threads)), daemon=True)
    thread.start()
    threads[process] = thread
    while thread.is_alive() and not process.leaves_slots_unused:
        thread.join(WATCH_S)


def _work_with(pool: WorkerPool, call: Call, process: "FunctionProcess", formers: "list[FunctionProcess]") -> None:
    """Run the worker of one process, in the slots that the `formers` do not need, and then let the process exit."""

    def slots_count() -> int:
        count = call.options.slots_count - sum(former.running_count for former in formers)
        return count if call.jobs_max is None else min(count, call.jobs_max - process.ended_count)

    with pool.catching_failure(), contextlib.closing(process):
        try:
            pool.work(process, process.retired, slots_count=slots_count)
        except UnusableHandlerError as error:
            raise Failure(f"{call}: {error}") from None


class FunctionProcess:
    """One process that calls the function, as the `Handler` of one worker."""

    def __init__(self, pool: WorkerPool, call: Call, failures: UnreportedFailures) -> None:
        """Start the process. Raises OSError if that fails."""
        self.retired = threading.Event()
        """The event that is set when the process should get no more jobs, because it has ended or is to be replaced."""
        self.has_reported = threading.Event()
        """The event that is set when the process has imported the function, or has ended."""
        self.crash: Unusable | None = None
        """Why the process has ended, if the command did not want it to end."""
        self.declaration: Declaration | None = None
        self.trimmed_topics: list[str] = []
        self.has_done_job = False
        self.was_frozen = False
        """Whether the process was killed, because a handler of its inbox has kept all its threads from running."""
        self.ended_count = 0
        """How many jobs have ended in the process, with any verdict."""
        self._pool = pool
        self._call = call
        self._failures = failures
        self._is_observed = False
        self._is_worn_out = False
        """Whether the process was retired because of a job that hangs, or because of its number of jobs."""
        self._lock = threading.Lock()
        self._numbers = itertools.count()
        self._jobs: dict[int, tuple[Job, Callable[[JobOutcome], None]]] = {}
        self._stuck_numbers: set[int] = set()
        """The jobs that have gone on for `GRACE_S` after their time limit."""
        self._is_ending = False
        """Whether the process has ended or is being ended, so that it can't take a job."""
        self._is_ready = False
        self._silent_s: float | None = None
        """The time since the last `Pulse`, as far as this process has run itself."""
        self._has_exited = threading.Event()
        self._is_over = threading.Event()
        self._link, other_end = socket.socketpair()
        self._sender = _MessageSender(self._link)
        with other_end:
            descriptor = other_end.fileno()
            program = function_host if call.options.service is None else service_host
            arguments = host_command(str(program.__file__), call.name, descriptor, call.options)
            self._process = pool.processes.start(arguments, call.environment, pass_fds=[descriptor])
        if self._process is None:
            self._is_over.set()
        else:
            threading.Thread(target=self._await_exit, args=(self._process,), daemon=True).start()
            threading.Thread(target=self._read_all, args=(self._process,), daemon=True).start()

    def wait_until_ready(self) -> bool:
        """Wait until the process has imported the function. Return False if it has failed, or if the pool stops."""
        while not self._pool.stop.is_set() and not self.has_reported.wait(WATCH_S):
            pass
        return self._is_ready

    @property
    def running_count(self) -> int:
        return 0 if self._is_over.is_set() else len(self._jobs)

    @property
    def leaves_slots_unused(self) -> bool:
        """Whether the process is only finishing some jobs, so that its replacement should start beside it."""
        return self._is_worn_out and not self._is_ending and 0 < self.running_count < self._call.options.slots_count

    def start(self, job: Job, on_end: Callable[[JobOutcome], None]) -> Callable[[], object]:
        """Prepare the job for the process, and return a function that interrupts the job."""
        with self._lock:
            number = next(self._numbers)
            is_ending = self._is_ending
            if not is_ending:
                self._jobs[number] = job, on_end
        if is_ending:
            on_end(GIVE_BACK)
        else:
            self._sender.add(StartJob(number, job))
        if number + 1 == self._call.jobs_max:
            self._retire(is_worn_out=True)
        return lambda: self._interrupt(number, job)

    def flush(self) -> None:
        """Send the prepared jobs and other messages."""
        try:
            self._sender.flush()
        except RuntimeError as error:  # no thread can send the rest, for which the process would wait for ever
            self._pool.fail(error)
            with contextlib.suppress(OSError):
                self._link.shutdown(socket.SHUT_RDWR)  # `_read_all` then ends the process and releases its jobs

    def close(self) -> None:
        """Let the process exit, which has no jobs any more, and wait until it has."""
        self._pool.stop_listeners.discard(self._announce_stop)
        with self._lock:
            self._is_ending = True
        if self._process is not None:
            with contextlib.suppress(OSError):
                self._link.shutdown(socket.SHUT_WR)
            # A process that is still importing the function does not read its socket.
            if not self._is_ready:
                self._pool.processes.end(self._process)
            elif not self._has_exited.wait(EXIT_S):
                log.warning("process %d has not exited %g s after its last job, and is killed", self._pid, EXIT_S)
                self._pool.processes.end(self._process, at_once=True)
            self._is_over.wait()
            self._pool.processes.forget(self._process)
        self._link.close()

    @property
    def _pid(self) -> int:
        assert self._process is not None
        return self._process.run.pid

    def _announce_stop(self) -> None:
        self._sender.add(Stopping())
        self.flush()

    def _report(self, failure: ReportFailure) -> bool:
        """Have the process report a failure. Return False if it may end before it does that."""
        with self._lock:
            if self._is_ending or self._stuck_numbers:
                return False
            self._sender.add(failure)
        self.flush()
        return True

    def _retire(self, *, is_worn_out: bool = False) -> None:
        self.retired.set()
        if is_worn_out:
            self._is_worn_out = True
        self._pool.wake()

    # ---- the time limit

    def _interrupt(self, number: int, job: Job) -> None:
        if number not in self._jobs:
            return
        self._sender.add(InterruptJob(number, job.has_lock, job.is_overdue, job.is_cancelled))
        self.flush()
        if job.is_overdue:
            timer = threading.Timer(GRACE_S, self._on_stuck, (number, job))
            timer.daemon = True
            try:
                timer.start()
            except RuntimeError:  # no thread can be started, so the job gets no grace period
                self._on_stuck(number, job)

    def _on_stuck(self, number: int, job: Job) -> None:
        with self._lock:
            if number not in self._jobs or number in self._stuck_numbers:
                return
            self._stuck_numbers.add(number)
        self._retire(is_worn_out=True)
        log.warning(
            "%s is still running, so process %d is replaced, and killed after its other jobs", job_name(job), self._pid
        )
        self._kill_if_only_stuck()

    def _kill_if_only_stuck(self) -> None:
        with self._lock:
            if self._is_ending or not self._jobs or not self._jobs.keys() <= self._stuck_numbers:
                return
            self._is_ending = True
        assert self._process is not None
        self._pool.processes.end(self._process, at_once=True)

    # ---- the threads that watch the process

    def _await_exit(self, process: GuardedProcess) -> None:
        process.wait()
        # This ends `_read_all` after the last message, even if a child of the process still has the socket open.
        with contextlib.suppress(OSError):
            self._link.shutdown(socket.SHUT_RDWR)
        self._has_exited.set()

    def _watch_pulses(self, time_limit_s: float) -> None:
        """Kill an inbox's process whose handler holds the GIL. The next processes find its record, and park it."""
        while not self._has_exited.wait(WATCH_S):
            self._silent_s = (self._silent_s or 0) + WATCH_S
            if self._silent_s > time_limit_s + GRACE_S:
                self.was_frozen = True
                self.crash = Unusable(
                    f"a handler has held the GIL beyond its time limit, so process {self._pid} is killed"
                )
                assert self._process is not None
                self._pool.processes.end(self._process, at_once=True)
                return

    def _read_all(self, process: GuardedProcess) -> None:
        """Act on the messages of the process. When it has ended, end its descendants and fail its remaining jobs."""
        for messages in read_messages(self._link):
            for message in messages:
                self._on_message(message)
            if lines := "".join([message.line for message in messages if isinstance(message, JobEnded)]):
                with contextlib.suppress(OSError):  # a closed output must not stop the verdicts
                    click.echo(lines, err=True, nl=False)
        with self._lock:
            was_wanted = self._is_ending or self._pool.processes.is_aborted
            self._is_ending = True
        if self._jobs or not was_wanted:
            self._retire()
            self._has_exited.wait(GRACE_S)  # the process may have closed the socket first, and its exit code says more
            self._pool.processes.end(process)
        self._has_exited.wait()
        how = exit_text(process.wait())
        if not was_wanted:
            when = "" if self._is_ready else " during the import"
            self.crash = self.crash or Unusable(f"process {self._pid} has ended{when} ({how})")
        for job, on_end in self._jobs.values():
            if not was_wanted:
                log.warning("%s: its process has ended (%s), %s", job_name(job), how, fate_after_failure(job))
            on_end(JobOutcome("release", problem := f"its process has ended ({how})"))
            if self._is_observed and not self._pool.processes.is_aborted:
                self._failures.add(job, problem)
        self.has_reported.set()
        self._is_over.set()

    def _on_message(self, message: Message) -> None:
        if isinstance(message, JobEnded):
            with self._lock:
                job, on_end = self._jobs.pop(message.number)
            self.ended_count += 1
            self.has_done_job |= message.verdict.name == "accept"
            on_end(message.verdict)
            # A job that keeps the interpreter busy can end before its process has learnt that it is too late.
            is_too_late = job.is_overdue and not message.verdict.may_be_late(
                accepts_late=self._call.options.accepts_late
            )
            if is_too_late and self._is_observed and not message.is_reported:
                self._failures.add(job, "it was too late")
            if self._stuck_numbers:
                self._kill_if_only_stuck()
        elif isinstance(message, Ready):
            self._pool.notices.prints_json = message.prints_json
            self._pool.stop_listeners.add(self._announce_stop)
            self.declaration = message.declaration
            self.trimmed_topics = message.trimmed_topics
            self._is_observed = message.is_observed
            self._failures.pass_to(self._report)
            self._is_ready = True
            self.has_reported.set()
        elif isinstance(message, Unusable):
            self.crash = message
        elif isinstance(message, Vitals):
            self._pool.health.note(self._call.part, message.report)
        elif isinstance(message, Pulse):
            if self._silent_s is None:
                threading.Thread(target=self._watch_pulses, args=(message.time_limit_s,), daemon=True).start()
            self._silent_s = 0.0
        elif isinstance(message, Signalled):
            self._retire()


class _MessageSender:
    """Sends messages in their order without blocking the caller, because a process that hangs does not read them."""

    def __init__(self, link: socket.socket) -> None:
        self._link = link
        self._lock = threading.Lock()
        self._unsent = bytearray()
        self._has_thread = False
        """Whether a thread is sending what the socket had no space for."""

    def add(self, message: Message) -> None:
        with self._lock:
            self._unsent += frame_of(message)

    def flush(self) -> None:
        with self._lock:
            if self._has_thread or not self._unsent:
                return
            try:
                if IS_LINUX:  # macOS would wait for space in spite of the flag, so there the thread sends all
                    del self._unsent[: self._link.send(self._unsent, socket.MSG_DONTWAIT)]
            except BlockingIOError:
                pass
            except OSError:  # the process has ended, which the reader of the socket notices
                return
            if self._unsent:
                threading.Thread(target=self._send_rest, daemon=True).start()
                self._has_thread = True

    def _send_rest(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                with self._lock:
                    rest, self._unsent = self._unsent, bytearray()
                    if not rest:
                        self._has_thread = False
                        return
                self._link.sendall(rest)
