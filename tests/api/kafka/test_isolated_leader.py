"""A leader without contact to the controller: its clients find the next leader, even through this broker alone."""

import asyncio
from pathlib import Path

import pytest

from broker.controller.controller_session import ControllerSession
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster, RealNode
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic
from wire.messages.offset_fetch import OffsetFetchRequest

SILENT_MS = "broker.replication.leader.FOLLOWER_SILENT_MS"


class EndedSession(ControllerSession):
    __slots__ = ()

    def _is_within(self, *_: object) -> bool:
        return False

    def overdue_ms(self, now_ms: float) -> float:
        return 0.0


def unanswered(leader: RealNode) -> None:
    """No heartbeat of this broker counts as answered."""
    leader.node._session.__class__ = EndedSession


async def named(client: RawClient, topic: str) -> list[tuple[int, int]]:
    metadata = await client.ask(ApiKey.METADATA, MetadataRequest([MetadataRequestTopic(name=topic)]))
    described = await client.ask(
        ApiKey.DESCRIBE_TOPIC_PARTITIONS, DescribeTopicPartitionsRequest([TopicRequest(topic)])
    )
    return [(one.error_code, one.leader_id) for answer in (metadata, described) for one in answer.topics[0].partitions]


@pytest.mark.ci
async def test_s7_writes_are_refused_and_metadata_names_the_broker_that_leads_next(
    three: RealCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, alone = await three.create("t", replicas=3), await three.create("alone")
    leader = three.leader(topic)
    client = await RawClient.connect(leader.listener.port)
    assert produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"a", acks=-1))).error_code == 0
    unanswered(leader)
    monkeypatch.setattr(SILENT_MS, -1)
    _, heir, _ = topic.partitions[0].replicas
    refused = produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"b", acks=1)))
    assert (refused.error_code, refused.current_leader.leader_id) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)
    assert await named(client, "t") == [(0, leader.node.broker_id)] * 2, "an election may be under way"
    with monkeypatch.context() as later:
        later.setattr(EndedSession, "overdue_ms", lambda *_: 2_000.0)
        assert await named(client, "t") == [(0, heir), (0, heir)]
    assert values(fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id)))) == [b"a"], "reads go on"
    at_end = fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id, offset=1)))
    assert at_end.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER, "L6: the next leader may have more"
    only = three.leader(alone)
    unanswered(only)
    client = await RawClient.connect(only.listener.port)
    assert produced(await client.ask(ApiKey.PRODUCE, produce(alone.topic_id, b"a", acks=-1))).error_code == 0
    assert await named(client, "alone") == [(0, only.node.broker_id)] * 2


async def test_without_a_controller_leaders_whose_followers_fetch_go_on(three: RealCluster) -> None:
    """As Kafka's users expect when the quorum has lost its majority."""
    topic = await three.create("t", replicas=3)
    leader = three.leader(topic)
    unanswered(leader)
    client = await RawClient.connect(leader.listener.port)
    assert produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"a", acks=-1))).error_code == 0
    assert await named(client, "t") == [(0, leader.node.broker_id)] * 2


@pytest.mark.ci
async def test_groups_look_for_their_next_coordinator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = ["offsets.topic.replication.factor=3", "offsets.topic.num.partitions=1", "replica.lag.time.max.ms=60000"]
    async with RealCluster(tmp_path, 3, settings) as cluster:
        client = await RawClient.connect(cluster.nodes[0].listener.port)
        asked = FindCoordinatorRequest(coordinator_keys=["g"])
        while (found := (await client.ask(ApiKey.FIND_COORDINATOR, asked)).coordinators[0]).error_code:  # noqa: ASYNC110 - another end
            await asyncio.sleep(0.01)  # sleeps: the pause of a client that retries
        coordinator = cluster.nodes[found.node_id - 1]
        client = await RawClient.connect(coordinator.listener.port)
        offsets = OffsetFetchRequest("g", None)
        while (await client.ask(ApiKey.OFFSET_FETCH, offsets, 7)).error_code:  # noqa: ASYNC110 - another end
            await asyncio.sleep(0.01)  # sleeps: as above
        unanswered(coordinator)
        monkeypatch.setattr(SILENT_MS, -1)
        assert (await client.ask(ApiKey.OFFSET_FETCH, offsets, 7)).error_code == ErrorCode.NOT_COORDINATOR
        (heir,) = (await client.ask(ApiKey.FIND_COORDINATOR, asked)).coordinators
        assert heir.error_code == 0
        assert coordinator.node.broker_id != heir.node_id
