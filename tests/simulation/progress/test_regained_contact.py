"""L6: a node that was isolated for a while, and is still the leader afterwards, does all of its work again."""

import asyncio
from contextlib import suppress

from kraft_log import AsyncClient, KraftError
from metadata.requests import CreateTopicRequest
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.harness.run import EventLog
from tests.simulation.progress.course import SETTINGS
from tests.simulation.progress.kafka_clients import KafkaClient

DELAY_S = 10
IDS = [f"id-{number}" for number in range(12)]


async def schedule(node_id, schedule_id):
    async with AsyncClient(f"http://127.0.0.1:{http_port_of(node_id)}") as kraft:
        await kraft.schedule("t", "due", id=schedule_id, delay_s=DELAY_S)


async def try_to_replace(node_id, schedule_id):
    with suppress(KraftError, TimeoutError):
        async with asyncio.timeout(1):
            await schedule(node_id, schedule_id)


async def stall_all_but_the_controller(cluster):
    client = KafkaClient(cluster, 0, first_id=1)
    cluster.heal()
    await cluster.until(cluster.is_ready, "a new cluster ready", 30)
    cluster.ask(1, CreateTopicRequest(name="t", replicas_assignments=((1, 2, 3),)))
    await cluster.until(lambda: cluster.watch.image.topic("t"), "the topic", 30)
    for schedule_id in IDS:
        await client.run(schedule(1, schedule_id), "scheduler")
    node = cluster.nodes()[cluster.controller_id]
    stalled = [process.os_process for node_id, process in cluster.processes.items() if node_id != node.broker_id]
    for process in stalled:
        process.stop()
    # A write that is under way when its leader counts as isolated ends the coordinator.
    await asyncio.wait([client.run(try_to_replace(node.broker_id, schedule_id), "scheduler") for schedule_id in IDS])
    shards = node.coordinators.schedules.loaded_shards()
    await cluster.until(lambda: any(shard.is_over for shard in shards), "a coordinator ended", 10)
    for process in stalled:
        process.resume()
    log = node.replica(node.image.topic_ids["t"], 0).log
    await cluster.until(lambda: log.high_watermark == len(IDS), "every schedule delivered", DELAY_S + 10, promise="L6")


def test_l6_schedules_are_delivered_after_a_stall_of_the_majority_without_a_further_request():
    with simulated_cluster(0, WholeCluster, nodes_count=3, voters_count=3) as cluster, EventLog(cluster).installed():
        cluster.settings = SETTINGS
        cluster.loop.run_until_complete(stall_all_but_the_controller(cluster))
