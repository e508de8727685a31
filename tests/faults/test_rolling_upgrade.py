"""A rolling upgrade from each release under load: nodes of both work together, and no record is lost or doubled.

Both releases lead partitions and the quorum in turn, and send each other snapshots, until `kraft cluster upgrade`.
"""

import random
from pathlib import Path

import pytest

from metadata.image import ACCESS_METADATA_VERSION, LATEST_METADATA_VERSION
from tests.faults.conftest import Form
from tests.faults.harness import Node
from tests.faults.replicated_topic import TOPIC, end, made_topic
from tests.faults.rolling_restarts import ask
from tests.faults.upgrades import SNAPSHOT_ENTRIES, Release, Upgrade
from tests.waiting import wait_until


def assert_upgrade_is_refused(node: Node, version: int) -> None:
    refusal = ask(node, "PUT", "/metadata-version", {"version": version}, status=(400,))
    assert f"brokers 2, 3 cannot read metadata version {version}" in refusal["message"]


@pytest.mark.long
def test_both_releases_share_a_cluster_until_it_is_upgraded(
    form: Form, chance: random.Random, older: Release, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(3, "log.retention.ms=-1")
    for node in cluster.nodes.values():
        node.environment = {"PYTHONPATH": older.path}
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
        assert_upgrade_is_refused(one, older.metadata_version + 1)
        upgrade.send_snapshot(two)

        upgrade.lead_with(two)
        assert_upgrade_is_refused(one, older.metadata_version + 1)
        if older.metadata_version < ACCESS_METADATA_VERSION:
            early = ask(one, "POST", "/users", {"user_name": "admin", "password": "secret"}, status=(400,))
            assert "upgrade brokers 2, 3, then run `kraft cluster upgrade`" in early["message"]
        upgrade.send_snapshot(one)

        upgrade.install(two)
        upgrade.install(three)
        upgrade.install(three, older.path)  # the way back, which ends with the next step
        upgrade.install(three)
        assert older.metadata_version == ask(one, "GET", "/metadata-version")["version"]
        cluster.kraft("cluster", "upgrade")
        for node in cluster.nodes.values():
            wait_until(
                lambda node=node: LATEST_METADATA_VERSION == ask(node, "GET", "/metadata-version")["version"],
                "every node knows it",
            )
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
