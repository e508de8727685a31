"""Consumers over HTTP: any node serves them, they share a group with Kafka clients, and lose nothing."""

import asyncio
import time
from types import SimpleNamespace

import pytest
from confluent_kafka import Consumer

from api.http.forwarding import coordinating
from api.http.protocol.errors import THROTTLED, ApiError
from tests.api.http.harness.instance_client import Client, instance_of
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until

JSON_V2 = {"Accept": "application/vnd.kafka.json.v2+json"}


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path) as made:
        yield made


@pytest.fixture
async def one_node(tmp_path):
    async with group_cluster(tmp_path, size=1) as made:
        yield made


@pytest.mark.ci
async def test_an_instance_reads_commits_and_hands_over_through_any_node(api):
    await api.ready("t", 3)
    for partition in range(3):
        await api.produce("t", partition, *(f"{partition}:{n}" for n in range(5)))
    first = await Client(api).make(["t"])
    everything = {f"{partition}:{n}" for partition in range(3) for n in range(5)}
    assert set(await first.values(15)) == everything, "the first poll waits for the assignment"
    assert await first.assigned() == {0, 1, 2}
    done = [{"topic": "t", "partition": 0, "offset": 2}, {"topic": "t", "partition": 1, "offset": 4}]
    assert (await first("POST", "/offsets", json={"offsets": done})).status == 204
    assert await api.committed("g") == {("t", 0): 3, ("t", 1): 5}, "the record 2 is done: 3 is next"
    busy = await api.commit("g", {("t", 0): 0})
    assert (busy.status, busy.body["error_code"], busy.body["members_count"]) == (409, 40905, 1)
    assert (await first("DELETE")).status == 204
    gone = await first("GET", "/records")
    assert (gone.status, gone.body["error_code"]) == (404, 40403)
    second = await Client(api).make(["t"])
    assert set(await second.values(7)) == everything - {"0:0", "0:1", "0:2", *(f"1:{n}" for n in range(5))}
    assert (await second("POST", "/offsets")).status == 204
    assert await api.committed("g") == {("t", 0): 5, ("t", 1): 5, ("t", 2): 5}, "no body: all that was given out"


@pytest.mark.ci
async def test_max_bytes_ends_a_poll_inside_a_batch_and_the_next_poll_goes_on_there(api):
    await api.ready("t", 1)
    await api.produce("t", 0, *(f"{number:1000}" for number in range(30)))
    client = await Client(api).make(["t"])
    for first in (0, 9):
        answer = await client("GET", "/records?timeout=30000&max_bytes=10000")
        assert [record["offset"] for record in answer.body] == list(range(first, first + 9))


@pytest.mark.ci
async def test_a_long_poll_ends_as_soon_as_there_is_something(api):
    await api.ready("t", 2)
    client = await Client(api).make(["t"], auto_offset_reset="latest")
    assert await client.poll(0) == []
    began_s = time.monotonic()
    polling = asyncio.create_task(client.poll(30_000, headers=JSON_V2))
    await until(lambda: len(instance_of(api, client).positions) == 2)
    await api("POST", "/topics/t", json={"records": [{"key": "k", "value": {"n": 1}, "partition": 1}]})
    assert await polling == [{"topic": "t", "key": "k", "value": {"n": 1}, "partition": 1, "offset": 0}]
    assert time.monotonic() - began_s < 20


async def test_an_answer_that_a_forwarding_node_cannot_hold_is_in_doubt(api, monkeypatch):
    """The coordinator has delivered the records, so the next poll continues after them."""
    await api.ready("t", 1)
    client = await Client(api).make(["t"])
    coordinator = api.coordinator("g")
    between = next(node for node in (1, 2, 3) if node != coordinator)

    def refuse(_: int) -> None:
        raise ApiError(429, THROTTLED, "full")

    monkeypatch.setattr(coordinating, "request_bytes", lambda: SimpleNamespace(reserve_answer=refuse))
    poll = await client("GET", "/records?timeout=0", node=between)
    assert (poll.status, poll.body["outcome"]) == (429, "unknown")
    shown = await client("GET", "/subscription", node=between)
    assert (shown.status, shown.body.get("outcome")) == (429, None)


@pytest.mark.ci
async def test_no_records_are_delivered_to_a_client_that_has_disconnected(api):
    """Neither by the coordinator nor by a forwarding node: the next poll gets the records of the lost answer."""
    await api.ready("t", 1)
    for node in (1, 2, 3):
        client = await Client(api, f"g{node}", nodes=(node,)).make(["t"], auto_offset_reset="latest")
        polling = asyncio.create_task(client("GET", "/records?timeout=60000"))
        instance = instance_of(api, client)
        await until(lambda one=instance: one.positions)
        polling.cancel()
        await asyncio.gather(polling, return_exceptions=True)
        await until(lambda one=instance: not one.polling.locked())
        await api.produce("t", 0, f"for {node}")
        assert await client.values(1) == [f"for {node}"]
        await client("DELETE")


@pytest.mark.ci
async def test_members_over_http_and_of_librdkafka_share_a_group(api):
    """Both kinds rebalance together, with each assignor; every partition has exactly one reader."""
    await api.ready("t", 4)
    for strategy in ("range", "roundrobin", "cooperative-sticky"):
        group = f"g-{strategy}"
        consumer = Consumer(
            {
                "bootstrap.servers": api.cluster.bootstrap,
                "group.id": group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "session.timeout.ms": 6000,
                "heartbeat.interval.ms": 200,
                "partition.assignment.strategy": strategy,
            }
        )
        theirs: set[int] = set()

        def polled(consumer=consumer):
            consumer.poll(0.1)
            return {one.partition for one in consumer.assignment()}

        consumer.subscribe(["t"])
        async with asyncio.timeout(60):
            while theirs != {0, 1, 2, 3}:
                theirs = await asyncio.to_thread(polled)
        client = await Client(api, group).make(["t"])
        async with asyncio.timeout(60):
            while (len(theirs), len(ours := await client.assigned())) != (2, 2):
                theirs = await asyncio.to_thread(polled)
        assert theirs | ours == {0, 1, 2, 3}, strategy
        listed = (await api("GET", f"{C}/consumer-groups/{group}")).body
        assert (listed["state"], listed["partition_assignor"], listed["members_count"]) == ("STABLE", strategy, 2)
        await asyncio.to_thread(consumer.close)
        async with asyncio.timeout(60):
            while await client.assigned() != {0, 1, 2, 3}:  # noqa: ASYNC110 - the state of another end of a socket
                await asyncio.sleep(0.05)  # sleeps: only members are notified
        await client("DELETE")


@pytest.mark.ci
async def test_a_group_whose_coordinator_stops_goes_on_at_its_committed_offsets(api):
    await api.ready("t", 2, replicas=3)
    for partition in range(2):
        await api.produce("t", partition, "a", "b", "c")
    client = await Client(api).make(["t"])
    assert len(await client.values(6)) == 6
    done = [{"topic": "t", "partition": 0, "offset": 1}]
    assert (await client("POST", "/offsets", json={"offsets": done})).status == 204
    stopped = api.coordinator("g")
    others = tuple({1, 2, 3} - {stopped})
    await api.cluster.members[stopped].leave()
    await until(lambda: api.coordinator("g") != stopped)
    gone = await client("GET", "/records", node=others[0])
    assert (gone.status, gone.body["error_code"]) == (404, 40403), gone.body
    assert await api.committed("g", node=others[1]) == {("t", 0): 2}
    again = await Client(api, nodes=others).make(["t"])
    assert set(await again.values(4)) == {"a", "b", "c"}
    assert await again.assigned() == {0, 1}
