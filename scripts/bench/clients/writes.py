"""The rows in which a program writes records."""

import asyncio
import io
import json
import queue
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

import fastavro
from aiokafka import AIOKafkaProducer

from kraft_log import AsyncClient, Message
from scripts.bench.clients.stage import Headers, Pair, Sides, Stage, check_count, pairs_of, produce_all, unique_name
from scripts.bench.peers.pump import TIMEOUT_S, fail

COROUTINES: Final = 64
SCHEMA: Final = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "string"},
        {"name": "city", "type": "string"},
        {"name": "cents", "type": "int"},
        {"name": "pad", "type": "string"},
    ],
}
"""The Avro schema of the values of `pairs_of`."""


def send_many(
    stage: Stage,
    partitions: int,
    count: int,
    size_bytes: int = 100,
    *,
    has_keys: bool = True,
    calls: int = 1,
    headers: Headers | None = None,
) -> Sides:
    topic = stage.topic(partitions)
    pairs = pairs_of(count, size_bytes, has_keys=has_keys)

    def own(some: Sequence[Pair]) -> None:
        messages = (Message(value, key, headers) for key, value in some)
        stage.client.send_many(topic, messages if has_keys else (value for _, value in some))

    def side(write: Callable[[Sequence[Pair]], None]) -> None:
        write(pairs[:1000])
        with stage.timed_write(topic, count * calls):
            for _ in range(calls):
                write(pairs)

    return Sides(partial(side, own), partial(side, partial(produce_all, stage.producer(), topic, headers=headers)))


def send_with_own_headers(stage: Stage, partitions: int, count: int, size_bytes: int) -> Sides:
    """Each record has another trace id, so that no work for its headers can be shared."""
    topic = stage.topic(partitions)
    records = [
        (key, value, {"traceparent": b"00-%032x-%016x-01" % (number, number), "source": b"shop"})
        for number, (key, value) in enumerate(pairs_of(count, size_bytes))
    ]
    producer = stage.producer()

    def own(some: Sequence[Any]) -> None:
        stage.client.send_many(topic, (Message(value, key, headers) for key, value, headers in some))

    def peer(some: Sequence[Any]) -> None:
        for key, value, headers in some:
            while True:
                try:
                    producer.produce(topic, value, key, headers=headers)
                    break
                except BufferError:
                    producer.poll(0.005)
        check_count(producer.flush(TIMEOUT_S), 0)

    def side(write: Callable[[Sequence[Any]], None]) -> None:
        write(records[:1000])
        with stage.timed_write(topic, count):
            write(records)

    return Sides(partial(side, own), partial(side, peer))


def register_schema(stage: Stage, topic: str) -> bytes:
    """Make `SCHEMA` that of the topic's values, and return the bytes with which such a value begins."""
    schema_id = stage.client.api.register_schema(f"{topic}-value", {"schema": json.dumps(SCHEMA)})["id"]
    return b"\0" + schema_id.to_bytes(4)


def send_with_schema(stage: Stage, partitions: int, count: int) -> Sides:
    """The peer encodes the values with fastavro, as confluent-kafka's serializer does."""
    topic = stage.topic(partitions)
    prefix = register_schema(stage, topic)
    schema = fastavro.parse_schema(SCHEMA)
    documents = [(key, json.loads(value)) for key, value in pairs_of(count)]
    producer = stage.producer()

    def encode(document: object) -> bytes:
        encoded = io.BytesIO()
        fastavro.schemaless_writer(encoded, schema, document)
        return prefix + encoded.getvalue()

    def own(some: Sequence[tuple[bytes | None, object]]) -> None:
        stage.client.send_many(topic, (Message(document, key) for key, document in some), schema=True)

    def peer(some: Sequence[tuple[bytes | None, object]]) -> None:
        produce_all(producer, topic, [(key, encode(document)) for key, document in some])

    def side(write: Callable[[Sequence[tuple[bytes | None, object]]], None]) -> None:
        write(documents[:1000])
        with stage.timed_write(topic, count):
            write(documents)

    return Sides(partial(side, own), partial(side, peer))


def atomic(stage: Stage, partitions: int, batches: int, batch_records: int) -> Sides:
    """The peer writes each batch in a transaction."""
    pairs = pairs_of(batch_records)
    producer = stage.producer(**{"transactional.id": unique_name()})
    producer.init_transactions(TIMEOUT_S)

    def own(topic: str) -> None:
        with stage.client.atomic() as batch:
            for key, value in pairs:
                batch.send(topic, value, key=key)

    def peer(topic: str) -> None:
        producer.begin_transaction()
        produce_all(producer, topic, pairs)
        producer.commit_transaction(TIMEOUT_S)

    def side(write: Callable[[str], None]) -> None:
        topic = stage.topic(partitions)
        write(topic)
        with stage.timed():
            for _ in range(batches):
                write(topic)
        write(topic)  # a transaction begins only once the markers of the last one are written
        if sum(1 for _ in stage.client.read(topic)) < (batches + 1) * batch_records:
            fail("records of the atomic batches are missing")

    return Sides(partial(side, own), partial(side, peer))


def send(stage: Stage, partitions: int, count: int, *, threads: int = 1) -> Sides:
    """Each thread waits for its record's acknowledgement. With several threads, another one polls for the peer."""
    topic = stage.topic(partitions)
    pairs = pairs_of(count)
    producer = stage.producer()

    def side(write: Callable[[bytes | None, bytes], object]) -> None:
        def write_each(some: Sequence[Pair]) -> None:
            for key, value in some:
                write(key, value)

        write_each(pairs[:100])
        with stage.timed_write(topic, count), ThreadPoolExecutor(threads) as pool:
            list(pool.map(write_each, [pairs[first::threads] for first in range(threads)]))

    def produce_and_wait(key: bytes | None, value: bytes) -> None:
        delivered = queue.SimpleQueue[object]()
        producer.produce(topic, value, key, on_delivery=lambda error, _: delivered.put(error))
        delivered.get()

    def peer() -> None:
        if threads == 1:
            side(lambda key, value: produce_all(producer, topic, [(key, value)]))
            return
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(side, produce_and_wait)
            while not writing.done():
                producer.poll(0.05)
            writing.result()

    return Sides(partial(side, lambda key, value: stage.client.send(topic, value, key=key)), peer)


def async_send(stage: Stage, partitions: int, count: int) -> Sides:
    topic = stage.topic(partitions)
    pairs = pairs_of(count)

    async def write_all(write: Callable[..., Awaitable[object]], some: Sequence[Pair]) -> None:
        left = iter(some)

        async def write_each() -> None:
            for key, value in left:
                await write(topic, value, key=key)

        await asyncio.gather(*(write_each() for _ in range(COROUTINES)))

    async def side(write: Callable[..., Awaitable[object]]) -> None:
        await write_all(write, pairs[:500])
        with stage.timed_write(topic, count):
            await write_all(write, pairs)

    async def own() -> None:
        async with AsyncClient(stage.address) as client:
            await side(client.send)

    async def peer() -> None:
        async with AIOKafkaProducer(bootstrap_servers=stage.kafka_address, enable_idempotence=True) as producer:
            await side(producer.send_and_wait)

    return Sides(lambda: asyncio.run(own()), lambda: asyncio.run(peer()))
