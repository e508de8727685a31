"""A redo log that is missing or damaged after a power failure is never taken for an empty one (S3, S18, S26)."""

import itertools
import random
import re
import signal
from pathlib import Path

import pytest

from tests.faults.harness.battlefield import Battlefield, battlefield, calls_can_fail
from tests.faults.harness.checkers.replica_logs import read_replica, settled_replicas
from tests.faults.harness.cluster import HEALED_S, Deadline
from tests.faults.harness.disks import power_failure, redo_logs
from tests.faults.operator.advice import Operator, reasons_of
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.skipif(not calls_can_fail(), reason="needs Linux and a C compiler")]

TOPIC = "payments"
SETTING = redo_logs.setting(1 << 20)
POWER_FAILURES_MAX = 5


class KeepsNothing(random.Random):
    """A disk that loses all unsynced changes."""

    def choice(self, options):
        return options[0]


def fail_power_of_all(field: Battlefield) -> set[tuple[int, str]]:
    """Write records, and fail the power while only the redo logs have the last ones. Return all that were written."""
    nodes, acknowledged, numbers = field.nodes, set(), itertools.count()
    with nodes[0].client() as client:
        assert client.create_topic(TOPIC, replication_factor=len(nodes)).topic_id is not None

    def is_in_all_redo_logs() -> bool:
        with nodes[0].client() as client:
            sent, _ = client.send_batch(TOPIC, 0, (f"record {next(numbers)};",))
        acknowledged.update(zip(sent.offsets, sent.values, strict=False))
        return bool(sent.offsets) and all(redo_logs.has_copy(node, sent.values[0]) for node in nodes)

    # A power failure may come just after a segment's deferred sync, and then loses nothing.
    for _ in range(POWER_FAILURES_MAX):
        field.cluster.wait_well(TOPIC, 1)
        wait_until(is_in_all_redo_logs, "the redo logs are in use")
        for node in nodes:
            node.signal(signal.SIGKILL)
        for node in nodes:
            node.kill()
            power_failure.undo_unsynced(field.calls[node.node_id].journal, node.directory, KeepsNothing())
        if all(acknowledged - set(read_replica(node.directory, 0, TOPIC, 0).records) for node in nodes):
            return acknowledged
        field.start_dead()
    raise AssertionError(f"none of {POWER_FAILURES_MAX} power cuts has taken an acknowledged record from every segment")


@pytest.mark.parametrize("loss", redo_logs.LOSSES)
def test_the_only_intact_redo_log_of_three_saves_all_records(tmp_path: Path, chance: random.Random, loss: str):
    with battlefield(tmp_path / "cluster", 3, chance, SETTING, with_journal=True) as field:
        acknowledged = fail_power_of_all(field)
        intact, *victims = chance.sample(field.nodes, 3)
        for node in victims:
            redo_logs.LOSSES[loss](redo_logs.file_of(node))
            field.start(node)
        # The victims are a majority, and would elect one of themselves if they counted as complete.
        for node in victims:
            node.wait_ready()
            node.kill()  # the next start finds a new ring, so the verdict must be on disk
            field.start(node)
            node.wait_ready()
        field.start(intact)
        field.cluster.wait_well(TOPIC, 1)
        for replica in settled_replicas(field.nodes, TOPIC, 0, replicas=3, deadline=Deadline(HEALED_S)):
            assert (replica.damage, acknowledged - set(replica.records)) == ("", set()), replica.source
        operator = Operator(field.cluster)
        operator.bring_up()
        assert not operator.steps


@pytest.mark.parametrize("loss", redo_logs.LOSSES)
def test_an_only_replica_reports_the_loss_until_the_operator_accepts_it(
    tmp_path: Path, chance: random.Random, loss: str
):
    with battlefield(tmp_path / "cluster", 1, chance, SETTING, with_journal=True) as field:
        fail_power_of_all(field)
        (node,) = field.nodes
        redo_logs.LOSSES[loss](redo_logs.file_of(node))
        for _ in range(2):
            field.start_dead()
            wait_until(lambda: re.search(f"{TOPIC}.*redo log", " ".join(reasons_of(node))), "health names the loss")
            with node.client() as client:
                assert not client.send_batch(TOPIC, 0, ("it would get a used offset",), timeout_ms=200)[0].offsets
            node.kill()
        field.start_dead()
        operator = Operator(field.cluster)
        operator.bring_up()
        assert operator.steps == {"a lost end accepted": 1}
        with node.client() as client:
            wait_until(lambda: client.send_batch(TOPIC, 0, ("after",))[0].offsets, "it takes writes again")
