"""One acquire accepts the last job and renews the next, and a lost response still costs no delivery (Q7)."""

import pytest
import pytest_asyncio

from tests.api.http.harness.queues import HttpQueue, deliveries
from tests.api.http.harness.real_groups import group_cluster

pytestmark = pytest.mark.asyncio(loop_scope="module")
REQUEST_ID = 2**52 + 7
RENEWING = {"renews_first": True, "request_id": REQUEST_ID}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "broker.heartbeat.interval.ms=100"]
    async with group_cluster(tmp_path_factory.mktemp("renewing"), size=3, replicas=1, settings=settings) as api:
        yield api


async def replace(queue, done, **fields):
    """Return the next jobs, and the receipts that the request has accepted or renewed."""
    answer = await queue.ask(1, accept=[job["receipt"] for job in done], **RENEWING | fields)
    assert answer.status == 200, answer
    assert answer.body["acknowledged"]["failures"] == []
    return answer.body["records"], [success["receipt"] for success in answer.body["acknowledged"]["successes"]]


async def report_lost(queue, request_id=REQUEST_ID):
    await queue.acknowledge("accept", [], lost_requests={"topics": [queue.name], "request_ids": [request_id]}, node=2)


async def test_an_acquire_stores_the_accept_and_the_next_lock(nodes):
    queue = await HttpQueue(nodes).create("a", "b", "c")
    (first,) = await queue.acquire(1)
    (second,), receipts = await replace(queue, [first])
    assert receipts == [first["receipt"], second["receipt"]]
    queue.at_leader().close_as_follower()  # the next request loads the stored state, as a new leader does
    assert deliveries(await queue.acquire(timeout=30_000)) == [("c", 1)]
    assert await queue.acknowledge("renew", [second]) == [200]


async def test_a_later_leader_gives_back_only_the_jobs_of_the_lost_request(nodes):
    queue = await HttpQueue(nodes).create("a", "b", "c")
    await replace(queue, await queue.acquire(1))
    await replace(queue, [], request_id=REQUEST_ID + 1)
    queue.at_leader().close_as_follower()
    await report_lost(queue)
    queue.at_leader().close_as_follower()
    assert deliveries(await queue.acquire(timeout=30_000)) == [("b", 1)]


async def test_an_acquire_that_arrives_after_its_loss_was_reported_locks_nothing(nodes):
    queue = await HttpQueue(nodes).create("a", "b")
    (first,) = await queue.acquire(1)
    await report_lost(queue)
    assert await replace(queue, [first]) == ([], [first["receipt"]])
    assert deliveries(await queue.acquire()) == [("b", 1)]


async def test_a_large_job_is_left_for_its_worker_to_renew(nodes):
    queue = await HttpQueue(nodes).create("a", "b" * 100_000)
    (first,) = await queue.acquire(1)
    (large,), receipts = await replace(queue, [first])
    assert (large["offset"], receipts) == (1, [first["receipt"]])


async def test_a_paused_queue_takes_the_accept_and_gives_no_job(nodes):
    queue = await HttpQueue(nodes).create("a", "b")
    (first,) = await queue.acquire(1)
    await queue.configure(share_paused="true")
    assert await replace(queue, [first]) == ([], [first["receipt"]])
    await queue.described(lag=1, acquired_count=0)


@pytest.mark.parametrize(
    "fields", [{"accept": ["x"], "timeout": 1}, {"request_id": REQUEST_ID}, RENEWING | {"request_id": 1}]
)
async def test_fields_that_do_not_fit_together_are_refused(nodes, fields):
    queue = await HttpQueue(nodes).create("a")
    assert (await queue.ask(**fields)).status in (400, 422)
    assert deliveries(await queue.acquire()) == [("a", 1)]
