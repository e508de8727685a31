"""Only brokers may fetch as followers (S9): with a valid id and epoch, on the replication listener."""

from pathlib import Path

import pytest

from metadata.requests import DeleteTopicRequest
from tests.api.kafka.harness.messages import fetch, fetched, produce, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster, RealNode
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchRequest


class Led:
    """A partition of three replicas, its leader, and one of its followers."""

    def __init__(self, cluster: RealCluster, topic) -> None:
        self.topic = topic
        self.leader = cluster.leader(topic)
        self.follower = next(one.node for one in cluster.nodes if one is not self.leader)
        self.replica = self.leader.node.replica(topic.topic_id, 0)

    @property
    def epoch(self) -> int:
        """The follower's broker epoch."""
        assert self.follower.broker_epoch is not None
        return self.follower.broker_epoch

    def states(self):
        return [(state.broker_id, state.log_end_offset) for state in self.replica.follower_states()]


@pytest.fixture
async def led(three: RealCluster) -> Led:
    made = Led(three, await three.create("t", replicas=3))
    await until(lambda: [end for _, end in made.states()] == [0, 0])
    return made


async def refused(client: RawClient, request, version: int | None = None) -> ErrorCode:
    answer = await client.ask(ApiKey.FETCH, request, version)
    assert answer.responses == []
    return ErrorCode(answer.error_code)


async def test_a_follower_from_outside_the_cluster_is_refused_as_a_whole_and_nothing_is_noted(led: Led, capsys):
    client = await RawClient.connect(led.leader.listener.port)
    clients = await RawClient.connect(led.leader.clients.port)
    topic_id, broker_id, epoch = led.topic.topic_id, led.follower.broker_id, led.epoch
    ahead = 7
    before = led.states()
    for _ in range(2):  # the second time to see that it is logged once
        for follower, code in (
            ((broker_id, epoch - 1), ErrorCode.STALE_BROKER_EPOCH),
            ((broker_id, epoch + 1), ErrorCode.STALE_BROKER_EPOCH),
            ((broker_id, -1), ErrorCode.STALE_BROKER_EPOCH),
            ((99, epoch), ErrorCode.BROKER_ID_NOT_REGISTERED),
        ):
            assert await refused(client, fetch(topic_id, ahead, follower=follower)) == code
        of_others = fetch(topic_id, ahead, follower=(broker_id, epoch), cluster_id="another")
        assert await refused(client, of_others) == ErrorCode.INCONSISTENT_CLUSTER_ID
        without_epoch = fetch("t", ahead, replica_id=broker_id)
        assert await refused(client, without_epoch, 12) == ErrorCode.STALE_BROKER_EPOCH
        by_clients = fetch(topic_id, ahead, follower=(broker_id, epoch))
        assert await refused(clients, by_clients) == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    assert led.states() == before
    assert capsys.readouterr().out.count("fetch refused") == 6
    clients.close()


