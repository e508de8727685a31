"""A flood fences no healthy node, and does not delay the fence of a node that hangs (L9)."""

import signal
import time
from collections import Counter

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.clients.floods import fences_of, flooding, is_overloaded
from tests.faults.harness.cluster import Cluster, Node
from tests.waiting import wait_until

SLACK_S = 1.5
"""A node freezes anywhere between two heartbeats, and the busy nodes share the machine's cores with the flood."""


def seconds_until_fenced(cluster: Cluster, frozen: Node) -> float:
    """Freeze the node until it is fenced."""
    before = fences_of(cluster.nodes.values())[frozen.node_id]
    frozen.signal(signal.SIGSTOP)
    began_s = time.monotonic()
    wait_until(lambda: fences_of(cluster.nodes.values())[frozen.node_id] > before, "the frozen node is fenced")
    seconds = time.monotonic() - began_s
    frozen.signal(signal.SIGCONT)
    return seconds


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize("role", ["controller", "broker"])
def test_l9_frozen_node_is_fenced_as_fast_as_usual_in_a_flood_and_no_other_node_is(form: Form, role: str):
    cluster = form(3)
    nodes = list(cluster.nodes.values())
    cluster.kraft("topic", "create", "orders", "-p", "3")

    def choose_victim() -> Node:
        controller = cluster.quorum_leader()
        return controller if role == "controller" else next(node for node in nodes if node is not controller)

    usual_s = seconds_until_fenced(cluster, choose_victim())
    wait_until(lambda: cluster.is_well("orders", 3), "the node is back", timeout_s=60)
    victim, before = choose_victim(), fences_of(nodes)
    with flooding(nodes, acks="all") as counts:
        wait_until(lambda: is_overloaded(nodes), "the flood overloads a node")
        flooded_s = seconds_until_fenced(cluster, victim)
    assert flooded_s <= usual_s + SLACK_S
    assert fences_of(nodes) - before == Counter([victim.node_id])
    assert counts["useful requests"]
