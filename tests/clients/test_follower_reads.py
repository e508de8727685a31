"""Real clients with a rack read from a follower, and keep their position when it can no longer serve them (S31)."""

import contextlib

import pytest
from confluent_kafka import Producer

from tests.clients.conftest import Clients
from tests.clients.observer import TIMEOUT_S, TRANSACTIONS, Observer
from tests.clients.records import values
from tests.faults.harness.cluster import Cluster
from tests.faults.harness.racks import SERVED, SERVED_AS_FOLLOWER, assign_racks, rack_of, served_bytes
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.suite("clients"), pytest.mark.timeout(300)]
SETTINGS = ("offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
BATCH = 20
STAYS_AT_THE_LEADER = {"kafka-python": "leaves the follower after one response, so it reads mostly from the leader"}
WAITS_FOR_THE_FOLLOWER = {"kcat": "its librdkafka keeps waiting for a dead follower, and continues when that is back"}
RETURN_S = 30
"""How long a consumer may need to return to the leader. By themselves, the clients stay at a follower for minutes."""


@pytest.fixture(scope="module")
def zones(tmp_path_factory):
    """Three nodes in three racks."""
    found = Cluster(tmp_path_factory.mktemp("zones") / "cluster", 3, SETTINGS)
    with contextlib.closing(found):
        assign_racks(found)
        yield found


class Reading:
    """A partition that gets numbered records, and a consumer in the rack of one of its followers.

    The consumer has `auto.offset.reset=earliest`, so a reset would give it records twice. It is no member of a group,
    because Java and librdkafka rebalance a group with racks whenever a broker leaves or returns (KIP-881).
    """

    def __init__(self, cluster, client):
        observer = Observer(cluster.kafka_servers)
        leader_id = observer.leaders(TRANSACTIONS)[0]  # so that the writer does not depend on the follower
        self.leader = cluster[leader_id]
        self.follower, self.third = (node for node in cluster.nodes.values() if node is not self.leader)
        self.topic = observer.new_topic([leader_id])
        cluster.wait_well(self.topic, 1)
        self._written = 0
        self._producer = Producer(observer.settings | {"transactional.id": observer.new_key(TRANSACTIONS, leader_id)})
        self._producer.init_transactions(TIMEOUT_S)
        self._client, self._taken = client, []
        self.write()
        client.call("follow", topic=self.topic, rack=rack_of(self.follower))

    def write(self, *, meanwhile=lambda: None):
        """Abort a record, and commit the next numbers."""
        producer = self._producer
        producer.begin_transaction()
        producer.produce(self.topic, b"%08d" % -1)
        assert producer.flush(TIMEOUT_S) == 0
        producer.abort_transaction(TIMEOUT_S)
        producer.begin_transaction()
        for number in range(self._written, self._written + BATCH):
            producer.produce(self.topic, b"%08d" % number)
        meanwhile()
        producer.commit_transaction(TIMEOUT_S)
        self._written += BATCH

    def catch_up(self, timeout_s=RETURN_S):
        """Wait until the consumer has all committed records, each once and in order."""

        def has_last():
            self._taken += values(self._client.call("state")["records"])
            return self._written - 1 in self._taken

        wait_until(has_last, "the consumer has the last record", timeout_s=timeout_s)
        assert self._taken == list(range(self._written))

    def wait_until_served_by(self, node):
        """Write until the consumer has got a whole transaction from this node, and nothing from any other."""
        metric = SERVED if node is self.leader else SERVED_AS_FOLLOWER
        others = [one for one in (self.leader, self.follower, self.third) if one is not node and one.is_running()]

        def counters():
            return served_bytes(node, metric, [self.topic]), [served_bytes(one, SERVED, [self.topic]) for one in others]

        def is_served():
            own_before, others_before = counters()
            self.write()
            self.catch_up()
            own, others_after = counters()
            return own - own_before >= 8 * BATCH and others_before == others_after

        wait_until(is_served, f"only node {node.node_id} serves the consumer", timeout_s=RETURN_S)


@pytest.fixture
def reading(zones, name, tmp_path, record_property):
    """The client has read from the follower, and waits there for more."""
    zones.restart_dead()
    with contextlib.closing(Clients(zones, tmp_path)) as clients:
        client = clients.usual(name)
        record_property("version", client.version)
        found = Reading(zones, client)
        found.catch_up(TIMEOUT_S)
        if name in STAYS_AT_THE_LEADER:
            assert served_bytes(found.follower, SERVED_AS_FOLLOWER, [found.topic])
        else:
            found.wait_until_served_by(found.follower)
        yield found


def outlive_the_follower(reading, cluster, name):
    reading.write(meanwhile=reading.follower.kill)
    if name not in WAITS_FOR_THE_FOLLOWER:
        reading.wait_until_served_by(reading.leader)
    reading.follower.start()
    reading.write()
    cluster.wait_well(reading.topic, 1)
    reading.write()
    reading.catch_up()


@pytest.mark.feature("follower killed")
def test_a_consumer_outlives_the_follower_that_serves_it(reading, zones, name, record_property):
    record_property("note", (STAYS_AT_THE_LEADER | WAITS_FOR_THE_FOLLOWER).get(name, ""))
    outlive_the_follower(reading, zones, name)


@pytest.mark.parametrize("name", ["sarama"])
def test_a_client_outside_of_the_compatibility_table_outlives_its_follower(reading, zones, name):
    outlive_the_follower(reading, zones, name)


# After an error from a follower, franz-go would stay there for half an hour.


@pytest.mark.parametrize("name", ["franz-go"])
def test_a_consumer_returns_to_the_leader_when_follower_reads_are_turned_off(reading):
    path = "/v3/clusters/-/broker-configs/follower.reads.enable"
    with reading.leader.client() as client:
        assert client.request("PUT", path, b'{"value": "false"}').status == 204
        try:
            reading.wait_until_served_by(reading.leader)
        finally:
            assert client.request("PUT", path, b'{"value": "true"}').status == 204


@pytest.mark.parametrize("name", ["franz-go"])
def test_a_consumer_returns_to_the_leader_when_a_reassignment_removes_its_replica(reading, zones):
    zones.kraft("partition", "move", reading.topic, "--to", f"{reading.leader.node_id},{reading.third.node_id}", "-r2")
    reading.wait_until_served_by(reading.leader)
