"""The record of a task's call, and the rules for running it, which `kraft_log.tasks` and Django's backend share."""

import inspect
import sys
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextvars import ContextVar
from typing import Any, Final, TypeVar

from msgspec import Struct

from kraft_log.core.logs import escaped, log
from kraft_log.core.queues.handlers import job_name
from kraft_log.errors import Reject, Retry, Unavailable
from kraft_log.records import Job

DEPLOYMENT_S: Final = 15 * 60
"""Up to this age, a job that a worker does not understand waits for a newer worker, and uses no delivery."""
REDELIVERY_S: Final = 10
SHOWN_LENGTH_MAX: Final = 500

running_job: Final[ContextVar[Job | None]] = ContextVar("running_job", default=None)
cancelled_waits: Final[ContextVar[list[Unavailable]]] = ContextVar("cancelled_waits")
"""The refusals of a full disk that the running async job was waiting out when its time limit cancelled it."""


class TaskRecord(Struct, kw_only=True):
    """The value of a task's record. Only `task` is required, and a reader ignores the fields that it does not know."""

    task: str
    args: list[Any] = []
    kwargs: dict[str, Any] = {}
    id: str | None = None


AnyRecord = TypeVar("AnyRecord", bound=TaskRecord)
T = TypeVar("T")


def resolve_call(job: Job, kind: type[AnyRecord], resolve: Callable[[AnyRecord], T]) -> T:
    """Parse the job's record, and return what `resolve` finds for it. Raises Reject for a record that is no call.

    `resolve` raises LookupError for an unknown task, and TypeError for arguments that do not fit. Both are normal
    during a deployment, so for a young record they become a `Retry` that uses no delivery (Q7).
    """
    try:
        call = job.json(kind)
    except (ValueError, RecursionError) as error:
        raise Reject(f"the record is not a call of a task: {error}") from None
    try:
        return resolve(call)
    except (LookupError, TypeError) as error:
        # A producer may choose the timestamp, and a job from the far future must not wait until then.
        if abs(time.time() - job.timestamp / 1000) > DEPLOYMENT_S:
            raise
        log.warning("%s waits for a newer worker: %s", job_name(job), escaped(str(error)[:SHOWN_LENGTH_MAX]))
        raise Retry(str(error), delay_s=REDELIVERY_S, uses_delivery=False) from None


def bind_arguments(
    task_name: str, signature: inspect.Signature, args: Sequence[object], kwargs: Mapping[str, object]
) -> dict[str, Any]:
    """Return the arguments by the names of their parameters. Raises TypeError if one is missing or unknown."""
    try:
        return signature.bind(*args, **kwargs).arguments
    except TypeError as error:
        raise TypeError(f"the arguments of the task {task_name} do not fit: {error}") from None


def is_django_set_up() -> bool:
    """Return whether the application has called `django.setup()`, without importing Django."""
    return (module := sys.modules.get("django.apps")) is not None and module.apps.ready


def call_task(job: Job, task: Callable[[], object]) -> Any:
    """Call the task with `job` as the running job. Return its result, or a coroutine with the rest of an async task."""
    token = running_job.set(job)
    try:
        result = task()
    finally:
        running_job.reset(token)
    return _finish(job, result) if result is not None and inspect.isawaitable(result) else result


async def _finish(job: Job, rest: Awaitable[object]) -> object:
    running_job.set(job)  # each job has its own asyncio task, and so its own context
    refusals: list[Unavailable] = []
    cancelled_waits.set(refusals)
    try:
        while inspect.iscoroutine(result := await rest):  # an async decorator has not awaited the function inside it
            rest = result
    except BaseException as error:
        if refusals and not isinstance(error, Exception):
            raise refusals[0] from None  # the job has seen its cancellation, but the full disk decides its verdict
        raise
    return result
