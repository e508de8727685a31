"""Finds the caller's trace in Sentry and OpenTelemetry, and adds it to the headers of the records that are sent.

Neither library is a dependency, so this module uses one only after the application has imported it. `baggage` is never
stored, because it may have personal data, and a record is kept much longer than a request.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from kraft_log.records import Header

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from opentelemetry.propagators.textmap import TextMapPropagator

TRACE_PARENT: Final = "traceparent"
TRACE_STATE: Final = "tracestate"
SENTRY_TRACE: Final = "sentry-trace"
SENTRY_ORG_ID: Final = "sentry-org-id"
"""The sender's organization, which Sentry's `strict_trace_continuation` compares with that of the receiver."""
_ORG_ID_IN_BAGGAGE: Final = re.compile(r"(?:^|,)\s*sentry-org_id=([^,\s]+)")


def active_sentry() -> Any:
    """Return the module `sentry_sdk` if the application has called its `init`, and otherwise None."""
    sentry: Any = sys.modules.get("sentry_sdk")
    # The function is missing before version 2, and while another thread is still importing the module.
    return sentry if hasattr(sentry, "is_initialized") and sentry.is_initialized() else None


def _own_org_id(sentry: Any) -> str | None:
    """Return the id of the application's organization, from its options or its DSN. Early versions 2 have none."""
    org_id = getattr(getattr(sentry.get_client(), "parsed_dsn", None), "org_id", None)
    return str(org_id) if org_id else None


def continue_in_sentry(sentry: Any, headers: Mapping[str, str]) -> Any:
    """Continue the trace of a record's headers, if Sentry's options allow it. Return the transaction of version 2."""
    incoming = {SENTRY_TRACE: parent} if (parent := headers.get(SENTRY_TRACE)) else {}
    org_id = headers.get(SENTRY_ORG_ID)
    if not org_id and (found := _ORG_ID_IN_BAGGAGE.search(headers.get("baggage", ""))):  # from another client
        org_id = found[1]
    if not org_id:
        return sentry.continue_trace(incoming)
    transaction = sentry.continue_trace({**incoming, "baggage": f"sentry-org_id={org_id}"})
    # Sentry would take this one item for the trace's whole sampling context, and send it with each event and request.
    trace = sentry.get_current_scope().get_active_propagation_context()
    if (baggage := getattr(trace, "baggage", None)) is not None:
        baggage.mutable = True  # the transaction has the same object
        trace.baggage = None
    return transaction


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
        if org_id := _own_org_id(sentry):
            texts[SENTRY_ORG_ID] = org_id
    return [Header(name, text.encode()) for name, text in texts.items()] if texts else []


def with_trace(headers: Sequence[Header], trace: Sequence[Header]) -> Sequence[Header]:
    """Return a record's headers, followed by those of `trace_headers` that it does not have yet."""
    if not headers:
        return trace
    names = {header.name.lower() for header in headers}
    if TRACE_PARENT in names:
        names.add(TRACE_STATE)  # that state belongs to another trace than the record's own
    if SENTRY_TRACE in names:
        names.add(SENTRY_ORG_ID)  # the record's own trace may be that of another organization
    return [*headers, *(header for header in trace if header.name not in names)]


@contextlib.contextmanager
def unsampled() -> Iterator[None]:
    """Run the block in a trace that is not sampled. Otherwise each query of a loop that polls would become a trace."""
    parent = f"{os.urandom(16).hex()}-{os.urandom(8).hex()}"
    with contextlib.ExitStack() as stack:
        if "opentelemetry.trace" in sys.modules:
            from opentelemetry import context  # noqa: PLC0415 - no dependency

            stack.callback(context.detach, context.attach(w3c_propagator().extract({TRACE_PARENT: f"00-{parent}-00"})))
            # A sampler may ignore the parent. OpenTelemetry's instrumentations of libraries obey this key.
            if key := getattr(context, "_SUPPRESS_INSTRUMENTATION_KEY", None):
                stack.callback(context.detach, context.attach(context.set_value(key, value=True)))
        if sentry := active_sentry():
            stack.enter_context(sentry.isolation_scope())
            continue_in_sentry(sentry, {SENTRY_TRACE: f"{parent}-0", SENTRY_ORG_ID: _own_org_id(sentry) or ""})
            # Version 3 asks the application's sampler about each span that has no parent in this process.
            if dropped_span := getattr(sys.modules.get("sentry_sdk.traces"), "NoOpSpan", None):
                stack.enter_context(dropped_span(scope=sentry.get_current_scope()))
        yield
