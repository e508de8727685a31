"""One OpenTelemetry trace that leads from `send` to the job. Kraft passes it on as soon as a provider is set.

python traced_jobs.py
kraft work thumbnails -g resizers --drain --call traced_jobs:resize

Both print their spans. To send the spans to a collector instead, replace the exporter.
"""

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter

from kraft_log import Client, Job

provider = TracerProvider()
exporter = ConsoleSpanExporter(formatter=lambda span: span.to_json(indent=None) + "\n")
provider.add_span_processor(BatchSpanProcessor(exporter))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("thumbnails")


def resize(job: Job) -> None:
    with tracer.start_as_current_span("scale", attributes={"photo": job.text}):
        pass


if __name__ == "__main__":
    with Client() as client, tracer.start_as_current_span("upload"):
        client.create_topic("thumbnails", exist_ok=True)
        client.send("thumbnails", "cat.jpg")
