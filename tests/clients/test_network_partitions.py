"""A node reaches no other node while real clients still reach it: they move on, or else get its records (L6)."""

import contextlib
import time

import pytest

from tests.clients.calls import produce, read
from tests.clients.conftest import SETTINGS, Clients
from tests.clients.members import TIMEOUT_S, Member
from tests.clients.observer import OFFSETS, TRANSACTIONS, Observer
from tests.clients.records import numbered, values
from tests.clients.transactions import Series, Setup
from tests.faults.harness.battlefield import SHORT_REJOIN_WAIT
from tests.faults.harness.cluster import Cluster, Deadline
from tests.faults.harness.network.links import Links
from tests.progress_checks.standstills import PROGRESS_WITHIN_S
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.suite("clients"), pytest.mark.timeout(300)]
BACKLOG = 3_000
REQUESTS_A_SECOND_MAX = 25
REQUESTS = "kafka_network_requestmetrics_requests_total"


@pytest.fixture(scope="module")
def linked(tmp_path_factory):
    """Three nodes that reach each other through proxies."""
    settings = (*SETTINGS, SHORT_REJOIN_WAIT)  # the tests isolate the same nodes again and again
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("cuts") / "cluster", 3, settings)) as cluster:
        for node in cluster.nodes.values():
            node.kill()
        with contextlib.closing(Links(cluster, seed=0)) as cluster.links:
            yield cluster


@pytest.fixture
def cluster(linked):
    linked.links.heal()
    for node in linked.nodes.values():
        if not node.is_running():
            node.start()
            linked.links.know(linked.nodes.values())  # before it connects, or it would pass for a client
    linked.wait_ready()
    linked.observer = Observer(linked.kafka_servers)
    for topic in OFFSETS, TRANSACTIONS:
        linked.wait_well(topic, 4, Deadline(TIMEOUT_S))
    return linked


@pytest.fixture(scope="module")
def all_clients(linked, tmp_path_factory):
    with contextlib.closing(Clients(linked, tmp_path_factory.mktemp("drivers"))) as clients:
        yield clients


def only(node):
    return f"{node.host}:{node.kafka_port}"


def isolate(cluster, node_id):
    there = [(node_id, other) for other in cluster.nodes if other != node_id]
    cluster.links.reject([*there, *((target, source) for source, target in there)])
    return Deadline(PROGRESS_WITHIN_S)


def test_a_member_leaves_a_node_that_is_its_leader_and_its_coordinator(name, clients, cluster, record_property):
    observer = cluster.observer
    victim = observer.leaders(OFFSETS)[0]
    topic, other = observer.new_topic([victim]), cluster[1 + victim % 3]
    cluster.wait_well(topic, 1)
    member = Member(clients.another(name, only(cluster[victim])), observer.new_key(OFFSETS, victim), topic)
    writer = clients.another("confluent-kafka", only(other))
    produce(writer, topic, numbered(range(10)))
    wait_until(lambda: member.has(range(10)), "the member is at the end", timeout_s=TIMEOUT_S)
    deadline = isolate(cluster, victim)
    produce(writer, topic, numbered(range(10, 20)))
    deadline.wait_until(lambda: member.has(range(20)), "the member has the records of the new leader")
    member.client.call("commit")
    record_property("seconds", round(deadline.passed_s, 1))


@pytest.mark.parametrize("name", ["confluent-kafka", "java"])
@pytest.mark.parametrize("role", ["leader", "coordinator"])
def test_transactions_continue_without_an_isolated_node(name, role, clients, cluster, record_property):
    victim = cluster.observer.leaders(TRANSACTIONS)[0]
    if role == "leader":
        victim = min({1, 2, 3} - {victim})
    setup = Setup(clients.another(name, only(cluster[victim])), cluster.observer)
    setup.leaders[1] = victim  # the client has spoken with this node last
    producer = setup.new_producer()
    cluster.wait_well(producer.topic, 2)
    series = Series(producer)
    series.run(until=lambda: series.committed)
    deadline = isolate(cluster, victim)
    series.run(until=lambda: len(series.committed) > 10)
    assert deadline.passed_s < PROGRESS_WITHIN_S
    record_property("seconds", round(deadline.passed_s, 1))
    cluster.links.heal()
    assert setup.committed(producer.topic) == series.committed


def requests_count(node):
    with node.client() as client:
        lines = client.request("GET", "/metrics").body.decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(REQUESTS))


def test_a_new_reader_gets_every_record_without_a_majority_and_then_does_not_spin(name, clients, cluster):
    survivor, topic = cluster[1], cluster.observer.new_topic([1])
    del cluster.observer  # its requests would be counted too
    cluster.wait_well(topic, 1)
    produce(clients.another("confluent-kafka"), topic, numbered(range(BACKLOG), bulk=500))
    clients.end_others()
    for node_id in 2, 3:
        cluster[node_id].kill()

    def refuses_at_the_end():
        with survivor.client() as client:
            return client.request("GET", f"/v3/clusters/-/topics/{topic}/partitions/0/records?offset={BACKLOG}").status

    wait_until(lambda: refuses_at_the_end() == 503, "the survivor takes itself for cut off", timeout_s=TIMEOUT_S)
    if name == "kafkajs":
        pytest.skip("cannot: it reads only in a group, and no group works without a majority")
    reader = clients.another(name, only(survivor))
    assert values(read(reader, topic, BACKLOG)) == [*range(BACKLOG)]
    reader.send("read", topic=topic, partition=0, offset=BACKLOG, count=1, isolation="read_uncommitted")
    before, began_s = requests_count(survivor), time.monotonic()
    time.sleep(8)  # sleeps: the node names every replica as the leader within this time
    assert 0 < (requests_count(survivor) - before) / (time.monotonic() - began_s) < REQUESTS_A_SECOND_MAX
