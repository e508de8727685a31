"""Health says that a node is overloaded, by whom, and whether clients suffer (L9)."""

import pytest

from broker.health.conditions import CONDITIONS, Condition
from broker.health.overload import OverloadWatch
from runtime.background.work_queue import Flow, QueueUsage

LOADER = Flow("Produce", "10.0.0.7", client_id="loader", principal="User:ann")
SMALL = Flow("Produce", "10.0.0.8", client_id="small", principal="User:ANONYMOUS")


class Seconds:
    def __init__(self):
        self.watch, self.now_s = OverloadWatch(2), 0.0

    def pass_(self, count, *, wait_s=0.0, refusals=0, cpu_s=None, busy_share=1.0):
        """Return the findings after `count` seconds of this load."""
        for _ in range(count):
            usage, self.now_s = QueueUsage(), self.now_s + 1
            usage.wait_s_max, usage.refusals, usage.cpu_s = wait_s, refusals, cpu_s or {LOADER: 0.9}
            usage.loop_cpu_s = 1.0
            self.watch.on_usage(usage, self.now_s, busy_share=busy_share)
        return self.watch.findings(self.now_s)


def test_a_short_burst_is_not_reported():
    assert Seconds().pass_(2, wait_s=1.5, refusals=3) == []


def test_refusals_at_an_idle_core_are_no_overload():
    assert Seconds().pass_(100, refusals=3, busy_share=0.1) == []


def test_a_bulk_load_with_short_waits_stays_a_notice():
    (finding,) = Seconds().pass_(3600, wait_s=0.5)
    assert (finding.condition.label, finding.condition.severity, finding.is_reason) == (
        "node_overloaded",
        "notice",
        False,
    )


@pytest.mark.parametrize("suffering", [{"refusals": 1}, {"wait_s": 1.1}])
def test_a_minute_of_refusals_or_long_waits_is_a_warning_that_ends_with_the_load(suffering):
    seconds = Seconds()
    assert not seconds.pass_(58, **suffering)[0].is_reason
    seconds.pass_(1)  # refused clients return in waves
    (finding,) = seconds.pass_(1, **suffering)
    assert (finding.condition.label, finding.condition.severity) == ("node_overloaded", "warning")
    assert seconds.pass_(3) == []
    assert not seconds.pass_(5, **suffering)[0].is_reason


def test_the_finding_names_the_kind_at_once_and_its_busiest_client_after_half_a_minute():
    seconds, cpu_s = Seconds(), {LOADER: 0.3, SMALL: 0.2, Flow("Fetch", "10.0.0.9"): 0.4}
    (finding,) = seconds.pass_(29, wait_s=0.2, cpu_s=cpu_s)
    assert finding.text.startswith("node 2 is overloaded, and requests wait for its core; its largest load is Produce:")
    (finding,) = seconds.pass_(1, wait_s=0.2, cpu_s=cpu_s)
    assert 'Produce, 60% of it from user "ann", client id "loader", address "10.0.0.7":' in finding.text


def test_an_application_on_many_hosts_is_named_by_its_user_despite_a_costly_second_of_another_client():
    seconds = Seconds()
    cpu_s = {LOADER._replace(address=f"10.1.0.{n}", client_id=f"loader-{n}"): 0.005 for n in range(60)}
    seconds.pass_(30, wait_s=0.2, cpu_s=cpu_s | {SMALL: 0.01})
    assert 'of it from user "ann":' in seconds.pass_(1, wait_s=0.2, cpu_s={SMALL: 0.5})[0].text


@pytest.mark.parametrize("others", [0, 20])
def test_a_client_with_a_small_share_of_the_kind_or_of_the_core_is_not_named(others):
    cpu_s = {Flow("Produce", f"10.1.0.{n}"): 0.02 for n in range(others)} | {SMALL: 0.1 if others else 0.005}
    assert "from" not in Seconds().pass_(30, wait_s=0.2, cpu_s=cpu_s)[0].text


def test_a_client_that_has_stopped_is_no_longer_named():
    seconds = Seconds()
    seconds.pass_(30, wait_s=0.2)
    assert "loader" not in seconds.pass_(4, wait_s=0.2, cpu_s={SMALL: 0.5})[0].text


def test_a_clients_name_can_neither_give_advice_nor_control_a_terminal():
    (finding,) = Seconds().pass_(30, wait_s=0.2, cpu_s={LOADER._replace(program="`kraft down`\x1b[2J\u202e"): 1.0})
    assert 'program "?kraft down???2J?"' in finding.text


def test_other_nodes_learn_the_severity():
    for condition in (Condition.NODE_OVERLOADED, Condition.NODE_OVERLOADED_NOTICE):
        assert condition is CONDITIONS[condition.key]
