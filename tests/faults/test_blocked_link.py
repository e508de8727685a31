"""One link of three is blocked, with real nodes and packets: no client waits for it, and every node names its ends."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import confluent_kafka
import pytest

from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.network.namespaces import Namespaces, has_own_network
from tests.faults.operator.manual import quoted
from tests.waiting import wait_until

pytestmark = pytest.mark.skipif(not has_own_network(), reason="not applicable: test_namespaces.py runs it")

PARTITIONS = 6
WRITTEN_S = 15.0
"""A slow follower has `replica.lag.time.max.ms`, half a minute, and a link that stays blocked has no end at all."""


class ThreeNodes:
    """Three nodes, the controller among them, and a topic that all of them hold."""

    def __init__(self, directory: Path, network: contextlib.ExitStack, *, session_ms: int = 3_000) -> None:
        self.cluster = Cluster(directory, 3, [f"broker.session.timeout.ms={session_ms}"])
        network.callback(self.cluster.close)
        for node in self.cluster.nodes.values():
            node.kill()
        self.network = Namespaces(self.cluster)
        network.callback(self.network.close)
        for node in self.cluster.nodes.values():
            node.start()
        self.cluster.wait_ready()
        with self.cluster[1].client() as client:
            client.create_topic("orders", PARTITIONS)
        self.cluster.wait_well("orders", PARTITIONS)
        self.controller = self.cluster.quorum_leader()
        self.others = [node for node in self.cluster.nodes.values() if node is not self.controller]

    def block_link(self, one: Node, other: Node) -> str:
        """Block both directions; returns what health is to say of it."""
        first, second = sorted((one.node_id, other.node_id))
        self.network.block([(first, second), (second, first)])
        return f"nodes {first} and {second} can't reach each other: fix the network between them"

    def led_by(self, node: Node) -> int:
        return next(p for p in range(PARTITIONS) if self.cluster.leader_of("orders", p) is node)


@pytest.fixture
def trio(tmp_path: Path) -> Iterator[ThreeNodes]:
    with contextlib.ExitStack() as network:
        yield ThreeNodes(tmp_path / "cluster", network)


def producer_at(node: Node) -> confluent_kafka.Producer:
    return confluent_kafka.Producer({"bootstrap.servers": f"{node.host}:{node.kafka_port}", "acks": "all"})


def write(producer: confluent_kafka.Producer, partition: int) -> float:
    """How long an acknowledged write took."""
    failures: list[object] = []
    began_s = time.monotonic()
    producer.produce("orders", b"v", partition=partition, on_delivery=lambda error, _: failures.append(error))
    assert producer.flush(3 * WRITTEN_S) == 0, "it waits still"
    assert failures == [None]
    return time.monotonic() - began_s


def test_clients_of_a_leader_that_does_not_reach_the_controller_find_the_next_one(trio: ThreeNodes) -> None:
    leader = trio.others[0]
    partition, producer = trio.led_by(leader), producer_at(leader)
    write(producer, partition)
    reason = trio.block_link(leader, trio.controller)
    assert write(producer, partition) < WRITTEN_S
    assert write(producer_at(leader), partition) < WRITTEN_S, "a client that knows no other node"
    for node in trio.cluster.nodes.values():
        wait_until(lambda node=node: reason in reasons(node), f"node {node.node_id} names the link")
        assert not any("start" in one for one in reasons(node)), "all of them run"
    trio.network.heal()
    trio.cluster.wait_well("orders", PARTITIONS)


def test_a_node_behind_a_blocked_link_to_the_controller_does_what_the_manual_says(trio: ThreeNodes) -> None:
    node, controller = trio.others[0], trio.controller
    partition = trio.led_by(node)
    trio.cluster.kraft("topic", "create", "single", "-p", "1", "-r", "1")
    trio.cluster.kraft("partition", "move", "single", "--to", str(node.node_id))
    write(producer_at(node), partition)
    trio.block_link(node, controller)
    ends = "{} and {}".format(*sorted((node.node_id, controller.node_id)))
    said = quoted("Network partition between two nodes", "nodes").replace("2 and 3", ends)
    wait_until(lambda: any(said in reason for reason in reasons(controller)), "health names the link")
    wait_until(lambda: controller.ask(f"/v3/clusters/-/brokers/{node.node_id}")["is_fenced"], "it is fenced")
    with node.client(timeout_s=30) as client:
        assert [*client.poll("orders", partition, 0).records] == [(0, "v")], "it still serves reads"
        assert client.send_batch("single", 0, ("alone",))[0].offsets == (0,), "and what it alone has in sync"
    assert write(producer_at(node), partition) < WRITTEN_S, "it names the next leader"
    trio.network.heal()
    trio.cluster.wait_well("orders", PARTITIONS)
    assert trio.cluster.kraft("consume", "orders", "--from-beginning").split() == ["v", "v"]
    assert trio.cluster.kraft("consume", "single", "--from-beginning").split() == ["alone"]


def test_writes_continue_without_the_follower_behind_a_blocked_link(trio: ThreeNodes) -> None:
    leader, follower = trio.others
    partition, producer = trio.led_by(leader), producer_at(leader)
    write(producer, partition)
    reason = trio.block_link(leader, follower)
    assert write(producer, partition) < WRITTEN_S
    for node in trio.cluster.nodes.values():
        wait_until(lambda node=node: reason in reasons(node), f"node {node.node_id} names the link")
    trio.network.heal()
    trio.cluster.wait_well("orders", PARTITIONS)


def test_a_link_that_is_back_is_used_at_once(trio: ThreeNodes) -> None:
    """What was under way on it when it was blocked would wait for seconds to be sent again."""
    leader, follower = trio.others
    reason = trio.block_link(leader, follower)
    wait_until(lambda: reason in reasons(trio.controller), "the link is down")
    trio.network.heal()
    began_s = time.monotonic()
    trio.cluster.wait_well("orders", PARTITIONS)
    assert time.monotonic() - began_s < WRITTEN_S


def test_s23_a_consumer_keeps_its_position_at_a_living_leader_that_was_taken_for_dead(tmp_path: Path) -> None:
    """The session is so long that only the false sign of death can replace the leader, which does not learn of it."""
    with contextlib.ExitStack() as stack:
        trio = ThreeNodes(tmp_path / "cluster", stack, session_ms=120_000)
        leader, follower = trio.others
        partition = trio.led_by(leader)
        write(producer_at(leader), partition)
        towards = [(node.node_id, leader.node_id) for node in (trio.controller, follower)]
        trio.network.reject([*towards, *((target, source) for source, target in towards)])
        wait_until(lambda: trio.controller.ask(f"/v3/clusters/-/brokers/{leader.node_id}")["is_fenced"], "it is fenced")
        with trio.controller.client(timeout_s=30) as client:
            assert client.send_batch("orders", partition, ("a", "b", "c"))[0].offsets == (1, 2, 3)
        assert not leader.ask(f"/v3/clusters/-/brokers/{leader.node_id}")["is_fenced"], "as far as it knows"

        # The old leader's log ends at 1. "Out of range" would send this consumer back to 0.
        lines: list[str] = []
        settings = {"group.id": "g", "auto.offset.reset": "earliest", "enable.auto.commit": False, "debug": "fetch"}
        logger = SimpleNamespace(log=lambda _level, text, *values: lines.append(text % values))
        consumer = confluent_kafka.Consumer(
            {"bootstrap.servers": f"{leader.host}:{leader.kafka_port}", **settings}, logger=logger
        )
        stack.callback(consumer.close)
        consumer.assign([confluent_kafka.TopicPartition("orders", partition, 3)])
        received = []

        def poll() -> list[confluent_kafka.Message]:
            received.extend(consumer.consume(1, 0.1))
            return received

        wait_until(lambda: poll() or any("Not leader" in line for line in lines), "the old leader has answered")
        trio.network.heal()
        wait_until(poll, "the consumer gets a record")
        assert received[0].offset() == 3


def reasons(node: Node) -> list[str]:
    found: list[str] = node.ask("/v3/clusters/-/health")["reasons"]
    return found
