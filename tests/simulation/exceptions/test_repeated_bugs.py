"""A request that meets its bug at every retry stops no node, and leaves the shard to its other clients (L11, T3)."""

import asyncio
from unittest.mock import patch

import pytest

from broker.coordination.shard import Shard
from broker.shares.partition import SharePartition
from broker.transactions.coordinator import TransactionCoordinator
from tests.simulation.exceptions.clients import (
    CLUSTER,
    GROUPS,
    TOPIC,
    TRANSACTIONS,
    HttpClient,
    KafkaClient,
    commit_request,
    committed_offsets,
    error_codes,
    now_s,
    pause,
    read_committed,
)
from tests.simulation.exceptions.planting import PlantedError
from tests.simulation.exceptions.poison import POISON, poisoned_shards, retry_for_ever
from tests.simulation.exceptions.scenarios.queues import HttpJobs, ShareConsumer
from tests.simulation.exceptions.world import World, simulated_world
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.share_acknowledge import AcknowledgePartition, AcknowledgeTopic
from wire.messages.share_fetch import ShareFetchRequest

pytestmark = pytest.mark.plants_bug

TIMEOUT_S = 12
GRACE_S = 10


def reloads_count(world: World) -> int:
    return sum(node.client_bugs.reloads_count for node in world.nodes)


def test_l11_other_groups_keep_most_of_a_slow_shards_time_and_health_shows_the_reloads():
    wait_until_written = Shard.wait_until_written

    async def load_slowly(shard: Shard) -> int:
        await pause(0 if shard.is_loaded else 0.5)
        return await wait_until_written(shard)

    async def story(world: World) -> None:
        await world.begin()
        client = KafkaClient(world, GROUPS)
        await client.ask(ApiKey.OFFSET_COMMIT, 8, commit_request("other", 0))
        request = commit_request(POISON, 1)
        retries = retry_for_ever(KafkaClient(world, GROUPS), ApiKey.OFFSET_COMMIT, 8, lambda _: request, 0.05)
        retrying = asyncio.ensure_future(retries)
        waits_s = []
        began_s = now_s()
        while now_s() < began_s + 10:
            sent_s = now_s()
            response = await client.ask(ApiKey.OFFSET_COMMIT, 8, commit_request("other", len(waits_s)))
            assert not error_codes(response)
            waits_s.append(now_s() - sent_s)
            await pause(0.1)
        retrying.cancel()
        assert world.stop is None
        assert reloads_count(world) == 3, "after pauses of 2 s and 4 s"
        assert sum(waits_s) < 2.5
        assert await committed_offsets(world, "other") == [len(waits_s) - 1] * 2
        http = HttpClient(world)
        health = str(await http.ask("GET", f"{CLUSTER}/health"))
        assert "a bug has made node 1 reload the coordinator of __consumer_offsets-0" in health
        assert f"\nkraft_bug_reloads_total {reloads_count(world)}\n".encode() in await http.ask("GET", "/metrics")

    with simulated_world(1) as world, poisoned_shards(), patch.object(Shard, "wait_until_written", load_slowly):
        world.run(story(world))


