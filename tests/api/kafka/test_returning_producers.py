"""An idempotent producer lives through a restore or a re-creation of its topic, and no batch overtakes another (S1)."""

import confluent_kafka
import pytest

from metadata.requests import DeleteTopicRequest
from tests.api.kafka.blocking_clients import in_thread
from tests.api.kafka.messages import batch, fetch, fetched, produce, produced, values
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
    assert [AGAIN] * 3 + [0] * 4 == await send(client, 5, 6, 7, 5, 6, 7, 5)
    assert [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER] == await send(client, 9), "from now on a gap is a gap"
    assert [b"5", b"6", b"7"] == await written(client)


@pytest.mark.parametrize("first", [0, 5])
async def test_s1_a_batch_does_not_overtake_one_that_another_broker_has_refused(cluster, client, first):
    await cluster.create("t")
    codes = await send(client, first + 1, *[first, first + 1] * 2)
    assert ([AGAIN] * 3 + [0] * 2 if first else [AGAIN] + [0] * 4) == codes
    assert [b"%d" % first, b"%d" % (first + 1)] == await written(client)


async def test_s1_an_invited_batch_does_not_overtake_one_that_the_disk_refuses(cluster, client, monkeypatch):
    topic = await cluster.create("t")
    assert [AGAIN] == await send(client, 1)
    with monkeypatch.context() as full:
        full.setattr(cluster.nodes[0].node.replica(topic.topic_id, 0).log.disk, "reserved_bytes", 2**62)
        full.setattr("logstore.files.disk.SPACE_CHECK_MS", 0)
        assert [ErrorCode.KAFKA_STORAGE_ERROR] == await send(client, 0)
    assert [AGAIN, 0, 0] == await send(client, 1, 0, 1)
    assert [b"0", b"1"] == await written(client)


async def test_librdkafka_lives_through_the_re_creation_of_its_topic(cluster, client):
    await cluster.create("t")
    settings = {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "batch.num.messages": 2}
    producer, errors = confluent_kafka.Producer(settings), []
    sent = [b"%d" % number for number in range(20)]

    def write():
        for value in sent:
            producer.produce("t", value, on_delivery=lambda error, _: errors.append(error))
        assert 0 == producer.flush(60)

    await in_thread(write)
    await cluster.nodes[0].node.admin(DeleteTopicRequest(name="t"), timeout_s=30)
    await cluster.create("t")
    await in_thread(write)
    assert [None] * 40 == errors
    assert sent == await written(client)
