"""A rolling upgrade from the last release under load: nodes of both work together, and no record is lost or doubled.

Both releases lead partitions and the quorum in turn, and send each other snapshots, until `kraft cluster upgrade`.
"""

import random
import shutil
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO
from pathlib import Path

import pytest

from tests.faults.conftest import Form
from tests.faults.harness import Node, wait_until
from tests.faults.rolling_restarts import RollingRestarts, ask
from tests.faults.test_replication import PARTITIONS, TOPIC, end, made_topic
from tests.faults.test_wiped_voter import WITH_LEAVE, counts_in_quorum

LAST_RELEASE = "12978a2"
PROJECT = Path(__file__).resolve().parents[2]
SNAPSHOT_ENTRIES = 100
ENTRIES_KEPT = 1000
"""The journal keeps so many entries below a snapshot."""
RESTARTS_MAX = 10


def unpack(commit: str, folder: Path) -> str:
    """Put the sources of a commit there; returns the value of PYTHONPATH that runs them."""
    made = subprocess.run(["git", "archive", commit], cwd=PROJECT, capture_output=True, check=False)
    if made.returncode != 0:
        pytest.skip(f"git does not have the commit {commit}")
    with tarfile.open(fileobj=BytesIO(made.stdout)) as archive:
        archive.extractall(folder, filter="data")
    return str(folder / "scripts/bundle")


@pytest.fixture(scope="module")
def last_release(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The value of PYTHONPATH that runs it; it takes snapshots as often as the nodes of this release."""
    folder = tmp_path_factory.mktemp("last-release")
    path = unpack(LAST_RELEASE, folder)
    config = folder / "kraft/quorum_config.py"
    text = config.read_text()
    assert "snapshot_entries: int = 5_000" in text
    config.write_text(text.replace("snapshot_entries: int = 5_000", f"snapshot_entries: int = {SNAPSHOT_ENTRIES}"))
    return path


class Upgrade(RollingRestarts):
    def install(self, node: Node, release: str | None = None) -> None:
        """Restart it with another release: this one, or the one at `release`."""
        node.environment = {} if release is None else {"PYTHONPATH": release}
        self.restart(node)

    def lead_with(self, node: Node) -> None:
        """Make it the quorum's leader and the leader of every partition."""
        for _ in range(RESTARTS_MAX):
            if (leader := self.cluster.quorum_leader()) is node:
                break
            self.restart(leader)
        assert self.cluster.quorum_leader() is node
        partitions = [{"topic_name": TOPIC, "partition_id": partition} for partition in range(PARTITIONS)]
        body = {"election": "DESIGNATED", "leader_id": node.node_id, "partitions": partitions}
        answer = ask(node, "POST", "/partitions:elect-leaders", body)
        assert [] == answer["failures"], answer
        self.workload.wait_for_more(200)

    def send_snapshot(self, node: Node) -> None:
        """Make the quorum's leader send a snapshot to `node`, which loses its metadata."""
        leader = self.cluster.quorum_leader()
        assert leader is not node
        change_configs(leader, SNAPSHOT_ENTRIES + ENTRIES_KEPT + 100)
        assert leader.quorum()["log_start_index"] > 1, "the first entries are in a snapshot only"
        node.kill()
        shutil.rmtree(node.directory / "metadata")
        node.start(WITH_LEAVE)
        self.settle()
        wait_until(lambda: counts_in_quorum(leader, node), f"node {node.node_id} votes again")
        assert node.quorum()["log_start_index"] > 1


def change_configs(node: Node, count: int) -> None:
    """So many entries in the metadata log."""

    def change(number: int) -> None:
        ask(node, "PUT", f"/topics/{TOPIC}/configs/retention.ms", {"value": str(10**12 + number)}, status=(200, 204))

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(change, range(count)))


def refusal_of_upgrade(node: Node) -> str:
    message: str = ask(node, "PUT", "/metadata-version", {"version": 2}, status=(400,))["message"]
    return message


@pytest.mark.long
@pytest.mark.timeout(900)
def test_both_releases_share_a_cluster_until_it_is_upgraded(
    form: Form, chance: random.Random, last_release: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
):
    with monkeypatch.context() as of_last_release:
        of_last_release.setenv("PYTHONPATH", last_release)
        cluster = form(3, "log.retention.ms=-1")
    for node in cluster.nodes.values():
        node.environment = {"PYTHONPATH": last_release}
    workload = made_topic(cluster, chance)
    workload.start(producers=1)
    workload.start_replicated(consumers=1)
    upgrade = Upgrade(cluster, workload)
    one, two, three = cluster.nodes.values()
    try:
        workload.wait_for_more(200)
        with one.config_file.open("a", encoding="utf-8") as config:
            config.write(f"metadata.log.max.entries.between.snapshots={SNAPSHOT_ENTRIES}\n")
        upgrade.install(one)
        upgrade.lead_with(one)
        assert "brokers 2, 3 cannot read metadata version 2" in refusal_of_upgrade(one)
        upgrade.send_snapshot(two)

        upgrade.lead_with(two)
        assert "brokers 2, 3 cannot read metadata version 2" in refusal_of_upgrade(one)
        early = ask(one, "POST", "/users", {"user_name": "admin", "password": "secret"}, status=(400,))
        assert "upgrade brokers 2, 3, then run `kraft cluster upgrade`" in early["message"]
        upgrade.send_snapshot(one)

        upgrade.install(two)
        upgrade.install(three)
        upgrade.install(three, last_release)  # the way back, which ends with the next step
        upgrade.install(three)
        assert 1 == ask(one, "GET", "/metadata-version")["version"]
        cluster.kraft("cluster", "upgrade")
        for node in cluster.nodes.values():
            wait_until(lambda node=node: 4 == ask(node, "GET", "/metadata-version")["version"], "every node knows it")
        upgrade.restart(cluster.quorum_leader())

        password = tmp_path / "password"
        password.write_text("secret\n")
        cluster.kraft("user", "create", "admin", "--new-password-file", str(password))
        cluster.kraft("acl", "grant", "admin", "admin")
        cluster.kraft("acl", "grant", "*", "all", TOPIC)
        cluster.kraft("acl", "grant", "*", "describe", "--cluster")
        cluster.login = ("--user", "admin", "--password-file", str(password))
        cluster.kraft("acl", "enforce", "on")
        upgrade.restart(cluster.quorum_leader())
        end(cluster, workload)
    finally:
        workload.stop()
