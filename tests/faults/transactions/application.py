"""An application that reads a source, and writes records and its offset in transactions that end in every way.

It takes its position in the source from its group's stable offset each time, so a wrong offset shows in its output.
"""

import contextlib
import itertools
import threading
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from random import Random

from tests.faults.harness.checkers.record_batches import Serializer, without_key
from tests.faults.harness.cluster import Node, kafka_servers
from tests.faults.transactions.history import Ending, Event, Position, Progress, Transaction, Write
from tests.faults.transactions.kafka_requests import RETRY_S, KafkaRequests, StepError
from tests.faults.transactions.producers import LibrdkafkaProducer, ProducerContext, RawProducer

SHORT_TIMEOUT_S, LONG_TIMEOUT_S = 2, 10
INPUT_RECORDS_MAX = 5
THINK_S_MAX = 0.1


class Plan(Enum):
    COMMIT = auto()
    ABORT = auto()
    CRASH = auto()
    """A successor with the same id ends the transaction."""
    ZOMBIE = auto()
    """The producer writes and commits after its successor has started."""
    VANISH = auto()
    """Its id is never used again, so only the timeout ends the transaction."""
    LINGER = auto()
    """The commit races with the timeout."""


PLANS = {Plan.COMMIT: 70, Plan.ABORT: 20, Plan.CRASH: 2, Plan.ZOMBIE: 4}
PLANS_WITH_TIMEOUT = PLANS | {Plan.VANISH: 4, Plan.LINGER: 2}


@dataclass(frozen=True, slots=True)
class WriterContext:
    """What all writers of a workload share."""

    nodes: Sequence[Node]
    topic: str
    partitions: int
    source: str
    """The topic whose partition 0 is the input."""
    stopping: threading.Event
    history: list[Event]
    counts: Counter[str] = field(default_factory=Counter)
    """The errors that clients got, and other events that show what a run has covered."""
    serialize: Serializer = without_key

    def add_writes(self, transaction: Transaction, chance: Random, *, is_fenced: bool = False) -> list[Write]:
        """Draw some records for one to three partitions."""
        partitions = chance.choices(chance.choices(range(self.partitions), k=3), k=chance.randint(1, 6))
        numbered = enumerate(partitions, len(transaction.writes))
        writes = [Write(at, f"{transaction.name}/{number}", is_fenced=is_fenced) for number, at in numbered]
        transaction.writes += writes
        return writes


class Application:
    """Runs in one thread; `name` is also that of its group."""

    def __init__(
        self, context: WriterContext, kind: type[LibrdkafkaProducer | RawProducer], name: str, chance: Random
    ) -> None:
        self._context = context
        self._kind = kind
        self._name = name
        self._chance = chance
        self._requests = KafkaRequests(context.nodes)
        self._vanished = 0
        self._timeout_s = LONG_TIMEOUT_S
        self._producer: LibrdkafkaProducer | RawProducer | None = None

    def run(self) -> None:
        with contextlib.closing(self._requests):
            for number in itertools.count():
                if self._context.stopping.is_set():
                    break
                try:
                    self._transact(Transaction(f"{self._name}/{number}", self._kind.client))
                except StepError as error:
                    self._count(error)
                    self._drop_producer()
                    self._context.stopping.wait(RETRY_S)
            self._drop_producer()

    def _transact(self, transaction: Transaction) -> None:
        self._producer = self._producer or self._new_producer()
        plans = PLANS_WITH_TIMEOUT if self._timeout_s == SHORT_TIMEOUT_S else PLANS
        (plan,) = self._chance.choices(list(plans), list(plans.values()))
        transaction.progress = self._read_input() if self._chance.random() < 0.5 else None
        self._context.history.append(transaction)
        try:
            self._fill(transaction)
            self._finish(transaction, plan)
        except StepError as error:
            self._count(error)
            transaction.errors.append((time.monotonic(), str(error)))
            self._abort(transaction)

    def _read_input(self) -> Progress | None:
        start = self._position(is_stable=True)
        with self._chance.choice(self._context.nodes).client(timeout_s=1) as client:
            polled = client.poll(self._context.source, 0, start, limit=self._chance.randint(1, INPUT_RECORDS_MAX))
        return Progress(self._name, start, polled.records[-1][0] + 1) if polled and polled.records else None

    def _position(self, *, is_stable: bool) -> int:
        began_s = time.monotonic()
        offset = self._requests.committed_offset(self._name, self._context.source, is_stable=is_stable)
        self._context.history.append(Position(self._name, offset, began_s, time.monotonic(), is_stable))
        return offset

    def _fill(self, transaction: Transaction) -> None:
        self._producer.begin()
        for _ in range(self._chance.randint(1, 2)):
            self._producer.write(self._context.add_writes(transaction, self._chance))
            self._context.stopping.wait(self._chance.uniform(0, THINK_S_MAX))
        if transaction.progress is not None:
            self._producer.send_offset(transaction.progress)
            self._position(is_stable=False)

    def _finish(self, transaction: Transaction, plan: Plan) -> None:
        match plan:
            case Plan.COMMIT | Plan.LINGER:
                if plan is Plan.LINGER:
                    self._context.stopping.wait(self._timeout_s * self._chance.uniform(0.8, 1.0))
                self._commit(transaction, Ending.UNKNOWN)
            case Plan.ABORT:
                self._abort(transaction)
            case Plan.CRASH | Plan.VANISH:
                self._vanished += plan is Plan.VANISH
                self._drop_producer()
            case Plan.ZOMBIE:
                successor = self._new_producer()
                with contextlib.suppress(StepError):
                    self._producer.write(self._context.add_writes(transaction, self._chance, is_fenced=True))
                with contextlib.suppress(StepError):
                    self._commit(transaction, Ending.FENCED)
                self._drop_producer()
                self._producer = successor

    def _commit(self, transaction: Transaction, until_answered: Ending) -> None:
        transaction.commit_sent_s, transaction.ending = time.monotonic(), until_answered
        self._producer.end(commits=True)
        transaction.committed_s, transaction.ending = time.monotonic(), Ending.COMMITTED

    def _abort(self, transaction: Transaction) -> None:
        self._producer.end(commits=False)
        transaction.ending = Ending.ABORTED

    def _new_producer(self) -> LibrdkafkaProducer | RawProducer:
        shared = self._context
        context = ProducerContext(
            kafka_servers(shared.nodes), self._requests, shared.topic, shared.source, self._chance, shared.serialize
        )
        self._position(is_stable=False)  # the predecessor may have left a pending offset
        self._timeout_s = self._chance.choice((SHORT_TIMEOUT_S, LONG_TIMEOUT_S))
        return self._kind(context, f"{self._name}-{self._vanished}", self._timeout_s)

    def _drop_producer(self) -> None:
        if self._producer is not None:
            self._producer.close()
            self._producer = None

    def _count(self, error: StepError) -> None:
        self._context.counts[f"{self._kind.client} got {error}"] += 1
