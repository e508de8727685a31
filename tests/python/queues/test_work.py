"""A worker of either client turns the end of a handler into a verdict, and keeps the lock until then (Q7)."""

import asyncio
import itertools
import json
import shlex
import shutil
import subprocess
import sys
import threading
from datetime import timedelta
from functools import partial
from urllib.parse import quote, quote_plus

import pytest

from kraft_log import AsyncClient, Client, Refused, Reject, Retry, Unavailable
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.queues import job_locks
from kraft_log.core.queues.failure_texts import stored_reason, stored_traceback
from kraft_log.core.queues.handlers import ACCEPT
from kraft_log.core.queues.job_locks import HeldJob, JobLocks
from kraft_log.core.queues.worker import LoneJobWait
from kraft_log.core.requests.session import Session
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run
from tests.python.harness.both_clients import configure
from tests.waiting import wait_until


def test_returns_accept_and_exceptions_retry_or_reject(kraft, topic):
    configure(kraft, topic, share_delivery_count_limit=2, share_retry_delays_ms=0)
    kraft.send_many(topic, ["fine", "bad", "later", "broken", "exits"])
    deliveries = []

    def handle(job):
        deliveries.append((job.text, job.delivery_count))
        if job.text == "bad":
            raise Reject("no address")
        if job.text == "later" and job.delivery_count == 1:
            raise Retry(delay_s=0.05)
        if job.text == "broken":
            raise KeyError("to")
        if job.text == "exits":
            sys.exit(3)

    kraft.work(topic, handle, group=topic, concurrency=3, drain=True)
    twice = [(text, count) for text in ("later", "broken", "exits") for count in (1, 2)]
    assert sorted(deliveries) == sorted([("fine", 1), ("bad", 1), *twice])
    letters = kraft.api.list_share_group_dead_letters(topic)["letters"]
    assert {row["job_offset"]: row["reason"] for row in letters} == {
        1: "no address",
        3: "KeyError: 'to'",
        4: "SystemExit: 3",
    }


def test_as_many_jobs_run_together_as_concurrency_says(kraft, topic):
    kraft.send_many(topic, range(12))
    together, running, peaks = threading.Barrier(4, timeout=30), set(), []

    def handle(job):
        running.add(job.offset)
        together.wait()
        peaks.append(len(running))
        running.remove(job.offset)

    kraft.work(topic, handle, group=topic, concurrency=4, drain=True)
    assert (len(peaks), max(peaks)) == (12, 4)


@pytest.mark.sampled(1)
def test_a_job_outlasts_its_lock_and_a_lost_verdict_is_sent_again(connect, proxy, topic):
    kraft, deliveries, stop = connect(proxy.address), [], threading.Event()
    configure(kraft, topic, share_record_lock_duration_ms=1_000)
    kraft.send(topic, "slow")

    def handle(job):
        deliveries.append(job)
        wait_until(lambda: sum("acknowledge" in request for request in proxy.requests) >= 5)
        proxy.losses += ["acknowledge"] * 3
        stop.set()

    kraft.work(topic, handle, group=topic, stop=stop)
    assert ([job.has_lock for job in deliveries], proxy.losses) == ([True], [])
    assert [row["lag"] for row in kraft.api.get_share_group(topic)["partitions"]] == [0]


def test_a_lost_answer_with_a_job_does_not_use_up_its_only_delivery(connect, proxy, topic):
    kraft, jobs = connect(proxy.address), []
    configure(kraft, topic, share_record_lock_duration_ms=1_000, share_delivery_count_limit=1)
    kraft.send(topic, "x")
    proxy.losses.append("acquire")
    kraft.work(topic, jobs.append, group=topic, drain=True)
    assert ([job.delivery_count for job in jobs], proxy.losses) == ([1], [])


