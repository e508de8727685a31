"""The clients of Kraft and Kafka whose pauses are measured. librdkafka has its default timeouts and retries."""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import confluent_kafka
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from broker.coordination.host import key_hash
from scripts.bench.failover.workload import PACE_S, TIMEOUT_S, Workload
from scripts.bench.raw_http import Connection, partition_records

TOPIC: Final = "orders"
"""Has three partitions, so that each node leads one. Its readers get the records of the two producers."""
OTHER_TOPIC: Final = "invoices"
"""For the writers whose records are not read."""
QUIET_TOPIC: Final = "returns"
"""For the members that only commit."""
VALUE: Final = "x" * 100

HTTP: Final = "HTTP, through a surviving node"
PLAIN: Final = "librdkafka"
IDEMPOTENT: Final = "librdkafka, idempotent"
COMMIT: Final = "a group's commit"
GROUP: Final = "a consumer group"
QUEUE: Final = "a queue"
TRANSACTION: Final = "a transaction"


def start_http(workload: Workload, ports: Sequence[int], partitions: Sequence[int]) -> None:
    """Start one writer for each partition. It repeats a write that fails."""

    def write(partition: int, succeed: Callable[[], None]) -> None:
        while workload.goes_on(after_s=0):
            with Connection("127.0.0.1", ports[entry := workload.survivor]) as connection:
                while entry == workload.survivor and workload.goes_on():
                    document = {"value": {"type": "STRING", "data": VALUE}}
                    if connection.post(partition_records(OTHER_TOPIC, partition), document).status == 200:
                        succeed()

    for partition in partitions:
        workload.start(partial(write, partition, workload.add(HTTP)))


def start_producers(workload: Workload, settings: dict[str, Any]) -> None:
    def produce(producer: Producer, successes: list[Callable[[], None]]) -> None:
        def on_delivery(error: object, record: Any) -> None:
            if error is None:
                successes[record.partition()]()

        while workload.goes_on(after_s=0):
            for partition in range(3):
                producer.produce(TOPIC, VALUE, partition=partition, on_delivery=on_delivery)
            while workload.goes_on(after_s=PACE_S / 2) and producer.poll(0):
                pass

    for row in (PLAIN, IDEMPOTENT):
        producer = Producer(settings | {"enable.idempotence": row == IDEMPOTENT})
        workload.start(partial(produce, producer, [workload.add(row) for _ in range(3)]))


def offsets_topic(settings: dict[str, Any]) -> Any:
    """Return the description of the offsets topic, whose leaders coordinate the groups."""
    with contextlib.closing(Consumer(settings | {"group.id": "first"})) as first, contextlib.suppress(KafkaException):
        # This creates the offsets topic. Kafka may answer with an error while its coordinator still starts.
        first.committed([TopicPartition(TOPIC, 0)], TIMEOUT_S)
    return AdminClient(settings).list_topics(timeout=TIMEOUT_S).topics["__consumer_offsets"]


def start_coordinated(workload: Workload, settings: dict[str, Any]) -> None:
    """Start groups, queues and transactions. Each kind has a coordinator on each node, so every kill hits one."""
    Producer(settings | {"transactional.id": "first"}).init_transactions(TIMEOUT_S)
    topics = AdminClient(settings).list_topics(timeout=TIMEOUT_S).topics
    groups = offsets_topic(settings)
    transactions = topics["__transaction_state"]
    for name in one_for_each_node("readers", groups):
        workload.start(
            partial(_consume, workload, settings | {"group.id": name}, [workload.add(GROUP) for _ in range(3)])
        )
    for name in one_for_each_node("committers", groups):
        workload.start(partial(_commit, workload, settings | {"group.id": name}, workload.add(COMMIT)))
    for name in one_for_each_node("workers", groups):
        workload.start(partial(_work, workload, settings | {"group.id": name}, [workload.add(QUEUE) for _ in range(3)]))
    for name in one_for_each_node("writer", transactions):
        workload.start(partial(_transact, workload, settings | {"transactional.id": name}, workload.add(TRANSACTION)))


def one_for_each_node(prefix: str, coordinators: Any) -> list[str]:
    shards = coordinators.partitions
    names = dict[int, str]()
    for name in (f"{prefix}-{number}" for number in range(1000)):
        names.setdefault(shards[key_hash(name) % len(shards)].replicas[0], name)
    return list(names.values())


def _consume(workload: Workload, settings: dict[str, Any], successes: list[Callable[[], None]]) -> None:
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.subscribe([TOPIC])
        while workload.goes_on():
            _note_records(consumer.consume(1000, 0), successes)


def _work(workload: Workload, settings: dict[str, Any], successes: list[Callable[[], None]]) -> None:
    """Each poll accepts the jobs of the one before."""
    with contextlib.closing(confluent_kafka.ShareConsumer(settings)) as worker:
        worker.subscribe([TOPIC])
        while workload.goes_on(after_s=PACE_S / 4):
            with contextlib.suppress(KafkaException):
                _note_records(list(worker.poll(PACE_S)), successes)


def _note_records(records: list[Any], successes: list[Callable[[], None]]) -> None:
    for partition in {record.partition() for record in records if record.error() is None}:
        successes[partition]()


def _commit(workload: Workload, settings: dict[str, Any], succeed: Callable[[], None]) -> None:
    with contextlib.closing(Consumer(settings | {"enable.auto.commit": False})) as member:
        member.subscribe([QUIET_TOPIC])
        while workload.goes_on():
            member.poll(0)
            with contextlib.suppress(KafkaException):
                if member.assignment():
                    member.commit(offsets=[TopicPartition(QUIET_TOPIC, 0, 0)], asynchronous=False)
                    succeed()


def _transact(workload: Workload, settings: dict[str, Any], succeed: Callable[[], None]) -> None:
    """Each transaction writes to all three partitions."""
    producer = Producer(settings)
    producer.init_transactions(TIMEOUT_S)
    while workload.goes_on(after_s=2 * PACE_S):
        producer.begin_transaction()
        for partition in range(3):
            producer.produce(OTHER_TOPIC, VALUE, partition=partition)
        try:
            producer.commit_transaction(TIMEOUT_S)
        except KafkaException:
            producer.abort_transaction(TIMEOUT_S)
        else:
            succeed()
