"""The rows in which a program reads records. Each side touches every value, and checks their total size."""

import asyncio
import importlib
import io
import json
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

import fastavro
from aiokafka import AIOKafkaConsumer
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from kraft_log import AsyncClient, Message
from schemas.framing import PREFIX_BYTES
from schemas.model import SchemaType
from scripts.bench.clients.stage import Headers, Sides, Stage, check_count, pairs_of, produce_all, unique_name
from scripts.bench.clients.writes import SCHEMA
from scripts.bench.peers.pump import TIMEOUT_S

READING: Final = {"auto.offset.reset": "earliest", "fetch.queue.backoff.ms": "10"}
"""By default, librdkafka rests for a second whenever its queue is full."""
BATCH_RECORDS: Final = 500
SEARCHED_PARTITIONS: Final = 12
SCHEMA_TEXTS: Final = {
    "AVRO": json.dumps(SCHEMA),
    "JSON": json.dumps({"type": "object", "properties": {"id": {"type": "string"}, "cents": {"type": "integer"}}}),
    "PROTOBUF": 'syntax = "proto3"; message Order { string id = 1; string city = 2; int32 cents = 3; string pad = 4; }',
}


def _filled_topic(
    stage: Stage, partitions: int, count: int, size_bytes: int = 100, headers: Headers | None = None
) -> tuple[str, int]:
    """Return a new topic with records, and the total size of their values."""
    pairs = pairs_of(count, size_bytes)
    return stage.topic(partitions, pairs, headers), sum(len(value) for _, value in pairs)


@contextmanager
def _timed_peer(stage: Stage, topic: str, *, assigned_count: int = 0) -> Iterator[Any]:
    """Time a consumer of confluent-kafka. It joins a new group, unless it assigns itself so many partitions."""
    with stage.timed():
        consumer = Consumer({**stage.kafka_settings, "group.id": unique_name(), **READING})
        if assigned_count:
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(assigned_count)])
        else:
            consumer.subscribe([topic])
        yield consumer
        consumer.close()


def _poll_each(stage: Stage, topic: str, left_bytes: int, *, assigned_count: int = 0) -> None:
    with _timed_peer(stage, topic, assigned_count=assigned_count) as consumer:
        while left_bytes > 0:
            left_bytes -= len(consumer.poll(TIMEOUT_S).value())
    check_count(left_bytes, 0)


def _consume_many(stage: Stage, topic: str, left_bytes: int) -> None:
    with _timed_peer(stage, topic) as consumer:
        while left_bytes > 0:
            left_bytes -= sum(len(record.value()) for record in consumer.consume(BATCH_RECORDS, 0.01))
    check_count(left_bytes, 0)


def _loop(stage: Stage, topic: str, left_bytes: int) -> None:
    with stage.timed(), stage.client.consume(topic, group=unique_name()) as records:
        for record in records:
            left_bytes -= len(record.value or b"")
            if left_bytes <= 0:
                records.stop()
    check_count(left_bytes, 0)


def consume(stage: Stage, partitions: int, count: int, *, written_with: Mapping[str, str] | None = None) -> Sides:
    """`written_with` has settings of the producer, such as a codec."""
    topic = stage.topic(partitions)
    pairs = pairs_of(count)
    produce_all(stage.producer(**(written_with or {})), topic, pairs)
    total_bytes = sum(len(value) for _, value in pairs)
    return Sides(lambda: _loop(stage, topic, total_bytes), lambda: _poll_each(stage, topic, total_bytes))


def consume_beside_lists(stage: Stage, partitions: int, count: int) -> Sides:
    """The peer takes 500 records with each call, which is its fastest use."""
    topic, total_bytes = _filled_topic(stage, partitions, count)
    return Sides(lambda: _loop(stage, topic, total_bytes), lambda: _consume_many(stage, topic, total_bytes))


def consume_committed(stage: Stage, partitions: int, transactions: int, count: int) -> Sides:
    """Each transaction has `count` records, and every tenth is aborted."""
    topic = stage.topic(partitions)
    pairs = pairs_of(count)
    producer = stage.producer(**{"transactional.id": unique_name()})
    producer.init_transactions(TIMEOUT_S)
    total_bytes = 0
    for number in range(transactions):
        producer.begin_transaction()
        produce_all(producer, topic, pairs)
        if number % 10 == 5:
            producer.abort_transaction(TIMEOUT_S)
        else:
            producer.commit_transaction(TIMEOUT_S)
            total_bytes += sum(len(value) for _, value in pairs)
    return Sides(lambda: _loop(stage, topic, total_bytes), lambda: _poll_each(stage, topic, total_bytes))


def consume_with_headers(stage: Stage, partitions: int, count: int, *, headers: Headers) -> Sides:
    topic, _ = _filled_topic(stage, partitions, count, headers=headers)

    def own() -> None:
        with stage.timed(), stage.client.consume(topic, group=unique_name()) as records:
            loop = iter(records)
            found = sum(len(next(loop).all_headers) for _ in range(count))
            records.commit()
        check_count(found, count * len(headers))

    def peer() -> None:
        with _timed_peer(stage, topic) as consumer:
            found = sum(len(consumer.poll(TIMEOUT_S).headers()) for _ in range(count))
        check_count(found, count * len(headers))

    return Sides(own, peer)


