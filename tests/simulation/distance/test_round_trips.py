"""Jobs and atomic batches between far nodes: how many round trips they take, and what the saved ones must not cost."""

import asyncio
import contextlib
from functools import partial

import aiohttp
import pytest
from msgspec import msgpack

from api.http.atomic.atomic_write import AtomicWrite
from broker.appends.transaction_calls import AppendInTransaction
from broker.calls.broker_calls import BrokerCalls
from broker.shares.queue import Queue
from broker.shares.state_writer import StateWriter
from broker.transactions.calls import AddPartitions
from tests.simulation.distance import far_nodes
from tests.simulation.distance.far_nodes import FAR, LEADER, NEAR, PROMISED_S
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.faults.partial_partitions import BlockedLinks
from tests.simulation.harness.machines.process import http_port_of
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.ci
story = partial(far_nodes.story, make=WholeCluster)


async def post(far, path, node_id=LEADER, **body):
    async def send():
        url = f"http://127.0.0.1:{http_port_of(node_id)}{path if path[0] == '/' else '/v3/clusters/-/' + path}"
        async with (
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session,
            session.post(url, json=body) as response,
        ):
            assert response.ok, await response.text()
            return await response.json(content_type=None)

    return await far.as_client(send())


async def acquire(far, topic="orders", **body):
    return (await post(far, "share-groups/q/records:acquire", topics=[topic], timeout=9_000, **body))["records"]


async def open_http_api():
    """A simulated node serves the calls of atomic batches only from its first HTTP connection on."""
    for node_id in (LEADER, NEAR, FAR):
        transport, _ = await asyncio.get_running_loop().create_connection(
            asyncio.Protocol, "127.0.0.1", http_port_of(node_id)
        )
        transport.close()


async def commit(far, topic="orders", **body):
    await far.as_client(open_http_api())
    entries = [{"topic_name": topic, "value": {"type": "STRING", "data": "1"}}]
    return await post(far, "records:batch", atomic=True, entries=entries, **body)


@story
async def test_acquire_with_renews_first_waits_for_no_other_node(far):
    await far.write("orders")
    assert await acquire(far)
    far.separate(PROMISED_S)
    began_s = far.now_s()
    assert await acquire(far, renews_first=True)
    assert far.now_s() - began_s < PROMISED_S / 2


@pytest.mark.parametrize("is_coordinator_down", [True, False])
@story
async def test_q7_expired_lock_uses_a_delivery_only_if_its_renewal_was_stored(far, monkeypatch, is_coordinator_down):
    async def refuse(_call):
        raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "down")

    (job,) = await acquire(far, renews_first=True, lock_ms=500)
    with monkeypatch.context() as patches:
        if is_coordinator_down:
            patches.setattr(StateWriter, "_save", property(lambda _: refuse), raising=False)
        renewed = await post(far, "share-groups/q/records:acknowledge", renew=[job["receipt"]])
    assert bool(renewed["failures"]) == is_coordinator_down
    assert [again["delivery_count"] for again in await acquire(far)] == [1 if is_coordinator_down else 2]


@pytest.mark.parametrize("has_bug", [False, True], ids=["as built", "planted bug: a renewal needs no write either"])
@story
async def test_q1_finished_job_from_a_replaced_leader_cannot_be_renewed(far, monkeypatch, has_bug):
    async def settle(verdict, job, node_id):
        body = {verdict: [job["receipt"]]}
        return bool((await post(far, "share-groups/q/records:acknowledge", node_id, **body))["successes"])

    assert await settle("accept", *await acquire(far), LEADER)
    await far.write("orders")
    BlockedLinks(LEADER, (NEAR, FAR), rejects=True).begin(far.cluster)
    (finished,) = await acquire(far, node_id=NEAR)
    assert await settle("accept", finished, NEAR)
    (stale,) = await acquire(far, renews_first=True)
    assert stale["offset"] == finished["offset"], "a worker that started before its renewal would run the job again"
    if has_bug:
        monkeypatch.setattr(Queue, "changed", lambda queue: queue.sequence)
    assert await settle("renew", stale, LEADER) == has_bug


