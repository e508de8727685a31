"""Transactional writers and readers of committed records on one topic, each a thread, with one common history.

Two readers follow the ends of the partitions. Others read from the start again after each fault, so that old decisions
are asked of whichever replica leads then (T2).
"""

import contextlib
import itertools
import random
import time
from collections import defaultdict
from collections.abc import Sequence

import confluent_kafka

from tests.faults.harness.clients.client import TOPICS, Client, DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import HEALED_S, Deadline, Node, kafka_servers
from tests.faults.transactions.application import LONG_TIMEOUT_S, Application, WriterContext
from tests.faults.transactions.atomic_batches import AtomicBatches
from tests.faults.transactions.history import Due, Event, Read, Transaction
from tests.faults.transactions.producers import LIBRDKAFKA, LibrdkafkaProducer, RawProducer

PARTITIONS = 3
ENDED_S = LONG_TIMEOUT_S + HEALED_S
"""T3: how long a transaction may stay open in a healed cluster."""
CLIENTS = ("librdkafka", "raw", "http writer", "http offsets")
READERS = ("librdkafka", "http")
READ_PAUSE_S = 0.05
SMALL_INTERNAL_TOPICS = (
    "transaction.state.log.num.partitions=3",
    "transaction.state.log.segment.bytes=16384",
    "offsets.topic.num.partitions=3",
    "offsets.topic.segment.bytes=16384",
    "log.cleaner.backoff.ms=2000",
)
"""Settings with which a short run compacts them many times."""


class TransactionWorkload(ClientThreads):
    """The caller creates `topic`, and has other clients write to `source`."""

    partitions = PARTITIONS

    def __init__(self, nodes: Sequence[Node], source: str, chance: random.Random) -> None:
        super().__init__(chance)
        self.topic = f"{source}-transactions"
        self.history: list[Event] = []
        self.context = WriterContext(tuple(nodes), self.topic, PARTITIONS, source, self._stopping, self.history)
        self._seen: dict[str, set[str]] = {reader: set() for reader in READERS}
        self._rereads = itertools.count()

    def start(self) -> None:
        for work in (self._librdkafka, self._raw, self._http_writer, self._http_offsets):
            self._begin(work, 1)
        for work in (self._follow_over_kafka, self._follow_over_http):
            self._begin_reader(work, 1)

    @property
    def transactions(self) -> list[Transaction]:
        return [event for event in self.history if isinstance(event, Transaction)]

    def wait_for_progress(self, deadline: Deadline) -> None:
        """Wait until every kind of client has committed again, and the readers have all that was committed (T3)."""
        began_s = time.monotonic()

        def has_committed(client: str) -> bool:
            return any(one.client == client and (one.committed_s or 0) > began_s for one in self.transactions)

        for client in CLIENTS:
            deadline.wait_until(lambda client=client: self._errors or has_committed(client), f"{client} commits again")
        self.history.append(Due(READERS, time.monotonic(), deadline.began_s + deadline.within_s))
        values = {write.value for one in self.transactions if one.committed_s for write in one.writes}
        self.wait_until_read(values, deadline)

    def wait_until_read(self, values: set[str], deadline: Deadline) -> None:
        for reader, seen in self._seen.items():
            deadline.wait_until(lambda seen=seen: self._errors or values <= seen, f"{reader} reads all commits (T3)")
        if self._errors:
            raise self._errors[0]

    def reread(self, node: Node, deadline: Deadline) -> str:
        """Read every partition from its start to its last stable offset; returns the name of the reader."""
        reader = f"reread {next(self._rereads)}"
        offsets = dict.fromkeys(range(PARTITIONS), 0)
        with node.client() as client:
            for at in offsets:
                deadline.wait_until(
                    lambda at=at: self._read(client, reader, at, offsets), f"{self.topic}-{at} can be read"
                )
        return reader

    # --- writers ------------------------------------------------------------------------------------------------------

    def _librdkafka(self, name: str, chance: random.Random) -> None:
        Application(self.context, LibrdkafkaProducer, f"{self.context.source}-{name}", chance).run()

    def _raw(self, name: str, chance: random.Random) -> None:
        Application(self.context, RawProducer, f"{self.context.source}-{name}", chance).run()

    def _http_writer(self, name: str, chance: random.Random) -> None:
        AtomicBatches(self.context, f"{self.context.source}-{name}", chance).write_in_sequence()

    def _http_offsets(self, name: str, chance: random.Random) -> None:
        AtomicBatches(self.context, f"{self.context.source}-{name}", chance).process()

    # --- readers ------------------------------------------------------------------------------------------------------

    def _follow_over_kafka(self, *_: object) -> None:
        settings = {
            "bootstrap.servers": kafka_servers(self.context.nodes),
            "group.id": "assigned",
            "enable.auto.commit": False,
            "auto.offset.reset": "error",
            "isolation.level": "read_committed",
        }
        with contextlib.closing(confluent_kafka.Consumer(LIBRDKAFKA | settings)) as consumer:
            consumer.assign([confluent_kafka.TopicPartition(self.topic, at, 0) for at in range(PARTITIONS)])
            while not self._has_read_all.is_set():
                came = defaultdict(list)
                for message in consumer.consume(500, READ_PAUSE_S):
                    if message.error() is None:
                        came[message.partition()].append((message.offset(), message.value().decode()))
                    else:
                        self.context.counts[f"librdkafka's reader got {message.error().name()}"] += 1
                for partition, records in came.items():
                    self._note("librdkafka", partition, records)

    def _follow_over_http(self, _: str, chance: random.Random) -> None:
        offsets = dict.fromkeys(range(PARTITIONS), 0)
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(node.client(timeout_s=2)) for node in self.context.nodes]
            while not self._has_read_all.wait(READ_PAUSE_S):
                self._read(chance.choice(clients), "http", chance.randrange(PARTITIONS), offsets)

    def _read(self, client: Client, reader: str, partition: int, offsets: dict[int, int]) -> bool:
        """Read once and move the offset; returns whether the leader answered that there is no more."""
        offset = offsets[partition]
        try:
            answer = client.get(f"{TOPICS}/{self.topic}/partitions/{partition}/records?offset={offset}&format=string")
        except (NotSentError, DoubtfulError):
            return False
        assert answer.status in {200, 404, 503, 507}, (answer.status, answer.body[:500])
        if answer.status != 200:
            return False
        body = answer.json()
        self._note(reader, partition, [(record["offset"], record["value"]["data"]) for record in body["records"]])
        offsets[partition] = body["next_offset"]
        return offsets[partition] == offset

    def _note(self, reader: str, partition: int, records: list[tuple[int, str]]) -> None:
        if records:
            self.history.append(Read(reader, partition, time.monotonic(), tuple(records)))
            if reader in self._seen:
                self._seen[reader].update(value for _, value in records)
