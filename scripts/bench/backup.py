"""How fast `kraft backup` and `kraft restore` copy, what they cost in CPU time, and how much memory they take.

One node with one replica, and a folder on the same disk, or the empty store that `--url` names. Records are written in
batches of 16 KiB by an idempotent producer, so a restore has to rewrite each batch's header and CRC. The times include
the start of the command. "Nothing new" and the many small partitions show the fixed cost of a partition.
"""

import os
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import Any, Final

from scripts.bench.nodes import KRAFT, Node, cluster, peak_rss_bytes
from scripts.bench.raw_http import create_topic, expect, produce_batches
from scripts.bench.report import bound, parser, show
from wire.record_batch import build_batch

MB_PER_S_MIN: Final = 100
MEMORY_MIB_MAX: Final = 150
RECORDS: Final = 16
"""Of 1 KiB, in a batch."""


def fill(node: Node, topic: str, *, partitions: int, batches: int) -> int:
    """Write so many batches to each partition; returns their bytes."""
    records = [(None, os.urandom(1024), (), time.time_ns() // 1_000_000)] * RECORDS
    size_bytes = 0
    with node.connect() as connection:
        create_topic(connection, topic, partitions=partitions, replication_factor=1)
        producer = connection.client.api.create_producer()
        stamp: dict[str, Any] = {"producer_id": producer["producer_id"], "producer_epoch": producer["producer_epoch"]}
        for number in range(batches):
            batch = bytes(build_batch(records, base_sequence=number * RECORDS, **stamp))
            for partition in range(partitions):
                acks = "all" if number == batches - 1 else "1"
                expect(connection.ask(produce_batches(topic, partition, batch, acks=acks)), 200)
                size_bytes += len(batch)
    return size_bytes


def measure(node: Node, what: str, arguments: Sequence[str], size_bytes: int | None) -> dict[str, object]:
    """Run a command; the bound on speed applies if it has a size."""
    began_s = time.perf_counter()
    node_s = node.cpu_seconds()
    process = subprocess.Popen([KRAFT, *arguments, "-b", f"127.0.0.1:{node.port}"], stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    seconds = time.perf_counter() - began_s
    memory_mib = usage.ru_maxrss / 1024
    if process.returncode:
        sys.exit(f"bench: kraft {' '.join(arguments)} failed")
    rate = None if size_bytes is None else size_bytes / 1e6 / seconds
    return {
        "command": what,
        "s": seconds,
        "MB/s": rate,
        "bound": None if rate is None else bound(rate, at_least=MB_PER_S_MIN),
        "CPU s": usage.ru_utime + usage.ru_stime,
        "node's CPU s": node.cpu_seconds() - node_s,
        "MiB": memory_mib,
        "bound of MiB": bound(memory_mib, at_most=MEMORY_MIB_MAX),
        "node's peak MiB": peak_mib(node),
    }


def peak_mib(node: Node) -> float:
    return peak_rss_bytes(node.pid) / 2**20


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--megabytes", type=int, default=1000, help="of each large topic")
    options.add_argument("--partitions", type=int, default=1000, help="of the topic with many small ones")
    options.add_argument("--url", help="an empty store, in place of a folder")
    chosen = options.parse_args()
    rows = []
    with cluster(1, directory=chosen.directory) as made:
        node = made.nodes[0]
        url = chosen.url or str(made.directory / "backup")
        batches = chosen.megabytes * 10**6 // (RECORDS * 1024)
        for partitions, count in ((1, batches), (8, batches // 8), (chosen.partitions, 1)):
            topic = f"t{partitions}"
            label = f"{partitions:,} partition{'s' * (partitions > 1)}"
            size_bytes = fill(node, topic, partitions=partitions, batches=count)
            judged = size_bytes if count > 1 else None
            selection = (url, "--topics", topic)
            rows += [
                measure(node, f"backup, {label}", ["backup", *selection], judged),
                measure(node, "  nothing new", ["backup", *selection], None),
                measure(node, "  restore --dry-run", ["restore", *selection, "--dry-run"], judged),
                measure(node, "  restore", ["restore", *selection, "--prefix", "new-"], judged),
            ]
            subprocess.run(
                [KRAFT, "topic", "delete", topic, f"new-{topic}", "-yq", "-b", f"127.0.0.1:{node.port}"],
                check=True,
                stdout=subprocess.DEVNULL,
            )
    show("backup and restore", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
