"""What tiered storage costs: uploads, reads from the store, writes beside uploads, memory, and a take-over.

One node with one replica, and a folder on the same disk, or the empty store that `--url` names. Writes use `acks=all`
and are synced. The rate of writes is compared in pairs of rounds, and is limited by the disk, which the folder shares.
"""

import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Final

from scripts.bench.backup import fill, peak_mib
from scripts.bench.kafka_producer import KafkaConnection, Leaders, check, produce_for, produce_request
from scripts.bench.nodes import KRAFT, Node, cluster
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.record_batch import build_batch, iterate_batches

if TYPE_CHECKING:
    from kraft_log.api_types import AlteredConfig

MB_PER_S_MIN: Final = 100
WRITES_SHARE_MIN: Final = 0.75
GROWTH_MIB_MAX: Final = 150
TAKE_OVER_S_MAX: Final = 60
CLUSTER: Final = "/v3/clusters/-"
PARTITIONS: Final = 8
READERS: Final = 64
RECORDS: Final = 64
"""Of 1 KiB, in a batch."""

Row = dict[str, object]


def kraft(node: Node, *arguments: str) -> None:
    subprocess.run([KRAFT, *arguments, "-yq", "-b", f"127.0.0.1:{node.port}"], check=True, stdout=subprocess.DEVNULL)


def row(what: str, figure: float, unit: str, verdict: str | None, cpu_s_per_gb: float | None = None) -> Row:
    return {"what": what, "figure": figure, "unit": unit, "bound": verdict, "node's CPU s/GB": cpu_s_per_gb}


def timed(node: Node, what: str, work: Callable[[], int]) -> Row:
    """`work` returns its bytes."""
    began_s = time.perf_counter()
    cpu_s = node.cpu_seconds()
    size_bytes = work()
    rate = size_bytes / 1e6 / (time.perf_counter() - began_s)
    return row(what, rate, "MB/s", bound(rate, at_least=MB_PER_S_MIN), (node.cpu_seconds() - cpu_s) * 1e9 / size_bytes)


def new_topic(node: Node, name: str, **configs: str) -> Leaders:
    with node.connect() as connection:
        create_topic(connection, name, PARTITIONS, replication_factor=1, **configs)
    return Leaders(("127.0.0.1", kafka_port(node.directory)), name)


def read(leaders: Leaders, partition: int, offset: int, end_offset: int) -> int:
    """Fetch as a consumer does; returns the bytes."""
    size_bytes = 0
    with KafkaConnection(*next(iter(leaders.partitions))) as connection:
        while offset < end_offset:
            wanted = FetchPartition(partition, fetch_offset=offset, partition_max_bytes=1 << 20)
            topics = [FetchTopic("", leaders.topic_id, [wanted])]
            answer = connection.ask(
                ApiKey.FETCH, 17, FetchRequest(max_wait_ms=500, max_bytes=1 << 20, min_bytes=1, topics=topics)
            )
            assert isinstance(answer, FetchResponse)
            found = answer.responses[0].partitions[0]
            assert not found.error_code, found
            assert isinstance(found.records, memoryview | bytes)
            for batch in iterate_batches(found.records):
                offset = batch.next_offset
            size_bytes += len(found.records)
    return size_bytes


