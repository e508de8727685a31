"""A rolling upgrade from the last release under load: nodes of both work together, and no record is lost or doubled.

Both releases lead partitions and the quorum in turn, and send each other snapshots, until `kraft cluster upgrade`.
"""

import random
import signal
from pathlib import Path

import pytest

from kraft_log.core.queues.ref_texts import written_ref
from metadata.image import LATEST_METADATA_VERSION
from tests.faults.conftest import Form
from tests.faults.harness.cluster import Node
from tests.faults.harness.replicated_topic import TOPIC, end, made_topic
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import (
    SNAPSHOT_ENTRIES,
    Release,
    Upgrade,
)
from tests.waiting import wait_until

JOB = {"value": {"type": "STRING", "data": "job"}}
THINK_S = 0.2
"""The producers pause only between the steps, where they would take the CPU from the node that starts."""


def assert_upgrade_is_refused(node: Node, version: int) -> None:
    if version > LATEST_METADATA_VERSION:  # no new version since the last release
        return
    refusal = ask(node, "PUT", "/metadata-version", {"version": version}, status=(400,))
    assert f"brokers 2, 3 cannot read metadata version {version}" in refusal["message"]


@pytest.mark.ci
@pytest.mark.suite("upgrades")
def test_both_releases_share_a_cluster_until_it_is_upgraded(
    form: Form, chance: random.Random, older: Release, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(3, "log.retention.ms=-1")
    for node in cluster.nodes.values():
        node.environment = {"PYTHONPATH": older.path}
    workload = made_topic(cluster, chance)
    workload.think_s = THINK_S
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
        assert_upgrade_is_refused(one, older.metadata_version + 1)
        upgrade.send_snapshot(two)

        upgrade.lead_with(two)
        assert_upgrade_is_refused(one, older.metadata_version + 1)
        upgrade.send_snapshot(one)

        upgrade.install(two)
        upgrade.install(three)
        upgrade.install(three, older.path)  # the way back, which ends with the next step
        upgrade.install(three)
        assert ask(one, "GET", "/metadata-version")["version"] == older.metadata_version
        with workload.at_full_speed():
            cluster.kraft("cluster", "upgrade")
        for node in cluster.nodes.values():
            wait_until(
                lambda node=node: ask(node, "GET", "/metadata-version")["version"] == LATEST_METADATA_VERSION,
                "every node knows it",
            )
        upgrade.restart(cluster.quorum_leader())

        password = tmp_path / "password"
        password.write_text("secret\n")
        cluster.kraft("user", "create", "admin", "--new-password-file", str(password))
        cluster.kraft("acl", "enforce", "report")
        cluster.kraft("acl", "grant", "admin", "admin")
        cluster.kraft("acl", "grant", "*", "all", TOPIC)
        cluster.kraft("acl", "grant", "*", "describe", "--cluster")
        cluster.login = ("--user", "admin", "--password-file", str(password))
        cluster.kraft("acl", "enforce", "on")
        upgrade.restart(cluster.quorum_leader())
        end(cluster, workload)
    finally:
        workload.stop()


@pytest.mark.ci
@pytest.mark.suite("upgrades")
def test_q1_q2_q5_a_queue_keeps_its_jobs_through_the_upgrade(
    form: Form, chance: random.Random, older: Release, monkeypatch: pytest.MonkeyPatch
):
    """Leaders of both releases store their states at coordinators of both releases."""
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(3, "log.retention.ms=-1")
    one, two, three = cluster.nodes.values()
    with one.client() as client:
        client.create_topic("jobs", 3, {"min.insync.replicas": "2"}, replication_factor=3)
    paths = [f"/share-groups/workers-{index}" for index in range(3)]
    ends = [0, 0, 0]
    written_counts = [0, 0, 0]

    def work() -> None:
        """Write 20 jobs to each partition. Each group accepts the even ones, and delays the others for an hour."""
        for partition in range(3):
            for _ in range(20):
                ask(one, "POST", f"/topics/jobs/partitions/{partition}/records", JOB)
        new = {(partition, ends[partition] + index) for partition in range(3) for index in range(20)}
        ends[:] = [end + 20 for end in ends]
        written_counts[:] = [count + 20 for count in written_counts]
        for path in paths:
            left = set(new)

            def is_done(path: str = path, left: set = left) -> bool:
                wanted = {"topics": ["jobs"], "max_records": 7, "timeout": 500}
                node = chance.choice([one, two, three])
                jobs = ask(node, "POST", f"{path}/records:acquire", wanted, status=(200, 503))
                verdicts = {"accept": [], "release": []}
                for job in jobs.get("records", ()):
                    left.remove((job["partition_id"], job["offset"]))
                    verdicts["release" if job["offset"] % 2 else "accept"].append(job["receipt"])
                if jobs.get("records"):
                    body = {**verdicts, "delay_ms": 3_600_000, "reason": "no response"}
                    assert ask(one, "POST", f"{path}/records:acknowledge", body)["failures"] == []
                return not left

            wait_until(is_done, f"the jobs of {path} are done")
            shown = ask(one, "GET", path)
            assert (shown["lag"], shown["delayed_count"]) == (sum(written_counts) // 2,) * 2

    def restart(node: Node, release: str | None = None, *, how: int = signal.SIGTERM) -> None:
        node.environment = {} if release is None else {"PYTHONPATH": release}
        node.signal(how)
        wait_until(lambda: not node.is_running(), f"node {node.node_id} has stopped")
        node.start()
        cluster.wait_ready()
        cluster.wait_well("jobs", 3)
        ask(one, "POST", "/partitions:elect-leaders", {"election": "PREFERRED"})
        work()

    work()
    assert len({ask(one, "GET", path)["coordinator_id"] for path in paths}) > 1, "both releases will coordinate"
    restart(one)
    restart(two)
    restart(two, older.path)
    restart(two)
    restart(three)
    for _ in range(2):
        ask(one, "POST", "/topics/jobs/partitions/0/records", JOB)
    cancels = [{"ref": written_ref("jobs", 0, ends[0] + index, b"job")} for index in (1, 0)]
    ends[0] += 2
    for path in paths:
        assert [ask(one, "POST", f"{path}/jobs:cancel-ref", body)["result"] for body in cancels] == ["cancelled"] * 2
    cluster.kraft("cluster", "upgrade")
    for node in one, two, three:
        wait_until(lambda node=node: ask(node, "GET", "/metadata-version")["version"] == LATEST_METADATA_VERSION)
    work()
    for node in one, two, three:
        restart(node, how=signal.SIGKILL)
