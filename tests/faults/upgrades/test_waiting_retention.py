"""The default retention waits for queues from the first new node on, and the way there deletes nothing (S37)."""

import signal
from pathlib import Path

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.cluster import Node
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import (
    RELEASE_OF_VERSION_14,
    RELEASE_OF_VERSION_15,
    RELEASE_OF_VERSION_16,
    Release,
    unpack,
)
from tests.waiting import wait_until

TOPICS = ("jobs", "limited", "plain")


@pytest.mark.regression
def test_the_raise_of_the_version_and_a_rollback_keep_all_records(
    form: Form, older: Release, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", unpack(RELEASE_OF_VERSION_14, tmp_path / "first"))
        cluster = form(3, "log.retention.check.interval.ms=200")
        for topic in TOPICS:
            limit = ("-c", "retention.ms=30d") if topic == "limited" else ()
            cluster.kraft("topic", "create", topic, "-p", "1", "-r", "3", *limit)
        cluster.kraft("group", "seek", "forgotten", "--queue", "--to", "start", "-t", "jobs,limited")
    nodes = list(cluster.nodes.values())

    def starts() -> list[int]:
        paths = (f"/topics/{topic}/partitions/0/records?offset=latest" for topic in TOPICS)
        return [ask(nodes[0], "GET", path)["log_start_offset"] for path in paths]

    def restart(node: Node, environment: dict[str, str]) -> None:
        """Restart the node, which then has to catch up."""
        node.signal(signal.SIGTERM)
        wait_until(lambda: not node.is_running(), f"node {node.node_id} has stopped")
        running = next(other for other in nodes if other is not node)
        for topic in TOPICS:
            ask(running, "POST", f"/topics/{topic}/partitions/0/records", {"value": {"type": "STRING", "data": "x"}})
        node.environment = environment
        node.start()
        cluster.wait_ready()
        for topic in TOPICS:
            cluster.wait_well(topic, 1)
        assert starts() == [0, 0, 0]

    second = {"PYTHONPATH": unpack(RELEASE_OF_VERSION_15, tmp_path / "second")}
    third = {"PYTHONPATH": unpack(RELEASE_OF_VERSION_16, tmp_path / "third")}
    last = {"PYTHONPATH": older.path}
    for environment, version in ((second, 14), (third, 15), (last, 16), ({}, 17), (last, 17), ({}, 17)):
        for node in nodes:
            restart(node, environment)
            assert ask(node, "GET", "/metadata-version")["version"] == version

    ask(nodes[0], "PUT", "/broker-configs/log.retention.ms", {"value": "1"}, status=(204,))
    wait_until(lambda: "queue forgotten keeps records of topic jobs" in cluster.kraft("status"), "the notice")
    wait_until(lambda: starts() == [0, 0, 18], "only the topic without a queue has expired")
