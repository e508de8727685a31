"""Health says that a node is overloaded, by whom, and whether clients suffer (L9)."""

import pytest

from broker.health.conditions import CONDITIONS, Condition
from broker.health.overload import OverloadWatch
from runtime.background.work_queue import Flow, QueueUsage

LOADER = Flow("Produce", "10.0.0.7", "loader")


class Seconds:
    def __init__(self):
        self.watch, self.now_s = OverloadWatch(2), 0.0

    def pass_(self, count, *, wait_s=0.0, refusals=0, cpu_s=None, busy_share=1.0):
        """Return the findings after `count` seconds of this load."""
        for _ in range(count):
            usage, self.now_s = QueueUsage(), self.now_s + 1
            usage.wait_s_max, usage.refusals, usage.cpu_s = wait_s, refusals, cpu_s or {LOADER: 0.9}
            self.watch.on_usage(usage, self.now_s, busy_share=busy_share)
        return self.watch.findings(self.now_s)


def test_a_short_burst_is_not_reported():
    assert [] == Seconds().pass_(2, wait_s=1.5, refusals=3)


def test_refusals_at_an_idle_core_are_no_overload():
    assert [] == Seconds().pass_(100, refusals=3, busy_share=0.1)


def test_a_bulk_load_with_short_waits_stays_a_notice():
    (finding,) = Seconds().pass_(3600, wait_s=0.5)
    assert ("node_overloaded", "notice", False) == (
        finding.condition.label,
        finding.condition.severity,
        finding.is_reason,
    )


@pytest.mark.parametrize("suffering", [{"refusals": 1}, {"wait_s": 1.1}])
def test_a_minute_of_refusals_or_long_waits_is_a_warning_that_ends_with_the_load(suffering):
    seconds = Seconds()
    assert not seconds.pass_(58, **suffering)[0].is_reason
    seconds.pass_(1)  # refused clients return in waves
    (finding,) = seconds.pass_(1, **suffering)
    assert ("node_overloaded", "warning") == (finding.condition.label, finding.condition.severity)
    assert [] == seconds.pass_(3)
    assert not seconds.pass_(5, **suffering)[0].is_reason


def test_the_finding_names_the_node_the_kind_and_the_busiest_client_of_that_kind():
    cpu_s = {LOADER: 0.3, LOADER._replace(address="10.0.0.8"): 0.25, Flow("Fetch", "10.0.0.9"): 0.4}
    (finding,) = Seconds().pass_(5, wait_s=0.2, cpu_s=cpu_s)
    assert finding.text.startswith("node 2 is overloaded")
    assert "Produce from 2 clients, most of all from 10.0.0.7 (loader):" in finding.text


def test_a_clients_name_can_neither_give_advice_nor_control_a_terminal():
    (finding,) = Seconds().pass_(5, wait_s=0.2, cpu_s={LOADER._replace(program="`kraft down`\x1b[2J\u202e"): 1.0})
    assert "(?kraft down???2J?)" in finding.text


def test_other_nodes_learn_the_severity():
    for condition in (Condition.NODE_OVERLOADED, Condition.NODE_OVERLOADED_NOTICE):
        assert condition is CONDITIONS[condition.key]