def test_the_error_page_of_a_proxy_confirms_no_lock(kraft_client, topic, monkeypatch):
    async def answer_as_proxy(*_):
        return Answer(502, {"content-type": "text/html"}, b"<html>")

    def handle(job):
        stop.set()
        with monkeypatch.context() as patch:
            patch.setattr(job_locks, "SLOW_ANSWER_S", 0.1)
            patch.setattr(BlockingRuntime, "exchange", answer_as_proxy)
            wait_until(lambda: not job.has_lock)
        lost.append(job.text)

    stop, lost = threading.Event(), []
    configure(kraft_client, topic, share_record_lock_duration_ms=1_000)
    kraft_client.send(topic, "x")
    kraft_client.work(topic, handle, group=topic, stop=stop)
    assert lost == ["x"]


def test_a_steady_supply_of_jobs_does_not_starve_a_job_that_must_run_alone():
    """A new job of 60 s could start every second."""
    wait, jobs, now_s = LoneJobWait(), [HeldJob(None, "", 30, started_s=0)], 0
    while jobs and now_s < 200:
        now_s += 1
        if now_s >= jobs[0].started_s + 60:
            jobs.pop(0).verdict = ACCEPT
        if jobs and now_s >= wait.due_s:
            wait.on_answer([*jobs], 1, 1, now_s, is_withheld=True)
            jobs.append(HeldJob(None, "", 30, started_s=now_s))
    assert jobs == []


def test_a_handler_learns_that_its_lock_is_lost(kraft, kraft_cluster, caplog):
    topic, jobs = kraft_cluster.create_topic(), []
    configure(kraft, topic, share_record_lock_duration_ms=2_000)
    kraft.send(topic, "x")

    def handle(job):
        jobs.append(job)
        kraft.api.delete_topic(topic)
        wait_until(lambda: not job.has_lock)

    with pytest.raises(Refused, match="does not exist"):
        kraft.work(topic, handle, group=topic)
    assert [job.has_lock for job in jobs] == [False]
    assert "has lost its lock" in caplog.text


def test_a_blocking_client_never_accepts_a_job_whose_coroutine_has_not_run(kraft_client, topic):
    async def handle(job):
        pass

    kraft_client.send(topic, "x")
    for handler in (handle, lambda job: handle(job)):  # noqa: PLW0108 - it hides that the handler is async
        with pytest.raises(TypeError, match="use AsyncClient"):
            kraft_client.work(topic, handler, group=topic, drain=True)
    assert [row["lag"] for row in kraft_client.api.get_share_group(topic)["partitions"]] == [1]


def test_a_handler_that_returns_a_generator_stops_the_worker_and_accepts_nothing(kraft_cluster, kraft_client, topic):
    def lazy(job):
        yield

    async def awaited(job):
        return lazy(job)

    async def work_async():
        async with AsyncClient(kraft_cluster.http_servers) as kraft:
            await kraft.work(topic, awaited, group=topic, drain=True)

    kraft_client.send(topic, "x")
    with pytest.raises(TypeError, match="must not yield"):
        kraft_client.work(topic, lambda job: lazy(job), group=topic, drain=True)  # noqa: PLW0108 - as a decorator
    with pytest.raises(TypeError, match="must not yield"):
        asyncio.run(work_async())
    assert [row["lag"] for row in kraft_client.api.get_share_group(topic)["partitions"]] == [1]


def test_a_thread_learns_of_its_time_limit_and_fails_although_it_returns(kraft_client, topic):
    configure(kraft_client, topic, share_delivery_count_limit=1)
    kraft_client.send(topic, "x")
    kraft_client.work(topic, lambda job: wait_until(lambda: job.is_overdue), group=topic, drain=True, time_limit_s=0.1)
    (letter,) = kraft_client.api.list_share_group_dead_letters(topic)["letters"]
    assert letter["reason"] == "it ran longer than the time limit of 0.1 s"