def measure_copies(node: Node, batch: bytes, megabytes: int) -> list[Row]:
    """Write a topic, store it, wait until it has left the disk, and read it."""
    leaders = new_topic(node, "large", segment_bytes=str(32 << 20))
    count = megabytes * 10**6 // (PARTITIONS * len(batch))
    with KafkaConnection(*next(iter(leaders.partitions))) as connection:
        for _ in range(count):
            check(connection.ask(ApiKey.PRODUCE, 13, produce_request(leaders.topic_id, range(PARTITIONS), batch, 1)))
    before_mib = peak_mib(node)
    end_offset = count * RECORDS

    def upload() -> int:
        with node.connect() as connection:
            changes = {"remote.storage.enable": "true", "local.retention.bytes": "0"}
            data: list[AlteredConfig] = [{"name": name, "value": value} for name, value in changes.items()]
            connection.client.api.update_topic_config_batch("large", {"data": data})
            connection.client.api.create_checkpoint()
        return count * PARTITIONS * len(batch)

    def read_apart(number: int) -> int:
        share = end_offset * PARTITIONS // READERS
        position = number // PARTITIONS
        return read(leaders, number % PARTITIONS, position * share, (position + 1) * share)

    rows = [timed(node, "upload", upload)]
    while any(path.stat().st_size for path in node.directory.glob("data/large-*/*.log")):
        time.sleep(0.2)
    rows.append(timed(node, "one reader", lambda: sum(read(leaders, at, 0, end_offset) for at in range(PARTITIONS))))
    with ThreadPoolExecutor(READERS) as pool:
        rows.append(timed(node, f"{READERS} readers", lambda: sum(pool.map(read_apart, range(READERS)))))
    grown_mib = peak_mib(node) - before_mib
    kraft(node, "topic", "delete", "large")
    return [*rows, row("growth of the node", grown_mib, "MiB", bound(grown_mib, at_most=GROWTH_MIB_MAX))]


def measure_writes(node: Node, batch: bytes, *, rounds: int, seconds: float) -> list[Row]:
    def write(name: str, is_tiered: str) -> tuple[float, float]:
        leaders = new_topic(node, name, remote_storage_enable=is_tiered)
        cpu_s = node.cpu_seconds()
        rate = produce_for(leaders, batch, acks=-1, in_flight=5, seconds=seconds)
        cpu_s = node.cpu_seconds() - cpu_s
        kraft(node, "topic", "delete", name)
        return rate / 1e6, cpu_s * 1e9 / (rate * seconds)

    pairs = [(write(f"local-{at}", "false"), write(f"stored-{at}", "true")) for at in range(rounds)]
    share = statistics.median(tiered[0] / local[0] for local, tiered in pairs)
    rows = [
        row(what, statistics.median(run[0] for run in side), "MB/s", None, statistics.median(run[1] for run in side))
        for what, side in zip(("writes", "writes beside uploads"), zip(*pairs, strict=True), strict=True)
    ]
    return [*rows, row("  their share", share, "", bound(share, at_least=WRITES_SHARE_MIN))]


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--megabytes", type=int, default=1000, help="of the topic that is stored and read")
    options.add_argument("--partitions", type=int, default=1000, help="of the topic that is taken over")
    options.add_argument("--rounds", type=int, default=3, help="pairs of writes")
    options.add_argument("--seconds", type=float, default=4, help="of each round of writes")
    options.add_argument("--url", help="an empty store, in place of a folder")
    chosen = options.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="kraft-bench-store-", dir=chosen.directory))
    url = chosen.url or str(folder)
    settings = (f"remote.storage.url={url}", "log.remote.storage.enable=false")
    batch = bytes(build_batch([(None, os.urandom(1024), (), time.time_ns() // 1_000_000)] * RECORDS))
    try:
        with cluster(1, directory=chosen.directory, settings=settings) as made:
            node = made.nodes[0]
            rows = measure_copies(node, batch, chosen.megabytes)
            rows += measure_writes(node, batch, rounds=chosen.rounds, seconds=chosen.seconds)
            fill(node, "many", partitions=chosen.partitions, batches=1)
            kraft(node, "topic", "config", "many", "-c", "remote.storage.enable=true")
            began_s = time.perf_counter()
            kraft(node, "backup")
            rows.append(row(f"checkpoint, {chosen.partitions:,} partitions", time.perf_counter() - began_s, "s", None))
        with cluster(1, directory=chosen.directory, settings=settings) as made:
            began_s = time.perf_counter()
            kraft(made.nodes[0], "restore", url, "--take-over")
            seconds = time.perf_counter() - began_s
            rows.append(row("  their take-over", seconds, "s", bound(seconds, at_most=TAKE_OVER_S_MAX)))
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    show("tiered storage", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
