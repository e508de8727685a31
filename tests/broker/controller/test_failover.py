"""Real nodes replace a dead one without its session, and stop believing a sign that has lied (S24, L3)."""

import asyncio
from types import SimpleNamespace

import pytest

from broker.controller import failover
from broker.groups.host import OFFSETS_TOPIC
from kraft.peers import transport as peer_transport
from metadata.delta import Delta
from tests.api.kafka.harness.raw_client import RawClient
from tests.broker.stand_in_node import stand_in_node
from tests.clusters import RealCluster
from tests.waiting import until
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.metadata import MetadataRequest

FOR_EVER_S = 600.0
SETTINGS = [
    "broker.session.timeout.ms=600000",
    "broker.heartbeat.interval.ms=50",
    "offsets.topic.num.partitions=3",
    "offsets.topic.replication.factor=3",
]


@pytest.fixture
async def three(tmp_path, monkeypatch):
    """No session ends, and no answer stops waiting for a successor."""
    monkeypatch.setattr(failover, "HOLD_S", FOR_EVER_S)
    monkeypatch.setattr(failover, "LISTED_S", FOR_EVER_S)
    async with RealCluster(tmp_path, 3, SETTINGS) as cluster:
        nodes = cluster.running_nodes
        await until(lambda: all(node.image.is_served for node in nodes))
        await until(lambda: all(len(node.quorum.connected_ids) == 2 for node in nodes))
        await nodes[0].groups.make_topic()
        await cluster.led(OFFSETS_TOPIC, 3)
        yield cluster


def transport_of(node):
    return node.quorum._member.transport


def break_link(node, peer_id):
    node.quorum._to_member.call(lambda: transport_of(node).connection_of(peer_id).close())


@pytest.mark.ci
async def test_clients_that_ask_at_the_death_of_the_controller_get_its_successors(three, monkeypatch):
    dead_id = three.running_nodes[0].quorum.leader_id
    asked = three.members[dead_id % 3 + 1]
    may_probe, refuses = [], peer_transport.refuses

    async def late_refuses(*address, timeout_s):
        await until(lambda: may_probe)
        return await refuses(*address, timeout_s=timeout_s)

    monkeypatch.setattr(peer_transport, "refuses", late_refuses)
    await three.members[dead_id].stop()
    await until(asked.node.failover.successor_wait_s)
    first, second = [await RawClient.connect(asked.listener.port) for _ in range(2)]
    answers = asyncio.gather(
        first.ask(ApiKey.METADATA, MetadataRequest(topics=None)),
        second.ask(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest(coordinator_keys=list("abc"))),
    )
    assert not (await asyncio.wait([answers], timeout=0.1))[0], "the answers have named the dead broker"
    may_probe.append(True)
    metadata, coordinators = await answers
    first.writer.close()
    second.writer.close()
    living_ids = {1, 2, 3} - {dead_id}
    assert {partition.leader_id for partition in metadata.topics[0].partitions} == living_ids
    assert {coordinator.node_id for coordinator in coordinators.coordinators} == living_ids
    assert {broker.node_id for broker in metadata.brokers} == {1, 2, 3}


@pytest.mark.ci
async def test_after_one_false_sign_no_node_believes_the_next(three, monkeypatch):
    controller = three.members[three.running_nodes[0].quorum.leader_id].node
    victim, third = (node for node in three.running_nodes if node is not controller)
    is_rejecting, connect = [True], peer_transport.connect
    ports = {three.directories.peer_ports[node.broker_id] for node in (controller, victim)}

    async def rejecting_connect(factory, host, port, **options):
        if is_rejecting and port in ports:
            raise ConnectionRefusedError("rejected")
        return await connect(factory, host, port, **options)

    async def always_refuses(*_, **__):
        return True

    monkeypatch.setattr(peer_transport, "connect", rejecting_connect)
    monkeypatch.setattr(peer_transport, "refuses", always_refuses)
    break_link(controller, victim.broker_id)
    await until(lambda: third.image.brokers[victim.broker_id].is_fenced_early)
    is_rejecting.clear()
    await until(lambda: not third.image.brokers[victim.broker_id].fenced)

    await three.members[victim.broker_id].stop()
    for node in (controller, third):  # the third node has learned it from the image alone
        deaths = transport_of(node).deaths
        await until(lambda deaths=deaths: victim.broker_id in deaths._refused_ids)
        assert not deaths.dead_ids


@pytest.mark.parametrize(("own_epoch", "noted_ids"), [(None, []), (9, [2])])
async def test_the_early_fences_in_the_old_log_of_a_starting_node_are_no_news(own_epoch, noted_ids):
    doubted_ids = []
    quorum = SimpleNamespace(on_deaths_change=lambda _: None, doubt_death=doubted_ids.append)
    watch = failover.Failover(stand_in_node(quorum=quorum, broker_epoch=own_epoch))

    def show(*, is_fenced_early):
        brokers = {2: SimpleNamespace(epoch=5, is_fenced_early=is_fenced_early)}
        image = SimpleNamespace(is_served=False, brokers=brokers)
        watch.on_image_change(image, Delta(changed_brokers=frozenset({2})))

    show(is_fenced_early=True)
    assert watch.lately_fenced_ids() == noted_ids
    show(is_fenced_early=False)
    assert (doubted_ids, watch.lately_fenced_ids()) == (noted_ids, [])


async def test_the_question_for_a_coordinator_does_not_wait_behind_a_long_poll(tmp_path):
    async with RealCluster(tmp_path, 1, ["offsets.topic.num.partitions=1"]) as cluster:
        topic = await cluster.create()
        client = await RawClient.connect(cluster.members[1].listener.port)
        wanted = FetchTopic(topic_id=topic.topic_id, partitions=[FetchPartition(partition=0, partition_max_bytes=100)])
        client.send(ApiKey.FETCH, FetchRequest(max_wait_ms=600_000, min_bytes=1, topics=[wanted]))
        await until(lambda: cluster.context.fetches.waiting_count)
        client.send(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest(coordinator_keys=["a"]))
        assert (await client.answer(timeout_s=15)).error_code == 0
        assert [coordinator.key for coordinator in (await client.answer()).coordinators] == ["a"]
        client.writer.close()


async def test_a_setting_leaves_deaths_to_the_timeouts(tmp_path):
    async with RealCluster(tmp_path, 1, ["fast.failover.enable=false"]) as cluster:
        (node,) = cluster.running_nodes
        await until(lambda: node.image.is_served)
        assert not transport_of(node).deaths.is_watching


async def test_a_broker_of_a_new_cluster_counts_its_session_as_the_controller_does(tmp_path):
    async with RealCluster(tmp_path, 1, ["broker.heartbeat.interval.ms=50"]) as cluster:
        (node,) = cluster.running_nodes
        await until(lambda: 3_000 == node._session.timeout_ms == node._controller._controller._session_timeout_ms)
