"""The sources of released commits, and the steps of an upgrade from them under load."""

import shutil
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.faults.harness.cluster import Node
from tests.faults.harness.replicated_topic import PARTITIONS, TOPIC
from tests.faults.harness.rolling_restarts import RollingRestarts, ask
from tests.faults.harness.wiped_voters import WITH_LEAVE, counts_in_quorum
from tests.programs import skip_without
from tests.tar_files import extract_all
from tests.waiting import wait_until

RELEASE_OF_VERSION_3 = "36f1a8e"
RELEASE_OF_VERSION_5 = "5b8633d5"
RELEASE_OF_VERSION_12 = "178bd1e0"
RELEASE_OF_VERSION_14 = "e1497606"
RELEASE_OF_VERSION_15 = "91702e97"
RELEASE_OF_VERSION_16 = "c407f90c"
LAST_RELEASE = "52f9ace9"
"""0.17.0, the only release whose nodes may run beside nodes of this one."""
LAST_METADATA_VERSION = 17
PROJECT = Path(__file__).resolve().parents[3]
SNAPSHOT_ENTRIES = 100
ENTRIES_KEPT = 1000
"""The journal keeps so many entries below a snapshot."""
RESTARTS_MAX = 10


class Release(NamedTuple):
    """`path` is the value of PYTHONPATH that runs it."""

    path: str
    metadata_version: int


def unpack(commit: str, folder: Path) -> str:
    """Put the sources of a commit there; returns the value of PYTHONPATH that runs them."""
    skip_without("git")
    made = subprocess.run(["git", "archive", commit], cwd=PROJECT, capture_output=True, check=False)
    if made.returncode != 0:
        pytest.skip(f"git does not have the commit {commit}")
    with tarfile.open(fileobj=BytesIO(made.stdout)) as archive:
        extract_all(archive, folder)
    # Releases up to 0.3.0 have `kraft_bundle` in a folder of its own.
    return str(folder if (folder / "kraft_bundle").is_dir() else folder / "scripts/bundle")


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
        with self.workload.at_full_speed():
            answer = ask(node, "POST", "/partitions:elect-leaders", body)
        assert answer["failures"] == [], answer
        self.workload.wait_for_more(200)

    def send_snapshot(self, node: Node) -> None:
        """Make the quorum's leader send a snapshot to `node`, which loses its metadata."""
        leader = self.cluster.quorum_leader()
        assert leader is not node
        before = leader.quorum()
        has_first_entry = before["log_start_index"] == 1
        change_configs(leader, SNAPSHOT_ENTRIES + 100 + (ENTRIES_KEPT if has_first_entry else 0))
        after = leader.quorum()
        assert after["snapshot_index"] > before["log_end_index"], "the leader has taken the snapshot itself"
        assert after["log_start_index"] > 1, "the first entries are in a snapshot only"
        with self.workload.at_full_speed():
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
