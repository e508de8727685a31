"""A request with long lists gets the answer that short ones get, while others are served; a longer one is refused."""

import asyncio
from pathlib import Path

import pytest

from api.kafka.lists import long_messages
from api.kafka.registry import load_api
from api.kafka.settings import KafkaSettings
from tests.api.kafka.harness.messages import batch
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.delete_topics import DeleteTopicsRequest
from wire.messages.describe_groups import DescribeGroupsRequest
from wire.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

BATCH = batch(b"x")
UNKNOWN = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


@pytest.fixture
async def topic(client):
    created = await client.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest([CreatableTopic("t", 1, 1)]))
    assert created.topics[0].error_code == 0


def produce(partitions):
    data = [PartitionProduceData(index, BATCH) for index in partitions]
    return ProduceRequest(None, -1, 30_000, [TopicProduceData("t", partition_data=data)])


@pytest.mark.ci
@pytest.mark.usefixtures("topic")
async def test_a_long_produce_is_answered_as_one_and_keeps_its_position_among_others(client):
    for partitions in ([0], [*range(1, 3000), 0], [0]):
        client.send(ApiKey.PRODUCE, produce(partitions), 9)
    topics = [(await client.answer()).responses for _ in range(3)]
    assert [topic.partition_responses[-1].base_offset for (topic,) in topics] == [0, 1, 2]
    assert [one.index for one in topics[1][0].partition_responses] == [*range(1, 3000), 0]


@pytest.mark.ci
@pytest.mark.usefixtures("topic")
async def test_a_long_fetch_has_every_partition_and_its_session_goes_on(client):
    await client.ask(ApiKey.PRODUCE, produce([0]), 9)
    wanted = [FetchPartition(index, partition_max_bytes=1000) for index in reversed(range(5000))]
    request = FetchRequest(session_epoch=0, topics=[FetchTopic("t", partitions=wanted)])
    full = await client.ask(ApiKey.FETCH, request, 12)
    partitions = full.responses[0].partitions
    assert [one.error_code for one in partitions] == [UNKNOWN] * 4999 + [0]
    assert len(partitions[-1].records) == len(BATCH)
    again = await client.ask(ApiKey.FETCH, FetchRequest(session_id=full.session_id, session_epoch=1), 12)
    assert len(again.responses[0].partitions) == 5000


@pytest.mark.ci
async def test_the_loop_runs_while_a_long_request_is_answered_and_repeats_are_answered_once(client, monkeypatch):
    monkeypatch.setattr("broker.steps.STEP_S", 0.0)
    names = [f"n{number}" for number in range(2500)]
    request = MetadataRequest([MetadataRequestTopic(name=name) for name in names * 2], allow_auto_topic_creation=False)
    asking, iterations = asyncio.ensure_future(client.ask(ApiKey.METADATA, request)), 0
    while not asking.done():
        iterations += 1
        await asyncio.sleep(0)
    assert iterations > len(names)
    assert ([topic.name for topic in asking.result().topics], len(asking.result().brokers)) == (names, 1)


@pytest.mark.parametrize("settings", [KafkaSettings(creates_topics=True)], ids=[""])
async def test_a_long_request_creates_only_some_topics_and_the_next_one_goes_on(client, monkeypatch):
    monkeypatch.setattr("api.kafka.metadata.CREATING_S", 0.0)
    names = [MetadataRequestTopic(name=f"n{number}") for number in range(3)]
    monkeypatch.setattr(load_api(ApiKey.METADATA).lists, "at_once", 1)
    monkeypatch.setattr(load_api(ApiKey.METADATA).lists, "_part_entries", 1)
    for created in range(1, 4):
        answer = await client.ask(ApiKey.METADATA, MetadataRequest(names, allow_auto_topic_creation=True))
        assert [topic.error_code for topic in answer.topics] == [0] * created + [UNKNOWN] * (3 - created)


@pytest.mark.ci
async def test_many_names_are_described_in_pages(client):
    names = sorted(f"n{number}" for number in range(2500))
    topics, key = [TopicRequest(name) for name in names], ApiKey.DESCRIBE_TOPIC_PARTITIONS
    first = await client.ask(key, DescribeTopicPartitionsRequest(topics))
    second = await client.ask(key, DescribeTopicPartitionsRequest(topics, cursor=first.next_cursor))
    assert ([topic.name for topic in first.topics + second.topics], second.next_cursor) == (names, None)


@pytest.mark.ci
async def test_above_the_limit_of_its_api_a_request_gets_an_error(client):
    answer = await client.ask(ApiKey.LEAVE_GROUP, LeaveGroupRequest("g", members=[MemberIdentity("m")] * 10_001))
    assert answer.error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.sampled(1)
@pytest.mark.parametrize("names", [["g"] * (long_messages.ENTRIES_MAX + 1), ["g" * 40_000]], ids=["many", "long"])
async def test_above_the_limit_of_all_requests_the_connection_closes_after_earlier_answers(cluster, names):
    client = await RawClient.connect(cluster.nodes[0].listener.port)
    client.send(ApiKey.METADATA, MetadataRequest([]))
    client.send(ApiKey.DESCRIBE_GROUPS, DescribeGroupsRequest(names))
    assert (await client.answer()).brokers
    assert await client.closed() == b""


async def test_work_on_many_partitions_is_the_same_in_steps(cluster, client, monkeypatch):
    monkeypatch.setattr("api.kafka.records.produce.APPENDED_AT_ONCE", 2)
    monkeypatch.setattr("broker.reconciler.DELETED_AT_ONCE", 2)
    topic = await cluster.create("t", 5)
    for _ in range(2):
        client.send(ApiKey.PRODUCE, produce(range(5)), 9)
    for offset in range(2):
        answers = (await client.answer()).responses[0].partition_responses
        assert [(one.index, one.base_offset) for one in answers] == [(index, offset) for index in range(5)]
    replicas = [cluster.running_nodes[0].replica(topic.topic_id, index) for index in range(5)]
    await client.ask(ApiKey.DELETE_TOPICS, DeleteTopicsRequest(topic_names=["t"], timeout_ms=20_000), 5)
    assert not any(replica.is_leader for replica in replicas)
    await until(lambda: not any(Path(replica.log.folder).exists() for replica in replicas))
