"""The applications of a round: each writes or reads both topics, at a slow pace, and goes on after any error.

They note what they see in the common evidence. An object runs once: to start an application again, create another.
"""

import asyncio
import contextlib
import functools
import itertools
import json
import random
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import confluent_kafka

import kraft_log
from tests.faults.everything import records
from tests.faults.everything.evidence import (
    EVENTS,
    PARTITIONS,
    QUEUE,
    STATE,
    TOPICS,
    Delivery,
    Evidence,
    HeldPosition,
    Registration,
)
from tests.faults.harness.checkers.history import Outcome, Send
from tests.faults.harness.checkers.record_batches import NO_PRODUCER, Producer
from tests.faults.harness.clients.client import Client, DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.clients.queue_workers import Job, QueueWorkers
from tests.faults.harness.cluster import Node, kafka_servers
from tests.faults.transactions.application import Application, WriterContext
from tests.faults.transactions.checker import MAY_BE_VISIBLE
from tests.faults.transactions.history import Ending, Progress, Transaction
from tests.faults.transactions.producers import LIBRDKAFKA, LibrdkafkaProducer, RawProducer

THINK_S = 0.5
REGISTRATION_PAUSE_S = 5.0
DELIVERY_TIMEOUT_S = 15
IDEMPOTENT = {"enable.idempotence": True, "message.timeout.ms": 0}
"""After a timeout librdkafka takes a new epoch and sends its open batches again, which no broker can recognise."""
PYTHON_GROUPS = ("python", "python-async")
RACK_GROUPS = ("rack-committed", "rack-uncommitted")
"""The groups that always have a rack, and so read most partitions from a follower."""
UNCOMMITTED = RACK_GROUPS[1]
"""The only reader with `read_uncommitted`."""
PYTHON_GROUP_TIMEOUT_S = 8
"""A poll, a commit and the leaving, one after the other, must end in the time that a reader has to stop."""
PIPELINES = {"pipeline-librdkafka": (LibrdkafkaProducer, STATE, EVENTS), "pipeline-raw": (RawProducer, EVENTS, STATE)}
"""By the name of its group: the producer of a transactional application, its output and its input."""
OPEN = "open"
IN_TRANSACTIONS = tuple(f"{writer}/" for writer in (*PIPELINES, OPEN))
"""How the texts of transactions begin."""