@pytest.mark.parametrize(
    ("nodes_count", "has_new_ids"),
    [(1, False), pytest.param(3, False, marks=pytest.mark.ci), pytest.param(3, True, marks=pytest.mark.ci)],
)
def test_t3_repeated_reloads_keep_no_transaction_open_beyond_its_timeout_and_one_grace(nodes_count, has_new_ids):
    """With new ids no pause of a key helps, and the shard is dropped again right after each load."""

    def poison(number: int) -> InitProducerIdRequest:
        return InitProducerIdRequest(f"{POISON}{number if has_new_ids else ''}", 1000)

    async def story(world: World) -> None:
        await world.begin()
        request = InitProducerIdRequest("forgotten", TIMEOUT_S * 1000)
        producer = await KafkaClient(world, TRANSACTIONS).ask(ApiKey.INIT_PRODUCER_ID, 4, request)
        ids = {"producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch, "base_sequence": 0}
        await KafkaClient(world).write("open", version=12, transactional_id="forgotten", is_transactional=True, **ids)
        await KafkaClient(world).write("later")
        await pause(TIMEOUT_S - 1)
        retries = retry_for_ever(KafkaClient(world, TRANSACTIONS), ApiKey.INIT_PRODUCER_ID, 4, poison, 0.01)
        retrying = asyncio.ensure_future(retries)
        await pause(GRACE_S - 1)
        assert await read_committed(world) == ({}, True)
        await pause(2)
        assert await read_committed(world) == ({1: "later"}, False)
        retrying.cancel()
        assert world.stop is None
        assert reloads_count(world) >= 4

    with simulated_world(nodes_count) as world, poisoned_shards():
        world.run(story(world))


def test_t3_a_bug_in_a_timer_that_reloads_do_not_end_stops_the_node():
    async def story(world: World) -> None:
        await world.begin()
        request = InitProducerIdRequest("forgotten", 1000)
        producer = await KafkaClient(world, TRANSACTIONS).ask(ApiKey.INIT_PRODUCER_ID, 4, request)
        ids = {"producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch, "base_sequence": 0}
        await KafkaClient(world).write("open", version=12, transactional_id="forgotten", is_transactional=True, **ids)
        bugs = world.nodes[0].client_bugs
        with patch.object(TransactionCoordinator, "expire", side_effect=PlantedError):
            await world.until(lambda: world.stop is not None, "the node stops", 15)
        assert isinstance(world.stop, PlantedError)
        assert bugs.reloads_count == 3

    with simulated_world(1) as world:
        world.run(story(world))


@pytest.mark.ci
def test_l11_a_bug_in_a_share_fetch_that_a_new_job_wakes_stops_no_node():
    async def story(world: World) -> None:
        await world.begin()
        await ShareConsumer.prepare_cluster(world)
        worker = ShareConsumer(world, "workers")
        await worker.prepare()
        await worker.act()
        topics = [AcknowledgeTopic(world.topic_named(TOPIC).topic_id, [AcknowledgePartition(0, [])])]
        request = ShareFetchRequest("workers", "waiting", 0, 5000, max_records=1, topics=topics)
        fetching = asyncio.ensure_future(KafkaClient(world).ask_once(ApiKey.SHARE_FETCH, 2, request))
        await pause(0.1)
        with patch("api.kafka.shares.share_fetch._ShareFetch._budget", side_effect=PlantedError):
            await KafkaClient(world).write("wakes the worker")
            assert error_codes(await fetching) == {ErrorCode.NOT_LEADER_OR_FOLLOWER}
        assert (world.stop, reloads_count(world)) == (None, 1)

    with simulated_world(1) as world:
        world.run(story(world))


@pytest.mark.ci
def test_l11_a_queue_that_reloads_at_every_acquire_stops_no_node_and_uses_up_no_delivery():
    acquire = SharePartition.acquire

    def acquire_and_raise(*arguments) -> None:
        acquire(*arguments)
        raise PlantedError

    async def story(world: World) -> None:
        await world.begin()
        await HttpJobs.prepare_cluster(world)
        worker = HttpJobs(world, "workers")
        await worker.prepare()
        path = f"{CLUSTER}/share-groups/workers/records:acquire"
        with patch.object(SharePartition, "acquire", acquire_and_raise):
            acquiring = asyncio.ensure_future(
                HttpClient(world).ask("POST", path, {"topics": [TOPIC], "timeout": 60_000})
            )
            await world.until(lambda: reloads_count(world) >= 10, "ten reloads", 60)
        jobs = (await acquiring)["records"]
        assert jobs[0]["offset"] == 0
        assert {job["delivery_count"] for job in jobs} == {1}
        assert world.stop is None

    with simulated_world(3) as world:
        world.run(story(world))
