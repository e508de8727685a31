"""No way of writing gets a record past `max.decompressed.message.bytes`, however many good batches came before."""

import asyncio

import pytest
from confluent_kafka import KafkaError, Producer

from tests.api.http.harness.real_groups import C, group_cluster

pytestmark = pytest.mark.ci
LIMIT = "max.decompressed.message.bytes"


def errors_of(port, sizes, *, is_idempotent):
    """Send each value as a compressed batch of its own, and return the error codes."""
    settings = {"compression.type": "gzip", "linger.ms": 0, "enable.idempotence": is_idempotent, "log_level": 0}
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{port}", **settings})
    producer.list_topics("t", 60)
    errors = []
    for size in sizes:
        producer.produce(
            "t", bytes(size), partition=0, on_delivery=lambda error, _: errors.append(error and error.code())
        )
        assert producer.flush(60) == 0
    producer.close()
    return errors


@pytest.mark.parametrize("is_idempotent", [False, True])
async def test_a_kafka_producer_is_refused_also_after_the_batches_that_are_always_checked(tmp_path, is_idempotent):
    async with group_cluster(tmp_path, size=1, settings=[f"{LIMIT}=1000"]) as api:
        await api.cluster.create("t")
        port = api.cluster.nodes[0].clients.port
        errors = await asyncio.to_thread(errors_of, port, [900] * 13 + [2_000, 900], is_idempotent=is_idempotent)
        assert errors == [None] * 13 + [KafkaError.INVALID_RECORD, None]


async def test_an_http_write_that_is_too_large_fails_alone_in_a_compressed_topic(tmp_path):
    async with group_cluster(tmp_path, size=1) as api:
        await api.cluster.create("t", **{LIMIT: "1000", "compression.type": "gzip"})
        bodies = [{"value": {"type": "STRING", "data": "x" * size}} for size in (900, 2_000, 900)]
        answers = await asyncio.gather(*(api("POST", f"{C}/topics/t/partitions/0/records", json=b) for b in bodies))
        assert [answer.status for answer in answers] == [200, 400, 200]
        assert LIMIT in answers[1].body["message"]
