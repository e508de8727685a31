"""What a proxy answers by itself is never taken for a node's word (P1). The answers and the clock are scripted."""

import inspect
import ssl
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kraft_log import Client, OutcomeUnknown, Refused, ScheduledMessage, Unavailable
from kraft_log.core.protocol.calls import MSGPACK, Answer, Call
from kraft_log.core.queues.job_locks import HeldJob, JobLocks
from kraft_log.core.requests.session import CALLS, Session
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run
from kraft_log.core.runtimes.runtime import no_answer

READ = Call("GET", "/")
WRITE = Call("POST", "/", b"content", is_write=True, is_repeatable=False)
IDEMPOTENT = WRITE._replace(is_repeatable=True)
DONE = Answer(200, {"content-type": "application/json"}, b"{}")
FROZEN = TimeoutError()
UNTRUSTED = ssl.SSLCertVerificationError()
UNTRUSTED.verify_message = "self-signed certificate"


def page(status, body=b"<html>", **headers):
    return Answer(status, {"content-type": "text/html; charset=utf-8", **headers}, body)


class Balancer(BlockingRuntime):
    """Gives its answers in turn, and the last one for ever."""

    def __init__(self):
        super().__init__()
        self.now_s, self.answers, self.limits_s = 0.0, [], []
        settings = Client("http://127.0.0.1:1", user="alice", password="sesame")._settings
        settings.finds_nodes = False
        self.session = Session(settings, self)

    def request(self, call, *answers, **options):
        self.answers, self.limits_s = list(answers), []
        return run(self.session.request(call, **options))

    async def exchange(self, attempt):
        self.limits_s.append(attempt.answer_s)
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, OSError):
            self.now_s += attempt.answer_s if answer is FROZEN else 0
            raise no_answer(attempt.server, answer, is_sent=True)
        return answer

    async def sleep(self, seconds):
        self.now_s += seconds


@pytest.fixture
def balancer(monkeypatch):
    balancer = Balancer()
    monkeypatch.setattr("kraft_log._clock.time", SimpleNamespace(monotonic=lambda: balancer.now_s))
    return balancer


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    "failure",
    [*map(page, (500, 502, 503, 504, 520)), page(503, b'{"message": "no upstream"}'), page(503, b'{"error_code": 7}')],
)
def test_a_proxys_failure_is_a_lost_answer(balancer, failure):
    for call in (READ, IDEMPOTENT):
        assert balancer.request(call, *[failure] * 7, DONE) is DONE
    with pytest.raises(OutcomeUnknown, match=f"may have carried out: a proxy responded with {failure.status}"):
        balancer.request(WRITE, failure, DONE)
    with pytest.raises(OutcomeUnknown):
        balancer.request(IDEMPOTENT, failure, Answer(503, {}, b'{"error_code": 50003, "message": "starting"}'))
    with pytest.raises(Unavailable):
        balancer.request(READ, failure)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("failure", [page(404), page(404, b'{"message": "no route"}'), UNTRUSTED])
def test_a_proxy_may_restart_once_its_address_has_worked(balancer, failure):
    with pytest.raises(Refused) as at_first:
        balancer.request(READ, failure, DONE)
    assert balancer.now_s == 0
    balancer.request(READ, DONE)
    for call in (READ, IDEMPOTENT):
        assert balancer.request(call, *[failure] * 200, DONE) is DONE
    with pytest.raises(Unavailable):  # consumers and workers retry after this error
        balancer.request(READ, failure, patient=False, timeout_s=1)
    balancer.request(READ, DONE)
    began_s = balancer.now_s
    with pytest.raises(Refused) as at_last:
        balancer.request(READ, failure)
    assert (str(at_last.value), at_last.value.status) == (str(at_first.value), at_first.value.status)
    assert 29 < balancer.now_s - began_s <= 30


def test_a_write_is_in_doubt_after_a_proxys_404_and_unsent_after_an_untrusted_certificate(balancer):
    balancer.request(READ, DONE)
    assert balancer.request(WRITE, UNTRUSTED, DONE) is DONE
    for call, answers in ((WRITE, [page(404), DONE]), (IDEMPOTENT, [page(404)])):
        with pytest.raises(OutcomeUnknown, match="404"):
            balancer.request(call, *answers)
    with pytest.raises(Refused, match="no such topic"):
        balancer.request(READ, Answer(404, {}, b'{"error_code": 40401, "message": "no such topic"}'), DONE)


def test_one_address_is_asked_again_with_a_growing_limit(balancer):
    balancer.request(READ, FROZEN, FROZEN, FROZEN, DONE, timeout_s=100)
    assert balancer.limits_s == [5, 10, 20, 40]
    assert balancer.request(IDEMPOTENT, FROZEN, DONE) is DONE


def test_an_address_that_has_only_ever_hung_up_fails_at_once(balancer):
    with pytest.raises(Unavailable):
        balancer.request(READ, ConnectionResetError())
    assert balancer.now_s == 0


