"""With the real SDKs, each delivery has its own scope and span, and each failed one is one event in Sentry."""

import gzip
import http.server
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import pytest

from tests.cli.jobs.workers import KRAFT
from tests.waiting import wait_until

pytest.importorskip("sentry_sdk")
pytest.importorskip("opentelemetry.sdk")
pytestmark = pytest.mark.long

WORK = [KRAFT, "work", "--tasks", "observed_jobs:jobs", "-q"]


class Application:
    """Runs `observed_jobs.py`, and has what Sentry's server and OpenTelemetry's exporter have got from it."""

    def __init__(self, folder):
        self.folder = folder
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
        self.events = []
        self.sentry_spans = []

    def run(self, *command):
        options = {"cwd": self.folder, "env": self.environment, "capture_output": True, "text": True, "timeout": 90}
        ended = subprocess.run(command, check=False, **options)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    def enqueue(self, *calls, then=()):
        """Enqueue the calls in one request, and return the ids of its trace and its span in Sentry."""
        return self.run(sys.executable, "observed_jobs.py", json.dumps(calls), *then).split("-")[:2]

    def spans(self):
        return [json.loads(line) for line in (self.folder / "spans").read_text().splitlines()]

    def failures(self):
        return Counter((event["transaction"], event["exception"]["values"][-1]["type"]) for event in self.events)


