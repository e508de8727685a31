"""One OpenTelemetry trace that leads from `send` to the job, through the record's header `traceparent`.

python traced_jobs.py
kraft work thumbnails -g resizers --drain --call traced_jobs:resize

Both print their spans. To send the spans to a collector instead, replace the exporter.
"""

import functools
from collections.abc import Callable

from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
from opentelemetry.trace import SpanKind

from kraft_log import Client, Job, Receipt

provider = TracerProvider()
exporter = ConsoleSpanExporter(formatter=lambda span: span.to_json(indent=None) + "\n")
provider.add_span_processor(BatchSpanProcessor(exporter))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("thumbnails")


def send_traced(kraft: Client, topic: str, value: object) -> Receipt:
    with tracer.start_as_current_span(f"send {topic}", kind=SpanKind.PRODUCER):
        headers: dict[str, str] = {}
        propagate.inject(headers)
        return kraft.send(topic, value, headers=headers)


def traced(handler: Callable[[Job], None]) -> Callable[[Job], None]:
    """Run each delivery of a job in its own span, below the span that has sent the job. An exception marks the span."""

    @functools.wraps(handler)
    def run(job: Job) -> None:
        headers = {name: value.decode(errors="replace") for name, value in job.headers.items() if value is not None}
        sender = propagate.extract(headers)
        with tracer.start_as_current_span(f"process {job.topic}", sender, SpanKind.CONSUMER) as span:
            span.set_attributes({"messaging.destination.name": job.topic, "kraft.delivery_count": job.delivery_count})
            handler(job)

    return run


@traced
def resize(job: Job) -> None:
    with tracer.start_as_current_span("scale", attributes={"photo": job.text}):
        pass


if __name__ == "__main__":
    with Client() as client, tracer.start_as_current_span("upload"):
        client.create_topic("thumbnails", exist_ok=True)
        send_traced(client, "thumbnails", "cat.jpg")