@dataclass(slots=True)
class Shared:
    """What all applications of a round have in common."""

    nodes: Sequence[Node]
    evidence: Evidence
    schema_ids: dict[str, int] = field(default_factory=dict)
    """By topic, the id that the registry has last given for the schema of its values."""
    numbers: Iterator[int] = field(default_factory=itertools.count)
    got: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    """The texts of `evidence.deliveries` by reader."""
    proxy: str | None = None
    """The only address of the Python clients that start from now on, if they are behind a faulty proxy."""

    def serialize(self, topic: str, text: str) -> tuple[bytes, bytes]:
        return records.serialize(text, self.schema_ids[topic])

    def note_delivery(self, reader: str, partition: str, offset: int, text: str) -> None:
        may_be_aborted = reader == UNCOMMITTED and text.startswith(IN_TRANSACTIONS)
        self.evidence.deliveries.append(Delivery(reader, partition, offset, text, time.monotonic(), may_be_aborted))
        self.got[reader].add(text)

    def send(
        self, client: Client, partition: str, texts: tuple[str, ...], producer: Producer = NO_PRODUCER
    ) -> tuple[Send, bool]:
        """Send one batch over HTTP; returns its outcome, and whether the same batch is worth another attempt."""
        topic, _, index = partition.rpartition("-")
        serialize = functools.partial(self.serialize, topic)
        sent, answer = client.send_batch(topic, int(index), texts, producer=producer, serialize=serialize)
        assert answer is None or answer.status != 500, answer
        return sent, answer is None or answer.status == 429 or answer.status > 500

    def new_texts(self, writer: str, count: int) -> tuple[str, ...]:
        return tuple(f"{writer}/{next(self.numbers)}" for _ in range(count))

    def register(self, node: Node, subject: str, title: str) -> int | None:
        """Register a JSON Schema for texts; returns its id, or None if the registry does not answer."""
        began_s = time.monotonic()
        document = {"schemaType": "JSON", "schema": json.dumps({"title": title, "type": "string"})}
        with contextlib.suppress(NotSentError, DoubtfulError), node.client() as client:
            answer = client.request("POST", f"/subjects/{subject}/versions", json.dumps(document).encode())
            assert answer.status in {200, 429, 503}, (answer.status, answer.body[:500])
            if answer.status == 200:
                self.evidence.registrations.append(Registration(answer.json()["id"], title, began_s, time.monotonic()))
                return answer.json()["id"]
        return None

    def read_schemas(self, node: Node) -> dict[int, str]:
        """The titles of the schemas that the registry has under the ids that it has given."""
        with node.client() as client:
            ids = {known.schema_id for known in self.evidence.registrations}
            answers = {schema_id: client.get(f"/schemas/ids/{schema_id}") for schema_id in ids}
        present = {schema_id: answer.json() for schema_id, answer in answers.items() if answer.status != 404}
        return {schema_id: json.loads(document["schema"])["title"] for schema_id, document in present.items()}

    def register_topics(self, node: Node) -> bool:
        """Do as a serializer does when it starts; returns whether the registry has answered."""
        for topic in TOPICS:
            if (schema_id := self.register(node, f"{topic}-value", topic)) is None:
                return False
            self.schema_ids[topic] = schema_id
        return True