def _bare_decoder(stage: Stage, schema_type: str) -> Callable[[bytes], Any]:
    """Return a function that takes the field `cents` from a stored value, with only the format's own library."""
    if schema_type == "AVRO":
        schema = fastavro.parse_schema(SCHEMA)
        read: Any = fastavro.schemaless_reader
        return lambda value: read(io.BytesIO(value[PREFIX_BYTES:]), schema)["cents"]
    if schema_type == "JSON":
        return lambda value: json.loads(value[PREFIX_BYTES:])["cents"]
    stage.file("order.proto", [SCHEMA_TEXTS[schema_type].encode()])
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "order.proto"]
    subprocess.run(protoc, cwd=stage.directory, check=True)
    sys.path.append(str(stage.directory))
    parse = importlib.import_module("order_pb2").Order.FromString
    return lambda value: parse(value[PREFIX_BYTES + 1 :]).cents  # the byte after the prefix names the first message


def consume_with_schema(stage: Stage, partitions: int, count: int, *, schema_type: SchemaType = "AVRO") -> Sides:
    """The peer decodes the values with the bare library, which costs a fraction of confluent-kafka's deserializers."""
    topic = stage.topic(partitions)
    stage.client.api.register_schema(f"{topic}-value", {"schema": SCHEMA_TEXTS[schema_type], "schemaType": schema_type})
    cents_of = _bare_decoder(stage, schema_type)
    pairs = pairs_of(count)
    stage.client.send_many(topic, (Message(value, key) for key, value in pairs), schema=True)
    total_cents = sum(json.loads(value)["cents"] for _, value in pairs)

    def own() -> None:
        with stage.timed(), stage.client.consume(topic, group=unique_name(), schema=True) as records:
            loop = iter(records)
            cents = sum(next(loop).json()["cents"] for _ in range(count))
            records.commit()
        check_count(cents, total_cents)

    def peer() -> None:
        with _timed_peer(stage, topic) as consumer:
            cents = sum(cents_of(consumer.poll(TIMEOUT_S).value()) for _ in range(count))
        check_count(cents, total_cents)

    return Sides(own, peer)


def consume_batches(stage: Stage, partitions: int, count: int, size_bytes: int) -> Sides:
    topic, total_bytes = _filled_topic(stage, partitions, count, size_bytes)

    def own() -> None:
        left_bytes = total_bytes
        with stage.timed(), stage.client.consume(topic, group=unique_name()) as records:
            for batch in records.batches(BATCH_RECORDS, wait_s=0):
                left_bytes -= sum(len(record.value or b"") for record in batch)
                if left_bytes <= 0:
                    records.stop()
        check_count(left_bytes, 0)

    return Sides(own, lambda: _consume_many(stage, topic, total_bytes))


def async_consume(stage: Stage, partitions: int, count: int) -> Sides:
    topic, total_bytes = _filled_topic(stage, partitions, count)

    async def own() -> None:
        left_bytes = total_bytes
        with stage.timed():
            async with AsyncClient(stage.address) as client, client.consume(topic, group=unique_name()) as records:
                async for record in records:
                    left_bytes -= len(record.value or b"")
                    if left_bytes <= 0:
                        records.stop()
        check_count(left_bytes, 0)

    async def peer() -> None:
        left_bytes = total_bytes
        with stage.timed():
            async with AIOKafkaConsumer(
                topic, bootstrap_servers=stage.kafka_address, group_id=unique_name(), auto_offset_reset="earliest"
            ) as consumer:
                async for record in consumer:
                    left_bytes -= len(record.value)
                    if left_bytes <= 0:
                        break
        check_count(left_bytes, 0)

    return Sides(lambda: asyncio.run(own()), lambda: asyncio.run(peer()))


def read(stage: Stage, partitions: int, count: int) -> Sides:
    topic, total_bytes = _filled_topic(stage, partitions, count)

    def own() -> None:
        with stage.timed():
            read_bytes = sum(len(record.value or b"") for record in stage.client.read(topic))
        check_count(read_bytes, total_bytes)

    return Sides(own, lambda: _poll_each(stage, topic, total_bytes, assigned_count=partitions))


def search(stage: Stage, count: int, *, query: str, matches: Callable[[bytes], bool]) -> Sides:
    """The node searches for Kraft's side. The peer reads every record, and tests its value with `matches`."""
    pairs = pairs_of(count, 200)
    topic = stage.topic(SEARCHED_PARTITIONS, pairs)
    expected = sum(matches(value) for _, value in pairs)
    path = f"/v3/clusters/-/topics/{topic}/records:stream?offset=earliest&timeout=0&{query}"
    request = urllib.request.Request(f"http://{stage.address}{path}", headers={"Accept": "application/x-ndjson"})

    def own() -> None:
        with stage.timed(), urllib.request.urlopen(request) as lines:  # noqa: S310 - the bench's own node
            found = sum(b'"value"' in line for line in lines)
        check_count(found, expected)

    def peer() -> None:
        with _timed_peer(stage, topic, assigned_count=SEARCHED_PARTITIONS) as consumer:
            found = sum(matches(consumer.poll(TIMEOUT_S).value()) for _ in range(count))
        check_count(found, expected)

    return Sides(own, peer)
