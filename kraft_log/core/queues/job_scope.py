"""Gives each delivery its own scope in Sentry and its own span, if the application has set these libraries up.

A scope is opened in a copy of the context variables that belongs to this delivery alone, and ends in that same context.

Invariants:
- A delivery is reported as failed at most once.
- No error of these libraries, or of the application's hooks in them, changes a job's verdict.
"""

from __future__ import annotations

import contextlib
import sys
from contextvars import Context, ContextVar, copy_context
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from kraft_log._hidden_locals import hide_locals
from kraft_log.core.queues.sentry_stacks import hide_running_frames
from kraft_log.core.queues.task_labels import task_and_id
from kraft_log.core.release import VERSION
from kraft_log.core.tracing import active_sentry, continue_in_sentry, w3c_propagator

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from opentelemetry.trace import Tracer, TracerProvider

    from kraft_log.records import Job

FLUSH_S: Final = 2.0

_present: Final[ContextVar[JobScope | None]] = ContextVar("job_scope", default=None)


class JobScope:
    """What Sentry and OpenTelemetry know of one delivery."""

    def __init__(self, job: Job, group: str, sentry: Any, provider: TracerProvider | None) -> None:
        """Open the scope in the present context. Use `open_scope`, which finds the libraries."""
        self.job = job
        self.failure: BaseException | None = None
        """The error that was reported."""
        self.interruption: BaseException | None = None
        """The cancellation that has ended an async function. Its traceback shows where the function was waiting."""
        self._sentry = sentry
        self._attribute_setters: list[Callable[[str, str], object]] = []
        """One function for each open span."""
        self._exits = contextlib.ExitStack()
        task, call_id = task_and_id(job)
        self._name = task or job.topic
        attributes: dict[str, str | int] = {
            "messaging.system": "kraft",
            "messaging.operation.name": "process",
            "messaging.operation.type": "process",
            "messaging.consumer.group.name": group,
            "messaging.destination.name": job.topic,
            "messaging.destination.partition.id": str(job.partition),
            "kraft.offset": job.offset,
            "kraft.delivery_count": job.delivery_count,
        }
        if call_id:
            attributes["messaging.message.id"] = call_id
        if sentry is not None:
            with contextlib.suppress(Exception):
                self._open_in_sentry(attributes)
        if provider is not None:
            with contextlib.suppress(Exception):
                self._open_span(provider, attributes)
        self._first_context: Context = copy_context()

    def _open_in_sentry(self, attributes: Mapping[str, str | int]) -> None:
        sentry = self._sentry
        scope = self._exits.enter_context(sentry.isolation_scope())
        scope.clear_breadcrumbs()
        scope.set_context("job", dict(attributes))
        scope.add_event_processor(self._drop_logged_copy)
        scope.add_event_processor(hide_running_frames)
        transaction = continue_in_sentry(sentry, self.job.text_headers)
        if transaction is None:
            attributes = {**attributes, "sentry.op": "queue.process"}
            span = sentry.start_span(name=self._name, attributes=attributes, parent_span=None)
            self._attribute_setters.append(self._exits.enter_context(span).set_attribute)
        else:  # version 2
            transaction.name = self._name
            transaction.op = "queue.process"
            for name, value in attributes.items():
                transaction.set_data(name, value)
            self._attribute_setters.append(self._exits.enter_context(sentry.start_transaction(transaction)).set_data)
        sentry.get_current_scope().set_transaction_name(self._name, "task")

    def _drop_logged_copy(self, event: object, hint: Mapping[str, Any]) -> object:
        """Drop the worker's log entry about a failure, which Sentry's logging integration may turn into an event."""
        is_copy = self.failure is not None and getattr(hint.get("log_record"), "name", None) == "kraft_log"
        return None if is_copy else event

    def _open_span(self, provider: TracerProvider, attributes: Mapping[str, str | int]) -> None:
        from opentelemetry.trace import SpanKind  # noqa: PLC0415 - no dependency

        parent = w3c_propagator().extract(self.job.text_headers)
        span = _tracer_of(provider).start_as_current_span(self._name, parent, SpanKind.CONSUMER, attributes)
        self._attribute_setters.append(self._exits.enter_context(span).set_attribute)

    def report(self, error: BaseException) -> None:
        """Report the delivery as failed, unless that is done already. Any thread may call this."""
        if self.failure is not None:
            return
        self.failure = error
        if self._sentry is not None:
            # Version 2 notes in a context variable that it has sent this exception already, as for Django's log entry.
            context = copy_context() if present_scope() is self else self._first_context
            with contextlib.suppress(Exception):
                context.run(self._sentry.capture_exception, error)

    def report_timeout(self) -> None:
        """Report that the job has run past its time limit."""
        self._report_end(TimeoutError, "it ran longer than its time limit")

    def _report_end(self, kind: type[Exception], problem: str) -> None:
        # Without a traceback, Sentry groups errors by their text, so the text has the name and no offset.
        frames = None if self.interruption is None else self.interruption.__traceback__
        error = kind(f"{self._name}: {problem}").with_traceback(frames)
        hide_locals(error)
        self.report(error)

    def end(self, outcome: str, *, is_too_late: bool) -> None:
        """Report a failure for which the function has raised no exception, and end the spans."""
        if is_too_late:
            self.report_timeout()
        elif outcome == "release" and self.interruption is not None and not self.job.has_lock:
            self._report_end(RuntimeError, "it was cancelled, because it has lost its lock")
        self._close("release" if is_too_late else outcome)

    def end_after_loss(self, problem: str) -> None:
        """End the scope of a delivery that has run in another process, which could not report its failure."""
        if self.job.is_overdue:
            self.report_timeout()
        else:
            self._report_end(ChildProcessError, problem)
        self._close("release")

    def _close(self, outcome: str) -> None:
        error = self.failure
        with contextlib.suppress(Exception):
            for set_attribute in self._attribute_setters:
                set_attribute("kraft.outcome", outcome)
                if error is not None:
                    set_attribute("error.type", _full_name(type(error)))
        with contextlib.suppress(Exception):
            if error is None:
                self._exits.close()
            else:  # both libraries mark a span as failed if its block ends with an exception
                self._exits.__exit__(type(error), error, error.__traceback__)


