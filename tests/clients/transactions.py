"""A real client's transactional producers, with the nodes that coordinate them and lead their topics."""

import uuid

from tests.clients.conversation import CALL_S
from tests.clients.observer import TIMEOUT_S, TRANSACTIONS
from tests.clients.records import numbered
from tests.waiting import wait_until

NO_TIMEOUT_MS = 600_000


def in_both(numbers):
    """The same numbers for partitions 0 and 1."""
    return numbered(numbers) + numbered(numbers, partition=1)


class Setup:
    """A client's process, one node as the coordinator of its transactions, and the others as leaders of its topics."""

    def __init__(self, client, observer):
        self.client = client
        self.call_s = CALL_S
        self.observer = observer
        self.coordinator = observer.leaders(TRANSACTIONS)[0]
        self.leaders = sorted({1, 2, 3} - {self.coordinator})

    def new_producer(self, *, timeout_ms=NO_TIMEOUT_MS):
        """A producer with an id and a topic of its own."""
        transactional_id = self.observer.new_key(TRANSACTIONS, self.coordinator)
        return Producer(self, transactional_id, self.observer.new_topic(self.leaders), timeout_ms)

    def committed(self, topic):
        """The numbers that a reader gets after all transactions have ended; both partitions must have the same."""
        self.observer.wait_stable(topic)
        messages = self.observer.read(topic)
        first, second = ([int(one.value()[:8]) for one in messages if one.partition() == number] for number in (0, 1))
        assert second == first
        return first


class Producer:
    """One transactional producer in the client's process."""

    def __init__(self, setup, transactional_id, topic, timeout_ms):
        self.topic = topic
        self._setup = setup
        self._transactional_id = transactional_id
        self._name = uuid.uuid4().hex
        self.call("init_transactions", transactional_id=transactional_id, timeout_ms=timeout_ms)

    def successor(self):
        return Producer(self._setup, self._transactional_id, self.topic, NO_TIMEOUT_MS)

    def call(self, name, **arguments):
        self.last_call = name
        self._setup.client.call(name, producer=self._name, timeout_s=self._setup.call_s, **arguments)

    def begin(self, numbers):
        """Open a transaction, and wait until the logs have these records: kcat does not report that."""
        observer = self._setup.observer
        before = observer.ends(self.topic)
        self.call("begin")
        self.write(numbers)
        wait_until(
            lambda: all(now >= old + len(numbers) for old, now in zip(before, observer.ends(self.topic), strict=True)),
            "the records are written",
            timeout_s=TIMEOUT_S,
        )

    def write(self, numbers):
        self.call("write", topic=self.topic, records=in_both(numbers))

    def finish(self, numbers=(), *, commit=True):
        if numbers:
            self.write(numbers)
        self.call("end", commit=commit)

    def transact(self, numbers, *, commit=True):
        self.begin(numbers)
        self.finish(commit=commit)


class Series:
    """Transactions of ten records without a pause; every third is aborted."""

    def __init__(self, producer):
        self.producer = producer
        self.committed = []
        self.numbers = range(0)
        self.is_commit = False

    def run(self, until):
        while not until():
            self.numbers = range(self.numbers.stop, self.numbers.stop + 10)
            self.is_commit = self.numbers.stop % 30 != 0
            if self.is_commit:
                self.producer.call("begin")
                self.producer.finish(self.numbers)
                self.committed += self.numbers
            else:
                self.producer.transact(self.numbers, commit=False)

    def commit_five(self):
        wanted = len(self.committed) + 50
        self.run(until=lambda: len(self.committed) >= wanted)
