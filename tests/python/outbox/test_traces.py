"""A row keeps the trace of its request, and the relay adds no traces. The libraries are set up in another process."""

import json
import subprocess
import sys

import pytest

PROGRAM = """
import json, sys
import sentry_sdk.integrations.stdlib, sqlalchemy
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from kraft_log import Client
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue

class Transport(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        for item in envelope.items:
            if item.type == "span":
                in_sentry.extend((span["name"], span["trace_id"]) for span in item.payload.json["items"])

url, servers, topic = sys.argv[1:]
engine = sqlalchemy.create_engine(url)
outbox = Outbox(engine, client=Client(servers))
outbox.create_tables()
queue = Queue(topic, client=Client(servers))
task = queue.task(name="note")(lambda: None)

in_sentry = []
sentry_sdk.init("http://key@127.0.0.1:1/1", transport=Transport, traces_sampler=lambda _: 1, disabled_integrations=[
    sentry_sdk.integrations.stdlib.StdlibIntegration
])
trace.set_tracer_provider(provider := TracerProvider())
provider.add_span_processor(SimpleSpanProcessor(exporter := InMemorySpanExporter()))
tracer = trace.get_tracer("shop")
sqlalchemy.event.listen(engine, "before_cursor_execute", lambda *_: tracer.start_span("query").end())

with sentry_sdk.start_span(name="request"), tracer.start_as_current_span("request"), engine.begin() as tx:
    task.using(outbox=tx).enqueue()
outbox.relay(drain=True)
queue.drain()
sentry_sdk.flush()
print(json.dumps([in_sentry, [(span.name, span.context.trace_id) for span in exporter.get_finished_spans()]]))
"""


@pytest.mark.regression
def test_one_trace_leads_from_the_request_through_the_outbox_to_the_job(sqlite_engine, kraft_cluster, topic):
    pytest.importorskip("opentelemetry.sdk")
    command = [sys.executable, "-c", PROGRAM, str(sqlite_engine.url), kraft_cluster.http_servers, topic]
    for spans in json.loads(subprocess.check_output(command)):
        names, trace_ids = zip(*spans, strict=True)
        assert names[1:] == ("request", "note")  # after the query that inserts the row
        assert len(set(trace_ids)) == 1
