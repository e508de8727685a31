"""Record a cluster's writes below a real file system, and start it on states that a power failure could have left.

In each state the nodes must start, have all acknowledged records, and accept writes to every partition (S1, S18, S26).
The command needs root, /dev/fuse, loop devices and the file system's mkfs. It exits with 1 if a state is wrong.
"""

import argparse
import contextlib
import random
import re
import signal
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.faults.harness.battlefield import SESSION_TIMEOUT_MS
from tests.faults.harness.clients.client import DoubtfulError
from tests.faults.harness.cluster import HEALED_S, Cluster, Deadline
from tests.faults.harness.disks import redo_logs
from tests.faults.harness.disks.ext4 import run
from tests.faults.recorded.disk import MKFS, RecordingDisk
from tests.faults.recorded.writers import PARTITIONS, TOPIC, Acknowledged, write_records
from tests.waiting import wait_until

KEPT_SHARES = (0, 0.3, 0.5, 0.8, 0.9, 1)
LOOKS_PER_STATE = 3
"""How many states are searched for holes, for each one that is started. Few random states have a hole."""
HEADER_WITHOUT_PRODUCER = re.compile(rb"\xff{14}\0\0\0\x01")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.recorded", description=__doc__)
    parser.add_argument("--fs", choices=MKFS, default="xfs", help="the file system")
    parser.add_argument("--nodes", type=int, default=1, help="the number of nodes, which share the disk")
    parser.add_argument("--states", type=int, default=10, help="the number of states on which the nodes start")
    parser.add_argument("--redo-bytes", type=int, default=0, help="the size of the redo log; by default there is none")
    parser.add_argument("--seed", type=int, default=1, help="fixes all choices, but not the timing of the writes")
    parser.add_argument("--control", action="store_true", help="acknowledge without fsync, which must lose records")
    return parser.parse_args()


def record(disk: RecordingDisk, options: argparse.Namespace) -> tuple[Cluster, list[Acknowledged]]:
    settings = (redo_logs.setting(options.redo_bytes), f"broker.session.timeout.ms={SESSION_TIMEOUT_MS}")
    configs = {"flush.messages": "1000000"} if options.control else {"segment.bytes": str(3 << 20)}
    with (
        disk.recording(options.seed),
        contextlib.closing(Cluster(disk.mount_point / "cluster", options.nodes, settings)) as cluster,
        cluster[1].client() as client,
    ):

        def use_redo_logs() -> bool:
            client.send_batch(TOPIC, 0, ("early",))
            return all(redo_logs.has_copy(node, "early") for node in cluster.nodes.values())

        assert client.create_topic(TOPIC, PARTITIONS, configs).topic_id is not None
        cluster.wait_well(TOPIC, PARTITIONS)
        if options.redo_bytes:
            wait_until(use_redo_logs, "the redo logs are in use")
        run("sync", "--file-system", disk.mount_point)
        return cluster, write_records(cluster, disk.now, options.seed)


def has_hole(cluster: Cluster) -> bool:
    """Return whether a segment has zeros before another batch. No record of the writers has zeros."""
    segments = cluster.directory.glob(f"node-*/data/{TOPIC}-*/*.log")
    return any(HEADER_WITHOUT_PRODUCER.search(path.read_bytes().partition(bytes(64))[2]) for path in segments)


def chosen_states(disk: RecordingDisk, cluster: Cluster, began: int, options: argparse.Namespace) -> Iterator[int]:
    """Mount the states to start on: those with holes, up to half of all, and then random ones."""
    chance, count = random.Random(options.seed), options.states

    def sample(moments: list[int], size: int) -> list[int]:
        later = [moment for moment in moments if moment >= began]
        return chance.sample(later, min(size, len(later)))

    if options.control:
        yield from disk.states([disk.now()], (0,), chance)
        return
    with contextlib.closing(
        disk.states(sample(disk.overtaken_writes(), LOOKS_PER_STATE * count), (1,), chance)
    ) as aimed:
        for moment in aimed:
            if has_hole(cluster):
                yield moment
                if (count := count - 1) <= options.states // 2:
                    break
    yield from disk.states(sample(disk.flushes(), count), KEPT_SHARES, chance)


def check_partition(cluster: Cluster, partition: int, ledger: list[Acknowledged]) -> None:
    found: set[tuple[int, str]] = set()

    def is_written_and_read() -> bool:
        with contextlib.suppress(DoubtfulError), cluster.leader_of(TOPIC, partition).client() as client:
            if client.send_batch(TOPIC, partition, ("after",))[0].offsets:
                found.update(client.read_all(TOPIC, partition).records)
        return bool(found)

    Deadline(HEALED_S).wait_until(is_written_and_read, f"{TOPIC}-{partition} accepts a write")
    lost = sorted(one.offset for one in ledger if one.partition == partition and (one.offset, one.value) not in found)
    assert not lost, f"{TOPIC}-{partition} has lost {len(lost)} acknowledged records, from offset {lost[0]} on"


def judge(cluster: Cluster, ledger: list[Acknowledged]) -> str:
    """Start the nodes on the mounted state, and return the verdict."""
    with contextlib.closing(cluster):
        try:
            cluster.restart_dead()
            cluster.wait_well(TOPIC, PARTITIONS)
            for partition in range(PARTITIONS):
                check_partition(cluster, partition, ledger)
        except AssertionError as error:
            return f"WRONG: {error}\n{cluster.logs()}"
    return "right, an end is set aside" if any(cluster.directory.glob("node-*/data/set-aside/*")) else "right"


def main() -> int:
    options, verdicts = parse_options(), []
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the nodes must be killed, and the disk unmounted
    with tempfile.TemporaryDirectory(prefix="kraft-recorded-") as folder:
        disk = RecordingDisk(Path(folder), options.fs)
        cluster, ledger = record(disk, options)
        with contextlib.closing(chosen_states(disk, cluster, min(ledger).moment, options)) as moments:
            for moment in moments:
                due, hole = [one for one in ledger if one.moment <= moment], ", a hole" if has_hole(cluster) else ""
                verdicts.append(judge(cluster, due))
                print(f"{options.fs}, {len(due)} acknowledged{hole}: {verdicts[-1]}", flush=True)  # noqa: T201 - a command
    return int(any(verdict.startswith("WRONG") for verdict in verdicts))


if __name__ == "__main__":
    sys.exit(main())
