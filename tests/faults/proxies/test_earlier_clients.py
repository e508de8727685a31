"""The clients and commands of release 0.4.0 and of this release work with old, mixed and upgraded clusters."""

import os
import subprocess
import sys

import pytest

from kraft_log import Client, Reject
from tests.faults.harness.cluster import KRAFT
from tests.faults.harness.upgrades import RELEASE_OF_VERSION_6, unpack
from tests.faults.proxies import ledger
from tests.faults.transactions.workload import SMALL_INTERNAL_TOPICS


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
def test_each_client_works_at_each_step_of_an_upgrade(form, tmp_path, monkeypatch):
    old = {"PYTHONPATH": unpack(RELEASE_OF_VERSION_6, tmp_path / "older")}
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", old["PYTHONPATH"])
        cluster = form(3, *SMALL_INTERNAL_TOPICS, "group.initial.rebalance.delay.ms=0")

    def install(node):
        node.kill()
        node.start()
        cluster.wait_well("new-at-old-ledger", ledger.PARTITIONS)

    assert cluster[1].ask("/v3/clusters/-/metadata-version")["version"] == 6
    use(cluster[1], "new-at-old", {})
    install(cluster[1])
    use(cluster[1], "new-at-mixed", {})
    install(cluster[2])
    use(cluster[3], "new-at-last-old", {})
    use(cluster[2], "old-at-mixed", old)
    install(cluster[3])
    cluster.kraft("cluster", "upgrade")
    use(cluster[1], "old-at-new", old)