def test_a_job_that_arrives_after_the_stop_loses_no_delivery(kraft_client, topic, monkeypatch):
    add, stop, jobs = JobLocks.add, threading.Event(), []
    monkeypatch.setattr(JobLocks, "add", lambda locks, new: (new and stop.set(), add(locks, new)))
    kraft_client.send(topic, "x")
    kraft_client.work(topic, jobs.append, group=topic, stop=stop)
    jobs = [job.delivery_count for job in jobs]
    waiting = kraft_client.api.acquire_share_group_records(topic, {"topics": [topic]})["records"]
    assert (jobs, [job["delivery_count"] for job in waiting]) == ([], [1])


def test_a_partition_that_does_not_answer_holds_up_no_job_of_another(kraft_client, kraft_cluster, monkeypatch):
    topics, ask, done = [kraft_cluster.create_topic(), kraft_cluster.create_topic()], Session.request, []
    receipts, add, is_back, stop = [], JobLocks.add, threading.Event(), threading.Event()

    def note_receipts(locks, jobs):
        if stuck := [held.receipt.encode() for held in jobs if held.job.text == "stuck"]:
            receipts.extend(stuck)
            # Only now, because an acquire that accepts one of these would also confirm the stuck job's lock.
            kraft_client.send_many(topics[1], list("abcde"))
        add(locks, jobs)

    async def ask_with_a_silent_leader(session, call, *more, **options):
        if not is_back.is_set() and any(receipt in (call.body or b"") for receipt in receipts):
            raise Unavailable("timed out")
        return await ask(session, call, *more, **options)

    def handle(job):
        done.append(job.text)
        if len(done) >= 5:
            (stop if is_back.is_set() else is_back).set()

    monkeypatch.setattr(JobLocks, "add", note_receipts)
    monkeypatch.setattr(Session, "request", ask_with_a_silent_leader)
    kraft_client.send(topics[0], "stuck")
    kraft_client.work(topics, handle, group=topics[0], concurrency=2, stop=stop)
    assert [*sorted(done[:5]), *done[5:]] == [*"abcde", "stuck"]


def exported_by(shell, text):
    """What a shell prints of a variable when it lists its environment."""
    if shutil.which(shell) is None:
        pytest.skip(f"there is no {shell}")
    listed = subprocess.run([shell, "-c", "export -p"], env={"A": text}, capture_output=True, text=True, check=True)
    return listed.stdout.partition(" A=")[2].splitlines()[0]


@pytest.mark.parametrize(
    "show",
    [
        *(str, repr, ascii, json.dumps, str.encode, shlex.quote, quote, quote_plus, partial(quote, safe="")),
        *(partial(exported_by, shell) for shell in ("/bin/sh", "/bin/bash")),
    ],
)
def test_a_reason_has_no_part_of_the_workers_password_or_tokens(show):
    password, tokens = 'sesame\'s \\ "key"/$', iter(["sesame-old", "sesame-new"])
    with_password = Client("a", user="u", password=password)._settings
    with_tokens = Client("a", token=lambda: next(tokens))._settings
    for settings, secrets in (
        (with_password, [password, run(with_password.authorization(None))]),
        (with_tokens, [run(with_tokens.authorization(None)), run(with_tokens.authorization(None))]),
    ):
        for secret, position in itertools.product(secrets, (0, 485)):
            reason = stored_reason(f"{'.' * position}{show(secret)}", settings.secrets())
            assert "***" in reason, reason
            assert "ses" not in reason, reason
            assert "dTpz" not in reason, reason


async def test_a_cancelled_worker_gives_its_jobs_back_at_once(kraft_cluster, topic):
    has_begun, deliveries = asyncio.Event(), []

    async def handle(job):
        deliveries.append(job.delivery_count)
        if not has_begun.is_set():
            has_begun.set()
            await asyncio.Event().wait()

    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.send(topic, "x")
        worker = asyncio.create_task(kraft.work(topic, handle, group=topic))
        await has_begun.wait()
        worker.cancel()
        with pytest.raises(asyncio.CancelledError):
            await worker
        await asyncio.wait_for(kraft.work(topic, handle, group=topic, drain=True), 20)  # a lock lasts 30 s
    assert deliveries == [1, 1]


