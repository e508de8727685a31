"""`kraft top`: rates from what the nodes count, what is wrong first, and any name as plain text."""

import itertools
import json
import time

import pytest

from cli.monitor.cluster_view import ClusterView
from cli.monitor.group_lags import GroupLags
from cli.monitor.node_counts import Traffic, parse_counts, rates_between
from cli.monitor.poller import Reading
from cli.monitor.top_text import Space, lines
from cli.terminal.invocation import Invocation
from cli.terminal.plain_text import clip, fit, printable, width_of
from tests.cli.harness.fake_cluster import FakeCluster
from tests.cli.harness.fake_metrics import EVIL, METRICS, serve


def test_a_report_has_rates_groups_and_topics(kraft, cluster):
    cluster.add_topic("orders", 1)
    serve(cluster, cluster.port, groups=["billing", EVIL])
    ended = kraft("top", "--interval", "0.5", "--format", "ndjson", "-n", "2")
    assert (ended.code, ended.err) == (0, "")
    assert "\x9b" not in ended.out
    first, _ = map(json.loads, ended.out.splitlines())
    (node,), (topic,) = first["nodes"], first["topics"]
    assert (
        first["healthy"], node["state"], node["memory_bytes"], node["free_bytes"]
    ) == (True, "ready", 70_000_000, 1_000_000_000)  # fmt: skip
    assert first["records_in_per_s"] == node["requests_per_s"] == topic["records_in_per_s"] > 0
    assert sorted(((one["consumer_group_id"], one["lag"]) for one in first["groups"]), reverse=True) == [
        ("billing", 7),
        (EVIL, 7),
    ]
    text = kraft("top", "--interval", "0.5")
    assert text.out.startswith("All well: 1 node, 1 topic with 1 partition\n"), text
    assert r"a\x1b]0;title\x07\nb\x9b31m\u202e" in text.out
    assert (refused := kraft("top", "--format", "json", "-n", "2")).code == 2
    assert "ndjson" in refused.err


def test_a_node_that_goes_away_is_named_and_another_one_answers(cluster, away):
    with FakeCluster() as second:
        for one in (cluster, second):
            serve(one, second.port, cluster.port)
        view = ClusterView(Invocation(bootstrap_servers=second.address), 0.5, internal=False)
        view.wait(2)
        assert [node["state"] for node in view.report()["nodes"]] == ["ready", "ready"]
        second.rules.insert(0, lambda *_: "drop")
        deadline = time.monotonic() + 30
        while "no answer" not in (states := [node["state"] for node in view.report()["nodes"]]):
            assert time.monotonic() < deadline
            time.sleep(0.02)  # sleeps: until the next reading
        assert states == ["no answer", "ready"]
        report = view.report()
        view.close()
    assert report["healthy"] is False
    assert report["reasons"][0].startswith("this machine can't reach node 1: ")
    assert lines(report)[1].startswith("  - this machine can't reach node 1")


def test_a_node_that_started_again_counts_from_zero():
    before, after = (parse_counts(METRICS.format(records=records, seconds=s)) for records, s in ((5000, 9), (300, 1)))
    found = rates_between(Reading(10.0, before), Reading(12.0, after))
    assert (found.cpu_percent, found.requests, found.traffic) == (50.0, 150.0, Traffic(150.0, 1500.0, 0.0))
    assert found.topics == {"orders": found.traffic}


def test_a_core_is_as_full_as_its_loop_was_busy():
    others = METRICS.format(records=1, seconds=1)
    before, after = (parse_counts(f"{others}\nkraft_event_loop_busy_seconds_total {busy_s}") for busy_s in (3, 4.5))
    assert rates_between(Reading(10.0, before), Reading(12.0, after)).busy_percent == 75.0


def test_lag_that_only_waits_for_the_next_commit_does_not_grow(monkeypatch):
    """Both groups are read every second; one commits every fifth second, the other has stopped."""
    moment = itertools.count()

    class Client:
        has_connected = is_far = False

        api = property(lambda self: self)

        def list_consumer_groups(self):
            self.now = next(moment)
            facts = {"type": "CLASSIC", "state": "STABLE", "members_count": 1}
            return {"data": [{"consumer_group_id": name, **facts} for name in ("busy", "stuck")]}

        def get_consumer_group_lag_summary(self, name):
            lag = 100 * (self.now if name == "stuck" else self.now % 5)
            return {"max_lag": lag, "total_lag": lag, "max_lag_topic_name": "t", "max_lag_partition_id": 0}

    client = Client()
    monkeypatch.setattr("cli.monitor.group_lags.time.monotonic", lambda: float(client.now))
    groups = GroupLags()
    for _ in range(40):
        stuck, busy = groups.read(client)
    assert [(one.group_id, one.growth_per_s) for one in (stuck, busy)] == [("stuck", 100.0), ("busy", 0.0)]


