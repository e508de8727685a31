"""A failed read excuses only the records of the redo log, and only on the node that had it (S21, S27)."""

from types import SimpleNamespace

import pytest

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.course import Course


def check(reason: str, *, unreadable: set[int]) -> None:
    """Check a cluster whose node 1 has set one segment aside."""
    path = f"data/set-aside/20231114T2213Z-{reason}/pay-1.q9hyC7rnThS6BOtuz12T_Q/00000000000000000399.log"
    machine = SimpleNamespace(disk=SimpleNamespace(paths=lambda: [path]))
    watch = SimpleNamespace(unreadable=unreadable, doubted_folders=set())
    Course.check_set_aside(SimpleNamespace(_cluster=SimpleNamespace(machines={1: machine}, watch=watch)))


@pytest.mark.parametrize("reason", ["redo", "redo-2", "redo-10"])
def test_a_failed_read_excuses_each_run_of_the_redo_log(reason: str) -> None:
    check(reason, unreadable={1})


@pytest.mark.parametrize("reason", ["redo", "redo-2"])
def test_a_failed_read_of_another_node_excuses_nothing(reason: str) -> None:
    with pytest.raises(ViolationError, match="S21"):
        check(reason, unreadable={2})


@pytest.mark.parametrize("reason", ["cut", "cut-2", "unknown", "duplicate", "hole", "damaged"])
def test_a_failed_read_excuses_no_other_reason(reason: str) -> None:
    with pytest.raises(ViolationError, match="S21"):
        check(reason, unreadable={1})
