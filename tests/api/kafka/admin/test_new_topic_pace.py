"""A large new topic yields to the writers of other topics, and nothing else waits for its pauses."""

import pytest

from broker.disks.burst_pace import PACED_PARTITIONS_MIN
from tests.api.kafka.harness.messages import batch
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.messages import ApiKey
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

ALL = range(PACED_PARTITIONS_MIN)


def produce(name, partitions, *, acks=-1, timeout_ms=30_000):
    data = [PartitionProduceData(index, batch(b"x")) for index in partitions]
    return ProduceRequest(None, acks, timeout_ms, [TopicProduceData(name, partition_data=data)])


@pytest.fixture
async def node(cluster, monkeypatch):
    """A node whose pauses outlast the test, and on which a write counts as recent for as long."""
    monkeypatch.setattr("broker.disks.burst_pace.GAP_S_MAX", 3600)
    monkeypatch.setattr("logstore.files.disk.SPACE_CHECK_MS", 3_600_000)
    node = cluster.running_nodes[0]
    node.first_writes._spread_s = node._reconciler._pace._spread_s = 1e6
    await cluster.create("old", 1)
    return node


@pytest.fixture
async def writer(node, cluster):
    """A second connection, which has written the old topic."""
    writer = await RawClient.connect(cluster.nodes[0].listener.port)
    await writer.ask(ApiKey.PRODUCE, produce("old", [0]), 9)
    yield writer
    writer.close()


def ends(node):
    return [replica.log.log_end_offset for replica in node.replicas() if replica.log.topic_name == "new"]


async def create_new(node, client):
    await client.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest([CreatableTopic("new", len(ALL), 1)]))
    await until(lambda: ends(node))


@pytest.mark.ci
async def test_a_node_without_other_writers_makes_no_pauses(node, client):
    await create_new(node, client)
    await until(lambda: len(ends(node)) == len(ALL))
    await client.ask(ApiKey.PRODUCE, produce("new", ALL), 9)
    assert ends(node) == [1] * len(ALL)


@pytest.mark.ci
async def test_replicas_and_first_writes_come_one_by_one_while_others_write(node, client, writer):
    await create_new(node, client)
    for index in ALL:
        client.send(ApiKey.PRODUCE, produce("new", [index]), 9)
    await until(lambda: any(ends(node)))
    for _ in range(3):
        await writer.ask(ApiKey.PRODUCE, produce("old", [0]), 9)
    assert ends(node) == [1, 0]


@pytest.mark.ci
async def test_s14_paced_writes_keep_their_order(node, client, writer, monkeypatch):
    monkeypatch.setattr("broker.disks.burst_pace.GAP_S_MAX", 0.005)
    await create_new(node, client)
    order = [index for index in ALL for _ in range(2)]
    for index in order:
        client.send(ApiKey.PRODUCE, produce("new", [index]), 9)
    answers = [(await client.answer()).responses[0].partition_responses[0] for _ in order]
    assert [(it.index, it.base_offset) for it in answers] == [(index, offset) for index in ALL for offset in range(2)]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("options", [{"acks": 0}, {"timeout_ms": 1000}, {}], ids=["acks=0", "hurried", "two topics"])
async def test_some_producers_are_never_paced(node, client, writer, options):
    await create_new(node, client)
    (client if options else writer).send(ApiKey.PRODUCE, produce("new", ALL, **options), 9)
    await until(lambda: [1] * len(ALL) == ends(node))


async def test_l1_any_other_change_ends_the_pauses_of_a_creation(node, client, writer, cluster):
    await create_new(node, client)
    assert len(ends(node)) < len(ALL)
    await cluster.create("small", 1)
    await until(lambda: len(ends(node)) == len(ALL))