@pytest.mark.parametrize("space", [Space(80, 22), Space(60, 12), Space(40, 8), Space(200, 60)])
def test_a_report_fits_the_screen(space):
    traffic = {"records_in_per_s": 1234567.0, "bytes_in_per_s": 1e9, "bytes_out_per_s": 1e9, "requests_per_s": 12345.0}
    facts = {"state": "fenced", "cpu_percent": 180.0, "busy_percent": 100.0, "memory_bytes": 7e8, "free_bytes": 8e11}
    lag = {
        "type": "CONSUMER",
        "members_count": 3,
        "lag": 10**9,
        "lag_growth_per_s": 1e5,
        "max_lag_topic_name": "t" * 249,
        "oldest_age_ms": 10**12,
        "stalled_ms": None,
        "stuck_count": 1,
        "unattended_count": 0,
        "is_lower_bound": False,
    }
    report = {
        "healthy": False,
        "conditions": [],
        "reasons": [f"{number} " + "reason " * 60 for number in range(9)],
        "topics_count": 1000,
        "partitions_count": 10_000,
        "internal_topics_count": 1,
        "internal_partitions_count": 50,
        **traffic,
        "nodes": [{"node_id": number, **facts, **traffic} for number in range(1, 30)],
        "groups": [{"consumer_group_id": "グループ" * 50, "max_lag_partition_id": 0, **lag}] * 50,
        "groups_count": 500,
        "topics": [{"topic_name": f"{number}" * 100, **traffic} for number in range(50)],
    }
    shown = lines(report, space=space)
    assert len(shown) <= space.rows
    assert [line for line in shown[1:] if width_of(line) > space.columns and not line.startswith("1,234")] == []
    assert shown[0] == "NOT WELL: 29 nodes, 999 topics with 9,950 partitions, 50 internal partitions"
    assert "  - 0 reason" in shown[1]
    assert any(line.startswith("NODE (") for line in shown)
    assert space.rows < 20 or ["1", "offline"] in [line.split()[:2] for line in shown]


def test_a_queue_shows_its_rates_in_80_columns_unless_it_has_lost_jobs():
    def table(space, **counts):
        zeros = {f"{name}_count": 0 for name in ("waiting", "acquired", "delayed", "dead", "dropped", "expired")}
        lag = {"lag": 0, "lag_growth_per_s": None, "max_lag_topic_name": None, "type": "SHARE", "state": "EMPTY"}
        group = {"consumer_group_id": "mail-senders", "members_count": 2, **lag}
        traffic = dict.fromkeys(("records_in_per_s", "bytes_in_per_s", "bytes_out_per_s", "requests_per_s"))
        report = {
            "reasons": [],
            "conditions": [],
            "nodes": [],
            "topics": [],
            "topics_count": None,
            "groups_count": 1,
            **traffic,
        }
        report["groups"] = [
            group | {"queue": zeros | dict.fromkeys(("oldest_age_ms", "finished_per_s", "failed_per_s")) | counts}
        ]
        assert sum("mail-senders" in line for line in lines(report, space=space)) == 1
        return dict(zip(*map(str.split, lines(report, space=space)[-2:]), strict=True))

    narrow = table(Space(80, 22), finished_per_s=1200.0, failed_per_s=0.5)
    assert (narrow["FINISHED/S"], narrow["FAILED/S"]) == ("1,200", "0.5")
    assert table(Space(80, 22), dropped_count=3)["DROPPED"] == "3"
    without_rates = table(None)
    assert (without_rates["EXPIRED"], without_rates["FINISHED/S"]) == ("0", "-")


def test_text_is_shortened_by_the_columns_that_it_takes():
    assert [fit(text, 4) for text in ("abcde", "ab", "日本語", "e\u0301")] == ["ab..", "ab  ", "日..", "e\u0301   "]
    assert [clip("\x1b[31mabcd\x1b[0m", 2), clip("日本\x1b[0m", 3)] == ["\x1b[31mab\x1b[0m", "日\x1b[0m"]
    assert printable("\udcff\t") == r"\udcff\t"


def test_figures_that_are_only_minimums_are_marked():
    traffic = {"records_in_per_s": 5.0, "bytes_in_per_s": 1.0, "bytes_out_per_s": 1.0, "requests_per_s": 1.0}
    silent = dict.fromkeys((*traffic, "cpu_percent", "busy_percent", "memory_bytes", "free_bytes"))
    group = {"consumer_group_id": "billing", "type": "CLASSIC", "members_count": 1, "max_lag_topic_name": None}
    lag = {"lag": 3, "lag_growth_per_s": None, "oldest_age_ms": 5_000, "stalled_ms": None, "is_lower_bound": True}
    report = {"reasons": [], "conditions": [], "topics": [], "topics_count": None, "groups_count": 1, **traffic}
    report["nodes"] = [{"node_id": 2, "state": "no answer", **silent}]
    report["groups"] = [group | lag | {"stuck_count": 0, "unattended_count": 0}]
    shown = lines(report)
    assert shown[1].startswith("at least 5")
    assert shown[-1].split() == ["billing", "1", ">=3", "-", ">=5", "s", "-", "classic"]