@pytest.mark.ci
async def test_a_broker_that_holds_no_replica_is_refused_by_the_partition(three: RealCluster):
    topic = await three.create("t", replicas=2)
    leader = three.leader(topic)
    state = three.nodes[0].node.image.partition(topic.topic_id, 0)
    (other,) = (one.node for one in three.nodes if one.node.broker_id not in state.replicas)
    client = await RawClient.connect(leader.listener.port)
    asked = fetch(
        topic.topic_id, follower=(other.broker_id, other.broker_epoch), current_leader_epoch=state.leader_epoch
    )
    assert fetched(await client.ask(ApiKey.FETCH, asked)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.mark.ci
async def test_a_follower_of_another_epoch_is_refused(led: Led):
    """S7."""
    client = await RawClient.connect(led.leader.listener.port)
    me = (led.follower.broker_id, led.epoch)
    before = led.states()
    asked = fetch(led.topic.topic_id, follower=me, current_leader_epoch=led.replica.leader_epoch + 1)
    assert fetched(await client.ask(ApiKey.FETCH, asked)).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH
    assert led.states() == before


@pytest.mark.ci
async def test_without_followers_a_write_is_in_doubt_and_only_a_follower_reads_it(three: RealCluster):
    """S2, S12, S15."""
    topic = await three.create("t", replicas=3, min_insync_replicas="2")
    led = Led(three, topic)
    me = (led.follower.broker_id, led.epoch)
    for one in three.nodes:
        if one is not led.leader:
            await one.stop()
    client = await RawClient.connect(led.leader.listener.port)
    answer = await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v", acks=-1, timeout_ms=100))
    code = answer.responses[0].partition_responses[0].error_code
    assert code in (
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    )
    data = fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id)))
    assert (values(data), data.high_watermark) == ([], 0)
    as_follower = fetch(topic.topic_id, follower=me, current_leader_epoch=led.replica.leader_epoch)
    data = fetched(await client.ask(ApiKey.FETCH, as_follower))
    assert (values(data) == [b"v"]) == (code != ErrorCode.NOT_ENOUGH_REPLICAS)


@pytest.mark.ci
async def test_followers_fetch_in_sessions(led: Led):
    await until(lambda: len(led.leader.context.sessions) == 2)
    assert all(session.follower for session in led.leader.context.sessions._sessions.values())


@pytest.mark.ci
async def test_a_follower_keeps_one_session_however_many_topics_come_and_go(three: RealCluster):
    """Each one that it left behind made every append at that leader dearer, and took a consumer's slot."""
    lasting = await three.create("lasting", replicas=3)
    for number in range(12):
        name = f"t{number}"
        await three.create(name, replicas=3)
        await three.nodes[0].node.admin(DeleteTopicRequest(name=name), timeout_s=30)
    client = await RawClient.connect(three.leader(lasting).listener.port)
    await client.ask(ApiKey.PRODUCE, produce(lasting.topic_id, b"v"))  # with all in-sync replicas: they fetch on
    await until(lambda: all(len(_followers(one)) == len(set(_followers(one))) <= 2 for one in three.nodes))


def _followers(one: RealNode) -> list[int]:
    return [session.follower.broker_id for session in one.context.sessions._sessions.values() if session.follower]


async def test_a_consumer_that_leaves_takes_its_session_along(cluster: RealCluster):
    """With a last fetch, or by closing its connection only."""
    topic = await cluster.create("t")
    sessions = cluster.context.sessions
    clients = [await RawClient.connect(cluster.nodes[0].listener.port) for _ in range(2)]
    opened = [await one.ask(ApiKey.FETCH, fetch(topic.topic_id, session_epoch=0)) for one in clients]
    assert len(sessions) == 2
    await clients[0].ask(ApiKey.FETCH, FetchRequest(session_id=opened[0].session_id, session_epoch=-1))
    assert len(sessions) == 1
    clients[1].close()
    await until(lambda: len(sessions) == 0)


@pytest.mark.ci
async def test_l1_a_write_waits_seconds_for_a_follower_whose_connection_has_ended(tmp_path: Path):
    """Not for the time that a slow one has, nor until the controller misses it."""
    settings = ["replica.lag.time.max.ms=60000", "broker.session.timeout.ms=60000", "fast.failover.enable=false"]
    async with RealCluster(tmp_path, 3, settings) as cluster:
        led = Led(cluster, await cluster.create("t", replicas=3, min_insync_replicas="2"))
        await until(lambda: [end for _, end in led.states()] == [0, 0])
        is_needed = cluster.nodes[0].node.quorum.leader_id
        gone = next(one for one in cluster.nodes if one is not led.leader and one.node.broker_id != is_needed)
        client = await RawClient.connect(led.leader.listener.port)
        await gone.stop()
        sent = await client.ask(ApiKey.PRODUCE, produce(led.topic.topic_id, b"v", acks=-1, timeout_ms=30_000))
        assert sent.responses[0].partition_responses[0].error_code == 0