class Writers(ClientThreads):
    """Four idempotent producers, two transactional applications, and a client that registers schemas."""

    def __init__(self, shared: Shared, chance: random.Random) -> None:
        super().__init__(chance)
        self._shared = shared
        for work in (self._http, self._librdkafka, self._python, self._python_async, self._register):
            self._begin(work, 1)
        self._begin(self._pipeline, len(PIPELINES))

    def _http(self, _: str, chance: random.Random) -> None:
        """Repeat each batch until its answer is final, and take a new producer id after any failure."""
        producers: dict[str, Producer] = {}
        while not self._stopping.wait(THINK_S):
            partition = chance.choice(records.PARTITION_NAMES)
            with chance.choice(self._shared.nodes).client() as client:
                producer = producers.pop(partition, None) or client.new_producer()
            if producer is not None:
                texts = self._shared.new_texts("http", chance.randint(1, 5))
                sent = self._send_until_final(partition, texts, producer, chance)
                self._shared.evidence.sends.append(sent)
                if sent.outcome is Outcome.ACKNOWLEDGED:
                    producers[partition] = producer._replace(base_sequence=producer.base_sequence + len(texts))

    def _send_until_final(
        self, partition: str, texts: tuple[str, ...], producer: Producer, chance: random.Random
    ) -> Send:
        began_s, outcome = time.monotonic(), Outcome.REFUSED
        while True:
            with chance.choice(self._shared.nodes).client() as client:
                sent, is_worth_retry = self._shared.send(client, partition, texts, producer)
            outcome = outcome if sent.outcome is Outcome.REFUSED else sent.outcome
            if not is_worth_retry or sent.ended_s - began_s > DELIVERY_TIMEOUT_S or self._stopping.wait(THINK_S):
                return replace(sent, began_s=began_s, outcome=outcome)

    def _librdkafka(self, _: str, chance: random.Random) -> None:
        """A fatal error, such as a sequence that a shorter log does not expect, restarts the application."""
        while not self._stopping.wait(THINK_S):
            producer = confluent_kafka.Producer(connection_settings(self._shared) | IDEMPOTENT)
            try:
                while not self._stopping.is_set():
                    produce(self._shared, producer, chance.choice(TOPICS), chance.randrange(PARTITIONS))
                    # The report is served at once, so that its time is that of the acknowledgement.
                    producer.poll(THINK_S)
                    self._stopping.wait(THINK_S)
                producer.flush(2)
            except (confluent_kafka.KafkaException, SystemError):
                self._shared.evidence.counts["restarts of librdkafka's producer after an error"] += 1

    def _python(self, _: str, chance: random.Random) -> None:
        with kraft_log.Client(http_servers(self._shared), timeout_s=DELIVERY_TIMEOUT_S) as kraft:
            while not self._stopping.wait(THINK_S):
                with self._python_send("python", chance) as (arguments, receipts):
                    receipts.append(kraft.send(**arguments))

    def _python_async(self, _: str, chance: random.Random) -> None:
        """Several sends at a time, so that some share a request."""

        async def send(kraft: kraft_log.AsyncClient) -> None:
            with self._python_send("python-async", chance) as (arguments, receipts):
                receipts.append(await kraft.send(**arguments))

        async def send_all() -> None:
            async with kraft_log.AsyncClient(http_servers(self._shared), timeout_s=DELIVERY_TIMEOUT_S) as kraft:
                while not await asyncio.to_thread(self._stopping.wait, 2 * THINK_S):
                    await asyncio.gather(*(send(kraft) for _ in range(3)))

        asyncio.run(send_all())

    @contextlib.contextmanager
    def _python_send(self, writer: str, chance: random.Random) -> Iterator[tuple[dict[str, Any], list[Any]]]:
        """Yield the arguments of a send and a list for its receipt. The checker holds the client to its errors."""
        topic, partition, texts = chance.choice(TOPICS), chance.randrange(PARTITIONS), self._shared.new_texts(writer, 1)
        key, value = self._shared.serialize(topic, texts[0])
        began_s, outcome, receipts = time.monotonic(), Outcome.ACKNOWLEDGED, []
        try:
            yield {"topic": topic, "value": value, "key": key, "partition": partition}, receipts
        except kraft_log.KraftError as error:
            # A proxy can hide the copy that was written, which is the exception in S15.
            is_hidden = self._shared.proxy is not None and isinstance(error, kraft_log.Unavailable)
            outcome = Outcome.UNKNOWN if is_hidden or isinstance(error, kraft_log.OutcomeUnknown) else Outcome.REFUSED
        self._shared.evidence.counts[f"sends of {writer} {outcome.name.lower()}"] += 1
        offsets = tuple(receipt.offset for receipt in receipts if receipt.offset >= 0)
        self._shared.evidence.sends.append(
            Send(f"{topic}-{partition}", texts, began_s, time.monotonic(), outcome, offsets)
        )

    def _register(self, _: str, chance: random.Random) -> None:
        while not self._stopping.wait(REGISTRATION_PAUSE_S):
            node = chance.choice(self._shared.nodes)
            if self._shared.register_topics(node):
                title = f"schema-{next(self._shared.numbers)}"
                self._shared.register(node, title, title)

    def _pipeline(self, thread: str, chance: random.Random) -> None:
        name = [*PIPELINES][int(thread.rpartition("-")[2])]
        kind, topic, source = PIPELINES[name]
        serialize = functools.partial(self._shared.serialize, topic)
        context = WriterContext(self._shared.nodes, topic, PARTITIONS, source, self._stopping, [], serialize=serialize)
        Pipeline(self._shared, context, kind, name, chance).run()


