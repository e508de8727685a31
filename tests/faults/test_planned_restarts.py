"""The program of docs/guides/transactions.md notices nothing of a rolling restart: no error, rebalance or long wait.

If the nodes are killed instead, it waits for their successors but does not hang.
KRAFT_TEST_RESTARTS sets the number of restarts.
"""

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import confluent_kafka
import pytest

from tests.faults.conftest import Form
from tests.faults.harness.cluster import Cluster
from tests.waiting import wait_until

RESTARTS = int(os.environ.get("KRAFT_TEST_RESTARTS", "3"))
PARTITIONS = 3
ORDERS = 60_000
BUSY = 2
TRANSACTION_S_MAX = 10.0
"""Far above a handover on a busy machine. A producer that hangs does so until one of its connections changes."""


class Billing(threading.Thread):
    """Copies orders to invoices, one a transaction, while `may_work` is set."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self.settings = {"bootstrap.servers": cluster.kafka_servers, "log_level": 0}
        self.copied: list[bytes] = []
        self.noticed: list[object] = []
        self.assignments = 0
        self.longest_s = 0.0
        self.may_work = threading.Event()
        self.is_resting = self.must_end = False
        self.may_work.set()

    def run(self) -> None:
        producer = confluent_kafka.Producer({**self.settings, "transactional.id": self.name})
        consumer = confluent_kafka.Consumer(
            {**self.settings, "group.id": self.name, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        )
        try:
            producer.init_transactions()
            consumer.subscribe(["orders"], on_assign=self._on_assign)
            while not self.must_end:
                self.is_resting = not self.may_work.wait(0.1)
                if not self.is_resting and (order := consumer.poll(1)) is not None:
                    self._copy(order, producer, consumer)
                    time.sleep(0.05)  # sleeps: the pace of the orders
        except confluent_kafka.KafkaException as error:
            self.noticed.append(error)
        consumer.close()

    def _on_assign(self, _, __) -> None:
        self.assignments += 1

    def _copy(self, order, producer, consumer) -> None:
        if order.error():
            raise confluent_kafka.KafkaException(order.error())
        began_s = time.monotonic()
        producer.begin_transaction()
        producer.produce("invoices", order.value(), self.name)
        producer.send_offsets_to_transaction(
            consumer.position(consumer.assignment()), consumer.consumer_group_metadata()
        )
        producer.commit_transaction()
        self.longest_s = max(self.longest_s, time.monotonic() - began_s)
        self.copied.append(order.value())

    def wait_for_commits(self) -> None:
        wanted = len(self.copied) + 2
        wait_until(lambda: self.noticed or len(self.copied) >= wanted, f"{self.name} commits")
        assert self.noticed == []

    @contextmanager
    def resting(self) -> Iterator[None]:
        self.may_work.clear()
        wait_until(lambda: self.is_resting, f"{self.name} rests")
        yield
        self.may_work.set()


def place_orders(cluster: Cluster) -> None:
    cluster.kraft("topic", "create", "orders", "invoices", "-p", str(PARTITIONS))
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka_servers})
    for number in range(ORDERS):
        producer.produce("orders", str(number))
    assert producer.flush(60) == 0


def invoices(cluster: Cluster) -> list[tuple[str, bytes]]:
    settings = {"bootstrap.servers": cluster.kafka_servers, "group.id": "reader", "enable.partition.eof": True}
    consumer = confluent_kafka.Consumer(settings)
    consumer.assign([confluent_kafka.TopicPartition("invoices", index, 0) for index in range(PARTITIONS)])
    found, ended = [], set()
    while len(ended) < PARTITIONS:
        message = consumer.poll(60)
        if message.error():
            ended.add(message.partition())
        else:
            found.append((message.key().decode(), message.value()))
    consumer.close()
    return found


@pytest.mark.long
@pytest.mark.timeout(120 + 40 * RESTARTS)
@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGKILL], ids=["stopped", "killed"])
def test_busy_and_idle_programs_go_on_through_a_rolling_restart(form: Form, stop: signal.Signals):
    """The idle one rests during each stop, so the stopping node sends it no NOT_COORDINATOR."""
    cluster = form(3, "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3")
    place_orders(cluster)
    programs = [Billing(cluster, f"billing-{number}") for number in range(BUSY + 1)]
    idle = programs[-1]
    try:
        for program in programs:
            program.start()
        for program in programs:
            program.wait_for_commits()
        for number in range(RESTARTS):
            node = cluster[number % 3 + 1]
            with idle.resting():
                node.signal(stop)
                wait_until(lambda node=node: not node.is_running(), f"node {node.node_id} has stopped")
                for program in programs[:BUSY]:
                    program.wait_for_commits()
                node.start()
                cluster.wait_ready()
                for topic in ("orders", "invoices", "__consumer_offsets", "__transaction_state"):
                    cluster.wait_well(topic, PARTITIONS)
            for program in programs:
                program.wait_for_commits()
    finally:
        for program in programs:
            program.must_end = True
        for program in programs:
            program.join(30)
    print({one.name: (len(one.copied), round(one.longest_s, 1)) for one in programs})  # noqa: T201 - for -s
    assert [program.assignments for program in programs] == [1] * len(programs)
    if stop is signal.SIGTERM:
        assert max(program.longest_s for program in programs) < TRANSACTION_S_MAX
    copied = [(program.name, order) for program in programs for order in program.copied]
    assert len(copied) == len(set(copied))
    assert sorted(invoices(cluster)) == sorted(copied)