@pytest.mark.parametrize(
    ("call", "answer", "kind", "words"),
    [
        (READ, page(200, b"<title>Sign\x1b\n in</title>"), Refused, '200 OK with text/html ("Sign in"), which is not'),
        (READ._replace(accept=MSGPACK), page(200), Refused, "200 OK with text/html"),
        (WRITE, Answer(200, {}, b""), OutcomeUnknown, "200 OK with no content type"),
        (WRITE, page(302, location="https://a:sesame@sso/in?state=sesame"), Refused, "redirect to https://sso/in, "),
        (WRITE, page(413), Refused, "a request of 7 bytes is above its limit"),
        (READ, page(403, b'{"message": "no key"}'), Refused, '403 Forbidden ("no key")'),
    ],
)
def test_the_error_for_a_page_says_what_came(balancer, call, answer, kind, words):
    with pytest.raises(kind) as failure:
        balancer.request(call, answer)
    assert words in str(failure.value)


@pytest.mark.parametrize("status", [200, 429, 502, 503])
def test_no_page_confirms_a_lock(balancer, status):
    locks = JobLocks(balancer.session, "group", start_jobs=print, on_failure=print)
    job = SimpleNamespace(topic="t", partition=0, offset=0, delivery_count=1, has_lock=True)
    balancer.answers, balancer.now_s = [page(status)], 60
    run(locks._acknowledge([HeldJob(job, "receipt", lock_s=3)]))
    assert not job.has_lock


def test_a_running_job_is_interrupted_when_its_lock_is_lost(balancer):
    locks, interrupt = JobLocks(balancer.session, "group", start_jobs=print, on_failure=print), Mock()
    job = SimpleNamespace(topic="t", partition=0, offset=0, delivery_count=1, has_lock=True)
    balancer.answers, balancer.now_s = [page(502)], 60
    run(locks._acknowledge([HeldJob(job, "receipt", lock_s=3, started_s=0, interrupt=interrupt)]))
    interrupt.assert_called_once()


def test_the_json_of_another_program_is_refused_at_every_call(balancer):
    balancer.session._settings.finds_nodes = True
    for _ in range(2):
        with pytest.raises(Refused, match="not a Kraft response"):
            balancer.request(WRITE, DONE)


def test_the_log_shows_each_attempt_and_no_content(balancer, caplog):
    caplog.set_level("DEBUG", "kraft_log")
    refusal = Answer(503, {}, b'{"error_code": 50003, "message": "about the content"}')
    call = IDEMPOTENT._replace(target="/t?key=content")
    balancer.request(call, page(502, b"<title>sesame"), FROZEN, refusal, DONE)
    assert [f"{record.levelname} {record.message}" for record in caplog.records] == [
        "DEBUG POST 127.0.0.1:1/t -> 502 after 0 ms",
        "INFO 127.0.0.1:1 does not respond: a proxy responded with 502",
        "DEBUG POST 127.0.0.1:1/t -> timed out after 15000 ms",
        "DEBUG POST 127.0.0.1:1/t -> 503 with error_code 50003 after 0 ms",
        "INFO 127.0.0.1:1 responds again after 15.1 s",
        "DEBUG POST 127.0.0.1:1/t -> 200 after 0 ms",
    ]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("body", [b'{"ok": true}', b'[{"ok": true}]', b"null", b'"ok"', b'{"kind":"%3000d"}' % 1])
def test_no_route_takes_the_json_of_another_program(balancer, body):
    for name in (name for name in dir(CALLS) if not name.startswith("_")):
        method = getattr(CALLS, name)
        needed = [one.name for one in inspect.signature(method).parameters.values() if one.default is one.empty]
        call = method(**{one: {} if one == "body" else "x" for one in needed})
        with pytest.raises(OutcomeUnknown if call.is_write else Refused, match="200 OK with application/json"):
            pytest.fail(f"{name}: {balancer.request(call, DONE._replace(body=body))}")


def test_a_node_that_is_not_ready_is_no_proxy(balancer):
    with pytest.raises(Unavailable, match="not ready: it starts") as failure:
        balancer.request(READ, Answer(503, {}, b'{"ready": false, "reasons": ["it starts"]}'), retry=False)
    assert failure.value.status == 503


def test_a_read_with_a_long_attempt_outlasts_a_frozen_node(balancer):
    assert balancer.request(READ, FROZEN, DONE, attempt_s=30) is DONE


@pytest.mark.parametrize("body", [b'{"data": null}', b'{"data": []}', b'{"data": [{"id": 1}]}'])
def test_other_data_is_no_receipt_of_a_schedule(monkeypatch, body):
    async def exchange(*_):
        return DONE._replace(body=body)

    monkeypatch.setattr(BlockingRuntime, "exchange", exchange)
    monkeypatch.setattr(Client, "_finds_nodes", False)
    with Client("127.0.0.1:1") as kraft, pytest.raises(OutcomeUnknown, match="lacks the schedules' receipts"):
        kraft.schedule_many("t", [ScheduledMessage("a", delay_s=1)])
