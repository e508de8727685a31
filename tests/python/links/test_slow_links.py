"""A transfer that moves is not given up (P6), a silent one is, and transfers adapt their size to the link."""

import asyncio
import json
import math
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from kraft_log import AsyncClient, Client, OutcomeUnknown, Unavailable
from kraft_log._clock import monotonic_with_sleep
from kraft_log.core.links.sizes import TransferSize
from kraft_log.core.producing.write_plan import RUN_BYTES
from kraft_log.core.protocol.calls import Answer, Call
from kraft_log.core.protocol.retries import Attempts, NoAnswerError
from kraft_log.core.queues.acquire_size import AcquireSize
from kraft_log.core.requests.requester import Requester
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.runtime import Attempt
from kraft_log.core.runtimes.transfer import Transfer
from tests.python.harness.both_clients import take
from tests.python.harness.refusing_proxy import MESSAGE
from tests.slow_network.slow_proxy import SlowProxy
from tests.waiting import wait_until

VALUE = b"x" * 300_000
SILENCE_S = 1.0
SLOW_BYTES_PER_S = len(VALUE) / (2 * SILENCE_S)


@pytest.fixture
def link(kraft_cluster):
    with SlowProxy(int(kraft_cluster.http_url.rpartition(":")[2])) as proxy:
        yield proxy


@pytest.fixture
def short_attempts(monkeypatch):
    for name in ("protocol.retries.READ_ATTEMPT_S", "protocol.retries.CONNECT_S", "requests.session.WRITE_ATTEMPT_S"):
        monkeypatch.setattr(f"kraft_log.core.{name}", SILENCE_S)


@pytest.fixture
def slow_downloads(monkeypatch):
    """Let each response seem to have arrived at 50 kB/s, and return the list of the sizes of those with records."""
    send, sizes = Requester._send, []

    async def send_slowly(requester, attempt):
        answer = await send(requester, attempt)
        if len(answer.body) > 10_000:
            sizes.append(len(answer.body))
        return answer._replace(download_s=len(answer.body) / 50_000)

    monkeypatch.setattr(Requester, "_send", send_slowly)
    return sizes


def timed_out():
    silence = NoAnswerError("a", "timed out", is_sent=True)
    silence.has_timed_out = True
    return silence


# ---- through a slow proxy


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("short_attempts")
def test_an_upload_outlasts_the_limit_of_its_attempt(connect, link, topic):
    link.bytes_per_s = SLOW_BYTES_PER_S
    assert connect(link.servers).send(topic, VALUE).offset == 0
    assert link.passed_bytes < 1.2 * len(VALUE)


