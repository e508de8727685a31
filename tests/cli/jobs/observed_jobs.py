"""An application with Sentry and OpenTelemetry. As a program, it enqueues tasks in one request, and may run them."""

import asyncio
import contextvars
import json
import logging
import os
import signal
import sys
import threading
import time
from pathlib import Path

import sentry_sdk
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
from sentry_sdk.integrations.logging import LoggingIntegration

from kraft_log import Reject, Retry
from kraft_log.tasks import Queue, current_job

integrations = [LoggingIntegration(event_level=logging.ERROR)] if "LOGS_ARE_EVENTS" in os.environ else []
sentry_sdk.init(
    traces_sample_rate=1.0,
    integrations=integrations,
    auto_enabling_integrations=False,
    org_id="7",
    strict_trace_continuation=True,
)
sentry_sdk.set_tag("service", "shop")
provider = TracerProvider()
exporter = ConsoleSpanExporter(out=Path("spans").open("a"), formatter=lambda span: span.to_json(indent=None) + "\n")  # noqa: SIM115 - open until the exit
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("shop")

tenant = contextvars.ContextVar("tenant", default=None)
jobs = Queue(os.environ["QUEUE"], max_deliveries=2, retry_delays_s=[0])


def serve(user):
    assert tenant.get() is None
    tenant.set(user)
    sentry_sdk.set_user({"id": user})
    sentry_sdk.add_breadcrumb(category="shop", message=user)
    tracer.start_span("query").end()


async def fail_async(user: str):
    serve(user)
    await asyncio.sleep(0)
    raise KeyError(user)


async def hang_async():
    serve("hanging")
    await asyncio.sleep(600)


def succeed():
    serve("alice")


def fail(user: str):
    serve(user)
    raise KeyError(user)


def audit(_job):
    serve("auditor")


def refuse():
    raise Retry(delay_s=0) if current_job().delivery_count == 1 else Reject("no address")


def end_late():
    while not current_job().is_overdue:
        time.sleep(0.01)  # sleeps: the flag has no event


def hang():
    Path("hanging").touch()
    threading.Event().wait()


def crash():
    os.kill(os.getpid(), signal.SIGKILL)


functions = [fail_async, hang_async]
if "ONLY_ASYNC" not in os.environ:
    functions += [succeed, fail, refuse, end_late, hang, crash]
tasks = {function.__name__: jobs.task(function) for function in functions}
tasks["fail_by_rule"] = jobs.task(fail_async, name="fail_by_rule", retry_on=())

if "OUTBOX" in os.environ:
    import sqlalchemy

    from kraft_log.outbox import Outbox

    engine = sqlalchemy.create_engine("sqlite:///app.db")
    outbox = Outbox(engine)


def enqueue(task, options, arguments):
    if "OUTBOX" in os.environ:
        outbox.create_tables()
        with engine.begin() as tx:
            task.using(outbox=tx, **options).enqueue(*arguments)
    else:
        task.using(**options).enqueue(*arguments)


if __name__ == "__main__":
    jobs.declare()
    context.attach(baggage.set_baggage("email", "alice@example.com"))
    with tracer.start_as_current_span("request"), sentry_sdk.start_span(name="request"):
        sys.stdout.write(sentry_sdk.get_traceparent())
        for name, options, arguments in json.loads(sys.argv[1]):
            enqueue(tasks[name], options, arguments)
    if sys.argv[2:] == ["drain"]:
        jobs.drain()
