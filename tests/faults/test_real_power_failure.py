"""Power failures under a real ext4 lose no acknowledged record, and bring no removed one back (S3, S26, S27)."""

import contextlib
import itertools
import random
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.harness.battlefield import SESSION_TIMEOUT_MS
from tests.faults.harness.checkers.history import Outcome
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Cluster, Deadline
from tests.faults.harness.disks import redo_logs, removals
from tests.faults.harness.disks.ext4 import Ext4, NoExt4Error, mounted_ext4
from tests.faults.harness.replicated_topic import PARTITIONS, TOPIC
from tests.faults.operator.checker import crashes
from tests.faults.transactions.judgement import wait_until_healed
from tests.faults.transactions.loaded_cluster import under_load
from tests.faults.transactions.workload import ENDED_S, SMALL_INTERNAL_TOPICS
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

SETTINGS = (
    *SMALL_INTERNAL_TOPICS,
    f"broker.session.timeout.ms={SESSION_TIMEOUT_MS}",
    "log.cleaner.backoff.ms=200",
    "log.flush.offset.checkpoint.interval.ms=500",
    "log.retention.check.interval.ms=200",
)
CONTROL_RUNS = 3
WITHOUT_REPLAY = """
from kraft_bundle import put_packages_first
put_packages_first()
from logstore.redo import replay
assert callable(replay.replay)
replay.replay = lambda storage, directory, plan: None
"""


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Ext4]:
    try:
        with mounted_ext4(tmp_path) as mounted:
            yield mounted
    except NoExt4Error as error:
        pytest.skip(str(error))


@contextlib.contextmanager
def cluster_on(disk: Ext4, nodes: int, *settings: str) -> Iterator[Cluster]:
    """All nodes share the disk, because the other replicas would hide what a power failure of one node loses."""
    with contextlib.closing(Cluster(disk.mount_point / "cluster", nodes, settings)) as cluster:
        disk.sync()  # the settings, which an operator has written long before
        try:
            yield cluster
        except BaseException:
            print(cluster.logs())  # noqa: T201 - shown by pytest with the failure
            raise


def fail_power(disk: Ext4, cluster: Cluster) -> None:
    nodes = list(cluster.nodes.values())
    for node in nodes:
        node.signal(signal.SIGKILL)
    for node in nodes:
        node.kill()
    logs = {node: node.log_file.read_bytes() for node in nodes}
    disk.fail_power()
    for node, log in logs.items():
        node.log_file.write_bytes(log)  # the checker needs all of it


def damage_reports(cluster: Cluster) -> list[str]:
    lines = (line for node in cluster.nodes.values() for line in node.log_file.read_text().splitlines())
    return [line for line in lines if "damaged" in line.lower()]


@pytest.mark.parametrize("size_bytes", [redo_logs.ROOMY_BYTES, redo_logs.SMALLEST_BYTES])
def test_power_failures_after_removals_lose_nothing(disk: Ext4, chance: random.Random, size_bytes: int):
    with (
        cluster_on(disk, 3, *SETTINGS, redo_logs.setting(size_bytes)) as cluster,
        under_load(cluster, chance) as (workload, transactions),
    ):
        transactions.wait_for_progress(Deadline(ENDED_S))
        for scene in chance.sample(removals.SCENES, len(removals.SCENES)):
            workload.wait_for_more(chance.randint(100, 1000))
            wait_until(
                lambda: all(redo_logs.has_copy(node, "idempotently") for node in cluster.nodes.values()), "rings"
            )
            check = scene(cluster, scene.__name__)
            fail_power(disk, cluster)
            cluster.restart_dead()
            started_s = time.monotonic()
            check()
            cluster.wait_well(TOPIC, PARTITIONS)
            wait_until_healed(cluster, transactions, started_s)
            # A replica that a replay had spoilt would be copied again, and all checks above would pass.
            assert damage_reports(cluster) == [], f"a power cut is no damage (S18), but after {scene.__name__}"
        assert list(crashes(cluster.nodes.values())) == []


def count_lost(disk: Ext4, cluster: Cluster, topic: str) -> int:
    """Write records until the redo log has them, fail the power, and count the acknowledged ones that are gone."""
    node, acknowledged, numbers = cluster[1], set(), itertools.count()
    with node.client() as client:
        assert client.create_topic(topic).topic_id is not None

        def is_in_redo_log() -> bool:
            for _ in range(50):
                sent, _ = client.send_batch(topic, 0, (f"{topic} {next(numbers)};",))
                if sent.outcome is Outcome.ACKNOWLEDGED:
                    acknowledged.update(zip(sent.offsets, sent.values, strict=True))
            return redo_logs.has_copy(node, sent.values[0])

        wait_until(is_in_redo_log, "the redo log is in use", timeout_s=120)
    fail_power(disk, cluster)
    cluster.restart_dead()
    cluster.wait_well(topic, 1)
    finals = []

    def is_read() -> bool:
        with contextlib.suppress(NotSentError, DoubtfulError), node.client() as client:
            finals.append(client.read_all(topic, 0))
        return bool(finals)

    wait_until(is_read, f"{topic} can be read")
    return len(acknowledged - set(finals[0].records))


@pytest.mark.plants_bug
def test_one_node_with_the_defaults_loses_records_only_without_the_replay(disk: Ext4, tmp_path: Path):
    """The control shows that these power failures do take back what only the redo log has."""
    with cluster_on(disk, 1) as cluster:
        assert [count_lost(disk, cluster, f"replayed-{n}") for n in range(CONTROL_RUNS)] == [0] * CONTROL_RUNS
        (tmp_path / "planted").mkdir()
        (tmp_path / "planted/sitecustomize.py").write_text(WITHOUT_REPLAY)
        cluster[1].environment = {"PYTHONPATH": str(tmp_path / "planted")}
        # A power failure may come just after the segment's deferred sync, so the control gets several tries.
        assert any(count_lost(disk, cluster, f"control-{n}") for n in range(CONTROL_RUNS))
