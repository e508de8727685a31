"""Finds the caller's trace in Sentry and OpenTelemetry, and adds it to the headers of the records that are sent.

Neither library is a dependency, so this module uses one only after the application has imported it. `baggage` is never
stored, because it may have personal data, and a record is kept much longer than a request.
"""

from __future__ import annotations

import contextlib
import os
import sys
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from kraft_log.records import Header

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from opentelemetry.propagators.textmap import TextMapPropagator

TRACE_PARENT: Final = "traceparent"
TRACE_STATE: Final = "tracestate"
SENTRY_TRACE: Final = "sentry-trace"


def active_sentry() -> Any:
    """Return the module `sentry_sdk` if the application has called its `init`, and otherwise None."""
    sentry: Any = sys.modules.get("sentry_sdk")
    # The function is missing before version 2, and while another thread is still importing the module.
    return sentry if hasattr(sentry, "is_initialized") and sentry.is_initialized() else None


@cache
def w3c_propagator() -> TextMapPropagator:
    """Return OpenTelemetry's propagator for `traceparent` and `tracestate`. The global one would add `baggage`."""
    from opentelemetry.trace.propagation import tracecontext  # noqa: PLC0415 - no dependency

    return tracecontext.TraceContextTextMapPropagator()


def trace_headers() -> list[Header]:
    """Return the headers that lead from the caller's span to a record. Without a trace there are none."""
    texts: dict[str, str] = {}
    if "opentelemetry.trace" in sys.modules:
        w3c_propagator().inject(texts)
    if "sentry_sdk" in sys.modules and (sentry := active_sentry()) and (parent := sentry.get_traceparent()):
        texts[SENTRY_TRACE] = parent
    return [Header(name, text.encode()) for name, text in texts.items()] if texts else []


def with_trace(headers: Sequence[Header], trace: Sequence[Header]) -> Sequence[Header]:
    """Return a record's headers, followed by those of `trace_headers` that it does not have yet."""
    if not headers:
        return trace
    names = {header.name.lower() for header in headers}
    if TRACE_PARENT in names:
        names.add(TRACE_STATE)  # that state belongs to another trace than the record's own
    return [*headers, *(header for header in trace if header.name not in names)]


@contextlib.contextmanager
def unsampled() -> Iterator[None]:
    """Run the block in a trace that is not sampled. Otherwise each query of a loop that polls would become a trace."""
    parent = f"{os.urandom(16).hex()}-{os.urandom(8).hex()}"
    with contextlib.ExitStack() as stack:
        if "opentelemetry.trace" in sys.modules:
            from opentelemetry import context  # noqa: PLC0415 - no dependency

            stack.callback(context.detach, context.attach(w3c_propagator().extract({TRACE_PARENT: f"00-{parent}-00"})))
        if sentry := active_sentry():
            stack.enter_context(sentry.isolation_scope())
            sentry.continue_trace({SENTRY_TRACE: f"{parent}-0"})
        yield
