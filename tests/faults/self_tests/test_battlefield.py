"""A cluster on the battlefield lives through a short fault of each kind: nothing is lost, and it heals (L1).

The same kinds strike for minutes in `scripts/faults`; here each is short, to show that it strikes and heals.
"""

import contextlib
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.faults.harness.battlefield import Battlefield, battlefield, calls_can_fail
from tests.faults.harness.checkers.checker import check
from tests.faults.harness.checkers.history import Operation, Outcome
from tests.faults.harness.checkers.replica_logs import settled_replicas
from tests.faults.harness.cluster import HEALED_S, Deadline
from tests.faults.harness.fault_kinds import KINDS, Strike, needs_compiler
from tests.faults.harness.network.partial_partitions import isolate
from tests.waiting import wait_until

TOPIC = "payments"
PARTITIONS = 2


@pytest.fixture
def field(tmp_path: Path, chance: random.Random) -> Iterator[Battlefield]:
    with battlefield(
        tmp_path / "cluster", 3, chance, with_journal=calls_can_fail(), can_fail_calls=calls_can_fail()
    ) as made:
        with made.cluster[1].client() as client:
            client.create_topic(TOPIC, PARTITIONS, {"min.insync.replicas": "2"}, replication_factor=3)
        made.cluster.wait_well(TOPIC, PARTITIONS)
        yield made


def send(field: Battlefield, history: list[Operation], label: str, records: int = 20) -> None:
    """Whatever becomes of it is noted."""
    for number in range(records):
        with contextlib.closing(field.nodes[number % 3].client(timeout_s=2)) as client:
            partition = number % PARTITIONS
            history.append(client.send_batch(TOPIC, partition, (f"{label}/{number}",), timeout_ms=500)[0])


def is_written(field: Battlefield, history: list[Operation], label: str) -> bool:
    send(field, history, f"{label}/{len(history)}", 1)
    return history[-1].outcome is Outcome.ACKNOWLEDGED


@contextlib.contextmanager
def writing(field: Battlefield, history: list[Operation]) -> Iterator[None]:
    """Keep writing in the background, about five times a second."""
    stop = threading.Event()

    def write() -> None:
        while not stop.wait(0.2):
            is_written(field, history, "meanwhile")

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
        writer.result()


@pytest.mark.long
def test_a_network_partition_also_separates_the_voters(field: Battlefield, chance: random.Random):
    """If their connections bypassed the network, every fault of the network would spare the quorum."""
    leader = field.cluster.quorum_leader()
    other_ids = [node.node_id for node in field.nodes if node is not leader]
    isolate(field, leader, chance, rejects=False)
    wait_until(lambda: field.cluster.quorum_leader(among=other_ids) is not leader, "the others elect a leader")


@pytest.mark.regression
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", KINDS)
def test_a_fault_of_each_kind_loses_nothing_and_heals(field: Battlefield, chance: random.Random, name: str):
    """S1, S6, L1."""
    if needs_compiler(name) and not calls_can_fail():
        pytest.skip("needs Linux and a C compiler")
    history: list[Operation] = []
    wait_until(lambda: is_written(field, history, "first"), "the topic takes writes")
    send(field, history, "before", 40)
    victim = field.cluster.leader_of(TOPIC, 0)
    # This fault waits until the node has noticed its slow syncs, and a disk without writes has no syncs.
    load = writing(field, history) if name == "dying-disk" else contextlib.nullcontext()
    with load, KINDS[name](Strike(field, TOPIC, victim, chance, history)):
        send(field, history, "during", 6)
    within = Deadline(HEALED_S)
    field.heal()
    field.start_dead(within)
    field.cluster.wait_well(TOPIC, PARTITIONS, within)
    within.wait_until(lambda: is_written(field, history, "after"), "the topic takes writes again")
    for partition in range(PARTITIONS):
        with field.cluster[1].client() as client:
            history.append(client.read_all(TOPIC, partition))
        history += settled_replicas(field.nodes, TOPIC, partition, replicas=3, deadline=Deadline(HEALED_S))
    assert check(history) == []
