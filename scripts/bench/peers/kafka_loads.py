"""The loads for Kraft and Kafka: the same topics, bytes, client library and settings for both."""

import contextlib
import os
import socket
import time
from collections.abc import Iterator, Mapping
from typing import Final
from uuid import UUID

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from msgspec import structs

from scripts.bench.kafka_producer import PRODUCE_VERSION, Leaders, check, produce_request
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import TIMEOUT_S, EqualFrames, Work, connect, fail, pump, receive
from wire.connection import ClientConnection
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.record_batch import RecordBatch, build_batch, iterate_batches
from wire.schema import Message as WireMessage

MIB: Final = 1 << 20
FETCH_WAIT_MS: Final = 20_000
KEPT_BYTES: Final = 1 << 28
NEVER: Final = 2**63 - 1
LIBRARY_VALUE_BYTES: Final = 1024
SERVED_S_MAX: Final = 60
FETCH_VERSION: Final = 17
PRODUCE_POSITIONS: Final = (0, 1, 2, 3, 31, 32)
"""The size of the answer and the error code of its partition."""


def create_topic(server: Server, name: str, *, partitions: int = 1, replicas: int = 1, **configs: int) -> str:
    """Create a topic and wait until its partitions have leaders; returns the name. Old segments are deleted."""
    limits = {"retention_bytes": KEPT_BYTES, "segment_bytes": KEPT_BYTES // 4, "file_delete_delay_ms": 1000}
    settings = {key.replace("_", "."): str(value) for key, value in {**limits, **configs}.items()}
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{server.port}"})
    topic = NewTopic(name, num_partitions=partitions, replication_factor=replicas, config=settings)
    wait_s = 30 + partitions / 5
    admin.create_topics([topic], operation_timeout=wait_s, request_timeout=wait_s)[name].result(timeout=wait_s)
    deadline_s = time.monotonic() + wait_s
    while time.monotonic() < deadline_s:
        with contextlib.suppress(AssertionError):  # the broker does not know the topic, or a leader, yet
            Leaders(("127.0.0.1", server.port), name)
            return name
        time.sleep(0.05)
    raise SystemExit(f"bench: topic {name} of {server.name} has no leader")


def wait_until_served(server: Server, topic: str) -> None:
    """Wait until the leader of each partition of an empty topic serves it.

    Kafka names leaders before they have opened their logs. If one of them refuses the first batch of Java's producer
    and then takes the second, it refuses the first until that expires.
    """
    leaders = Leaders(("127.0.0.1", server.port), topic)
    deadline_s = time.monotonic() + SERVED_S_MAX
    for (_, port), partitions in leaders.partitions.items():
        request = structs.replace(fetch_request(leaders.topic_id, dict.fromkeys(partitions, 0)), max_wait_ms=0)
        while not _serves_all(port, request):
            if time.monotonic() > deadline_s:
                fail(f"the leaders of topic {topic} of {server.name} do not serve it after {SERVED_S_MAX} s")
            time.sleep(0.05)


def _serves_all(port: int, request: FetchRequest) -> bool:
    with connect(port) as connection:
        _, answer = ask(connection, ApiKey.FETCH, FETCH_VERSION, request)
    assert isinstance(answer, FetchResponse), answer
    codes = [partition.error_code for topic in answer.responses for partition in topic.partitions]
    return bool(codes) and not any(codes)


def delete_topic(server: Server, name: str) -> None:
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{server.port}"})
    admin.delete_topics([name])[name].result(timeout=120)


def batch_of(records: int, value_bytes: int) -> bytes:
    now_ms = time.time_ns() // 1_000_000
    return bytes(build_batch([(None, os.urandom(value_bytes), (), now_ms) for _ in range(records)]))


def produce(
    server: Server,
    topic: str,
    batch: bytes,
    *,
    records: int,
    acks: int,
    in_flight: int,
    seconds: float,
    most: int = NEVER,
) -> Work:
    """Write the batch to partition 0, at most `most` times; returns the records."""
    topic_id = Leaders(("127.0.0.1", server.port), topic).topic_id
    request = _encoded(ApiKey.PRODUCE, PRODUCE_VERSION, produce_request(topic_id, [0], batch, acks))
    with connect(server.port) as connection:
        first, answer = ask(connection, ApiKey.PRODUCE, PRODUCE_VERSION, produce_request(topic_id, [0], batch, acks))
        check(answer)
        count = EqualFrames(first, PRODUCE_POSITIONS)
        done = pump(connection, request, count, in_flight=in_flight, seconds=seconds, requests_max=most)
    return Work(done.amount * records, done.seconds)


def fetch_request(topic_id: UUID, offsets: Mapping[int, int], *, max_bytes: int = MIB) -> FetchRequest:
    """Return a fetch of up to 1 MiB from each of these partitions, as real clients ask for by default."""
    partitions = [FetchPartition(at, fetch_offset=offset, partition_max_bytes=MIB) for at, offset in offsets.items()]
    topics = [FetchTopic("", topic_id, partitions)]
    return FetchRequest(max_bytes=max_bytes, min_bytes=1, max_wait_ms=FETCH_WAIT_MS, topics=topics)


def encoded_fetch(topic_id: UUID, offsets: Mapping[int, int], *, max_bytes: int = MIB) -> bytes:
    return _encoded(ApiKey.FETCH, FETCH_VERSION, fetch_request(topic_id, offsets, max_bytes=max_bytes))


def whole_batches(records: object) -> Iterator[RecordBatch]:
    """Return the whole batches among the records of a fetched partition: Kafka truncates the last one."""
    return iterate_batches(records if isinstance(records, memoryview) else b"")


def _encoded(api: ApiKey, version: int, request: WireMessage) -> bytes:
    return b"".join(ClientConnection("bench").send(api, version, request)[1])


def ask(connection: socket.socket, api: ApiKey, version: int, request: WireMessage) -> tuple[bytes, WireMessage]:
    """The bytes of the answer, and the answer."""
    wire = ClientConnection("bench")
    connection.sendall(b"".join(wire.send(api, version, request)[1]))
    size = receive(connection, 4)
    received = size + receive(connection, int.from_bytes(size, "big"))
    ((_, answer),) = wire.receive(received)
    return received, answer


def produce_by_library(server: Server, topic: str, *, seconds: float) -> Work:
    """Write records of 1 KiB to partition 0 with librdkafka's default settings; returns the records."""
    failures: list[KafkaError] = []

    def on_delivery(error: KafkaError | None, _: Message) -> None:
        if error is not None:
            failures.append(error)

    reports = {"delivery.report.only.error": True, "on_delivery": on_delivery}
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{server.port}", **reports})
    producer.list_topics(topic, timeout=TIMEOUT_S)  # so that the time does not include connecting
    value = os.urandom(LIBRARY_VALUE_BYTES)
    sent = 0
    began_s = time.perf_counter()
    while time.perf_counter() - began_s < seconds:
        for _ in range(50):
            try:
                producer.produce(topic, value, partition=0)
                sent += 1
            except BufferError:  # the queue is full: the server is the slower one
                producer.poll(0.001)
    left = producer.flush(60)
    if left or failures:
        fail(f"{server.name} did not take {left or len(failures)} records: {failures[:1]}")
    return Work(sent, time.perf_counter() - began_s)


def consume_by_library(server: Server, topic: str, *, seconds: float) -> Work:
    """Read partition 0 with librdkafka, from the beginning again at its end; returns the records."""
    consumer = Consumer(
        {
            "bootstrap.servers": f"127.0.0.1:{server.port}",
            "group.id": "bench",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "fetch.message.max.bytes": 1 << 20,
            "queued.max.messages.kbytes": 64 * 1024,
            # With their defaults, the client would spend most of its time in these two waits: for a second whenever
            # its queue is full, and for half a second at the end of the log.
            "fetch.queue.backoff.ms": 10,
            "fetch.wait.max.ms": 10,
        }
    )
    start = TopicPartition(topic, 0, 0)
    consumer.assign([start])
    count = 0
    began_s = 0.0
    while not began_s or time.perf_counter() - began_s < seconds:
        # The call waits for its whole timeout when it gets fewer messages, as it does at each end of the log.
        messages = consumer.consume(1000, timeout=0.01 if began_s else TIMEOUT_S)
        began_s = began_s or time.perf_counter()
        if messages and (error := messages[-1].error()) is not None:
            if error.code() != KafkaError._PARTITION_EOF:  # noqa: SLF001 - the library's name for it
                fail(f"{server.name}: {error}")
            count -= 1
            consumer.assign([start])
        count += len(messages)
    done = Work(count, time.perf_counter() - began_s)
    consumer.close()
    return done
