"""A client lives through a restore or a re-creation of its topic (S17), and no batch overtakes another (S1)."""

import confluent_kafka
import pytest

from metadata.requests import CreateTopicRequest, DeleteTopicRequest, ElectLeadersRequest, PartitionName
from tests.api.kafka.harness.blocking_clients import in_thread
from tests.api.kafka.harness.messages import batch, fetch, fetched, produce, produced, values
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey

AGAIN = ErrorCode.NOT_ENOUGH_REPLICAS
BY_NAME = 12


async def send(client, *sequences):
    codes = []
    for sequence in sequences:
        records = batch(b"%d" % sequence, producer_id=7, producer_epoch=0, base_sequence=sequence)
        answer = await client.ask(ApiKey.PRODUCE, produce("t", records=records, acks=-1), BY_NAME)
        codes.append(produced(answer).error_code)
    return codes


async def written(client):
    return values(fetched(await client.ask(ApiKey.FETCH, fetch("t", max_bytes=1 << 20), BY_NAME)))


async def test_an_unknown_producer_goes_on_with_the_batches_that_it_repeats(cluster, client):
    await cluster.create("t")
    assert await send(client, 5, 6, 7, 5, 6, 7, 5) == [AGAIN] * 3 + [0] * 4
    assert await send(client, 9) == [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER], "from now on a gap is a gap"
    assert await written(client) == [b"5", b"6", b"7"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("first", [0, 5])
async def test_s1_a_batch_does_not_overtake_one_that_another_broker_has_refused(cluster, client, first):
    await cluster.create("t")
    codes = await send(client, first + 1, *[first, first + 1] * 2)
    assert codes == ([AGAIN] * 3 + [0] * 2 if first else [AGAIN] + [0] * 4)
    assert await written(client) == [b"%d" % first, b"%d" % (first + 1)]


async def test_s1_an_invited_batch_does_not_overtake_one_that_the_disk_refuses(cluster, client, monkeypatch):
    topic = await cluster.create("t")
    assert await send(client, 1) == [AGAIN]
    with monkeypatch.context() as full:
        full.setattr(cluster.nodes[0].node.replica(topic.topic_id, 0).log.disk, "reserved_bytes", 2**62)
        full.setattr("logstore.files.disk.SPACE_CHECK_MS", 0)
        assert await send(client, 0) == [ErrorCode.KAFKA_STORAGE_ERROR]
    assert await send(client, 1, 0, 1) == [AGAIN, 0, 0]
    assert await written(client) == [b"0", b"1"]


@pytest.mark.ci
async def test_librdkafka_lives_through_the_re_creation_of_its_topic(cluster, client):
    await cluster.create("t")
    settings = {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "batch.num.messages": 2}
    producer, errors = confluent_kafka.Producer(settings), []
    sent = [b"%d" % number for number in range(20)]

    def write():
        for value in sent:
            producer.produce("t", value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0

    await in_thread(write)
    await cluster.nodes[0].node.admin(DeleteTopicRequest(name="t"), timeout_s=30)
    await cluster.create("t")
    await in_thread(write)
    assert errors == [None] * 40
    assert await written(client) == sent


@pytest.mark.ci
async def test_s17_librdkafka_finds_the_leader_of_a_recreated_topic(three):
    """librdkafka ignores metadata with a lower leader epoch than it has seen, even if the topic's id has changed."""
    node = three.nodes[0].node
    first, second, third = sorted(node.image.brokers)
    producer = confluent_kafka.Producer({"bootstrap.servers": three.bootstrap, "enable.idempotence": True})
    errors = []

    def write():
        producer.produce("t", b"value", on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(20) == 0

    async def admin(request):
        answer = await node.admin(request, timeout_s=30)
        await until(lambda: all(each.image.applied_index >= answer.index for each in three.running_nodes))

    await admin(CreateTopicRequest(name="t", replicas_assignments=((first, second),)))
    await admin(ElectLeadersRequest(partitions=(PartitionName(name="t", partition=0),), election="DESIGNATED"))
    assert node.image.topic("t").partitions[0].leader_epoch > 0
    await in_thread(write)
    await admin(DeleteTopicRequest(name="t"))
    await admin(CreateTopicRequest(name="t", replicas_assignments=((third,),)))
    await in_thread(write)
    assert errors == [None, None]


@pytest.mark.ci
async def test_s17_librdkafka_reads_a_recreated_topic_from_its_start(cluster, client):
    """The new log is longer than the consumer's position, so only the leader epoch shows that it is another log."""
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": cluster.bootstrap, "group.id": "g", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    )
    partition = [confluent_kafka.TopicPartition("t", 0, 0)]

    def read_up_to(last):
        found = []
        while last not in found:
            record = consumer.poll(20)
            assert record is not None, found
            if record.error() is None:
                found.append(record.value())
        return found

    async def create_with(*records):
        await cluster.create("t")
        answer = await client.ask(ApiKey.PRODUCE, produce("t", records=batch(*records), acks=-1), BY_NAME)
        assert produced(answer).error_code == 0

    try:
        await create_with(b"old")
        consumer.assign(partition)
        assert await in_thread(lambda: read_up_to(b"old")) == [b"old"]
        consumer.pause(partition)
        await cluster.nodes[0].node.admin(DeleteTopicRequest(name="t"), timeout_s=30)
        await create_with(b"first", b"second")
        consumer.resume(partition)
        assert await in_thread(lambda: read_up_to(b"second")) == [b"first", b"second"]
    finally:
        await in_thread(consumer.close)
