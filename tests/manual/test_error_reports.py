"""The cookbook's settings for Sentry report each failed delivery of `kraft work --call`, and nothing else."""

import gzip
import http.server
import json
import os
import subprocess
import threading

import pytest

from kraft_log import Client
from kraft_log.testing import cluster
from tests.manual.blocks import PROJECT, blocks_of
from tests.manual.newcomer import search_path

JOBS = """
from kraft_log import Reject, Retry

def run(job):
    raise {"bug": KeyError("to"), "reject": Reject("no address"), "retry": Retry(delay_s=0)}[job.text]
"""


@pytest.fixture
def sentry():
    """Yield the DSN of a loopback server, and the list of the error events that the server has got."""
    events = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            assert self.headers["Content-Encoding"] == "gzip"
            _, header, item, *_ = map(json.loads, gzip.decompress(body).splitlines())
            if header["type"] == "event":
                events.append(item)
            self.send_response(200)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://key@127.0.0.1:{server.server_port}/1", events
        server.shutdown()


@pytest.mark.long
def test_sentry_gets_one_event_for_each_failed_delivery(sentry, tmp_path):
    pytest.importorskip("sentry_sdk")
    dsn, events = sentry
    (settings,) = (block for block in blocks_of(PROJECT / "docs/guides/cookbook.md") if block.detail == "reporting.py")
    (tmp_path / "jobs.py").write_text(settings.text + JOBS)
    with cluster() as nodes, Client(nodes.http_servers) as kraft:
        kraft.declare_queue("senders", topics="mails", max_deliveries=2, retry_delays_s=[0.1])
        kraft.send_many("mails", ["bug", "reject", "retry"])
        variables = {"PATH": search_path(), "KRAFT_BOOTSTRAP_SERVER": nodes.http_servers, "SENTRY_DSN": dsn}
        command = ["kraft", "work", "mails", "-g", "senders", "--drain", "--call", "jobs:run"]
        subprocess.run(command, cwd=tmp_path, env=os.environ | variables, check=True, timeout=60)

    errors = [event["exception"]["values"][-1] for event in events]
    assert [error["type"] for error in errors] == ["KeyError", "KeyError"]
    assert "job" in errors[0]["stacktrace"]["frames"][-1]["vars"]
