"""The sweep of full disks on file systems whose free space misleads: XFS, and Btrfs under a quota (S19, L12).

A node's process has its metadata and its logs on the mount. Each way to free space follows a new filling of the disk.
"""

import contextlib
import shutil
import subprocess

import pytest

from kraft_log import Client, KraftError
from tests.faults.harness.cluster import Cluster
from tests.faults.harness.disks.ballast import MIB, mounted_disk
from tests.waiting import wait_until

RESERVED_BYTES = 24 * MIB
ROOM_BYTES = 96 * MIB
VALUE = bytes(900_000)


@contextlib.contextmanager
def small_disk(folder, kind):
    """Yield a mount on which the records have `ROOM_BYTES`."""
    with mounted_disk(folder / "disk", 1024 * MIB if kind == "btrfs" else 320 * MIB, kind) as disk:
        if kind == "btrfs":
            subprocess.run(["btrfs", "quota", "enable", disk], check=True)
            subprocess.run(["btrfs", "qgroup", "limit", str(RESERVED_BYTES + ROOM_BYTES), disk], check=True)
        else:
            surplus_bytes = shutil.disk_usage(disk).free - RESERVED_BYTES - ROOM_BYTES
            subprocess.run(["fallocate", "--length", str(surplus_bytes), disk / "ballast"], check=True)
        yield disk


def is_written(client, topic, **fields):
    with contextlib.suppress(KraftError):
        return client.send(topic, VALUE, **fields)
    return False


def fill(client, topic, keys):
    """Write these keys until the disk refuses one, and return the bytes that it has taken."""
    for count, key in enumerate(keys):
        if not is_written(client, topic, key=str(key)):
            return count * len(VALUE)
    raise AssertionError("never refused")


@pytest.mark.regression
@pytest.mark.timeout(300)
@pytest.mark.parametrize("kind", ["xfs", "btrfs"])
def test_s19_a_real_disk_takes_what_fits_and_frees_itself(tmp_path, kind):
    settings = (
        f"log.dir.reserved.bytes={RESERVED_BYTES}",
        "log.dir.shared.percent=0",
        "log.cleaner.backoff.ms=200",
        "log.redo.bytes=0",
    )
    with contextlib.ExitStack() as stack:
        disk = stack.enter_context(small_disk(tmp_path, kind))
        cluster = stack.enter_context(contextlib.closing(Cluster(disk / "cluster", 1, settings)))
        client = stack.enter_context(Client(cluster.servers, timeout_s=3))
        client.create_topic("kept", partitions=1)
        client.create_topic("logs", partitions=4)
        lagging = {"cleanup.policy": "compact", "segment.bytes": 24 * MIB, "min.compaction.lag.ms": 3_600_000}
        client.create_topic("table", partitions=1, configs=lagging)
        client.send("kept", b"first")

        assert fill(client, "logs", range(1000)) > 0.9 * ROOM_BYTES
        cluster[1].kill()
        cluster.restart_dead()
        cluster.wait_ready()
        client.delete_topic("logs")
        wait_until(lambda: is_written(client, "kept"), "the deletion frees the disk")

        fill(client, "table", [*range(27), *[0] * 1000])  # the live keys are too large to copy
        cluster.kraft("topic", "config", "table", "-c", "min.compaction.lag.ms=0", "-y")
        wait_until(lambda: is_written(client, "kept"), "compaction frees the disk")

        assert [record.value for record in client.read("kept")][:2] == [b"first", VALUE]
        assert {record.key for record in client.read("table")} == {b"%d" % key for key in range(27)}
        assert "log directory offline" not in cluster[1].log_file.read_text()