def test_an_idle_worker_keeps_its_threads_until_it_ends(kraft_client, topic, monkeypatch):
    """A thread that ends leaves its database connection open, and its successor opens another."""
    monkeypatch.setattr("kraft_log.core.runtimes.blocking_runtime.IDLE_THREAD_S", 0)
    kraft_client.send_many(topic, range(12))
    together, threads = threading.Barrier(2, timeout=30), set()

    def handle(_):
        threads.add(threading.current_thread())
        together.wait()

    kraft_client.work(topic, handle, group=topic, concurrency=2, drain=True)
    assert len(threads) == 2
    wait_until(lambda: not any(thread.is_alive() for thread in threads), "the worker's threads have ended")


def test_a_job_waits_for_the_thread_that_has_just_freed_its_slot():
    runtime, threads, may_end = BlockingRuntime().for_jobs(1), [], threading.Event()

    async def job():
        threads.append(threading.current_thread())
        may_end.wait(30)

    runtime.spawn(job())
    runtime.spawn(job())
    may_end.set()
    wait_until(lambda: len(threads) == 2)
    run(runtime.close())
    assert threads[0] is threads[1]


def test_each_argument_in_seconds_takes_a_timedelta(connect, kraft_cluster, topic):
    minute, moment = timedelta(minutes=1), timedelta(milliseconds=1)
    kraft = connect(kraft_cluster.http_servers, timeout_s=minute)
    kraft.send_many(topic, ["a", "b"])
    assert kraft.api.using(timeout_s=minute, attempt_s=minute).get_topic(topic)
    with kraft.consume(topic, group=f"{topic}-readers", rebalance_timeout_s=minute) as records:
        assert records.poll(minute).text == "a"
        assert [record.text for record in next(records.batches(wait_s=moment))] == ["b"]
    stop = threading.Event()

    def handle(_):
        stop.set()
        raise Retry(delay_s=timedelta(hours=1))

    kraft.work(topic, handle, group=topic, stop=stop, time_limit_s=minute)
    (job,) = kraft.api.list_share_group_jobs(topic, state="delayed")["jobs"]
    assert 3_500_000 < job["next_try_ms"] <= 3_600_000
    with pytest.raises(ValueError, match="from 0 to 43200"):
        Retry(delay_s=timedelta(days=1))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("copies_record", [True, False])
def test_a_traceback_is_sent_only_for_a_dead_letter_that_takes_it(connect, proxy, topic, copies_record):
    kraft, settings = connect(proxy.address), {"errors_deadletterqueue_copy_record_enable": str(copies_record).lower()}
    configure(kraft, topic, share_delivery_count_limit=2, share_retry_delays_ms=0, **settings)
    kraft.send_many(topic, ["bad", "broken"])

    def send_mail(job):
        local_variable = f"private {job.text}"
        raise Reject("no address") if local_variable.endswith("bad") else KeyError("to")

    kraft.work(topic, send_mail, group=topic, drain=True)
    assert proxy.sent.count(b'"traceback"') == 2 * copies_record
    if copies_record:
        bad, broken = (letter["traceback"] for letter in kraft.api.list_share_group_dead_letters(topic)["letters"])
        assert bad.endswith("Reject: no address\n")
        assert broken.endswith("KeyError: 'to'\n")
        assert "in send_mail" in broken
        assert "private broken" not in broken


def test_a_traceback_is_masked_before_it_is_shortened_to_its_end():
    text = "é" * 20 + "open-sesame" + "é" * 3
    shortened = [stored_traceback(text, ["open-sesame"], size) for size in (0, 5, 8, 12)]
    assert shortened == [None, "éé", "**ééé", "é***ééé"]