@pytest.mark.ci
@pytest.mark.usefixtures("short_attempts")
def test_a_download_outlasts_the_timeout_also_if_it_was_asked_ahead(connect, link, kraft_client, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_BYTES", 1)
    monkeypatch.setattr("kraft_log.core.consuming.pager.FAR_PAGE_BYTES_MAX", 1)
    kraft_client.send_many(topic, ["first", VALUE, VALUE])
    link.bytes_per_s = SLOW_BYTES_PER_S
    assert len(list(connect(link.servers, timeout_s=1.8 * SILENCE_S).read(topic))) == 3
    assert link.passed_bytes < 2.2 * len(VALUE)


@pytest.mark.ci
def test_the_timeout_ends_a_moving_write_and_the_error_names_the_rate(connect, link, topic):
    kraft = connect(link.servers, timeout_s=3)
    link.bytes_per_s = 50_000
    with pytest.raises(OutcomeUnknown, match="of a request of 300 kB") as failure:
        kraft.send(topic, VALUE)
    sent_kb = int(re.search(r"after sending (\d+) kB in [\d.]+ s \(\d+ kB/s\)", str(failure.value))[1])
    assert sent_kb == pytest.approx(link.passed_bytes / 1000, abs=60)


@pytest.mark.ci
@pytest.mark.usefixtures("short_attempts")
def test_a_transfer_that_stalls_halfway_is_retried(connect, link, topic):
    kraft = connect(link.servers)
    link.stalls_at_bytes = len(VALUE) / 2
    kraft.send(topic, VALUE)
    link.stalls_at_bytes = link.passed_bytes + len(VALUE) / 2
    assert [record.value for record in kraft.read(topic)] == [VALUE]
    assert link.stalls_at_bytes == math.inf


@pytest.mark.ci
def test_a_run_that_has_grown_survives_a_link_that_slows_down(connect, link, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.requests.requester._LOOPBACK_PREFIXES", ())
    monkeypatch.setattr("kraft_log.core.requests.requester.FAR_S", 0)
    monkeypatch.setattr("kraft_log.core.producing.bulk_send.REQUEST_BYTES_MAX", 50_000)
    monkeypatch.setattr("kraft_log.core.producing.write_plan.RUN_BYTES_MAX", 8 * RUN_BYTES)

    def messages():
        yield from [bytes(10_000)] * 150
        link.bytes_per_s = 110_000  # a grown run now takes longer than the timeout
        yield from [bytes(10_000)] * 40

    assert connect(link.servers, timeout_s=3).send_many(topic, messages()) == 190


def assert_upload_stops(link):
    """The link becomes fast, and still gets no more than its own small buffer has held."""
    passed_bytes, link.bytes_per_s = link.passed_bytes, math.inf
    wait_until(lambda: not link.uploading, "the client's connections have ended")
    assert link.passed_bytes < min(passed_bytes + 50_000, len(VALUE))


@pytest.mark.ci
def test_a_write_that_has_timed_out_sends_nothing_more(connect, link, topic):
    kraft = connect(link.servers, timeout_s=2)
    link.bytes_per_s = 30_000
    with pytest.raises(OutcomeUnknown):
        kraft.send(topic, VALUE)
    assert_upload_stops(link)


@pytest.mark.ci
async def test_a_cancelled_send_many_stops_and_the_client_stays_usable(link, topic):
    link.bytes_per_s = 30_000
    async with AsyncClient(link.servers) as kraft:
        sending = asyncio.create_task(kraft.send_many(topic, [VALUE]))
        await asyncio.to_thread(wait_until, lambda: link.passed_bytes > 15_000, "the upload has begun")
        sending.cancel()
        assert (await kraft.send(topic, "next")).offset == 0
    await asyncio.to_thread(assert_upload_stops, link)


@pytest.mark.ci
def test_ctrl_c_stops_the_upload_of_send_many(link, topic, request):
    def interrupt():
        wait_until(lambda: link.passed_bytes > 15_000, "the upload has begun")
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, earlier))
    link.bytes_per_s = 30_000
    threading.Thread(target=interrupt).start()
    with pytest.raises(KeyboardInterrupt), Client(link.servers) as kraft:
        kraft.send_many(topic, [VALUE])
    assert_upload_stops(link)


