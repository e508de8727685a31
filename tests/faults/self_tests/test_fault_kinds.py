"""A fault ends without waiting for the nodes that it restarts, since L1 limits that time."""

import random
from types import SimpleNamespace

import pytest

from tests.faults.harness import fault_kinds
from tests.faults.harness.disks import power_failure
from tests.faults.harness.fault_kinds import KINDS, Strike, choose, draw_victim


class Node:
    """A fake process; after a start it becomes ready when a test checks it."""

    pid = 0
    directory = None

    def __init__(self, node_id: int) -> None:
        self.node_id, self.state = node_id, "ready"

    def signal(self, _: int) -> None:
        self.state = "down"

    def kill(self) -> None:
        self.state = "down"

    def is_running(self) -> bool:
        return self.state != "down"


class Field:
    """A battlefield without a war."""

    def __init__(self) -> None:
        self.nodes = [Node(1), Node(2), Node(3)]
        self.calls = {node.node_id: SimpleNamespace(journal=None) for node in self.nodes}
        self.cluster = SimpleNamespace(wait_ready=self.wait_ready)

    def start(self, node: Node) -> None:
        node.state = "starting"

    def begin_dead(self) -> None:
        for node in self.nodes:
            if node.state == "down":
                self.start(node)

    def start_dead(self) -> None:
        self.begin_dead()
        self.wait_ready()

    def wait_ready(self) -> None:
        for node in self.nodes:
            node.state = "ready"


def strike(seed: int = 1) -> Strike:
    field = Field()
    return Strike(field, "t", field.nodes[0], random.Random(seed), [])


@pytest.mark.parametrize("name", ["kill-all", "power-all"])
@pytest.mark.parametrize("seed", range(4))
def test_all_killed_nodes_are_started_at_the_end_without_waiting(monkeypatch, name: str, seed: int):
    monkeypatch.setattr(power_failure, "undo_unsynced", lambda *_, **__: power_failure.Taken(0, 0, 0, 0, 0))
    blow = strike(seed)
    with KINDS[name](blow):
        assert {node.state for node in blow.field.nodes} <= {"down", "starting"}
    assert [node.state for node in blow.field.nodes] == ["starting"] * 3


def test_a_rolling_restart_waits_for_each_but_the_last():
    blow = strike()
    with KINDS["rolling"](blow):
        pass
    assert sorted(node.state for node in blow.field.nodes) == ["ready", "ready", "starting"]


def test_corruption_ends_when_the_victim_refuses_the_file_or_starts(monkeypatch):
    """A file that a node refuses to start with is restored, and then the time limit starts."""
    taken_back = []
    damage = SimpleNamespace(
        what="journal flip", kind="journal", file=None, take_back=lambda: taken_back.append(1), close=lambda: None
    )
    monkeypatch.setattr(fault_kinds, "corrupt", lambda *_: damage)
    blow = strike()
    with KINDS["corruption"](blow):
        blow.victim.state = "down"  # it refuses
        blow.victim.is_ready = lambda: False
    assert taken_back == [1]
    assert blow.victim.state == "starting"


def test_the_numbers_drawn_for_a_victim_do_not_depend_on_the_leader():
    def victim(chance: random.Random, leads: int) -> Node:
        field = Field()
        field.cluster.leader_of = lambda *_: field.nodes[leads]
        field.cluster.quorum_leader = field.cluster.leader_of
        return draw_victim(field, "t", 6, chance)

    for seed in range(20):
        one, other = random.Random(seed), random.Random(seed)
        victim(one, 0)
        victim(other, 1)
        assert one.random() == other.random()


def test_a_cycle_mixes_no_kinds_that_would_stop_two_nodes():
    for seed in range(300):
        chosen = choose(list(KINDS), random.Random(seed))
        assert len(set(chosen)) == len(chosen)
        assert len({"kill", "power", "pause", "disk-error", "descriptors"} & set(chosen)) <= 1
        assert len(chosen) == 1 or not {"growth", "corruption", "kill-all", "power-all"} & set(chosen)
