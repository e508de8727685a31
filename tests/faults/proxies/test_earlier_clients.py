"""The clients and commands of the last release work with mixed and upgraded clusters."""

import contextlib
import os
import signal
import subprocess
import sys

import pytest

from kraft_log import Client, Reject
from tests.faults.harness.cluster import KRAFT
from tests.faults.harness.upgrades import LAST_RELEASE, unpack
from tests.faults.proxies import ledger
from tests.faults.transactions.workload import SMALL_INTERNAL_TOPICS
from tests.waiting import wait_until


def reject(_job):
    raise Reject("on purpose")


def use(node, name, environment):
    """Run the ledger, and the commands that make relative changes, with the release that the environment chooses."""
    address = f"{node.host}:{node.port}"

    def run(*command, text=""):
        ended = subprocess.run(
            command, env=os.environ | environment, input=text, capture_output=True, text=True, timeout=300, check=False
        )
        assert ended.returncode == 0, (name, command, ended.stderr)
        return ended.stdout + ended.stderr

    def kraft(*words, text=""):
        return run(KRAFT, "-b", address, "-y", *words, text=text)

    paths = run(sys.executable, "-P", "-c", "import cli, kraft_log; print(cli.__file__, kraft_log.__file__)").split()
    assert all(path.startswith(environment.get("PYTHONPATH", "/")) for path in paths)
    run(sys.executable, "-P", ledger.__file__, address, f"{name}-ledger")
    with Client(address) as client:
        client.create_topic(name, partitions=1)
        kraft("produce", name, text="a\nb\nc\n")
        kraft("group", "seek", name, "-t", name, "--to", "end")
        kraft("group", "seek", name, "--by", "-2")
        assert kraft("consume", name, "-g", name, "-n", "2").startswith("b\nc\n")
        for words in ((), ("--discard",)):
            client.work(name, reject, group=f"{name}-queue", drain=True)
            assert "3 dead letters. Still waiting: 0" in kraft("group", "retry", f"{name}-queue", *words)
        assert client.api.trim_partition(name, 0, {"before_offset": None})["log_start_offset"] == 3
    kraft("topic", "delete", name)


@pytest.mark.long
@pytest.mark.suite("upgrades")
@pytest.mark.timeout(900)
def test_the_last_client_works_at_each_step_of_an_upgrade(form, tmp_path, monkeypatch):
    old = {"PYTHONPATH": unpack(LAST_RELEASE, tmp_path / "older")}
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", old["PYTHONPATH"])
        cluster = form(3, *SMALL_INTERNAL_TOPICS, "group.initial.rebalance.delay.ms=0")

    use(cluster[1], "old", old)
    for node in cluster.nodes.values():
        node.kill()
        node.start()
        cluster.wait_well("old-ledger", ledger.PARTITIONS)
        if node.node_id == 2:
            use(node, "mixed", old)
    cluster.kraft("cluster", "upgrade")
    use(cluster[1], "upgraded", old)


WRITER = """
import itertools, os, sys, kraft_log
with kraft_log.Client(sys.argv[1]) as client:
    for number in itertools.takewhile(lambda _: not os.path.exists("stop"), range(10**6)):
        client.send("numbers", str(number))
        print(number, flush=True)
"""


@pytest.mark.ci
@pytest.mark.suite("upgrades")
@pytest.mark.timeout(500)
def test_s1_a_running_client_of_the_last_release_loses_nothing_in_a_rolling_upgrade(form, older, tmp_path, monkeypatch):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(3, *SMALL_INTERNAL_TOPICS, "group.initial.rebalance.delay.ms=0")
    cluster.kraft("topic", "create", "numbers", "-p", "3", "-r", "3")
    written, consumed = tmp_path / "written", tmp_path / "consumed"
    commands = {
        written: [sys.executable, "-P", "-c", WRITER, cluster.servers],
        consumed: [KRAFT, "-b", cluster.servers, "consume", "numbers", "-g", "readers", "--from-beginning", "-F"],
    }

    def numbers(path):
        return [int(line) for line in path.read_text().splitlines(keepends=True) if line.endswith("\n")]

    def wait_for_more():
        wanted = {path: len(numbers(path)) + 100 for path in commands}
        wait_until(lambda: all(len(numbers(path)) >= wanted[path] for path in commands), "both clients go on")

    with contextlib.ExitStack() as stack:
        running = {}
        for path, command in commands.items():
            output = stack.enter_context(path.open("w"))
            process = subprocess.Popen(
                command, stdout=output, cwd=tmp_path, env=os.environ | {"PYTHONPATH": older.path}
            )
            running[path] = stack.enter_context(process)
            stack.callback(process.kill)
        for node in cluster.nodes.values():
            wait_for_more()
            node.signal(signal.SIGTERM)
            wait_until(lambda node=node: not node.is_running(), "the node has stopped")
            node.start()
            cluster.wait_well("numbers", 3)
        cluster.kraft("cluster", "upgrade")
        wait_for_more()
        (tmp_path / "stop").touch()
        assert running[written].wait(60) == 0
        wait_until(lambda: set(numbers(consumed)) == set(numbers(written)), "the group has read every record")
    stored = cluster.kraft("consume", "numbers", "--from-beginning").split()
    assert sorted(map(int, stored)) == numbers(written)
