"""What a worker needs from the handler of its jobs, and how the end of a Python function becomes a verdict.

`work` has a function as its handler. The `kraft` command has two more handlers, which run the jobs in other processes.
"""

from __future__ import annotations

import contextlib
import inspect
import sys
from contextvars import copy_context
from traceback import format_exception
from types import CoroutineType
from typing import TYPE_CHECKING, Final, Literal, Protocol

from msgspec import Struct

from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import hide_locals
from kraft_log.core.logs import enable_log, escaped, log
from kraft_log.core.protocol.full_disks import spares_delivery
from kraft_log.core.queues.job_scope import JobScope, open_scope, present_scope
from kraft_log.errors import Reject, Retry

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kraft_log.core.runtimes.runtime import Runtime
    from kraft_log.records import Job

    _Call = Callable[[], "JobOutcome | Awaitable[object]"]

REASON_LENGTH_MAX: Final = 2**16
"""The length of a reason until the worker has masked the secrets in it. The worker then shortens it much further."""
FULL_DISK_SNOOZE_MS: Final = 10_000


class JobOutcome(Struct, frozen=True, array_like=True):
    """What is to become of a job. `name` is the list of `records:acknowledge` that gets the job's receipt."""

    name: Literal["accept", "release", "reject", "give_back", "snooze"]
    reason: str | None = None
    delay_ms: int | None = None
    stops_worker: bool = False
    """Whether the handler is unusable, so that the worker must raise `UnusableHandlerError` with the reason."""
    is_ordinary_failure: bool = False
    """Whether a released job has failed in a way that can't harm the jobs beside it."""
    traceback: str | None = None
    """The traceback of a function whose job becomes a dead letter. It has no local variables."""
    awaits_space: bool = False
    """Whether a snoozed job waits for a full disk."""

    def may_be_late(self, *, accepts_late: bool) -> bool:
        """Return whether this verdict also holds for a job that is past its time limit."""
        return self.awaits_space or (accepts_late and self.name == "accept")


ACCEPT: Final = JobOutcome("accept")
GIVE_BACK: Final = JobOutcome("give_back")


class UnusableHandlerError(TypeError):
    """A function has returned without doing its job, and would do the same with every other job."""


class Handler(Protocol):
    """Runs the jobs of one worker."""

    def start(self, job: Job, on_end: Callable[[JobOutcome], None]) -> Callable[[], object]:
        """Begin the job without waiting for it, and return a function that interrupts the job, also without waiting.

        `on_end` must be called once, when nothing of the job runs any more. It ends the job's scope, if it is called in
        that scope's context. Before the worker interrupts a job that has lost its lock or is past its time limit, it
        sets `job.has_lock` or `job.is_overdue`.
        """

    def flush(self) -> None:
        """The worker calls this after some calls of `start`, so that a handler may pass these jobs on together."""


class FunctionHandler:
    """Calls a function for each job, in a thread or a task of `runtime`."""

    def __init__(self, function: Callable[[Job], object], runtime: Runtime, group: str, *, accepts_late: bool) -> None:
        check_function(function)
        if inspect.iscoroutinefunction(function) and not runtime.can_await:
            raise TypeError("the handler is async: use AsyncClient")
        enable_log()
        self._function = function
        self._runtime = runtime
        self._group = group
        self._accepts_late = accepts_late
        self._has_blocked_loop = False

    def start(self, job: Job, on_end: Callable[[JobOutcome], None]) -> Callable[[], object]:
        """Begin the job. The returned function cancels a task, but can only report that a thread goes on."""
        is_interrupted = False
        scope: JobScope | None = None

        def call() -> JobOutcome | Awaitable[object]:
            nonlocal scope
            scope = open_scope(job, self._group)
            return call_function(self._function, job)

        def interrupt() -> None:
            nonlocal is_interrupted
            is_interrupted = True
            if not (self._runtime.can_await or job.is_cancelled):
                log.warning(
                    "%s: its handler runs in a thread, which can't be stopped, so it keeps running", job_name(job)
                )
            if scope is not None and job.is_overdue and not (self._runtime.can_await or self._accepts_late):
                scope.report_timeout()  # the thread may never end
            cancel()

        if self._runtime.can_await:
            cancel = self._runtime.spawn(self._run_in_task(job, call, on_end, lambda: is_interrupted))
        else:
            cancel = self._runtime.spawn(_run_in_thread(call, on_end))
        return interrupt

    def flush(self) -> None:
        """Do nothing, because `start` has begun each job."""

    async def _run_in_task(
        self, job: Job, call: _Call, on_end: Callable[[JobOutcome], None], is_interrupted: Callable[[], bool]
    ) -> None:
        result = call()
        if not isinstance(result, JobOutcome):
            result = await await_function(result, job, is_interrupted)
        elif result is ACCEPT and not self._has_blocked_loop:
            self._has_blocked_loop = True
            log.warning("the handler is not async, so no lock is renewed while it runs: use Client")
        on_end(result)


async def _run_in_thread(call: _Call, on_end: Callable[[JobOutcome], None]) -> None:
    """Make the call with its own context variables, as a task has them, because the thread goes on to other jobs."""
    context = copy_context()
    result = context.run(call)
    if not isinstance(result, JobOutcome):
        getattr(result, "close", lambda: None)()
        result = context.run(_unusable, "the handler has returned a coroutine: use AsyncClient")
    context.run(on_end, result)