@pytest.fixture
def application(tmp_path, kraft_cluster, kraft_topic):
    application = Application(tmp_path)

    class Sentry(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            _, header, item, *_ = map(json.loads, gzip.decompress(body).splitlines())
            if header["type"] == "event":
                application.events.append(item)
            elif header["type"] == "span":
                application.sentry_spans += item["items"]
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            pass

    shutil.copy(Path(__file__).with_name("observed_jobs.py"), tmp_path)
    with http.server.HTTPServer(("127.0.0.1", 0), Sentry) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        application.environment |= {
            "KRAFT_BOOTSTRAP_SERVER": kraft_cluster.http_servers,
            "QUEUE": kraft_topic,
            "SENTRY_DSN": f"http://key@127.0.0.1:{server.server_port}/1",
        }
        yield application
        server.shutdown()


def call(name, *arguments, **options):
    return name, options, arguments


def check_one_trace(application, sentry_ids, deliveries):
    """Check that the spans of the deliveries, given as a Counter of name and failure, are children of the request."""
    trace_id, span_id = sentry_ids
    assert {event["contexts"]["trace"]["trace_id"] for event in application.events} == {trace_id}
    children = [span for span in application.sentry_spans if span.get("parent_span_id") == span_id]
    assert Counter((span["name"], span["status"] == "error") for span in children) == deliveries
    spans = application.spans()
    [request] = (span["context"] for span in spans if span["name"] == "request")
    assert {span["context"]["trace_id"] for span in spans} == {request["trace_id"]}
    children = [span for span in spans if span["parent_id"] == request["span_id"]]
    assert Counter((span["name"], span["status"]["status_code"] == "ERROR") for span in children) == deliveries
    queue = application.environment["QUEUE"]
    required = {"messaging.system": "kraft", "messaging.operation.name": "process"}
    required |= {"messaging.destination.name": queue, "messaging.consumer.group.name": queue}
    assert all(span["attributes"].items() >= required.items() for span in children)
    failed = [span for span in children if "error.type" in span["attributes"]]
    assert Counter((span["name"], span["attributes"]["error.type"]) for span in failed) == application.failures()


@pytest.mark.parametrize("worker", [pytest.param("-j1", marks=pytest.mark.ci), "-j4", "drain", "logs are events"])
def test_a_delivery_continues_the_trace_and_has_nothing_of_another_job(application, kraft_client, kraft_topic, worker):
    if worker == "logs are events":
        application.environment["LOGS_ARE_EVENTS"] = "1"
    calls = [call("succeed"), call("fail", "bob"), call("fail_async", "carol"), call("fail_by_rule", "dan")]
    calls += [call("refuse"), call("succeed", delay_s=0)]
    sentry_ids = application.enqueue(*calls, then=["drain"] * (worker == "drain"))
    wait_until(lambda: len(list(kraft_client.read(kraft_topic))) == len(calls))
    application.run(*WORK, "--drain", worker if worker.startswith("-") else "-j2")

    assert application.failures() == {
        ("fail", "KeyError"): 2,
        ("fail_async", "KeyError"): 2,
        ("fail_by_rule", "KeyError"): 1,
    }
    for event in application.events:
        user = event["exception"]["values"][-1]["value"].strip("'")
        crumbs = [crumb["message"] for crumb in event["breadcrumbs"]["values"] if crumb["category"] == "shop"]
        assert (event["user"]["id"], crumbs, event["tags"]["service"]) == (user, [user], "shop")
    deliveries = {("succeed", False): 2, ("refuse", False): 2, ("fail", True): 2, ("fail_async", True): 2}
    check_one_trace(application, sentry_ids, deliveries | {("fail_by_rule", True): 1})
    for record in kraft_client.read(kraft_topic):
        assert {"traceparent", "sentry-trace"} <= record.headers.keys()
        assert "baggage" not in record.headers


def test_the_span_of_a_function_has_the_group_of_the_command(application, kraft_topic):
    application.enqueue(call("succeed"))
    application.run(
        KRAFT, "work", kraft_topic, "-g", f"{kraft_topic}-audit", "--call", "observed_jobs:audit", "--drain"
    )
    [span] = (span for span in application.spans() if span["name"] == "succeed")
    assert span["attributes"]["messaging.consumer.group.name"] == f"{kraft_topic}-audit"


def test_a_job_of_an_outbox_continues_the_trace_of_its_transaction(application, kraft_client, kraft_topic):
    pytest.importorskip("sqlalchemy")
    application.environment["OUTBOX"] = "1"
    sentry_ids = application.enqueue(call("succeed"), call("fail", "bob", delay_s=0.001))
    assert list(kraft_client.read(kraft_topic)) == []
    application.run(KRAFT, "work", "--outbox", "observed_jobs:outbox", "--drain")
    application.run(*WORK, "--drain")
    assert application.failures() == {("fail", "KeyError"): 2}
    check_one_trace(application, sentry_ids, {("succeed", False): 1, ("fail", True): 2})
    assert [record for record in kraft_client.read(kraft_topic) if "baggage" in record.headers] == []


@pytest.mark.parametrize(
    ("name", "error", "variable"),
    [
        ("hang_async", "TimeoutError", "ONLY_ASYNC"),
        ("hang_async", "TimeoutError", "LOGS_ARE_EVENTS"),
        ("end_late", "TimeoutError", "LOGS_ARE_EVENTS"),
        ("hang", "TimeoutError", "LOGS_ARE_EVENTS"),
        ("crash", "ChildProcessError", "LOGS_ARE_EVENTS"),
    ],
)
def test_each_timeout_and_each_crash_is_one_event(application, name, error, variable):
    application.environment[variable] = "1"
    sentry_ids = application.enqueue(call(name))
    application.run(*WORK, "--drain", "--time-limit", "1s", "-j2")
    assert application.failures() == {(name, error): 2}
    check_one_trace(application, sentry_ids, {(name, True): 2})
    if name == "hang_async":
        frames = application.events[0]["exception"]["values"][-1]["stacktrace"]["frames"]
        assert name in [frame["function"] for frame in frames]
        assert application.events[0]["user"]["id"] == "hanging"


def test_a_job_that_is_killed_while_its_worker_stops_is_reported(application):
    application.enqueue(call("hang"))
    with subprocess.Popen([*WORK, "--time-limit", "2s"], cwd=application.folder, env=application.environment) as worker:
        try:
            wait_until((application.folder / "hanging").exists)
            worker.send_signal(signal.SIGTERM)
            assert worker.wait(60) == 0
        finally:
            worker.kill()
    assert application.failures() == {("hang", "TimeoutError"): 1}


CLIENTS = """
import asyncio, os, sys, time
import observed_jobs as app
from kraft_log import AsyncClient, Client

def give_up(job):
    while not job.is_overdue:
        time.sleep(0.01)
    raise TimeoutError

async def work(handler):
    async with AsyncClient() as kraft:
        await kraft.work(name, handler, **options)

async def hang(job):
    await app.hang_async()

async def block_loop(job):
    time.sleep(0.4)

name = os.environ["QUEUE"]
options = {"group": name, "drain": True, "time_limit_s": 0.2}
handler = globals()[sys.argv[1]]
Client().work(name, handler, **options) if handler is give_up else asyncio.run(work(handler))
"""


@pytest.mark.parametrize("handler", ["give_up", "hang", "block_loop"])
def test_a_timeout_in_the_work_of_a_client_is_one_event(application, handler):
    application.environment["LOGS_ARE_EVENTS"] = "1"
    sentry_ids = application.enqueue(call("succeed"))
    application.run(sys.executable, "-c", CLIENTS, handler)
    assert application.failures() == {("succeed", "TimeoutError"): 2}
    check_one_trace(application, sentry_ids, {("succeed", True): 2})


@pytest.mark.parametrize("worker", [pytest.param("command", marks=pytest.mark.ci), "drain"])
def test_n3_no_event_has_the_arguments_that_a_task_hides(application, worker):
    mark = application.environment["MARK"] = os.urandom(8).hex()
    shutil.copy(Path(__file__).with_name("hidden_jobs.py"), application.folder)
    tasks = ["fail", "fail_async", "log", *["hang"] * (worker == "command")]

    application.run(sys.executable, "hidden_jobs.py", worker, *tasks)
    if worker == "command":
        application.run(KRAFT, "work", "--tasks", "hidden_jobs:jobs", "-q", "--drain", "--time-limit", "2s")

    assert sorted(event["transaction"] for event in application.events) == sorted([*tasks, "pay"])
    assert [event["transaction"] for event in application.events if mark in json.dumps(event)] == []
    [failure] = [event for event in application.events if event["transaction"] == "fail"]
    assert "own variable" in failure["exception"]["values"][0]["stacktrace"]["frames"][-1]["vars"]["own"]
