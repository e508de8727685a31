"""A worker makes few requests for short jobs, because the requests are nearly their whole cost (Q7)."""

import threading

import pytest

from kraft_log import AsyncClient
from kraft_log.core.queues import job_locks, worker
from kraft_log.core.queues.acquire_size import AcquireSize
from tests.python.harness.both_clients import configure
from tests.python.harness.refusing_proxy import RefusingProxy
from tests.waiting import wait_until


async def test_a_worker_fills_all_slots_in_one_request_although_its_first_job_came_alone(
    kraft_cluster, topic, monkeypatch
):
    counts, note = [], AcquireSize.note

    def note_count(size, answer, jobs_count, lock_s):
        counts.append(jobs_count)
        note(size, answer, jobs_count, lock_s)

    async def do_nothing(job):
        pass

    monkeypatch.setattr(AcquireSize, "note", note_count)
    monkeypatch.setattr(worker, "RENEWAL_WAIT_S", 5)
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.send_many(topic, range(160))
        await kraft.work(topic, do_nothing, group=topic, concurrency=8, drain="ready")
    assert counts[0] == 1
    assert 8 in counts


@pytest.fixture
def patient_accepts(monkeypatch):
    """On a slow machine, an accept would otherwise leave in a request of its own."""
    monkeypatch.setattr(job_locks, "ACCEPT_WAIT_S", 60)


@pytest.mark.usefixtures("patient_accepts")
def test_a_default_worker_makes_one_request_for_each_job(connect, proxy, topic):
    kraft, stop, offsets = connect(proxy.address), threading.Event(), []
    kraft.send_many(topic, range(20))

    def handle(job):
        offsets.append(job.offset)
        if len(offsets) == 20:
            stop.set()

    assert kraft.work(topic, handle, group=topic, stop=stop).accepted == 20
    counts = [sum(route in request for request in proxy.requests) for route in (":acquire", ":acknowledge")]
    assert (len(set(offsets)), counts) == (20, [20, 2]), "only the first renewal and the last accept go alone"
    assert kraft.api.get_share_group(topic)["lag"] == 0


@pytest.mark.usefixtures("patient_accepts")
def test_a_default_worker_holds_only_the_job_that_runs(kraft_client, topic):
    kraft_client.send_many(topic, range(5))
    counts = []
    kraft_client.work(
        topic,
        lambda _: counts.append(kraft_client.api.get_share_group(topic)["acquired_count"]),
        group=topic,
        drain=True,
    )
    assert counts == [1] * 5


def test_a_lost_answer_with_a_renewed_job_costs_no_delivery(connect, proxy, topic):
    kraft, deliveries = connect(proxy.address), []
    configure(kraft, topic, share_record_lock_duration_ms=600_000)  # so the job returns only if it is given back
    kraft.send_many(topic, list("abc"))

    def handle(job):
        deliveries.append((job.text, job.delivery_count))
        if len(deliveries) == 1:
            proxy.losses.append("acquire")

    assert kraft.work(topic, handle, group=topic, drain=True).accepted == 3
    assert (sorted(deliveries), proxy.losses) == ([("a", 1), ("b", 1), ("c", 1)], [])


def test_a_job_is_accepted_while_the_requests_for_more_are_refused(connect, kraft_client, topic):
    proxy, stop = RefusingProxy(kraft_client._settings.servers[0].port), threading.Event()
    proxy.refuses = lambda *_: False
    kraft_client.send_many(topic, list("ab"))

    def refuse_acquires(route, _was_refused):
        if route.endswith(":acquire"):
            return True
        stop.set()
        return False

    def handle(_):
        wait_until(lambda: any(request.endswith(f"share-groups/{topic}") for request in proxy.requests))
        proxy.refuses = refuse_acquires

    try:
        assert connect(proxy.address).work(topic, handle, group=topic, stop=stop).accepted == 1
    finally:
        proxy.close()
    assert kraft_client.api.get_share_group(topic)["lag"] == 1
