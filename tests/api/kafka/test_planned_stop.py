"""The order of a planned stop as Kafka clients see it. `tests/faults/test_planned_restarts.py` has real clients."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID

import pytest
from msgspec import structs

from api.kafka.flow import stalled_producers
from broker.groups.host import OFFSETS_TOPIC
from broker.handovers import leadership_handover
from broker.transactions.transaction import State, TransactionPartition
from metadata.requests import ElectLeadersRequest, Heartbeat, PartitionName
from tests.api.kafka.harness.group_requests import joining, stable
from tests.api.kafka.harness.messages import batch, produce
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.transactions.steps import Steps
from tests.clusters import RealCluster, RealNode
from tests.waiting import until
from wire.answer_errors import error_codes
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.metadata import MetadataRequest
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic

SETTINGS = [
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "offsets.topic.replication.factor=3",
    "group.initial.rebalance.delay.ms=0",
    "broker.session.timeout.ms=60000",
    "fast.failover.enable=false",
]
FOR_EVER_S = 600.0


@pytest.fixture
async def three(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RealCluster]:
    """No step of a stop ends by its time limit."""
    for limit in ("PAUSE_S", "GRACE_S", "SHUTDOWN_HANDOVER_S"):
        monkeypatch.setattr(leadership_handover, limit, FOR_EVER_S)
    async with RealCluster(tmp_path, size=3, settings=SETTINGS) as made:
        await until(lambda: all(one.in_service for one in made.running_nodes[0].image.brokers.values()))
        await made.running_nodes[0].groups.make_topic()
        await made.led(OFFSETS_TOPIC, 1)
        yield made


def coordinator(cluster: RealCluster) -> RealNode:
    return cluster.leader(cluster.running_nodes[0].image.topic(OFFSETS_TOPIC))


async def lead(cluster: RealCluster, topic_name: str, leader: RealNode) -> None:
    topic, broker_id = leader.node.image.topic(topic_name), leader.node.broker_id
    if cluster.leader(topic) is not leader:
        names = (PartitionName(topic_id=topic.topic_id, partition=0),)
        await leader.node.admin(
            ElectLeadersRequest(partitions=names, election="DESIGNATED", leader=broker_id), timeout_s=30
        )
    await until(
        lambda: {broker_id} == {one.image.topic(topic_name).partitions[0].leader for one in cluster.running_nodes}
    )


class Heartbeats:
    """Counts those of a node; while `is_behind` they report the index at which this began."""

    def __init__(self, one: RealNode) -> None:
        self.count, self.is_behind = 0, False
        ask, index = one.node._link.ask, one.node.image.applied_index

        def counted(request, **how):
            if isinstance(request, Heartbeat):
                self.count += 1
                request = structs.replace(request, applied_index=index) if self.is_behind else request
            return ask(request, **how)

        one.node._link.ask = counted


@pytest.mark.ci
async def test_clients_are_refused_only_when_every_node_names_the_successor_and_still_lists_the_broker(three):
    stopping = coordinator(three)
    await three.create("t", replicas=3)
    await lead(three, "t", stopping)
    member, joiner, writer = [await RawClient.connect(stopping.clients.port) for _ in range(3)]
    await stable(member, 3)
    joiner.send(ApiKey.JOIN_GROUP, joining(), 3)
    await until(lambda: stopping.node.groups.shard("g").core.groups["g"].members.joining_count)
    own, other = Heartbeats(stopping), Heartbeats(next(one for one in three.nodes if one is not stopping))
    other.is_behind = True

    stop = asyncio.create_task(stopping.leave())
    await until(lambda: stopping.node.is_draining)
    offsets = [OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(0, 5)])]
    member.send(ApiKey.OFFSET_COMMIT, OffsetCommitRequest("other", topics=offsets), 7)
    writer.send(ApiKey.PRODUCE, produce("t", records=batch(b"1")), 11)
    answers = [asyncio.create_task(client.answer()) for client in (member, joiner, writer)]
    await until(lambda: not any(replica.is_leader for replica in stopping.node.replicas()))
    sent = own.count
    await until(lambda: own.count > sent + 2)
    assert not any(answer.done() for answer in answers), "another node may still name this one"

    other.is_behind = False
    codes = [set(error_codes(answer)) for answer in await asyncio.gather(*answers)]
    assert codes == [{ErrorCode.NOT_COORDINATOR}, {ErrorCode.NOT_COORDINATOR}, {ErrorCode.NOT_LEADER_OR_FOLLOWER}]
    for one in three.nodes:
        client = await RawClient.connect(one.clients.port)
        found = await client.ask(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest(key="g"), 3)
        metadata = await client.ask(ApiKey.METADATA, MetadataRequest(topics=None))
        leaders = {found.node_id, *(topic.partitions[0].leader_id for topic in metadata.topics)}
        assert leaders <= {1, 2, 3} - {stopping.node.broker_id}
        assert {broker.node_id for broker in metadata.brokers} == {1, 2, 3}
        client.close()
    assert not stop.done()

    for client in (member, joiner, writer):
        client.close()
    await asyncio.wait_for(stop, 60)
    await until(lambda: all(one.image.brokers[stopping.node.broker_id].fenced for one in three.running_nodes))


@pytest.mark.ci
async def test_a_whole_cluster_stops_without_a_grace_time(three):
    for one in three.nodes:
        await (await RawClient.connect(one.clients.port)).ask(ApiKey.METADATA, MetadataRequest(topics=None))
    await asyncio.wait_for(asyncio.gather(*(one.node.hand_over() for one in three.nodes)), 60)
    assert not any(one.context.client_pause.is_on for one in three.nodes)


@pytest.mark.ci
async def test_a_producer_of_librdkafka_that_stalls_after_its_group_has_moved_is_disconnected_once(three, monkeypatch):
    monkeypatch.setattr(stalled_producers, "STALLED_S", 0.001)
    await three.running_nodes[0].transactions.make_topic()
    await three.led("__transaction_state", 1)
    node = three.leader(three.running_nodes[0].image.topic("__transaction_state"))

    async def stalled(steps: Steps, software: str) -> RawClient:
        client = steps._client = await RawClient.connect(node.clients.port)
        await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest(software, "2.16.0"), 3)
        await steps.init()
        await steps.add_offsets()
        return client

    async def stays(client: RawClient) -> None:
        await asyncio.sleep(0.01)  # sleeps: the node's timers on this loop come first
        await client.ask(ApiKey.METADATA, MetadataRequest(topics=[]))

    producer = Steps(None, "billing")
    waiting, java = await stalled(producer, "librdkafka"), await stalled(Steps(None, "other"), "apache-kafka-java")
    await stays(waiting)
    await lead(three, OFFSETS_TOPIC, next(one for one in three.nodes if one is not coordinator(three)))
    assert await waiting.closed() == b""
    await stays(java)
    await stays(await stalled(producer, "librdkafka"))


@pytest.mark.parametrize(("end", "is_closed"), [(State.COMPLETE_ABORT, True), (State.COMPLETE_COMMIT, False)])
async def test_a_stalled_producer_is_disconnected_a_while_after_the_move_unless_it_commits(monkeypatch, end, is_closed):
    monkeypatch.setattr(stalled_producers, "STALLED_S", 0.001)
    states, closed = [State.ONGOING, end], []
    host = SimpleNamespace(describe=lambda _: SimpleNamespace(state=states.pop(0)))
    image = SimpleNamespace(partition=lambda *_: SimpleNamespace(leader_epoch=1))
    watch = stalled_producers.StalledProducers(host, lambda: image)
    watch.on_offsets_added("billing", TransactionPartition("t", 0, UUID(int=1)), lambda: closed.append(len(states)))
    await until(lambda: not states)
    assert closed == [0] * is_closed
