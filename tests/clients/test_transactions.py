"""Transactions of real clients take effect whole or not at all, also when a node is killed (T1 to T5).

A scenario is a context manager: it enters with a transaction open, and on exit ends it and checks the result.
"""

import contextlib
import threading
import uuid

import pytest

from tests.clients.calls import produce, read
from tests.clients.conversation import CALL_S, ClientError
from tests.clients.members import Member, new_group
from tests.clients.observer import OFFSETS, PATIENCE_S, TRANSACTIONS
from tests.clients.records import numbered, values
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
NO_TIMEOUT_MS = 600_000
TIMEOUT_MS = 8_000
FENCED = r"(?i)fenced|old epoch|producer_?epoch"
LOSES_REQUESTS = (
    "a call never returns if its coordinator refuses the connection, with Apache Kafka too. It passes if the node is "
    "back before the next call, or if the application replaces the producer"
)
"""kafka-python's sender drops the request that it was about to send."""
HUNG_S = 20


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
        assert first == second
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
            timeout_s=PATIENCE_S,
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


@contextlib.contextmanager
def commit(setup):
    producer = setup.new_producer()
    producer.begin(range(10))
    yield
    assert [] == setup.observer.read(producer.topic)
    producer.finish(range(10, 20))
    producer.transact(range(20, 30))
    assert [*range(30)] == setup.committed(producer.topic)


@contextlib.contextmanager
def abort(setup):
    producer = setup.new_producer()
    producer.transact(range(10))
    producer.begin(range(10, 20))
    yield
    producer.finish(commit=False)
    assert [*range(10)] == setup.committed(producer.topic)
    producer.transact(range(20, 30))
    assert [*range(10), *range(20, 30)] == setup.committed(producer.topic)


@contextlib.contextmanager
def offsets(setup):
    """The group's coordinator is the first leader, so the pending offsets have to survive its failure."""
    observer = setup.observer
    source, group = observer.new_topic([setup.coordinator]), observer.new_key(OFFSETS, setup.leaders[0])
    producer = setup.new_producer()
    member = Member(setup.client, group, source, session_ms=60_000)

    def copy(numbers):
        produce(setup.client, source, numbered(numbers), idempotent=True)
        wait_until(lambda: member.has(numbers), "the member has read the input", timeout_s=PATIENCE_S)
        producer.begin(numbers)
        producer.call("send_offsets")

    copy(range(10))
    yield
    assert observer.group_offset(group, source, "read_uncommitted") is None
    producer.finish()
    assert 10 == observer.group_offset(group, source)
    copy(range(10, 20))
    producer.finish(commit=False)
    assert [*range(10)] == setup.committed(producer.topic)
    assert 10 == observer.group_offset(group, source)
    setup.client.call("leave")


@contextlib.contextmanager
def fencing(setup):
    old = setup.new_producer()
    old.begin(range(10))
    yield
    new = old.successor()
    new.begin(range(10, 20))
    with pytest.raises(ClientError, match=FENCED):
        old.finish(range(20, 30))
    new.finish()
    assert [*range(10, 20)] == setup.committed(new.topic)
    assert 2 * 20 == len(setup.observer.read(new.topic, "read_uncommitted")), "the old one wrote no more"


@contextlib.contextmanager
def timeout(setup):
    producer = setup.new_producer(timeout_ms=TIMEOUT_MS)
    producer.begin(range(10))
    yield
    assert [] == setup.committed(producer.topic)
    with pytest.raises(ClientError, match=FENCED + "|invalid state"):
        producer.finish()
    producer.successor().transact(range(10, 20))
    assert [*range(10, 20)] == setup.committed(producer.topic)


SCENARIOS = {scenario.__name__: scenario for scenario in (commit, abort, offsets, fencing, timeout)}


@pytest.fixture
def setup(name, clients, observer):
    return Setup(clients.another(name), observer)


@pytest.mark.feature("transaction {scenario}")
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_transaction_takes_effect_whole_or_not_at_all(setup, scenario):
    with SCENARIOS[scenario](setup):
        pass


@pytest.mark.feature("read committed")
def test_a_reader_skips_aborted_records_and_waits_at_open_ones(name, client, clients, setup):
    producer = setup.new_producer()
    producer.transact(range(10), commit=False)
    producer.transact(range(10, 20))
    producer.begin(range(20, 30))
    produce(client, producer.topic, in_both(range(30, 40)))
    member = Member(clients.another(name), new_group(), producer.topic)
    wait_until(lambda: member.look() and len(member.taken) >= 20, "it has the committed ones", timeout_s=PATIENCE_S)
    assert [*range(40)] == values(read(client, producer.topic, 40))
    member.look()
    assert sorted(2 * [*range(10, 20)]) == sorted(member.taken)
    producer.finish()
    wait_until(lambda: member.look() and len(member.taken) >= 60, "it has the rest", timeout_s=PATIENCE_S)
    assert sorted(2 * [*range(10, 40)]) == sorted(member.taken)
    from_aborted_one = read(client, producer.topic, 30, offset=5, isolation="read_committed")
    assert [*range(10, 40)] == values(from_aborted_one)


@pytest.mark.feature("killed {role}")
@pytest.mark.parametrize("role", ["coordinator", "leader"])
def test_open_transactions_outlive_a_node(name, setup, cluster, role, whole_again, record_property):
    with contextlib.ExitStack() as last, contextlib.ExitStack() as first:
        for scenario in (fencing, offsets, abort, commit):
            with contextlib.suppress(pytest.skip.Exception):  # its own row says that the client lacks it
                first.enter_context(scenario(setup))
        last.enter_context(timeout(setup))
        cluster[setup.coordinator if role == "coordinator" else setup.leaders[0]].kill()
        if name == "kafka-python":
            record_property("note", LOSES_REQUESTS)
            cluster.restart_dead()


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


@pytest.mark.feature("series")
def test_a_series_is_exact_although_a_node_is_killed(name, setup, clients, cluster, whole_again, record_property):
    """The node is coordinator and leader at once, and fails at any step of a transaction."""
    setup.leaders[0] = setup.coordinator
    series, in_doubt = Series(setup.new_producer()), []
    series.commit_five()
    if name == "kafka-python":
        record_property("note", LOSES_REQUESTS)
        setup.call_s = HUNG_S
    killer = threading.Timer(0.3, cluster[setup.coordinator].kill)
    killer.start()
    try:
        series.run(until=killer.finished.is_set)
        series.commit_five()
    except ClientError as error:
        # kafkajs sends the end of a transaction only once, and raises the error if that connection breaks.
        has_lost_end = series.producer.last_call == "end" and "KafkaJSConnection" in str(error)
        if name != "kafka-python" and not has_lost_end:
            raise
        in_doubt = [*series.numbers] if series.is_commit else []
        setup.client, setup.call_s = clients.another(name), CALL_S
        setup.observer.ends(TRANSACTIONS)  # waits for the next coordinator
        series.producer = series.producer.successor()
        series.commit_five()
    finally:
        killer.join()
    assert setup.committed(series.producer.topic) in (series.committed, sorted(series.committed + in_doubt))
