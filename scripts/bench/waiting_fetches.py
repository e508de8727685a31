"""The loads of `scripts.bench.kafka --against PATH` in which consumers wait at the ends of their partitions.

In each load, one record at a time is written with `acks=all`, and every consumer must receive it before the next.
"""

import itertools
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Final

from scripts.bench.kafka_producer import PRODUCE_VERSION, KafkaConnection, Leaders, check, produce_request
from scripts.bench.nodes import Node
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import kafka_port
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.record_batch import build_batch

WAIT_MS: Final = 10_000
FETCH_S: Final = 0.0002
"""The time that the node gets for each fetch to begin its wait, before the record is written."""
RECORDS_PER_S: Final = 100


class Writer:
    """Creates a topic, and writes records of 1 KiB to its partitions in turn."""

    def __init__(self, node: Node, stack: ExitStack, topic: str, partitions: int) -> None:
        with node.connect() as http:
            create_topic(http, topic, partitions, retention_ms="-1")
        self.address = "127.0.0.1", kafka_port(node.directory)
        self.topic_id = Leaders(self.address, topic).topic_id
        self.end_offsets = [0] * partitions
        self._connection = stack.enter_context(KafkaConnection(*self.address))
        self._rotation: Iterator[int] = itertools.cycle(range(partitions))
        self._batch = bytes(build_batch([(None, bytes(1024), (), time.time_ns() // 1_000_000)]))

    def write(self) -> int:
        """Write a record, and return its partition."""
        partition = next(self._rotation)
        request = produce_request(self.topic_id, [partition], self._batch, -1)
        check(self._connection.ask(ApiKey.PRODUCE, PRODUCE_VERSION, request))
        self.end_offsets[partition] += 1
        return partition

    def fetch_at_ends(self, partitions: list[int], session_id: int, session_epoch: int, wait_ms: int) -> FetchRequest:
        wanted = [
            FetchPartition(index, fetch_offset=self.end_offsets[index], partition_max_bytes=1 << 20)
            for index in partitions
        ]
        return FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=1,
            session_id=session_id,
            session_epoch=session_epoch,
            topics=[FetchTopic("", self.topic_id, wanted)],
        )


def raw_consumers(
    node: Node, stack: ExitStack, *, consumers: int, partitions: int, version: int, with_session: bool = False
) -> Callable[[], None]:
    """Return a function that lets each consumer wait for all partitions, and then writes a record.

    In a session, a fetch names only the partition of the last record. Without one, it names all partitions, each time
    beginning with the next one, as librdkafka does.
    """
    writer = Writer(node, stack, f"waiting-{consumers}-{partitions}-{version}", partitions)
    connections = [stack.enter_context(KafkaConnection(*writer.address)) for _ in range(consumers)]
    named = list(range(partitions))
    session_ids = [0] * consumers
    epochs = itertools.count(1)
    if with_session:
        opening = writer.fetch_at_ends(named, 0, 0, wait_ms=0)
        session_ids = [
            _checked(connection.ask(ApiKey.FETCH, version, opening)).session_id for connection in connections
        ]
        assert all(session_ids), session_ids

    def deliver_record() -> None:
        epoch = next(epochs) if with_session else -1
        for connection, session_id in zip(connections, session_ids, strict=True):
            connection.send(ApiKey.FETCH, version, writer.fetch_at_ends(named, session_id, epoch, WAIT_MS))
        time.sleep(consumers * FETCH_S)
        written = writer.write()
        for connection in connections:
            while not (answers := connection.receive()):
                pass
            (topic,) = _checked(answers[0]).responses
            with_records = [partition.partition_index for partition in topic.partitions if partition.records]
            assert with_records == [written], topic
        named[:] = [written] if with_session else [*named[1:], named[0]]

    return deliver_record


def _checked(answer: object) -> FetchResponse:
    assert isinstance(answer, FetchResponse), answer
    assert not answer.error_code, answer
    return answer


def librdkafka_consumers(node: Node, stack: ExitStack, *, consumers: int, partitions: int) -> Callable[[], None]:
    """Return a function that writes a record for real consumers of all partitions, at most 100 times a second."""
    from confluent_kafka import Consumer, TopicPartition  # noqa: PLC0415 - only this load needs it

    writer = Writer(node, stack, "librdkafka", partitions)
    settings = {"bootstrap.servers": "{}:{}".format(*writer.address), "group.id": "bench", "enable.auto.commit": False}
    clients = [stack.enter_context(closing(Consumer(settings))) for _ in range(consumers)]
    for client in clients:
        client.assign([TopicPartition("librdkafka", index, 0) for index in range(partitions)])

    def deliver_record() -> None:
        next_s = time.perf_counter() + 1 / RECORDS_PER_S
        written = writer.write()
        for client in clients:
            message = client.poll(WAIT_MS / 1000)
            assert message is not None, "a consumer has not received the record"
            assert (message.error(), message.partition()) == (None, written), message.error()
        time.sleep(max(next_s - time.perf_counter(), 0))

    return deliver_record
