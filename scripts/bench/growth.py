"""How fast one node grows to three, how long a clean stop leaves the quorum without a leader, and what idle nodes cost.

Growth: librdkafka writes 200 records a second while `kraft up --add 2 --voters 3` runs. The time counts from the start
of the command until every partition has three replicas in sync.
Handover: the quorum's leader gets SIGTERM. The time counts, by the nodes' logs, from its resignation as the active
controller until another node is the active controller.
Idle: the CPU time of 12 nodes, with `--against PATH` beside those of another checkout, at the same time.
Partitions: the CPU time of 30 idle nodes with 10,000 partitions of three replicas. They need 2.5 GB of memory.
"""

import json
import signal
import statistics
import subprocess
import time
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from typing import Final

from scripts.bench.failover.refill import PARTITIONS, TOPIC, SteadyProducer, wait_in_sync
from scripts.bench.nodes import KRAFT, Cluster, Node, cluster
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

GROWTH_S_MAX: Final = 10
HANDOVER_MS_MAX: Final = 100
IDLE_RATIO_MAX: Final = 1.1
IDLE_NODES: Final = 12
SETTLED_S: Final = 10.0
SETTLING_ROUNDS_MAX: Final = 12
LARGE_NODES: Final = 30
LARGE_TOPICS: Final = 10
TOPIC_PARTITIONS: Final = 1000
LARGE_CORES_MAX: Final = 0.5
UNDER_REPLICATED: Final = "kafka_server_replicamanager_underreplicatedpartitions"


def growth(directory: str | None) -> dict[str, object]:
    with cluster(1, directory=directory) as made:
        (first,) = made.nodes
        with first.connect() as connection:
            connection.client.create_topic(TOPIC, partitions=PARTITIONS)
        with SteadyProducer(f"127.0.0.1:{kafka_port(first.directory)}", per_s=200) as producer:
            time.sleep(2)
            began_s = time.perf_counter()
            command = [KRAFT, "up", "--add", "2", "--voters", "3", "--data-dir", str(made.directory)]
            try:
                subprocess.run(command, capture_output=True, check=True)
                command_s = time.perf_counter() - began_s
                wait_in_sync(made)
                grown_s = time.perf_counter() - began_s
            finally:
                made.start()  # learns the new nodes, so that they are stopped too
            time.sleep(2)
        return {
            "command s": command_s,
            "three replicas s": grown_s,
            "bound": bound(grown_s, at_most=GROWTH_S_MAX),
            "failed writes": producer.failed,
            "slowest write ms": 1000 * max(producer.latencies_s(since_s=began_s, until_s=time.perf_counter())),
        }


def _last_event_s(node: Node, event: str) -> float:
    lines = (node.directory / "kraft.log").read_text(encoding="utf-8").splitlines()
    entries = (json.loads(line) for line in lines if f'"{event}"' in line)
    return max((datetime.fromisoformat(entry["timestamp"]).timestamp() for entry in entries), default=0.0)


def handover(directory: str | None, rounds: int) -> dict[str, object]:
    gaps_ms = []
    with cluster(3, directory=directory) as made:
        for _ in range(rounds):
            time.sleep(1)
            with made.nodes[0].connect() as connection:
                leader_id = connection.client.api.get_quorum()["leader_id"]
            leader = next(node for node in made.nodes if node.node_id == leader_id)
            made.signal(signal.SIGTERM, [leader])
            made.start()
            began_s = max(_last_event_s(node, "became active controller") for node in made.nodes)
            gaps_ms.append(1000 * (began_s - _last_event_s(leader, "resigned as active controller")))
    return {
        "rounds": rounds,
        "median ms": statistics.median(gaps_ms),
        "longest ms": max(gaps_ms),
        "bound": bound(max(gaps_ms), at_most=HANDOVER_MS_MAX),
    }


def idle(directory: str | None, against: Path | None, seconds: float) -> dict[str, object]:
    commands = [KRAFT] if against is None else [KRAFT, str(against.resolve() / ".venv/bin/kraft")]
    with ExitStack() as stack:
        clusters = [stack.enter_context(cluster(IDLE_NODES, directory=directory, kraft=kraft)) for kraft in commands]
        time.sleep(SETTLED_S)
        before = [sum(map(Node.cpu_seconds, made.nodes)) for made in clusters]
        time.sleep(seconds)
        after = [sum(map(Node.cpu_seconds, made.nodes)) for made in clusters]
    ours, *theirs = (100 * (end - start) / seconds for start, end in zip(before, after, strict=True))
    row: dict[str, object] = {"nodes": IDLE_NODES, "% of a core": ours}
    for other in theirs:
        row |= {"theirs": other, "ratio": ours / other, "bound": bound(ours / other, at_most=IDLE_RATIO_MAX)}
    return row


def idle_with_partitions(directory: str | None, seconds: float) -> dict[str, object]:
    with cluster(LARGE_NODES, directory=directory) as made:
        for number in range(LARGE_TOPICS):
            with made.nodes[0].connect() as connection:
                create_topic(connection, f"idle-{number}", TOPIC_PARTITIONS, 3)
        # The nodes starve each other while they create their logs, so some replicas must catch up first.
        for _ in range(SETTLING_ROUNDS_MAX):
            time.sleep(SETTLED_S)
            if not _under_replicated(made):
                break
        before_s = sum(map(Node.cpu_seconds, made.nodes))
        time.sleep(seconds)
        cores = (sum(map(Node.cpu_seconds, made.nodes)) - before_s) / seconds
        return {
            "nodes": LARGE_NODES,
            "partitions": LARGE_TOPICS * TOPIC_PARTITIONS,
            "memory MiB": sum(map(Node.rss_bytes, made.nodes)) >> 20,
            "under-replicated": _under_replicated(made),  # followers that have given up would be idle too
            "cores": cores,
            "bound": bound(cores, at_most=LARGE_CORES_MAX),
        }


def _under_replicated(made: Cluster) -> int:
    count = 0
    for node in made.nodes:
        with node.connect() as connection:
            lines = connection.client.api.get_metrics().decode().splitlines()
        (line,) = (line for line in lines if line.startswith(UNDER_REPLICATED))
        count += int(line.rpartition(" ")[2])
    return count


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--rounds", type=int, default=5, help="of the handover")
    options.add_argument("--seconds", type=float, default=30.0, help="for which idle nodes are measured")
    options.add_argument("--against", type=Path, metavar="PATH", help="another checkout with its own .venv")
    options.add_argument("--only", choices=("growth", "handover", "idle", "partitions"))
    chosen = options.parse_args()
    if chosen.only in (None, "growth"):
        show("from one node to three", [growth(chosen.directory)], as_json=chosen.json)
    if chosen.only in (None, "handover"):
        show("a clean stop of the quorum's leader", [handover(chosen.directory, chosen.rounds)], as_json=chosen.json)
    if chosen.only in (None, "idle"):
        show("an idle cluster", [idle(chosen.directory, chosen.against, chosen.seconds)], as_json=chosen.json)
    if chosen.only in (None, "partitions"):
        row = idle_with_partitions(chosen.directory, chosen.seconds)
        show("an idle cluster with many partitions", [row], as_json=chosen.json)


if __name__ == "__main__":
    main()
