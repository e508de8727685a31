"""V13: six nodes lose each of their three zones in turn. Writes go on at once each time, and no record is lost."""

import asyncio
from dataclasses import replace

import pytest

from kraft_log import AsyncClient, Message
from metadata.requests import CreateTopicRequest
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.harness.run import EventLog
from tests.simulation.progress.course import SETTINGS
from tests.simulation.progress.kafka_clients import KafkaClient

ZONES = dict(zip(range(1, 7), "abcabc", strict=True))
LOST_AFTER_S = 20
PARTITIONS = 4


class ZonedCluster(WholeCluster):
    def config_of(self, node_id):
        return replace(super().config_of(node_id), rack=ZONES[node_id])


async def write_and_read(node_id, value):
    """The time limit ends before a repair begins, so the writes succeed only if the partitions were spread."""
    async with asyncio.timeout(LOST_AFTER_S - 2), AsyncClient(f"127.0.0.1:{http_port_of(node_id)}") as kraft:
        await kraft.send_many("t", [Message(value, partition=partition) for partition in range(PARTITIONS)])
        await kraft.schedule("t", "never", delay_s=86_400)  # the first one creates an internal topic
        return sorted([record.text async for record in kraft.read("t")])


async def lose_each_zone(cluster):
    def are_all_in(zones):
        states = [state for topic in cluster.watch.image.topics.values() for state in topic.partitions]
        return states and all(
            len(state.in_sync_replicas) == len(state.replicas) == 3 and {ZONES[one] for one in state.replicas} == zones
            for state in states
        )

    client, written = KafkaClient(cluster, 0, first_id=1), []
    cluster.heal()
    await cluster.until(cluster.is_ready, "a new cluster ready", 30)
    cluster.ask(1, CreateTopicRequest(name="t", partitions_count=PARTITIONS, replication_factor=3))
    await cluster.until(lambda: are_all_in({*"abc"}), "the topic", 30)
    for zone in cluster.rng.sample("abc", 3):
        lost = [node_id for node_id in ZONES if ZONES[node_id] == zone]
        for node_id in lost:
            cluster.rng.choice([cluster.kill, cluster.fail_power])(node_id)
        written += [zone] * PARTITIONS
        expected_values = sorted(written)
        assert await client.run(write_and_read(lost[0] + 1, zone), "writer") == expected_values
        await cluster.until(lambda zone=zone: are_all_in({*"abc"} - {zone}), "the repair", 90)
        cluster.heal()
        await cluster.until(lambda: cluster.is_ready() and are_all_in({*"abc"}), "the spread", 60, promise="V13")


@pytest.mark.long
@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), 1, 2])
def test_v13_a_cluster_survives_the_loss_of_one_zone_after_another(seed):
    with simulated_cluster(seed, ZonedCluster, nodes_count=6, voters_count=3) as cluster, EventLog(cluster).installed():
        repair = ("auto.replica.moves=repair", f"broker.lost.after.ms={LOST_AFTER_S * 1000}")
        cluster.settings = (*SETTINGS, *repair, "min.insync.replicas=2", "controller.quorum.wanted.voters=0")
        cluster.loop.run_until_complete(lose_each_zone(cluster))
