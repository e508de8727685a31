"""A rolling upgrade from the last release under load: nodes of both work together, and no record is lost or doubled.

Both releases lead partitions and the quorum in turn, and send each other snapshots, until `kraft cluster upgrade`.
"""

import random
from pathlib import Path

import pytest

from tests.faults.conftest import Form
from tests.faults.harness import Node
from tests.faults.replicated_topic import TOPIC, end, made_topic
from tests.faults.rolling_restarts import ask
from tests.faults.upgrades import SNAPSHOT_ENTRIES, Upgrade
from tests.waiting import wait_until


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