@story
async def test_far_leader_gives_out_jobs_while_a_near_one_has_some(far):
    await far.create("jobs", (LEADER, NEAR), (FAR, NEAR))
    for partition in (0, 1):
        entries = [
            {"id": str(n), "partition_id": partition, "value": {"type": "STRING", "data": "1"}} for n in range(9)
        ]
        await post(far, "topics/jobs/records:batch", entries=entries)
    await acquire(far, "jobs")
    far.separate(PROMISED_S)
    assert {job["partition_id"] for _ in range(4) for job in await acquire(far, "jobs")} == {0, 1}


@story
async def test_leaders_add_their_partitions_to_an_atomic_batch(far, monkeypatch):
    sent, call = [], BrokerCalls.call

    async def note(calls, broker_id, asked, **options):
        sent.append(asked)
        return await call(calls, broker_id, asked, **options)

    await commit(far, node_id=NEAR)
    far.separate(PROMISED_S)
    monkeypatch.setattr(BrokerCalls, "call", note)
    began_s = far.now_s()
    assert (await commit(far, node_id=NEAR))["is_readable"]
    assert far.now_s() - began_s < 8.5 * PROMISED_S
    (append,) = (asked for asked in sent if isinstance(asked, AppendInTransaction))
    assert "adds" in msgpack.decode(msgpack.encode(append))
    assert not any(asked.verify_only for asked in sent if isinstance(asked, AddPartitions))


@story
async def test_t3_atomic_batch_ends_although_the_nodes_own_request_to_add_is_lost(far, monkeypatch):
    call = BrokerCalls.call

    async def lose(calls, broker_id, asked, **options):
        if isinstance(asked, AddPartitions) and calls is far.node(NEAR).calls:
            await asyncio.Event().wait()
        return await call(calls, broker_id, asked, **options)

    monkeypatch.setattr(BrokerCalls, "call", lose)
    assert (await commit(far, node_id=NEAR))["is_readable"]
    assert not far.replica("orders").log.open_transactions()


@pytest.mark.parametrize("has_bug", [False, True], ids=["as built", "planted bug: the leaders' word is enough"])
@story
async def test_t5_atomic_batch_with_offsets_responds_only_after_their_marker(far, monkeypatch, has_bug):
    def offsets(start):
        consumed = {"topic_name": "orders", "partition_id": 0, "from": start, "to": start + 1}
        return {"consumer_group_id": "g", "instance_id": "i", "partitions": [consumed]}

    if has_bug:
        monkeypatch.setattr(AtomicWrite, "_has_only_records", True)
    await far.create("near", (LEADER, NEAR))  # its marker is committed a round trip before that of the offsets
    await far.write("orders")
    await post(far, "/consumers/g", name="i")
    await post(far, "/consumers/g/instances/i/assignments", partitions=[{"topic": "orders", "partition": 0}])
    await commit(far, "near", offsets=offsets(0))
    for node_id in (LEADER, NEAR):
        far.network.slow_down(node_id, FAR, round_trip_s=PROMISED_S)
    await commit(far, "near", offsets=offsets(1))
    log = far.node(far.node().groups.coordinator_of("g").broker_id).groups.shard("g").replica.log
    with pytest.raises(AssertionError) if has_bug else contextlib.nullcontext():
        assert log.last_stable_offset == log.log_end_offset


@story
async def test_q7_renewal_fails_if_its_lock_expires_while_it_is_stored(far):
    (job,) = await acquire(far, renews_first=True, lock_ms=100)
    far.separate(PROMISED_S)
    renewed = await post(far, "share-groups/q/records:acknowledge", renew=[job["receipt"]])
    assert [failure["error_code"] for failure in renewed["failures"]] == [40909]


@story
async def test_atomic_batch_does_not_keep_sending_its_records_while_the_coordinator_is_away(far, monkeypatch):
    await commit(far)
    sent, call, back_s = [], BrokerCalls.call, far.now_s() + 2

    async def refuse(calls, broker_id, asked, **options):
        sent.append(type(asked))
        if isinstance(asked, AddPartitions) and far.now_s() < back_s:
            raise RefusedError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "loading")
        return await call(calls, broker_id, asked, **options)

    monkeypatch.setattr(BrokerCalls, "call", refuse)
    await commit(far)
    assert sent.count(AppendInTransaction) == 2
