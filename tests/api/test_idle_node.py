"""A feature that a cluster does not use costs its nodes no memory, and is there at its first use."""

import asyncio
import errno
import itertools
import subprocess
import sys
import threading
from fnmatch import fnmatch
from pathlib import Path
from unittest.mock import Mock

import pytest

from api.http.openapi.document import make_document
from api.http.routes import STAGES
from api.http.routing.dispatch import Dispatcher
from broker.schemas.answers import ANSWERS
from broker.schemas.calls import COORDINATOR_CALLS
from broker.schemas.coordinator import METHODS
from cli.local.ports import free_ports
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.http.harness.route_requests import may_match_one_path
from tests.waiting import until

PROJECT = Path(__file__).resolve().parents[2]

IDLE_NODE = """
import os, sys, threading, time
from kraft_bundle.node_imports import import_node, run_node

def ask(path):
    from http.client import HTTPConnection
    connection = HTTPConnection("127.0.0.1", int(sys.argv[1]), timeout=10)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    except OSError:
        return None

def report():
    while ask("/readyz") != 200:
        time.sleep(0.05)
    print(ask("/v3/clusters/-/health"), ask("/metrics"), *list(sys.modules), flush=True)
    os._exit(0)

import_node()
threading.Thread(target=report, daemon=True).start()
run_node(sys.argv[2:])
"""
UNUSED = (
    *("cramjam", "cryptography.x509", "jwt", "obstore", "re2", "avro", "fastavro", "google.*", "rich.*"),
    *("api.http.atomic.atomic_*", "api.http.consumers.consumer_*"),
    *("api.http.writes.records", "api.http.streams.stream", "api.http.openapi.*", "api.http.console.*"),
    *("api.http.shares.*", "api.http.backups.*", "api.kafka.groups.*", "api.kafka.shares.*", "api.kafka.admin.*"),
    *("broker.groups.coordinator", "broker.groups.*.group", "broker.groups.consumer.*", "broker.groups.assigning.*"),
    *("broker.schemas.coordinator", "broker.schemas.shard", "schemas.formats.*"),
    *("broker.shares.leader", "broker.shares.coordinator_driver", "broker.shares.queue"),
    *("broker.remote.service", "archive.store", "archive.opening", "cli.*"),
)


@pytest.mark.ci
def test_an_idle_node_imports_no_feature_that_it_does_not_use(tmp_path):
    http_port, peer_port = free_ports(2)
    settings = (
        "node.id=1",
        f"node.directory={tmp_path / 'node'}",
        f"controller.quorum.voters=1@127.0.0.1:{peer_port}",
        f"http.listeners=http://127.0.0.1:{http_port}",
        "listeners=PLAINTEXT://127.0.0.1:0",
    )
    arguments = [str(http_port), "--format-directory", *(f"--set={setting}" for setting in settings)]
    ran = subprocess.run(
        [sys.executable, "-P", "-c", IDLE_NODE, *arguments], capture_output=True, text=True, timeout=120, check=False
    )
    assert ran.stdout.split()[:2] == ["200", "200"], ran.stderr
    modules = ran.stdout.split()[2:]
    assert "kraft_log.core.release" in modules, "a later import could read the version of an upgrade"
    assert [name for name in modules if any(fnmatch(name, pattern) for pattern in UNUSED)] == [], (
        "import these where the feature is first used; `python -X importtime` shows what imports them"
    )


@pytest.mark.ci
def test_a_backup_does_not_import_the_code_of_logs():
    code = "import sys, cli.backups.partition_backup, cli.backups.partition_routes; print(*sys.modules)"
    printed = subprocess.check_output([sys.executable, "-c", code], cwd=PROJECT, text=True, timeout=60)
    assert "logstore.partition_log" not in printed.split()


def test_the_registry_serves_each_call_that_its_coordinator_answers():
    assert {*ANSWERS, *METHODS} == set(COORDINATOR_CALLS)


def test_no_route_takes_a_request_that_is_meant_for_a_later_stage():
    stages = [{(route.method, route.path) for route in stage()} for stage in STAGES]
    for earlier, later in itertools.pairwise(stages):
        assert earlier < later
        pairs = itertools.product(earlier, later - earlier)
        assert [
            (path, later_path)
            for (method, path), (later_method, later_path) in pairs
            if method == later_method and may_match_one_path(path, later_path)
        ] == []


@pytest.mark.ci
async def test_the_first_requests_find_their_routes_also_if_they_arrive_together(tmp_path, monkeypatch):
    monkeypatch.setattr("api.http.openapi.served_documents.make_document", builds := Mock(wraps=make_document))
    async with group_cluster(tmp_path, size=1) as api:
        paths = [f"{C}/consumer-groups", "/nothing", "/openapi.json", "/readyz"] * 3
        answers = await asyncio.gather(*(api("GET", path) for path in paths))
        assert [answer.status for answer in answers] == [200, 404, 200, 200] * 3
        assert any("consumer-groups" in path for path in answers[2].body["paths"])
    assert builds.call_count == 1


async def test_requests_that_arrive_together_load_their_routes_in_one_thread(tmp_path, monkeypatch):
    """Python 3.11 can crash if two threads build the same routes at once."""
    loads, may_load = [], threading.Event()

    def last_stage():
        loads.append(may_load.wait(30))
        return STAGES[-1]()

    resolving, resolve = [], Dispatcher._resolve
    monkeypatch.setattr("api.http.app.STAGES", (STAGES[0], last_stage))
    async with group_cluster(tmp_path, size=1) as api:
        monkeypatch.setattr(Dispatcher, "_resolve", lambda *arguments: resolving.append(1) or resolve(*arguments))
        answers = asyncio.gather(*(api("GET", f"{C}/consumer-groups") for _ in range(5)))
        await until(lambda: len(resolving) >= 5)
        may_load.set()
        assert [answer.status for answer in await answers] == [200] * 5
    assert loads == [True]


async def test_routes_that_have_failed_to_load_are_loaded_at_the_next_request(tmp_path, monkeypatch):
    last_stage = Mock(side_effect=[OSError(errno.EMFILE, "Too many open files"), STAGES[-1]()])
    monkeypatch.setattr("api.http.app.STAGES", (STAGES[0], last_stage))
    async with group_cluster(tmp_path, size=1) as api:
        assert (await api("GET", f"{C}/consumer-groups")).status >= 500
        assert (await api("GET", f"{C}/consumer-groups")).status == 200
