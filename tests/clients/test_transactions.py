"""Transactions of real clients take effect whole or not at all, also when a node is killed (T1 to T5).

A scenario is a context manager: it enters with a transaction open, and on exit ends it and checks the result.
"""

import contextlib
import re
import threading

import pytest

from tests.clients.calls import produce, read
from tests.clients.conversation import CALL_S, ClientError
from tests.clients.members import Member, new_group
from tests.clients.observer import OFFSETS, TIMEOUT_S, TRANSACTIONS
from tests.clients.records import numbered, values
from tests.clients.transactions import Series, Setup, in_both
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
TIMEOUT_MS = 8_000
FENCED = r"(?i)fenced|old epoch|producer_?epoch"
LOSES_REQUESTS = (
    "a call never returns if its coordinator refuses the connection, with Apache Kafka too. It passes if the node is "
    "back before the next call, or if the application replaces the producer"
)
"""kafka-python's sender drops the request that it was about to send."""
HUNG_S = 20
LOST_END = r"KafkaJSConnection|coordinator is loading"
"""kafkajs sends the end of a transaction only once, and raises these errors if its coordinator has just changed."""
ENDS_ONCE = (
    "does not retry a commit or an abort, so the call can fail just after its coordinator has died. It passes if the"
    " next coordinator is ready by then, or if the application replaces the producer"
)


@contextlib.contextmanager
def commit(setup):
    producer = setup.new_producer()
    producer.begin(range(10))
    yield
    assert setup.observer.read(producer.topic) == []
    producer.finish(range(10, 20))
    producer.transact(range(20, 30))
    assert setup.committed(producer.topic) == [*range(30)]


@contextlib.contextmanager
def abort(setup):
    producer = setup.new_producer()
    producer.transact(range(10))
    producer.begin(range(10, 20))
    yield
    producer.finish(commit=False)
    assert setup.committed(producer.topic) == [*range(10)]
    producer.transact(range(20, 30))
    assert setup.committed(producer.topic) == [*range(10), *range(20, 30)]


@contextlib.contextmanager
def offsets(setup):
    """The group's coordinator is the first leader, so the pending offsets have to survive its failure."""
    observer = setup.observer
    source, group = observer.new_topic([setup.coordinator]), observer.new_key(OFFSETS, setup.leaders[0])
    producer = setup.new_producer()
    member = Member(setup.client, group, source, session_ms=60_000)

    def copy(numbers):
        produce(setup.client, source, numbered(numbers), idempotent=True)
        wait_until(lambda: member.has(numbers), "the member has read the input", timeout_s=TIMEOUT_S)
        producer.begin(numbers)
        producer.call("send_offsets")

    copy(range(10))
    yield
    assert observer.group_offset(group, source, "read_uncommitted") is None
    producer.finish()
    assert observer.group_offset(group, source) == 10
    copy(range(10, 20))
    producer.finish(commit=False)
    assert setup.committed(producer.topic) == [*range(10)]
    assert observer.group_offset(group, source) == 10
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
    assert setup.committed(new.topic) == [*range(10, 20)]
    assert len(setup.observer.read(new.topic, "read_uncommitted")) == 2 * 20, "the old one wrote no more"


@contextlib.contextmanager
def timeout(setup):
    producer = setup.new_producer(timeout_ms=TIMEOUT_MS)
    producer.begin(range(10))
    yield
    assert setup.committed(producer.topic) == []
    with pytest.raises(ClientError, match=FENCED + "|invalid state"):
        producer.finish()
    producer.successor().transact(range(10, 20))
    assert setup.committed(producer.topic) == [*range(10, 20)]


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
    wait_until(lambda: member.poll() and len(member.taken) >= 20, "it has the committed ones", timeout_s=TIMEOUT_S)
    assert values(read(client, producer.topic, 40)) == [*range(40)]
    member.poll()
    assert sorted(member.taken) == sorted(2 * [*range(10, 20)])
    producer.finish()
    wait_until(lambda: member.poll() and len(member.taken) >= 60, "it has the rest", timeout_s=TIMEOUT_S)
    assert sorted(member.taken) == sorted(2 * [*range(10, 40)])
    from_aborted_one = read(client, producer.topic, 30, offset=5, isolation="read_committed")
    assert values(from_aborted_one) == [*range(10, 40)]


def wait_for_coordinator(node, unused_id):
    """Only a coordinator that has read its log can say that an id is unknown."""
    with node.client(timeout_s=30) as client:
        path = f"/v3/clusters/-/transactions/{unused_id}"
        wait_until(lambda: client.request("GET", path).status == 404, "a coordinator is ready", timeout_s=TIMEOUT_S)


@pytest.mark.feature("killed {role}")
@pytest.mark.parametrize("role", ["coordinator", "leader"])
@pytest.mark.suite("clients")
def test_open_transactions_outlive_a_node(name, setup, cluster, role, whole_again, record_property):
    with contextlib.ExitStack() as last, contextlib.ExitStack() as first:
        for scenario in (fencing, offsets, abort, commit):
            with contextlib.suppress(pytest.skip.Exception):  # its own row says that the client lacks it
                first.enter_context(scenario(setup))
        last.enter_context(timeout(setup))
        unused_id = setup.observer.new_key(TRANSACTIONS, setup.coordinator)
        cluster[setup.coordinator if role == "coordinator" else setup.leaders[0]].kill()
        if name == "kafkajs":  # see LOST_END
            record_property("note", ENDS_ONCE)
            wait_for_coordinator(cluster[setup.leaders[1]], unused_id)
        if name == "kafka-python":
            record_property("note", LOSES_REQUESTS)
            cluster.restart_dead()


@pytest.mark.feature("series")
@pytest.mark.suite("clients")
def test_a_series_is_exact_although_a_node_is_killed(name, setup, clients, cluster, whole_again, record_property):
    """The node is coordinator and leader at once, and fails at any step of a transaction."""
    setup.leaders[0] = setup.coordinator
    series, in_doubt = Series(setup.new_producer()), []
    series.commit_five()
    if name == "kafka-python":
        record_property("note", LOSES_REQUESTS)
        setup.call_s = HUNG_S
    if name == "kafkajs":
        record_property("note", ENDS_ONCE)
    killer = threading.Timer(0.3, cluster[setup.coordinator].kill)
    killer.start()
    try:
        series.run(until=killer.finished.is_set)
        series.commit_five()
    except ClientError as error:
        has_lost_end = series.producer.last_call == "end" and name == "kafkajs" and re.search(LOST_END, str(error))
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
