"""A job sees no context variable of another job, and each way to send a record carries the caller's trace."""

import contextvars

import pytest

from kraft_log import Message, ScheduledMessage
from kraft_log.core.queues.job_scope import JobScope
from kraft_log.records import Job
from tests.python.harness.both_clients import take

tenant = contextvars.ContextVar("tenant", default=None)


@pytest.fixture
def sdk():
    return pytest.importorskip("opentelemetry.sdk.trace")


def test_a_job_sees_no_context_variable_of_the_job_before_it(kraft_client, topic):
    seen = []

    def serve(job):
        seen.append(tenant.get())
        tenant.set(job.text)

    kraft_client.send_many(topic, ["alice", "bob"])
    kraft_client.work(topic, serve, group=topic, drain="ready")
    assert seen == [None, None]


def test_each_way_to_send_adds_the_trace_and_replaces_no_header(kraft_client, topic, sdk):
    kraft = kraft_client
    with sdk.TracerProvider(shutdown_on_exit=False).get_tracer("shop").start_as_current_span("request") as span:
        kraft.send(topic, "send", headers={"source": "shop"})
        kraft.send_many(topic, [b"bytes", Message("message"), Message("own", headers={"Traceparent": "mine"})])
        with kraft.atomic() as batch:
            batch.send(topic, "batch")
        kraft.schedule_many(topic, [ScheduledMessage("once", delay_s=0)])
        kraft.schedule(topic, "repeating", id="repeating", delay_s=0, every_s=3600)
    kraft.send(topic, "outside")
    headers = {
        record.text: {name: text for name, text in record.text_headers.items() if not name.startswith("__schedule.")}
        for record in take(kraft.read(topic, follow=True), 8)
    }
    ids = span.get_span_context()
    trace = {"traceparent": f"00-{ids.trace_id:032x}-{ids.span_id:016x}-{ids.trace_flags:02x}"}
    assert headers == {
        "send": {"source": "shop", **trace},
        **dict.fromkeys(("bytes", "message", "batch", "once"), trace),
        "own": {"Traceparent": "mine"},
        "repeating": {},
        "outside": {},
    }


@pytest.mark.parametrize("hook", ["on_start", "on_end"])
def test_an_error_in_a_hook_of_the_application_does_not_reach_the_worker(sdk, hook):
    calls = []

    def fail(*_, **__):
        calls.append(hook)
        raise OSError("the collector is down")

    provider = sdk.TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(type("Failing", (sdk.SpanProcessor,), {hook: fail})())
    contextvars.copy_context().run(lambda: JobScope(Job(), "mails", None, provider).end("accept", is_too_late=False))
    assert calls == [hook]
