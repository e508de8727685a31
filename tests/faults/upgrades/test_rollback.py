"""The previous release deletes and compacts segments that this release has listed, and no start finds a gap (S18)."""

import signal

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.cluster import Node
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import Release
from tests.waiting import wait_until

SETTINGS = ("log.retention.check.interval.ms=100", "log.cleaner.backoff.ms=100", "log.segment.bytes=1024")
TOPICS = {"limited": {"retention.bytes": "2000"}, "compacted": {"cleanup.policy": "compact"}}


@pytest.mark.long
@pytest.mark.suite("upgrades")
@pytest.mark.parametrize("stop", [pytest.param(signal.SIGTERM, marks=pytest.mark.ci), signal.SIGKILL])
def test_s18_a_rollback_and_another_upgrade_show_no_false_gap(
    form: Form, older: Release, stop: signal.Signals, monkeypatch: pytest.MonkeyPatch
):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(1, *SETTINGS)
    node = cluster[1]
    with node.client() as client:
        for topic, configs in TOPICS.items():
            client.create_topic(topic, 1, configs)

    def work(name: str) -> None:
        """Write until retention and compaction have changed the files that a stop has listed."""
        for topic in TOPICS:
            for number in range(12):
                record = {"key": f"key-{number % 3}", "value": name * 100}
                body = {part: {"type": "STRING", "data": text} for part, text in record.items()}
                ask(node, "POST", f"/topics/{topic}/partitions/0/records", body)
        wait_until(lambda: node.log_file.read_text().count("log compacted") > cleanings, "a compaction")
        wait_until(lambda: len([*node.directory.glob("data/limited-0.*/*.log")]) <= 4, "retention")

    for release, how in ((None, signal.SIGTERM), (older.path, stop), (None, stop)):
        node.signal(how)
        wait_until(lambda: not node.is_running(), "the node has stopped")
        cleanings = node.log_file.read_text().count("log compacted")
        node.environment = {} if release is None else {"PYTHONPATH": release}
        node.start()
        node.wait_ready()
        work("old" if release else "new")
    assert not [*node.directory.glob("data/*/damaged-ranges")]
    assert "damage" not in node.log_file.read_text()
    assert cluster.kraft("consume", "compacted", "--from-beginning").split()[-3:] == ["new" * 100] * 3
    assert cluster.kraft("consume", "limited", "--from-beginning").split()[-1] == "new" * 100


@pytest.mark.long
@pytest.mark.suite("upgrades")
def test_s34_a_mixed_cluster_frees_all_disks_and_shows_no_false_gap_whichever_release_leads(
    form: Form, older: Release, monkeypatch: pytest.MonkeyPatch
):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(3, *SETTINGS)
    cluster.kraft("topic", "create", "limited", "-p", "1", "-r", "3", "-c", "retention.bytes=2000")
    nodes = [cluster[node_id] for node_id in (1, 2, 3)]

    def write(leader: Node) -> None:
        ask(leader, "POST", "/topics/limited/partitions/0/records", {"value": {"type": "STRING", "data": "x" * 300}})

    def has_few_segments(node: Node) -> bool:
        return len(list(node.directory.glob("data/limited-0.*/*.log"))) <= 5

    for environment in ({}, {"PYTHONPATH": older.path}, {}):
        cluster[1].kill()
        cluster[1].environment = environment
        cluster[1].start()
        cluster.wait_well("limited", 1)
        for leader in nodes[:2]:
            cluster.kraft("partition", "transfer-leader", "limited-0", "--to", str(leader.node_id))
            for _ in range(16):
                write(leader)
            wait_until(lambda: all(map(has_few_segments, nodes)), "retention on all nodes")
    assert "same" in cluster.kraft("log", "verify", "limited", "--replicas")
    for node in nodes:
        assert "damage" not in node.log_file.read_text()