@pytest.mark.ci
def test_a_send_times_out_while_a_grown_run_is_still_moving(connect, link, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.producing.bulk_send.REQUEST_BYTES_MAX", 10_000)
    kraft, link.bytes_per_s = connect(link.servers, timeout_s=2), 60_000
    with ThreadPoolExecutor() as threads:
        bulk = threads.submit(kraft.send_many, topic, [VALUE * 2])
        wait_until(lambda: link.passed_bytes > 15_000, "the upload has begun")
        with pytest.raises(Unavailable, match="behind earlier records"):
            kraft.send(topic, "late")
        assert link.passed_bytes < 2 * len(VALUE)
        link.bytes_per_s = math.inf
    bulk_count = bulk.result()
    assert kraft.send(topic, "next").offset == bulk_count


def test_connections_are_kept_but_not_over_a_sleep(connect, link, topic, monkeypatch):
    kraft = connect(link.servers)
    for _ in range(2):
        kraft.api.get_topic(topic)
    assert link.connections_count == 1
    link.forget_connections()
    for module in ("blocking_runtime", "async_runtime"):
        monkeypatch.setattr(
            f"kraft_log.core.runtimes.{module}.monotonic_with_sleep", lambda: monotonic_with_sleep() + 61
        )
    kraft.create_topic(f"{topic}-after-sleep")  # it is never retried


# ---- sizes


def test_a_consumer_asks_for_less_after_a_slow_response(kraft, topic, slow_downloads):
    kraft.send_many(topic, [b"x" * 20_000] * 30)
    with kraft.consume(topic, group=topic) as records:
        assert [record.offset for record in take(records, 30)] == list(range(30))
    assert slow_downloads[0] < 300_000
    assert max(slow_downloads[1:]) < 110_000


def test_a_worker_asks_for_no_more_jobs_than_the_link_carries_in_time(kraft, topic, slow_downloads):
    kraft.send_many(topic, [b"x" * 120_000] * 4)
    assert kraft.work(topic, lambda _: None, group=topic, concurrency=8, drain=True).accepted == 4
    assert len(slow_downloads) == 4


def test_a_worker_names_the_link_if_one_job_outlasts_its_lock(caplog):
    size = AcquireSize()
    size.note(Answer(200, {}, bytes(500), 0.0), 1, 30)
    assert size.jobs_max > 500
    size.note(Answer(200, {}, bytes(400_000), 40.0), 1, 30)
    assert size.jobs_max == 1
    assert "400 kB in 40.0 s (10 kB/s); raise share.record.lock.duration.ms" in caplog.text


def test_a_size_grows_in_steps_and_falls_only_after_a_slow_transfer():
    size, sizes = TransferSize(least=10, first=100, most=1_000), []
    for size_bytes, seconds in ((100, 0), (1, 0.1), (400, 1), (800, 0.1), (1_000, 20), (100, 600)):
        size.note(size_bytes, seconds)
        sizes.append(size.bytes)
    assert sizes == [400, 400, 800, 1_000, 100, 10]


# ---- the rules


@pytest.mark.parametrize("unsent_bytes", [0, 100_000])
def test_a_frozen_node_gets_no_extra_time_for_what_its_kernel_has_taken(monkeypatch, unsent_bytes):
    now_s = 0.0
    monkeypatch.setattr("kraft_log.core.runtimes.transfer.monotonic", lambda: now_s)
    transfer = Transfer(Attempt(None, None, Call("POST", "/", VALUE), {}, 5, 10), 10)
    now_s += transfer.interval_s
    while now_s < 10:
        now_s += transfer.check(unsent_bytes, 0)
    assert now_s == 10
    with pytest.raises(TimeoutError):
        transfer.check(unsent_bytes, 0)


def test_the_timeout_limits_a_moving_write_but_no_call_that_fetches_records():
    calls = (
        CALLS.consume_records("t", 0, {}),
        CALLS.acquire_share_group_records("g", {}),
        CALLS.poll_consumer_instance("g", "i"),
        CALLS.produce_record_to_partition("t", 0, {}),
    )
    limits_s = [Attempts(call, {}, servers_count=1, timeout_s=30, now_s=0).total_s(0) for call in calls]
    assert limits_s == [math.inf, math.inf, math.inf, 30]


def test_a_read_that_was_frozen_keeps_the_rest_of_its_timeout():
    attempts = Attempts(Call("GET", "/"), {}, servers_count=1, timeout_s=30, now_s=0)
    attempts.on_silence(timed_out(), 130)
    electing = Answer(503, {}, b'{"error_code": 50003, "message": "no leader"}')
    for now_s in range(131, 155):
        attempts.on_refusal(electing, now_s)
    with pytest.raises(Unavailable, match="no leader"):
        attempts.on_refusal(electing, 155)


def test_a_read_whose_downloads_always_stall_still_ends():
    attempts = Attempts(Call("GET", "/"), {}, servers_count=1, timeout_s=30, now_s=0)
    for now_s in (100, 200):
        attempts.on_silence(timed_out(), now_s)
    with pytest.raises(Unavailable):
        attempts.on_silence(timed_out(), 300)


def test_a_batch_of_a_grown_run_is_retried_within_its_extra_time():
    write, options = Call("POST", "/", is_write=True), {"attempt_s": 10, "_extra_moving_s": 60}
    attempts = Attempts(write, options, servers_count=1, timeout_s=30, now_s=0)
    attempts.on_silence(timed_out(), 45)
    assert attempts.total_s(45) == 45
    with pytest.raises(OutcomeUnknown):
        attempts.on_silence(timed_out(), 90)


def test_a_write_that_was_frozen_has_used_up_its_timeout():
    attempts = Attempts(Call("POST", "/", is_write=True), {}, servers_count=1, timeout_s=30, now_s=0)
    with pytest.raises(OutcomeUnknown):
        attempts.on_silence(timed_out(), 130)


def test_an_unknown_outcome_does_not_quote_that_a_retry_has_changed_nothing():
    attempts = Attempts(Call("POST", "/", is_write=True), {}, servers_count=1, timeout_s=30, now_s=0)
    attempts.on_silence(timed_out(), 10)
    refusal = json.dumps(
        {"error_code": 429, "message": MESSAGE, "outcome": "not_written", "cause": "overloaded"}
    ).encode()
    with pytest.raises(OutcomeUnknown, match=r"may have been carried out.*this node is overloaded$") as failure:
        attempts.on_refusal(Answer(429, {}, refusal), 30)
    assert failure.value.details["outcome"] == "unknown"