def _full_name(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")


def is_observed() -> bool:
    """Return whether the application has set up Sentry or OpenTelemetry."""
    return active_sentry() is not None or _tracer_provider() is not None


def open_scope(job: Job, group: str) -> JobScope | None:
    """Open the scope of a delivery in the present context, or return None if neither library is set up."""
    if "sentry_sdk" not in sys.modules and "opentelemetry.trace" not in sys.modules:
        return None
    sentry = active_sentry()
    provider = _tracer_provider()
    if sentry is None and provider is None:
        return None
    scope = JobScope(job, group, sentry, provider)
    _present.set(scope)
    return scope


present_scope: Final = _present.get
"""Returns the scope of the delivery to which the present context belongs, or None."""


def flush_reports() -> None:
    """Wait a short time until the libraries have sent their events and spans, because the process may crash soon."""
    if sentry := active_sentry():
        with contextlib.suppress(Exception):
            sentry.flush(FLUSH_S)
    with contextlib.suppress(Exception):  # only the SDK's provider has the method
        _tracer_provider().force_flush(int(FLUSH_S * 1000))


def _tracer_provider() -> Any:
    """Return the provider that the application has set. Many libraries import OpenTelemetry without setting one."""
    trace: Any = sys.modules.get("opentelemetry.trace")
    with contextlib.suppress(Exception):  # the module is not imported yet, or OTEL_PYTHON_TRACER_PROVIDER is wrong
        provider = trace.get_tracer_provider()
        return None if isinstance(provider, trace.ProxyTracerProvider | trace.NoOpTracerProvider) else provider
    return None


@lru_cache(maxsize=1)
def _tracer_of(provider: TracerProvider) -> Tracer:
    return provider.get_tracer("kraft_log", VERSION)
