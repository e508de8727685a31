"""What partitions, records, connections and a rush of clients take in memory and on disk.

Each part has its own cluster. The figures are sizes and not times, so other load on the machine hardly changes them.
"""

import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kraft_log import Client
from scripts.bench.kafka_producer import METADATA_VERSION, KafkaConnection
from scripts.bench.nodes import Cluster, Node, peak_rss_bytes
from scripts.bench.raw_http import RECORD_BATCH, encode_request, expect, partition_records
from scripts.bench.startup import settled
from wire.messages import ApiKey
from wire.messages.metadata import MetadataRequest

KIB: Final = 1024
MIB: Final = 1024 * KIB
PARTITIONS: Final = 2_000
CONNECTIONS: Final = 900
RUSHING_CLIENTS: Final = 100
Figure = tuple[str, float]


def client_of(made: Cluster) -> Client:
    return Client([f"127.0.0.1:{node.port}" for node in made.nodes], timeout_s=120)


def memory_bytes(node: Node) -> int:
    return settled(node)[0]


def peak_bytes(node: Node) -> int:
    return peak_rss_bytes(node.pid)


def disk_bytes(node: Node, topic: str) -> int:
    """Return the size of the blocks that the topic's folders and files take, as `du` does."""
    folders = list(node.directory.glob(f"data/{topic}-*"))
    files = [file for folder in folders for file in folder.iterdir()]
    return 512 * sum(path.stat().st_blocks for path in (*folders, *files))


def partitions(made: Cluster) -> Iterator[Figure]:
    """Give each of three nodes a replica of every partition, with a record in it."""
    node = made.nodes[0]
    before = memory_bytes(node)
    with client_of(made) as kraft:
        for number in range(PARTITIONS // 100):
            kraft.create_topic(f"many-{number}", partitions=100, replicas=3)
            with ThreadPoolExecutor(20) as threads:
                sends = [threads.submit(kraft.send, f"many-{number}", b"1", partition=index) for index in range(100)]
            for send in sends:
                send.result()
    after = memory_bytes(node)
    yield "MiB of an idle node of three", before / MIB
    yield f"MiB with {PARTITIONS:,} replicas that were written to", after / MIB
    yield "  KiB for each replica", (after - before) / PARTITIONS / KIB
    yield "  KiB of disk for each replica", disk_bytes(node, "many") / PARTITIONS / KIB


def records(made: Cluster) -> Iterator[Figure]:
    node = made.nodes[0]
    with client_of(made) as kraft:
        for topic in ("single", "batched", "large"):
            kraft.create_topic(topic)
        for _ in range(2_000):
            kraft.send("single", os.urandom(100))
        yield "bytes of disk for a value of 100 bytes, in a batch of its own", disk_bytes(node, "single") / 2_000
        kraft.send_many("batched", (os.urandom(100) for _ in range(200_000)))
        yield "  in large batches", disk_bytes(node, "batched") / 200_000

        value = os.urandom(16 * KIB)
        kraft.send_many("large", [value] * 6_400)
        yield "MiB of a node that has written 100 MiB", memory_bytes(node) / MIB
        kraft.send_many("large", [value] * 57_600)
        yield "  and 1,000 MiB", memory_bytes(node) / MIB


def connections(made: Cluster) -> Iterator[Figure]:
    """Open connections that send one request each and then stay silent."""
    node = made.nodes[0]
    properties = (node.directory / "server.properties").read_text(encoding="utf-8")
    kafka_port = int(properties.partition("\nlisteners=")[2].split()[0].rpartition(":")[2])
    with ExitStack() as stack:
        before = memory_bytes(node)
        for _ in range(CONNECTIONS):
            connection = stack.enter_context(KafkaConnection("127.0.0.1", kafka_port))
            connection.ask(ApiKey.METADATA, METADATA_VERSION, MetadataRequest())
        between = memory_bytes(node)
        for _ in range(CONNECTIONS):
            plain = stack.enter_context(socket.create_connection(("127.0.0.1", node.port)))
            plain.sendall(encode_request("GET", "/healthz"))
            plain.recv(KIB)
        yield "KiB for an idle connection of a Kafka client", (between - before) / CONNECTIONS / KIB
        yield "  of an HTTP client", (memory_bytes(node) - between) / CONNECTIONS / KIB


def rush(made: Cluster) -> Iterator[Figure]:
    """Let many HTTP clients write and read a megabyte at the same time. A refusal (429) counts as an answer."""
    node = made.nodes[0]
    path = partition_records("rush", 0)
    write = encode_request("POST", path, os.urandom(1_000_000), "application/octet-stream")
    read = encode_request("GET", f"{path}?offset=0&max_bytes={MIB}", accept=RECORD_BATCH)

    def work(_: int) -> None:
        for request in (write, read) * 3:
            with node.connect() as connection:
                expect(connection.ask(request), 200, 429)

    with client_of(made) as kraft, ThreadPoolExecutor(RUSHING_CLIENTS) as threads:
        kraft.create_topic("rush")
        list(threads.map(work, range(RUSHING_CLIENTS)))
    yield f"MiB at the peak while {RUSHING_CLIENTS} clients write and read 1 MB a request", peak_bytes(node) / MIB


def schemas(made: Cluster) -> Iterator[Figure]:
    node = made.nodes[0]
    with node.connect() as connection:
        expect(connection.post("/subjects/orders-value/versions", {"schema": '"string"'}), 200)
    children = [
        int(pid)
        for listing in Path(f"/proc/{node.pid}/task").glob("*/children")
        for pid in listing.read_text(encoding="utf-8").split()
    ]
    worker_bytes = max(Node(node.node_id, pid, node.port, node.directory).rss_bytes() for pid in children)
    yield "MiB of a process that has checked a small schema", worker_bytes / MIB


PARTS: Final = (partitions, records, connections, rush, schemas)
