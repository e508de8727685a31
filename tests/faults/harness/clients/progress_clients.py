"""Real clients of every kind, which must all go on while one fault of the network lasts (L6).

These are the HTTP clients of `tests/progress_checks`, and librdkafka with its default settings. Each begins at the node
that the fault will hit.
"""

import asyncio
import contextlib
import logging
import random
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from confluent_kafka import Consumer, KafkaException, Producer, ShareConsumer, TopicPartition

from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import HEALED_S, Node
from tests.progress_checks.http_clients import WRITE_PAUSE_S, HttpClients, Topics
from tests.progress_checks.standstills import PROGRESS_WITHIN_S, Standstills, Step
from tests.waiting import wait_until

POLL_S: Final = 0.2
STARTS_WITHIN_S: Final = 60.0


class ProgressClients(ClientThreads):
    def __init__(self, nodes: list[Node], first: Node, topics: Topics, chance: random.Random) -> None:
        super().__init__(chance)
        self.standstills = Standstills(time.monotonic)
        self._topics = topics
        self._servers = [
            f"http://{node.host}:{node.port}" for node in sorted(nodes, key=lambda node: node is not first)
        ]
        self._suffix = str(chance.randrange(2**32))
        self._settings = {
            "bootstrap.servers": f"{first.host}:{first.kafka_port}",
            "logger": logging.getLogger(__name__),
        }

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        """Start all clients, and wait until each has made a step. They stop when the block ends."""
        watch, name = self.standstills.watch, self._topics.plain
        programs = HttpClients(self._topics, self.standstills, lambda: self._servers, self._suffix).programs()
        self._start(self._use_http, list(programs))
        self._start(self._produce, self._steps("producer"))
        self._start(self._transact, watch("librdkafka transactions"))
        self._start(self._read, "classic", name, self._steps("classic member"))
        self._start(self._read, "consumer", name, self._steps("member of KIP-848"))
        self._start(self._read, None, self._topics.transactional, self._steps("reader of transactions"))
        self._start(self._work, self._steps("worker"))
        try:
            wait_until(self._have_begun, "a step of every client", timeout_s=STARTS_WITHIN_S)
            self.standstills.begin()
            yield
        finally:
            self.stop()

    def check(self, fault: str) -> str:
        """Describe the longest standstill so far, or raise AssertionError if any was too long."""
        longest_s = self.standstills.longest_s()
        stalls = ", ".join(f"{client} ({longest_s[client]:.0f} s)" for client in self.standstills.overdue())
        assert not stalls, f"{fault}: no progress within {PROGRESS_WITHIN_S:.0f} s (L6): {stalls}"
        slowest = max(longest_s, key=longest_s.__getitem__)
        return f"{fault}: the longest standstill was {longest_s[slowest]:.1f} s ({slowest})"

    def _have_begun(self) -> bool:
        return bool(self._errors) or not self.standstills.without_step(0)

    def _start(self, program: Callable[..., None], *arguments: Any) -> None:
        def work(*_: object) -> None:
            program(*arguments)

        work.__name__ = program.__name__
        self._begin(work, 1)

    def _steps(self, client: str) -> list[Step]:
        partitions = range(self._topics.partitions_count)
        return [self.standstills.watch(f"librdkafka {client} in partition {partition}") for partition in partitions]

    def _use_http(self, programs: list[Any]) -> None:
        async def run() -> None:
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(program) for program in programs]
                while not self._stopping.is_set():  # noqa: ASYNC110 - the event belongs to other threads
                    await asyncio.sleep(POLL_S)  # sleeps: see above
                for task in tasks:
                    task.cancel()

        asyncio.run(run())

    def _produce(self, steps: list[Step]) -> None:
        def on_delivery(step: Step, error: object, _: object) -> None:
            assert error is None, error
            step()

        producer = Producer(self._settings | {"enable.idempotence": True})
        while not self._stopping.is_set():
            for partition, step in enumerate(steps):
                producer.produce(self._topics.plain, b"1", partition=partition, on_delivery=partial(on_delivery, step))
            until_s = time.monotonic() + WRITE_PAUSE_S
            while time.monotonic() < until_s:
                producer.poll(POLL_S)
        producer.flush(HEALED_S / 2)

    def _transact(self, step: Step) -> None:
        producer = Producer(self._settings | {"transactional.id": f"progress-{self._suffix}"})
        producer.init_transactions(STARTS_WITHIN_S)
        while not self._stopping.wait(WRITE_PAUSE_S):
            producer.begin_transaction()
            for partition in range(self._topics.partitions_count):
                producer.produce(self._topics.transactional, b"1", partition=partition)
            try:
                producer.commit_transaction(HEALED_S)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                producer.abort_transaction(HEALED_S)
            else:
                step()

    def _read(self, protocol: str | None, topic: str, steps: list[Step]) -> None:
        """Read as a member of a group with this protocol, or else by assignment. A member's step is its commit."""
        own = {"group.id": f"{protocol}-{self._suffix}", "group.protocol": protocol or "classic"}
        consumer = Consumer(self._settings | own | {"auto.offset.reset": "earliest", "enable.auto.commit": False})
        if protocol is None:
            consumer.assign([TopicPartition(topic, partition, 0) for partition in range(len(steps))])
        else:
            consumer.subscribe([topic])
        with contextlib.closing(consumer):
            while not self._stopping.is_set():
                read = {message.partition() for message in consumer.consume(100, POLL_S) if message.error() is None}
                with contextlib.suppress(KafkaException):  # a later commit covers these records too
                    if read and protocol is not None:
                        consumer.commit(asynchronous=False)
                    for partition in read:
                        steps[partition]()

    def _work(self, steps: list[Step]) -> None:
        with contextlib.closing(ShareConsumer(self._settings | {"group.id": f"workers-{self._suffix}"})) as consumer:
            consumer.subscribe([self._topics.plain])
            while not self._stopping.is_set():
                with contextlib.suppress(KafkaException):
                    for message in consumer.poll(timeout=POLL_S) or ():
                        if message.error() is None:
                            steps[message.partition()]()
