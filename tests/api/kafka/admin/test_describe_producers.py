"""An operator sees which idempotent producers a partition remembers (`kafka-transactions describe-producers`)."""

import pytest

from tests.api.kafka.harness.messages import NOW_MS, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.describe_producers import ActiveProducer, DescribeProducersRequest, DescribeProducersTopic
from wire.record_batch import build_batch


def sent(sequence: int, *values: bytes, epoch: int = 0):
    """A batch of producer 7; each record is a millisecond younger than the one before."""
    records = [(None, value, (), NOW_MS + sequence + number) for number, value in enumerate(values)]
    batch = build_batch(records, producer_id=7, producer_epoch=epoch, base_sequence=sequence)
    return produce("t", records=bytes(batch))


def about(name: str = "t", partition: int = 0) -> DescribeProducersRequest:
    return DescribeProducersRequest([DescribeProducersTopic(name, [partition])])


def described(answer):
    (topic,) = answer.topics
    (found,) = topic.partitions
    return found.error_code, found.active_producers


async def test_a_partition_names_its_idempotent_producers(cluster, client):
    await cluster.create("t")
    await client.ask(ApiKey.PRODUCE, produce("t", b"without an id"), 12)
    assert described(await client.ask(ApiKey.DESCRIBE_PRODUCERS, about())) == (0, [])
    await client.ask(ApiKey.PRODUCE, sent(0, b"a", b"b"), 12)
    client.send(ApiKey.PRODUCE, sent(2, b"c"), 12)
    client.send(ApiKey.DESCRIBE_PRODUCERS, about())  # right behind a write, which it sees
    assert produced(await client.answer()).base_offset == 3
    assert described(await client.answer()) == (0, [ActiveProducer(7, 0, 2, NOW_MS + 2, -1, -1)])
    await client.ask(ApiKey.PRODUCE, sent(0, b"d", epoch=1), 12)
    assert described(await client.ask(ApiKey.DESCRIBE_PRODUCERS, about())) == (
        0,
        [ActiveProducer(7, 1, 0, NOW_MS, -1, -1)],
    )


@pytest.mark.ci
async def test_followers_know_the_producers(three):
    topic = await three.create("t", replicas=3)
    client = await RawClient.connect(three.leader(topic).clients.port)
    assert produced(await client.ask(ApiKey.PRODUCE, sent(0, b"a"), 12)).error_code == 0
    for node in three.nodes:
        client = await RawClient.connect(node.clients.port)
        error_code, producers = described(await client.ask(ApiKey.DESCRIBE_PRODUCERS, about()))
        assert (error_code, [producer.producer_id for producer in producers]) == (0, [7])


async def test_what_is_not_here_is_refused(cluster, client):
    await cluster.create("t")
    for asked, code in (
        (about(partition=1), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (about("none"), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (about("no name!"), ErrorCode.INVALID_TOPIC_EXCEPTION),
    ):
        assert described(await client.ask(ApiKey.DESCRIBE_PRODUCERS, asked)) == (code, [])
