"""`kraft work --http` tells whether its worker and its relay reach the cluster and the database."""

import re
import socket
import subprocess
import urllib.error
import urllib.request
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from prometheus_client.parser import text_string_to_metric_families

from cli.jobs import health
from cli.jobs.health import Health, Part
from kraft_log.core.vitals import Problem, Report
from tests.api.http.harness.rule_tests import run_promtool
from tests.cli.jobs.workers import KRAFT
from tests.waiting import wait_until

RELAY = Part("relay", "app:outbox")
PORT = re.compile(r"/metrics at port (\d+)\n")
APPLICATION = """
import sqlalchemy
from kraft_log.outbox import Outbox

engine = sqlalchemy.create_engine("sqlite:///app.db")
outbox = Outbox(engine)
outbox.create_tables()
with engine.begin() as tx:
    outbox.send(tx, "a-missing-topic", "a secret payload")
"""


def values_in(text):
    families = text_string_to_metric_families(text)
    return {(sample.name, sample.labels.get("part")): sample.value for one in families for sample in one.samples}


@pytest.fixture
def now(monkeypatch):
    now = SimpleNamespace(s=1000.0)
    monkeypatch.setattr(health, "monotonic", lambda: now.s)
    return now


@pytest.fixture
def watched(now):
    watched = Health()
    watched.add(RELAY, has_database=True)
    return watched


def report(now, *, reached=("cluster", "database"), problems=(), figures=(), milestones=("started", "worked")):
    return Report(dict.fromkeys(reached, now.s), dict(enumerate(problems)), dict(figures), frozenset(milestones))


def test_a_part_is_unhealthy_after_a_minute_of_silence_and_shows_no_stale_figure(now, watched):
    watched.note(RELAY, report(now))
    now.s += 50
    watched.note(RELAY, report(now, reached=["cluster"], figures={"outbox_oldest_age_seconds": 7}))
    assert watched.problems() == []

    now.s += 11
    assert watched.problems() == ["relay app:outbox: it has not reached the database for 61 s"]
    assert watched.unready_reasons() == []
    assert values_in(watched.metrics()) == {
        ("kraft_work_healthy", None): 0,
        ("kraft_work_cluster_silence_seconds", "relay"): 11,
        ("kraft_work_database_silence_seconds", "relay"): 61,
        ("kraft_work_outbox_oldest_age_seconds", "relay"): 7,
    }

    now.s += 60
    assert ("kraft_work_outbox_oldest_age_seconds", "relay") not in values_in(watched.metrics())


def test_a_problem_counts_after_a_minute_and_leaves_the_part_ready(now, watched):
    stopped = Problem("orders-0 has stopped", since_s=now.s, bars_readiness=False)
    now.s += 59
    watched.note(RELAY, report(now, problems=[stopped]))
    assert watched.problems() == []
    now.s += 2
    assert (watched.problems(), watched.unready_reasons()) == (["relay app:outbox: orders-0 has stopped"], [])
    watched.note(RELAY, report(now))
    assert watched.problems() == []


def test_a_part_is_neither_healthy_nor_ready_at_its_start(now, watched):
    assert watched.problems()
    assert watched.unready_reasons()
    watched.note(RELAY, report(now, reached=["cluster"], milestones=["started"]))
    assert watched.unready_reasons() == ["relay app:outbox: it has not reached the database yet"]
    watched.note(RELAY, report(now, milestones=["started"]))
    assert (watched.problems(), watched.unready_reasons()) == (["relay app:outbox: it has had no success yet"], [])
    watched.note(RELAY, report(now, reached=[], milestones=[]))  # a new process of the part
    assert watched.unready_reasons() == []


def get(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


@contextmanager
def watched_command(folder, *words):
    """Run `kraft work` with these words, and yield the port of its health check."""
    log = folder / "log"
    with (
        log.open("w") as errors,
        subprocess.Popen([KRAFT, "work", "--http", "0", *words], cwd=folder, stderr=errors) as command,
    ):
        try:
            wait_until(lambda: PORT.search(log.read_text()))
            yield PORT.search(log.read_text())[1]
        finally:
            command.terminate()


@pytest.mark.ci
def test_a_worker_and_its_relay_report_their_health_without_a_records_content(tmp_path, kraft_cluster, kraft_topic):
    (tmp_path / "app.py").write_text(APPLICATION)
    words = ["-b", kraft_cluster.http_servers, "--outbox", "app:outbox", kraft_topic, "-g", kraft_topic, "--", "true"]

    with watched_command(tmp_path, *words) as port:
        wait_until(lambda: "kraft_work_outbox_oldest_age_seconds" in get(port, "/metrics")[1])
        text = get(port, "/metrics")[1]
        wait_until(lambda: get(port, "/healthz") == (200, "healthy\n"))
        assert get(port, "/readyz") == (200, "ready\n")
        assert get(port, "/")[0] == 404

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


@pytest.mark.ci
def test_an_alert_fires_when_all_relays_of_an_outbox_are_gone(tmp_path):
    relay = 'kraft_work_database_silence_seconds{{part="relay",name="{}",instance="{}"}}'.format
    series = [
        {"series": relay("shop", "a"), "values": "0+0x10 stale"},
        {"series": relay("shop", "b"), "values": "0+0x30 stale"},
        {"series": relay("mails", "c"), "values": "0+0x200"},
    ]

    def check(time, names):
        query = 'count by (name) (ALERTS{alertstate="firing",alertname="KraftOutboxWithoutRelay"})'
        samples = [{"labels": f'{{name="{name}"}}', "value": 1} for name in names]
        return {"expr": query, "eval_time": time, "exp_samples": samples}

    checks = [check("14m", []), check("19m", []), check("22m", ["shop"]), check("90m", ["shop"])]
    run_promtool(tmp_path, SimpleNamespace(input_series=lambda: series), checks)
