"""A worker of either client turns the end of a handler into a verdict, and keeps the lock until then."""

import asyncio
import sys
import threading

import pytest

from kraft_log import AsyncClient, Refused, Reject, Retry
from tests.waiting import wait_until


def configure(kraft, group, **settings):
    changes = [{"name": key.replace("_", "."), "value": str(value)} for key, value in settings.items()]
    kraft.api.update_group_config_batch(group, {"data": changes})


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
    assert sorted([("fine", 1), ("bad", 1), *twice]) == sorted(deliveries)
    letters = kraft.api.list_share_group_dead_letters(topic)["letters"]
    assert {1: "no address", 3: "KeyError: 'to'", 4: "SystemExit: 3"} == {
        row["job_offset"]: row["reason"] for row in letters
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
    assert (12, 4) == (len(peaks), max(peaks))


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
    assert ([True], []) == ([job.has_lock for job in deliveries], proxy.losses)
    assert [0] == [row["lag"] for row in kraft.api.get_share_group(topic)["partitions"]]


def test_a_handler_learns_that_its_lock_is_lost(kraft, kraft_cluster, caplog):
    topic, jobs = kraft_cluster.create_topic(), []
    kraft.send(topic, "x")

    def handle(job):
        jobs.append(job)
        kraft.api.delete_topic(topic)
        wait_until(lambda: not job.has_lock)

    with pytest.raises(Refused, match="does not exist"):
        kraft.work(topic, handle, group=topic)
    assert ([False], True) == ([job.has_lock for job in jobs], "has lost its lock" in caplog.text)


def test_a_blocking_client_never_accepts_a_job_whose_coroutine_has_not_run(kraft_client, topic):
    async def handle(job):
        pass

    kraft_client.send(topic, "x")
    for handler in (handle, lambda job: handle(job)):  # noqa: PLW0108 - it hides that the handler is async
        with pytest.raises(TypeError, match="use AsyncClient"):
            kraft_client.work(topic, handler, group=topic, drain=True)
    assert [1] == [row["lag"] for row in kraft_client.api.get_share_group(topic)["partitions"]]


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
    assert [1, 2] == deliveries
