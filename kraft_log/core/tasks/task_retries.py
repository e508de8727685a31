"""A task's own rule for retries. The cluster does not know it: the worker rejects the job, or chooses its delay.

The rule covers only the task's exceptions. A crash, a lost lock or the time limit may be the fault of another job, so
the queue's settings decide what follows these (Q7).
"""

import datetime as dt
import inspect
from collections.abc import Awaitable, Callable, Sequence

from msgspec import structs

from kraft_log.core.queues.declaration import delays_in_ms
from kraft_log.core.queues.handlers import JobOutcome, deciding_error, verdict_after
from kraft_log.core.tasks.task_calls import call_task
from kraft_log.errors import DELAY_S_MAX, Retry
from kraft_log.records import Job

ErrorTypes = type[BaseException] | tuple[type[BaseException], ...]


def check_error_types(retry_on: ErrorTypes) -> ErrorTypes:
    """Return the argument, or raise TypeError if `except` would not take it."""
    kinds = retry_on if isinstance(retry_on, tuple) else (retry_on,)
    if not all(isinstance(kind, type) and issubclass(kind, BaseException) for kind in kinds):
        raise TypeError(f"retry_on must be an exception class or a tuple of them, or () for none, not {retry_on!r}")
    return retry_on


class RetryRule:
    """Which exceptions of a task are retried, how often, and after which delays."""

    def __init__(
        self, retry_on: ErrorTypes, max_retries: int | None, delays_s: Sequence[float | dt.timedelta] | None
    ) -> None:
        """Check the options of `Queue.task`. With None, the queue's setting applies."""
        if max_retries is not None and (type(max_retries) is not int or max_retries < 0):
            raise ValueError(f"max_retries must be a whole number from 0, not {max_retries!r}")
        self.max_retries = max_retries
        self._retry_on = check_error_types(retry_on)
        self._delays_ms = [] if delays_s is None else delays_in_ms(delays_s) or [0]
        if not all(0 <= delay_ms <= DELAY_S_MAX * 1000 for delay_ms in self._delays_ms):
            raise ValueError(f"each of retry_delays_s must be from 0 to {DELAY_S_MAX}, not {delays_s!r}")
        self._leaves_all_to_queue = retry_on is BaseException and max_retries is None and delays_s is None

    def call(self, job: Job, task: Callable[[], object]) -> object:
        """Do the same as `call_task`, but if the task fails under this rule, return the verdict as its result."""
        if self._leaves_all_to_queue:
            return call_task(job, task)
        is_queues_last = job.is_last_delivery
        job.is_last_delivery |= self.max_retries is not None and job.delivery_count > self.max_retries
        try:
            result = call_task(job, task)
        except BaseException as error:  # noqa: BLE001 - also `sys.exit` fails only its job
            return self._verdict(error, job, is_queues_last=is_queues_last)
        return self._finish(job, result, is_queues_last=is_queues_last) if inspect.iscoroutine(result) else result

    async def _finish(self, job: Job, rest: Awaitable[object], *, is_queues_last: bool) -> object:
        import asyncio  # noqa: PLC0415 - slow to import

        try:
            return await rest
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError) and (own := asyncio.current_task()) and own.cancelling():
                raise  # the worker has interrupted the job
            return self._verdict(error, job, is_queues_last=is_queues_last)

    def _verdict(self, error: BaseException, job: Job, *, is_queues_last: bool) -> JobOutcome:
        if job.is_overdue or not job.has_lock:
            return verdict_after(error, structs.replace(job, is_last_delivery=is_queues_last))
        is_final = job.is_last_delivery or not isinstance(deciding_error(error), (Retry, self._retry_on))
        verdict = verdict_after(error, structs.replace(job, is_last_delivery=is_final))
        if verdict.name != "release":
            return verdict
        if is_final:
            return JobOutcome("reject", verdict.reason, traceback=verdict.traceback)
        if verdict.delay_ms is None and self._delays_ms:
            return structs.replace(verdict, delay_ms=self._delays_ms[: job.delivery_count][-1])  # the last one repeats
        return verdict
