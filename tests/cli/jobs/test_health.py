"""`kraft work --http` tells whether its worker and its relay reach the cluster and the database."""

import socket
import subprocess
from types import SimpleNamespace

import pytest

from cli.jobs import health
from cli.jobs.health import Health, Part
from kraft_log.core.vitals import Problem, Report
from tests.api.http.harness.rule_tests import run_promtool
from tests.cli.jobs.watched import values_in, watched
from tests.cli.jobs.workers import KRAFT
from tests.waiting import wait_until

RELAY = Part("relay", "app:outbox")
APPLICATION = """
import sqlalchemy
from kraft_log.outbox import Outbox

engine = sqlalchemy.create_engine("sqlite:///app.db")
outbox = Outbox(engine)
outbox.create_tables()
with engine.begin() as tx:
    outbox.send(tx, "a-missing-topic", "a secret payload")
"""


@pytest.fixture
def now(monkeypatch):
    now = SimpleNamespace(s=1000.0)
    monkeypatch.setattr(health, "monotonic", lambda: now.s)
    return now


@pytest.fixture
def relay(now):
    relay = Health()
    relay.add(RELAY, has_database=True)
    return relay


def report(now, *, reached=("cluster", "database"), problems=(), figures=(), milestones=("started", "worked")):
    return Report(dict.fromkeys(reached, now.s), dict(enumerate(problems)), dict(figures), frozenset(milestones))


def test_a_part_is_unhealthy_after_a_minute_of_silence_and_shows_no_stale_figure(now, relay):
    relay.note(RELAY, report(now))
    now.s += 50
    relay.note(RELAY, report(now, reached=["cluster"], figures={"outbox_oldest_age_seconds": 7}))
    assert relay.problems() == []

    now.s += 11
    assert relay.problems() == ["relay app:outbox: it has not reached the database for 61 s"]
    assert relay.unready_reasons() == []
    assert values_in(relay.metrics()) == {
        ("kraft_work_healthy", None): 0,
        ("kraft_work_cluster_silence_seconds", "relay"): 11,
        ("kraft_work_database_silence_seconds", "relay"): 61,
        ("kraft_work_outbox_oldest_age_seconds", "relay"): 7,
    }

    now.s += 60
    assert ("kraft_work_outbox_oldest_age_seconds", "relay") not in values_in(relay.metrics())


def test_a_problem_counts_after_a_minute_and_leaves_the_part_ready(now, relay):
    stopped = Problem("orders-0 has stopped", since_s=now.s, bars_readiness=False)
    now.s += 59
    relay.note(RELAY, report(now, problems=[stopped]))
    assert relay.problems() == []
    now.s += 2
    assert (relay.problems(), relay.unready_reasons()) == (["relay app:outbox: orders-0 has stopped"], [])
    relay.note(RELAY, report(now))
    assert relay.problems() == []


def test_a_part_is_neither_healthy_nor_ready_at_its_start(now, relay):
    assert relay.problems()
    assert relay.unready_reasons()
    relay.note(RELAY, report(now, reached=["cluster"], milestones=["started"]))
    assert relay.unready_reasons() == ["relay app:outbox: it has not reached the database yet"]
    relay.note(RELAY, report(now, milestones=["started"]))
    assert (relay.problems(), relay.unready_reasons()) == (["relay app:outbox: it has had no success yet"], [])
    relay.note(RELAY, report(now, reached=[], milestones=[]))  # a new process of the part
    assert relay.unready_reasons() == []


@pytest.mark.ci
def test_a_worker_and_its_relay_report_their_health_without_a_records_content(tmp_path, kraft_cluster, kraft_topic):
    (tmp_path / "app.py").write_text(APPLICATION)
    words = ["-b", kraft_cluster.http_servers, "--outbox", "app:outbox", kraft_topic, "-g", kraft_topic, "--", "true"]

    with watched(tmp_path, *words) as command:
        wait_until(lambda: command.metric("kraft_work_outbox_oldest_age_seconds") is not None)
        text = command.get("/metrics")[1]
        command.wait_for("/healthz", 200, "healthy")
        assert command.get("/readyz") == (200, "ready\n")
        assert command.get("/")[0] == 404

    values = values_in(text)
    assert "secret" not in text
    assert values["kraft_work_outbox_waiting_rows", "relay"] + values["kraft_work_outbox_failed_rows", "relay"] == 1
    assert {part for name, part in values if name == "kraft_work_cluster_silence_seconds"} == {"worker", "relay"}


@pytest.mark.long
def test_a_wrong_or_taken_address_is_refused(kraft_cluster):
    def error_for(address):
        words = [KRAFT, "work", "-b", kraft_cluster.http_servers, "--http", address, "t", "-g", "g", "--", "true"]
        return subprocess.run(words, capture_output=True, text=True, timeout=60, check=False).stderr

    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert "Address already in use" in error_for(str(taken.getsockname()[1]))
    assert "expected PORT, HOST:PORT or :PORT" in error_for("localhost")


@pytest.mark.ci
def test_the_alerts_fire_for_both_ages_and_for_an_unhealthy_command(tmp_path):
    ages = {"kraft_work_outbox_oldest_age_seconds": "KraftOutboxRowOld"}
    ages["kraft_work_inbox_oldest_age_seconds"] = "KraftInboxRecordParked"
    series = [{"series": f'{name}{{name="app"}}', "values": "0+30x60"} for name in ages]
    series.append({"series": "kraft_work_healthy", "values": "1+0x20 0+0x40"})

    def check(time, count):
        query = 'count(ALERTS{alertstate="firing",alertname=~"Kraft(Outbox|Inbox|Worker).*"}) or vector(0)'
        return {"expr": query, "eval_time": time, "exp_samples": [{"labels": "{}", "value": count}]}

    checks = [check("4m", 0), check("8m", 1), check("14m", 2), check("18m", 3)]
    run_promtool(tmp_path, SimpleNamespace(input_series=lambda: series), checks)
