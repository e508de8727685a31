"""The programs that `clients.py` runs on a far host: `python client_programs.py NAME TOPIC COUNT`.

Each writes or reads COUNT records, and fails if it can't. KRAFT_COMMAND_CONFIG names the cluster. The file imports
nothing else of the benchmarks, so that the Python of another checkout can run it.
"""

import asyncio
import itertools
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import kraft_log

RECORD_BYTES: Final = 1_000
JOB_BYTES: Final = 400_000
SEND_TIMEOUT_S: Final = 300
GROUP: Final = os.urandom(4).hex()


def values(count: int, size_bytes: int = RECORD_BYTES) -> Iterator[bytes]:
    return (os.urandom(size_bytes) for _ in range(count))


def send_many(topic: str, count: int) -> None:
    kraft_log.Client(timeout_s=SEND_TIMEOUT_S).send_many(topic, values(count))


def send_many_with_keys(topic: str, count: int) -> None:
    messages = (kraft_log.Message(value, key=value[:8]) for value in values(count))
    kraft_log.Client(timeout_s=SEND_TIMEOUT_S).send_many(topic, messages)


def send_jobs(topic: str, count: int) -> None:
    kraft_log.Client().send_many(topic, values(count, JOB_BYTES))


def read(topic: str, count: int) -> None:
    assert count == sum(1 for _ in kraft_log.Client().read(topic))


def consume(topic: str, count: int) -> None:
    with kraft_log.Client().consume(topic, group=GROUP) as records:
        assert count == len({(record.partition, record.offset) for record in itertools.islice(records, count)})


def work(topic: str, count: int) -> None:
    assert count == kraft_log.Client().work(topic, lambda _: None, group=GROUP, concurrency=16, drain=True).accepted


async def async_send(topic: str, count: int) -> None:
    async with kraft_log.AsyncClient(timeout_s=SEND_TIMEOUT_S) as kraft:
        await asyncio.gather(*(kraft.send(topic, value) for value in values(count)))


async def async_send_many(topic: str, count: int) -> None:
    async with kraft_log.AsyncClient(timeout_s=SEND_TIMEOUT_S) as kraft:
        await kraft.send_many(topic, values(count))


async def async_read(topic: str, count: int) -> None:
    async with kraft_log.AsyncClient() as kraft:
        assert count == sum([1 async for _ in kraft.read(topic)])


async def async_consume(topic: str, count: int) -> None:
    async with kraft_log.AsyncClient() as kraft, kraft.consume(topic, group=GROUP) as records:
        taken = [await anext(records) for _ in range(count)]
    assert count == len({(record.partition, record.offset) for record in taken})


async def async_work(topic: str, count: int) -> None:
    async with kraft_log.AsyncClient() as kraft:
        counts = await kraft.work(topic, lambda _: asyncio.sleep(0), group=GROUP, concurrency=16, drain=True)
    assert count == counts.accepted


def _librdkafka_settings() -> dict[str, Any]:
    lines = Path("librdkafka.properties").read_text(encoding="utf-8").splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))


def confluent_write(topic: str, count: int, *, has_keys: bool = False) -> None:
    from confluent_kafka import Producer  # noqa: PLC0415 - its import must not count for the other programs

    producer = Producer(_librdkafka_settings() | {"enable.idempotence": True})
    errors = []
    for value in values(count):
        producer.produce(
            topic, value, value[:8] if has_keys else None, on_delivery=lambda error, _: errors.append(error)
        )
    producer.flush()
    assert errors == [None] * count


def confluent_write_with_keys(topic: str, count: int) -> None:
    confluent_write(topic, count, has_keys=True)


def confluent_read(topic: str, count: int) -> None:
    """Read without joining a group, which is the fastest way."""
    from confluent_kafka import Consumer, TopicPartition  # noqa: PLC0415 - as above

    consumer = Consumer(_librdkafka_settings() | {"group.id": GROUP, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, at, 0) for at in consumer.list_topics(topic).topics[topic].partitions])
    while count:
        count -= sum(message.error() is None for message in consumer.consume(min(count, 1_000), 1))


if __name__ == "__main__":
    if (coroutine := globals()[sys.argv[1]](sys.argv[2], int(sys.argv[3]))) is not None:
        asyncio.run(coroutine)
