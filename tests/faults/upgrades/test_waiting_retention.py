"""The default retention waits for queues from `kraft cluster upgrade` on, and the way there deletes nothing (S37)."""

import signal
import subprocess
from pathlib import Path

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.cluster import KRAFT, Node
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import RELEASE_OF_VERSION_14, Release, unpack
from tests.waiting import wait_until

TOPICS = ("jobs", "limited", "plain")


@pytest.mark.regression
def test_an_upgrade_and_a_rollback_keep_all_records_and_the_upgrade_names_idle_queues(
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
        ask(node, "GET", "/topics/jobs/retention-preview?retention_ms=1")
        assert starts() == [0, 0, 0]

    for environment in ({"PYTHONPATH": older.path}, {}, {"PYTHONPATH": older.path}, {}):
        for node in nodes:
            restart(node, environment)
        ask(nodes[0], "PUT", "/topics/jobs/configs/retention.waits", {"value": "true"}, status=(400, 404))

    upgrade = [str(KRAFT), "-b", cluster.servers, "--yes", "cluster", "upgrade"]
    warning = subprocess.run(upgrade, capture_output=True, text=True, check=True).stderr
    assert "queue forgotten, which has no workers, so these topics can grow without limit: jobs." in warning
    ask(nodes[0], "PUT", "/broker-configs/log.retention.ms", {"value": "1"}, status=(204,))
    wait_until(lambda: "queue forgotten keeps records of topic jobs" in cluster.kraft("status"), "the notice")
    wait_until(lambda: starts() == [0, 0, 12], "only the topic without a queue has expired")