class Pipeline(Application):
    """The transactional application of the other campaigns, at a slower pace, as a reader of its input too."""

    def __init__(self, shared: Shared, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._shared = shared

    def _transact(self, transaction: Transaction) -> None:
        self._context.stopping.wait(3 * THINK_S)
        transaction.name = f"{self._name}/{next(self._shared.numbers)}"  # unique also after a restart
        began_s = time.monotonic()
        try:
            super()._transact(transaction)
        finally:
            self._note(transaction, began_s)

    def _note(self, transaction: Transaction, began_s: float) -> None:
        evidence, is_committed = self._shared.evidence, transaction.ending is Ending.COMMITTED
        doubt = Outcome.UNKNOWN if transaction.ending in MAY_BE_VISIBLE else Outcome.REFUSED
        outcome = Outcome.ACKNOWLEDGED if is_committed else doubt
        for write in transaction.writes:
            offsets = (write.offset,) if is_committed and write.offset is not None else ()
            partition = f"{self._context.topic}-{write.partition}"
            evidence.transactional.add(write.value)
            evidence.sends.append(Send(partition, (write.value,), began_s, time.monotonic(), outcome, offsets))
        if transaction.progress is not None and transaction.ending in MAY_BE_VISIBLE:
            position = f"{self._context.source}-0", transaction.progress.end
            evidence.held_positions.append(HeldPosition(self._name, *position, began_s, transaction.commit_sent_s))
        evidence.counts[f"transactions {transaction.ending}"] += bool(transaction.writes)

    def _read_input(self) -> Progress | None:
        start, source = self._position(is_stable=True), self._context.source
        page = records.fetch(self._chance.choice(self._context.nodes), source, 0, start)
        if page is None or not page["records"]:
            return None
        for record in page["records"]:
            self._shared.note_delivery(self._name, f"{source}-0", record["offset"], records.text_in(record))
        return Progress(self._name, start, page["next_offset"])


class Group(ClientThreads):
    """The one member of a group, with librdkafka; it commits by itself what it has got."""

    def __init__(self, shared: Shared, name: str, protocol: str, chance: random.Random, rack: str = "") -> None:
        super().__init__(chance)
        self._shared = shared
        self._name = name
        self._protocol = protocol
        self._rack = rack
        self._begin_reader(self._consume, 1)

    def _consume(self, *_: object) -> None:
        settings = {
            "group.id": self._name,
            "group.protocol": self._protocol,
            "client.rack": self._rack,
            "isolation.level": "read_uncommitted" if self._name == UNCOMMITTED else "read_committed",
            "auto.offset.reset": "earliest",
            "auto.commit.interval.ms": 1000,
            # By itself librdkafka stores the offset of every transaction marker that it takes from its queue, also
            # while `close` drops the records before that marker. It would then commit a record that it never gave out.
            "enable.auto.offset.store": False,
            "fetch.min.bytes": 10_000,  # two fetches a second, however many records there are
            "topic.metadata.refresh.interval.ms": 5000,
        }
        if self._protocol == "classic":
            settings |= {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1500}
        while not self._has_read_all.is_set():
            with contextlib.closing(confluent_kafka.Consumer(connection_settings(self._shared) | settings)) as consumer:
                consumer.subscribe([*TOPICS])
                while not self._has_read_all.is_set() and self._poll(consumer):
                    pass

    def _poll(self, consumer: confluent_kafka.Consumer) -> bool:
        """Return False after an error that the consumer does not recover from, which restarts the application."""
        for message in consumer.consume(500, THINK_S):
            if (error := message.error()) is None:
                partition, text = f"{message.topic()}-{message.partition()}", records.text_of(message.value())
                self._shared.note_delivery(self._name, partition, message.offset(), text)
                with contextlib.suppress(confluent_kafka.KafkaException):  # the partition was revoked meanwhile
                    consumer.store_offsets(message)
                continue
            self._shared.evidence.counts[f"a group got {error.name()}"] += 1
            if error.fatal() or error.code() == confluent_kafka.KafkaError._FATAL:
                return False
            # If the coordinator moves just after the join, librdkafka never asks for the offsets again (its bug 5586).
            if "Failed to fetch committed offsets" in error.str():
                return False
        return True


class PythonGroup(ClientThreads):
    """The one member of a group, with `Client` or `AsyncClient`; after an error it joins again."""

    def __init__(self, shared: Shared, name: str, chance: random.Random) -> None:
        super().__init__(chance)
        self._shared = shared
        self._name = name
        self._consumer: Any = None
        self._begin_reader(self._consume if name == "python" else self._consume_async, 1)

    def abandon(self) -> None:
        super().abandon()
        if self._consumer is not None:
            self._consumer.stop()

    def _consume(self, *_: object) -> None:
        with kraft_log.Client(http_servers(self._shared), timeout_s=PYTHON_GROUP_TIMEOUT_S) as kraft:
            while not self._has_read_all.wait(THINK_S):
                with self._counting_errors(), self._stoppable(kraft.consume(TOPICS, group=self._name)) as consumer:
                    for record in consumer:
                        self._note(record)

    def _consume_async(self, *_: object) -> None:
        async def consume() -> None:
            async with kraft_log.AsyncClient(http_servers(self._shared), timeout_s=PYTHON_GROUP_TIMEOUT_S) as kraft:
                while not await asyncio.to_thread(self._has_read_all.wait, THINK_S):
                    with self._counting_errors():
                        async with self._stoppable(kraft.consume(TOPICS, group=self._name)) as consumer:
                            async for record in consumer:
                                self._note(record)

        asyncio.run(consume())

    def _stoppable(self, consumer: Any) -> Any:
        self._consumer = consumer
        if self._has_read_all.is_set():  # `abandon` may have stopped the previous consumer
            consumer.stop()
        return consumer

    def _note(self, record: kraft_log.Record) -> None:
        partition = f"{record.topic}-{record.partition}"
        self._shared.note_delivery(self._name, partition, record.offset, records.text_of(record.value))
        self._shared.evidence.counts[f"records read by {self._name}"] += 1

    @contextlib.contextmanager
    def _counting_errors(self) -> Iterator[None]:
        try:
            yield
        except kraft_log.KraftError as error:
            self._shared.evidence.counts[f"group {self._name} got {type(error).__name__} {error.code}"] += 1


class Queue(QueueWorkers):
    """A worker of the other campaigns. It knows a job by its text, since an offset may get another record."""

    workers = 1
    pause_s = THINK_S / 2
    """The queue is ordered, so a round gets only one job of each of the shared keys."""

    def __init__(self, shared: Shared, chance: random.Random) -> None:
        super().__init__(shared.nodes, QUEUE, chance)
        self._shared = shared
        self._topics = [*TOPICS]
        self._begin_reader(self._work, self.workers)

    def _job_of(self, record: Any) -> Job:
        return self._shared.evidence.jobs.setdefault(records.text_in(record), Job())

    def _acquire(self, client: Client) -> list[Any] | None:
        acquired = super()._acquire(client)
        for record in acquired or ():
            partition = f"{record['topic_name']}-{record['partition_id']}"
            self._shared.note_delivery(QUEUE, partition, record["offset"], records.text_in(record))
        return acquired


def produce(shared: Shared, producer: confluent_kafka.Producer, topic: str, partition: int) -> str:
    """Hand a new record to librdkafka, and return its text. Its delivery report goes into the evidence."""
    began_s, texts = time.monotonic(), shared.new_texts("librdkafka", 1)

    def note(error: Any, message: Any) -> None:
        outcome = Outcome.ACKNOWLEDGED if error is None else Outcome.UNKNOWN
        offsets = (message.offset(),) if error is None and (message.offset() or -1) >= 0 else ()
        send = Send(f"{topic}-{partition}", texts, began_s, time.monotonic(), outcome, offsets)
        shared.evidence.sends.append(send)

    key, value = shared.serialize(topic, texts[0])
    producer.produce(topic, value, key, partition=partition, on_delivery=note)
    return texts[0]


def http_servers(shared: Shared) -> list[str]:
    return [shared.proxy] if shared.proxy else [f"{node.host}:{node.port}" for node in shared.nodes]


def connection_settings(shared: Shared) -> dict[str, Any]:
    return LIBRDKAFKA | {"bootstrap.servers": kafka_servers(shared.nodes), "retry.backoff.ms": 200}
