"""Starts Kraft and Apache Kafka, and creates their topics, with default segments and intervals."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

from scripts.bench.nodes import KRAFT, cluster
from scripts.bench.peers import kafka_servers
from scripts.bench.peers.kafka_loads import create_topic
from scripts.bench.peers.processes import Server
from scripts.bench.replication import kafka_port

PARTITIONS: Final = 6


@contextmanager
def kraft(folder: Path, nodes: int, checkout: Path | None = None) -> Iterator[Server]:
    command = KRAFT if checkout is None else str(checkout.resolve() / ".venv/bin/kraft")
    with cluster(nodes, directory=str(folder), kraft=command) as made:
        pids = [node.pid for node in made.nodes]
        port = kafka_port(made.nodes[0].directory)
        yield Server(name="Kraft", version="", pids=pids, port=port)


def kafka(folder: Path, nodes: int) -> AbstractContextManager[Server]:
    return kafka_servers.kafka(folder, nodes=nodes, settings={"log.retention.check.interval.ms": 300_000})


def default_topic(server: Server, name: str) -> str:
    """Create a topic with a replica on each node, and return its name."""
    replicas = len(server.pids)
    return create_topic(
        server, name, partitions=PARTITIONS, replicas=replicas, segment_bytes=1 << 30, retention_bytes=-1
    )
