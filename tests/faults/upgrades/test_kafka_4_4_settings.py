"""The settings of Kafka 4.4 store nothing that 0.12.0 can't read until the upgrade is complete, and then they work."""

import signal

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.cluster import Node
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import LAST_RELEASE_OF_VERSION_13, Release
from tests.waiting import wait_until

NEW_RELEASE = {
    "KAFKA_ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX": "",
    "KAFKA_ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE": "true",
    "KAFKA_MAX_DECOMPRESSED_MESSAGE_BYTES": "100000",
}
NEW_VALUES = {
    "/groups/payers/configs/errors.deadletterqueue.topic.name": "payments-dlt",
    "/groups/payers/configs/streams.num.standby.replicas": "1",
    "/topics/jobs/configs/max.decompressed.message.bytes": "50000",
    "/topics/jobs/configs/remote.copy.lag.ms": "1000",
    "/broker-configs/errors.deadletterqueue.topic.name.prefix": "failed.",
}


def reject_a_job(node: Node, group: str, letters_topic: str) -> None:
    """Write a job, reject all jobs that the group then gets, and wait for their dead letters."""
    path = f"/share-groups/{group}"
    ask(node, "PUT", path, {"topics": ["jobs"]})
    written = ask(node, "POST", "/topics/jobs/partitions/0/records", {"value": {"type": "STRING", "data": "broken"}})

    def are_all_dead() -> bool:
        jobs = ask(node, "POST", f"{path}/records:acquire", {"topics": ["jobs"], "timeout": 200}, status=(200, 503))
        if receipts := [job["receipt"] for job in jobs.get("records", ())]:
            ask(node, "POST", f"{path}/records:acknowledge", {"reject": receipts})
        return ask(node, "GET", path)["dead_count"] == written["offset"] + 1

    wait_until(are_all_dead, f"all jobs of {group} are dead letters")
    assert ask(node, "GET", f"/topics/{letters_topic}/partitions/0/records?offset=0")["records"]


@pytest.mark.long
@pytest.mark.suite("upgrades")
@pytest.mark.parametrize("older", [LAST_RELEASE_OF_VERSION_13], indirect=True)
def test_new_settings_wait_for_the_upgrade_and_leave_a_rollback_possible(
    form: Form, older: Release, monkeypatch: pytest.MonkeyPatch
):
    old = {"PYTHONPATH": older.path}
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(3)
    cluster.kraft("topic", "create", "jobs", "-p", "1", "-r", "3")
    cluster.kraft("topic", "create", "dlq.shared", "-c", "errors.deadletterqueue.group.enable=true")
    cluster.kraft("group", "config", "senders", "-c", "errors.deadletterqueue.topic.name=dlq.shared")
    nodes = list(cluster.nodes.values())

    def restart(node: Node, environment: dict[str, str]) -> None:
        node.signal(signal.SIGTERM)
        wait_until(lambda: not node.is_running(), f"node {node.node_id} has stopped")
        node.environment = environment
        node.start()
        cluster.wait_ready()
        cluster.wait_well("jobs", 1)

    def check_nothing_new_is_stored() -> None:
        for node in nodes:
            for path, value in NEW_VALUES.items():
                ask(node, "PUT", path, {"value": value}, status=(400, 404))
        reject_a_job(nodes[0], "workers", "dlq.workers")

    restart(nodes[0], NEW_RELEASE)
    check_nothing_new_is_stored()
    wait_until(lambda: "differ in errors.deadletterqueue.topic.name.prefix" in cluster.kraft("status"), "the notice")
    for node in nodes[1:]:
        restart(node, NEW_RELEASE)
    check_nothing_new_is_stored()
    for node in nodes:
        restart(node, old)
    check_nothing_new_is_stored()
    for node in nodes:
        restart(node, NEW_RELEASE)

    cluster.kraft("cluster", "upgrade")
    for path, value in NEW_VALUES.items():
        ask(nodes[0], "PUT", path, {"value": value}, status=(204,))
    for group, letters_topic in (("payers", "payments-dlt"), ("workers", "dlq.workers"), ("senders", "dlq.shared")):
        reject_a_job(nodes[0], group, letters_topic)
