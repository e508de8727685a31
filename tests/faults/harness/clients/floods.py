"""Floods a cluster over HTTP and Kafka at once, with the clients of `scripts.bench.overload` (L9).

The clients run in a process of their own, so that they do not delay the threads of a test. That process ends when its
standard input closes, and it floods for at most `FLOOD_S_MAX`. The nodes have no CPU limit.
"""

import asyncio
import contextlib
import json
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from pathlib import Path

from kraft_log import Client
from scripts.bench.overload.bystanders import TRUE_DIAGNOSES
from scripts.bench.overload.flood import TOPIC, Flood, count_lost_records, running
from scripts.bench.overload.http_floods import Readers, Writes
from scripts.bench.overload.kafka_floods import DurableProducers, Producers
from scripts.bench.overload.links import HOST, Network, Target
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Node

PROJECT = Path(__file__).parents[4]
FLOOD_S_MAX = 40
ENDING_S = 120
PAGES_PER_S = 1000
"""Several times what three nodes on whole cores can serve."""
HTTP_WRITES_PER_S = 300
KAFKA_WRITES_PER_S = 30_000


@contextlib.contextmanager
def flooding(nodes: Iterable[Node], *, acks: str) -> Iterator[Counter[str]]:
    """Flood the nodes during the block, with `acks` of "1" or "all" for the Kafka producers.

    Afterwards, check that the cluster has each acknowledged record, and delete the flood's topic. The counter then has
    the clients' requests. All nodes must run at the block's start, and a majority at its end.
    """
    ports = json.dumps(list(zip(*((node.port, node.kafka_port) for node in nodes), strict=True)))
    command, counts = [sys.executable, "-m", "tests.faults.harness.clients.floods", ports, acks], Counter[str]()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=PROJECT, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline(), "the flood has not begun; its error is above"
            yield counts
            output, _ = process.communicate(timeout=ENDING_S)
        finally:
            process.kill()
    assert process.returncode == 0, "the flood has failed; its error is above"
    counts.update(json.loads(output))
    assert counts["lost records"] == 0, f"acknowledged records of the flood are lost (L9): {counts}"


def fences_of(nodes: Iterable[Node]) -> Counter[int]:
    """How often the controllers among these nodes have fenced each node. It reads logs, which a flood can't delay."""
    texts = (log.read_text(errors="replace") for node in nodes for log in node.directory.glob("kraft.log*"))
    lines = (line for text in texts for line in text.split("\n")[:-1] if '"FenceBroker"' in line)
    return Counter(event["broker_id"] for event in map(json.loads, lines) if event["event"] == "command committed")


def is_overloaded(nodes: Iterable[Node]) -> bool:
    """Whether health, as one of these nodes shows it, names a busy or overloaded node."""
    for node in nodes:
        with contextlib.suppress(NotSentError, DoubtfulError), node.client() as client:
            conditions = client.get("/v3/clusters/-/health").json().get("conditions", ())
            if TRUE_DIAGNOSES.intersection(condition["name"] for condition in conditions):
                return True
    return False


async def _flood(target: Target, acks: str) -> dict[str, int]:
    with Network(target) as network, Client([f"{HOST}:{port}" for port in target.http_ports]) as client:
        readers, producers = Readers(network), (Producers if acks == "1" else DurableProducers)(network)
        rates: dict[Flood, int] = {readers: PAGES_PER_S, Writes(network): HTTP_WRITES_PER_S}
        rates[producers] = KAFKA_WRITES_PER_S
        readers.prepare(client)
        async with producers.connected():
            until_s = time.monotonic() + FLOOD_S_MAX
            async with running(flood.offer(per_s, until_s=until_s) for flood, per_s in rates.items()):
                print("flooding", flush=True)  # noqa: T201 - for the parent
                await asyncio.to_thread(sys.stdin.read)
        acknowledged = [number for flood in rates for number in flood.acknowledged]
        counts = Counter({"lost records": count_lost_records(client, acknowledged)})
        for flood in rates:
            counts.update({f"{name} requests": count for name, count in asdict(flood.tally).items()})
        client.api.delete_topic(TOPIC)
        return counts


if __name__ == "__main__":
    print(json.dumps(asyncio.run(_flood(Target(*json.loads(sys.argv[1])), sys.argv[2]))))  # noqa: T201 - as above
