"""Restores and mirrors copy every record, whatever the target's settings would refuse from a producer."""

import pytest

from tests.waiting import wait_until
from tests.writers.harness.nodes import C, Nodes
from tests.writers.harness.records import make
from tests.writers.harness.states import CHANGES, POLICY, STATES
from tests.writers.harness.writers import WRITERS, WRITTEN, document_of

pytestmark = pytest.mark.long
STRICT = ("message.max.bytes=5000", "max.decompressed.message.bytes=1000", "log.message.timestamp.before.max.ms=1000")


@pytest.fixture(scope="module")
def backup(cluster):
    """The folder of a backup of the topic `original`, which has all usual kinds of records and one schedule."""
    cluster.create("original", {})
    records = [make(kind, {}) for kind in ("ordinary", "no-key", "no-value", "headers", "old", "zeros-60k")]
    assert set(WRITERS["batch"].write(cluster, "original", records)) == {WRITTEN}
    cluster.must("POST", f"{C}/topics/original/schedules", {"id": "later", "delay_s": 3600, **document_of(records[1])})
    cluster.run("backup", "backup", "--topics", "original")
    return cluster.folder / "backup"


@pytest.mark.parametrize("state", CHANGES)
def test_a_restore_into_any_state_has_every_record_or_has_warned(nodes, backup, state):
    settings = STATES[state].settings
    options = [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]
    code, said = nodes.kraft(
        "restore", backup, "--prefix", f"{state}.", "--with-schedules", "--without-schemas", *options
    )
    assert code == 0, said
    assert ("Of about 6 records, compaction will keep only the last of each key" in said) == (POLICY in settings)
    assert list(nodes.obstacles(f"{state}.original")) == ["later"]
    if POLICY not in settings:
        assert nodes.read(f"{state}.original") == nodes.read("original")


def test_a_mirror_and_a_restore_copy_every_state_into_a_cluster_with_strict_limits(nodes, tmp_path):
    topics = []
    for name in set(CHANGES) - {"before-0"}:
        settings, kinds = STATES[name]
        topics.append(f"source.{name}")
        nodes.create(topics[-1], settings)
        assert WRITTEN in WRITERS["batch"].write(
            nodes, topics[-1], [make(kind, settings) for kind in ("ordinary", *kinds)]
        )
    nodes.run("backup", str(tmp_path / "backup"), "--topics", r"source\..*")
    target = Nodes(tmp_path)
    try:
        target.start(1, *STRICT)
        target.run("restore", "backup", "--prefix", "restored.", "-r", "1")
        target.run("mirror", "--from", nodes.brokers, "--topics", r"source\..*", "--groups", "none", "--once")
        for topic in topics:
            wanted = nodes.read(topic)
            wait_until(lambda topic=topic, wanted=wanted: target.read(topic) == wanted, f"{topic} is mirrored")
            assert target.read(f"restored.{topic}") == wanted, topic
        target.check_for_bugs()
    finally:
        target.run("down")
