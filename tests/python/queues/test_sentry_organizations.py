"""A job continues a trace in Sentry as a request would, by the organizations of its sender and its worker."""

import contextlib
import contextvars

import pytest

from kraft_log.core.queues.job_scope import open_scope
from kraft_log.core.tracing import trace_headers, unsampled, with_trace
from kraft_log.records import Header, Job

sentry_sdk = pytest.importorskip("sentry_sdk")


class Envelopes(sentry_sdk.Transport):
    def __init__(self, options):
        super().__init__(options)
        self.sent = []

    def capture_envelope(self, envelope):
        self.sent.append(envelope)


@contextlib.contextmanager
def sentry_of(org_id, *, strict=True):
    """Set Sentry up for the block alone, and yield the envelopes that it would have sent."""
    client = sentry_sdk.Client(
        "http://key@127.0.0.1:1/1",
        org_id=org_id,
        strict_trace_continuation=strict,
        traces_sample_rate=1.0,
        transport=Envelopes,
        default_integrations=False,
        auto_session_tracking=False,
        release="1",
    )
    sent = client.transport.sent
    with sentry_sdk.isolation_scope() as scope, contextlib.closing(client):
        scope.set_client(client)
        yield sent


def headers_from(org_id, own=()):
    """Return the headers of a record that an application of this organization sends, and the id of its trace."""
    with sentry_of(org_id):
        return with_trace(own, trace_headers()), sentry_sdk.get_traceparent()[:32]


def failure_of(headers, org_id, *, strict=True):
    """Return the envelope with the event of a job that has these headers, and fails."""

    def fail():
        scope = open_scope(Job(topic="mails", all_headers=tuple(headers)), "mailers")
        scope.report(KeyError("to"))
        scope.end("release", is_too_late=False)

    with sentry_of(org_id, strict=strict) as sent:
        contextvars.copy_context().run(fail)
    [envelope] = (envelope for envelope in sent if envelope.get_event())
    return envelope


def trace_id_of(envelope):
    return envelope.get_event()["contexts"]["trace"]["trace_id"]


@pytest.mark.parametrize(
    ("sender", "worker", "strict", "continues"),
    [
        ("7", "7", True, True),
        (None, None, True, True),
        ("8", "7", True, False),
        (None, "7", True, False),
        (None, "7", False, True),
        ("7", None, False, True),
    ],
)
def test_a_job_continues_the_trace_unless_sentry_forbids_it(sender, worker, strict, continues):
    headers, trace_id = headers_from(sender)
    assert "baggage" not in [header.name for header in headers]
    assert (trace_id_of(failure_of(headers, worker, strict=strict)) == trace_id) == continues


@pytest.mark.parametrize(("baggage", "continues"), [(b"user=alice", False), (b"user=alice, sentry-org_id=7", True)])
def test_a_records_own_trace_keeps_its_own_organization(baggage, continues):
    own = [Header("sentry-trace", b"a" * 32 + b"-" + b"b" * 16), Header("baggage", baggage)]
    headers, _ = headers_from("7", own)
    assert (trace_id_of(failure_of(headers, "7")) == "a" * 32) == continues


def test_the_event_of_a_job_has_a_whole_sampling_context():
    headers, trace_id = headers_from("7")
    context = failure_of(headers, "7").headers["trace"]
    assert context.items() >= {"trace_id": trace_id, "public_key": "key", "org_id": "7", "release": "1"}.items()


def test_a_polling_loop_stays_unsampled_with_strict_continuation():
    with sentry_of("7"), unsampled():
        assert sentry_sdk.get_current_scope().get_active_propagation_context().parent_sampled is False