def check_function(function: object) -> None:
    """Raise TypeError if a call of `function` could not do a job."""
    if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"the handler must be a function that takes a job and does not yield, not {function!r}")


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return the function's signature, even if a lazy annotation of Python 3.14 names something that is undefined."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format  # noqa: PLC0415 - older versions lack it

        return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def call_function(function: Callable[[Job], object], job: Job) -> JobOutcome | Awaitable[object]:
    """Call the function and return the verdict. If the function returns an awaitable, return that for `await_function`.

    Only the result shows whether a function is async, because a plain decorator hides that.
    """
    try:
        result = function(job)
    except BaseException as error:  # noqa: BLE001 - also `sys.exit` in a handler fails its job, and not the worker
        return verdict_after(error, job)
    return result if result is not None and inspect.isawaitable(result) else _verdict_for(result)


async def await_function(awaitable: Awaitable[object], job: Job, is_interrupted: Callable[[], bool]) -> JobOutcome:
    """Await what a function has returned, and return the verdict."""
    try:
        result = await awaitable
        while isinstance(result, CoroutineType):  # an async decorator that has not awaited the function inside it
            result = await result
    except BaseException as error:  # noqa: BLE001 - as in `call_function`
        if (scope := present_scope()) is not None and not isinstance(error, Exception):
            scope.interruption = error
        if is_interrupted() and not isinstance(error, Exception):
            # The worker has logged why, and chooses the real verdict.
            return GIVE_BACK if job.is_cancelled else JobOutcome("release", "it was cancelled")
        return verdict_after(error, job)
    return _verdict_for(result)


def _verdict_for(result: object) -> JobOutcome:
    if result is not None and (inspect.isgenerator(result) or inspect.isasyncgen(result)):
        return _unusable("the handler has returned a generator, whose code has not run: a handler must not yield")
    return result if type(result) is JobOutcome else ACCEPT  # a queue of tasks may have chosen the verdict itself


def _unusable(reason: str) -> JobOutcome:
    if (scope := present_scope()) is not None:
        scope.report(UnusableHandlerError(reason))
    # The delivery counts. If only this job leads to the faulty code, it would otherwise stop every worker for ever.
    return JobOutcome("release", reason, 0, stops_worker=True)


def deciding_error(error: BaseException) -> BaseException:
    """Return the error, or the member of an exception group that decides the verdict, as after `asyncio.TaskGroup`.

    That is the first real failure, or else the first `Reject`, the first `Retry` that counts, or the first snooze.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error
    return min(map(deciding_error, error.exceptions), key=_leniency)


def _leniency(error: BaseException) -> int:
    if spares_delivery(error):
        return 3
    if isinstance(error, Retry):
        return 2 if error.uses_delivery else 3
    return 1 if isinstance(error, Reject) else 0


def verdict_after(raised: BaseException, job: Job) -> JobOutcome:
    """Return the verdict on a job whose function has raised an exception, and log it unless it is a planned retry."""
    if job.is_cancelled:
        return GIVE_BACK  # the function has given up as it was asked to, and the cluster finishes the job
    hide_locals(raised)
    error = deciding_error(raised)
    text = ""
    with contextlib.suppress(Exception):  # its `__str__` is the application's, and the job needs a verdict in any case
        text = str(error)[:REASON_LENGTH_MAX].encode(errors="replace").decode()
    traceback = _traceback_of(raised) if isinstance(error, Reject) or job.is_last_delivery else None
    enable_log()
    if isinstance(error, Reject):
        log.warning("%s: rejected: %s", job_name(job), escaped(text))
        return JobOutcome("reject", text or "rejected", traceback=traceback)
    if spares_delivery(error):
        log.warning("%s is snoozed, and uses no delivery, because a send was refused: %s", job_name(job), escaped(text))
        return JobOutcome("snooze", text, FULL_DISK_SNOOZE_MS, awaits_space=True)
    if isinstance(error, Retry):
        if job.is_last_delivery and error.uses_delivery:
            log.warning("%s: given up, because it has no delivery left for a retry: %s", job_name(job), escaped(text))
        delay_s = in_seconds(getattr(error, "delay_s", None))  # a subclass may not have called `Retry.__init__`
        delay_ms = None if delay_s is None else round(delay_s * 1000)
        reason = text or "its handler asked for a retry"
        if not error.uses_delivery:
            return JobOutcome("snooze", reason, delay_ms)
        return JobOutcome("release", reason, delay_ms, is_ordinary_failure=True, traceback=traceback)
    if (scope := present_scope()) is not None:
        scope.report(raised)
    log.error("%s failed, %s", job_name(job), fate_after_failure(job), exc_info=raised)
    reason = f"{type(error).__name__}: {text}".removesuffix(": ")
    return JobOutcome("release", reason, is_ordinary_failure=not isinstance(error, MemoryError), traceback=traceback)


def _traceback_of(error: BaseException) -> str | None:
    """Return the whole traceback, because the worker must mask its secrets before it may shorten the text."""
    with contextlib.suppress(Exception):  # as for the reason
        frames = error.__traceback__ and error.__traceback__.tb_next  # the first frame is the worker's own call
        return "".join(format_exception(type(error), error, frames)).encode(errors="replace").decode()
    return None


def job_name(job: Job) -> str:
    """Return the words with which a log line names this delivery of a job."""
    return f"{job.topic}-{job.partition} offset {job.offset}, delivery {job.delivery_count}"


def fate_after_failure(job: Job) -> str:
    """Return the words with which a log line says what becomes of a job that has failed."""
    return "given up" if job.is_last_delivery else "it will run again after its retry delay"
