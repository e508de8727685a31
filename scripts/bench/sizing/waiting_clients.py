"""Loads in which clients keep a node's memory while they do little: slow downloads, idle streams and long polls."""

import http.client
import os
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Final

from cli.local.ports import free_ports
from cli.security.authority import Authority
from runtime.system.limits import raise_open_files_limit
from scripts.bench.kafka_producer import KafkaConnection
from scripts.bench.raw_http import encode_request
from scripts.bench.sizing.costs import KIB, MIB, Figure, client_of, memory_bytes
from scripts.bench.sizing.limited_nodes import LimitedCluster, Load, kafka_port
from scripts.bench.sizing.new_names import gauge
from wire.connection import ClientConnection
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic

TOPICS: Final = "/v3/clusters/-/topics"
DOWNLOAD_BYTES: Final = 10_000_000
SLOW_BYTES_PER_S: Final = 125_000
STREAMS: Final = 1_500
SNAPSHOT_BYTES: Final = 500_000
POLLS: Final = 300
POLLED_PARTITIONS: Final = 200
WAIT_S: Final = 120


def slow_downloads(made: LimitedCluster) -> Iterator[Figure]:
    """Read a large record over each protocol, while one client of each for every 100 MiB downloads at 1 Mbit."""
    node = made.nodes[0]
    with client_of(made) as kraft:
        for name in ("far", "near"):
            kraft.create_topic(name, configs={"max.message.bytes": 2 * DOWNLOAD_BYTES})
            kraft.send(name, os.urandom(DOWNLOAD_BYTES // 2).hex())
    count = int(gauge(node, "kraft_memory_limit_bytes")) // (100 * MIB)
    requests = {
        node.port: encode_request("GET", f"{TOPICS}/far/partitions/0/records?offset=0&timeout=30000"),
        kafka_port(node): b"".join(ClientConnection("far").send(ApiKey.FETCH, 12, _fetch_of("far"))[1]),
    }
    with ExitStack() as stack:
        downloads = [_download_slowly(stack, port, request) for port, request in list(requests.items()) * count]
        with node.connect() as connection:
            assert connection.get(f"{TOPICS}/near/partitions/0/records?offset=0").status == 200
        with KafkaConnection("127.0.0.1", kafka_port(node)) as consumer:
            response = consumer.ask(ApiKey.FETCH, 12, _fetch_of("near"))
            assert isinstance(response, FetchResponse)
            assert response.responses[0].partitions[0].records
        assert all(download.is_alive() for download in downloads), "a slow client was disconnected, or has finished"
    yield "slow downloads of 10 MB, beside which other large reads needed no retry", len(downloads)


def _fetch_of(topic: str) -> FetchRequest:
    topics = [FetchTopic(topic, partitions=[FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=MIB)])]
    return FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=50 * MIB, topics=topics)


def _download_slowly(stack: ExitStack, port: int, request: bytes) -> threading.Thread:
    """Begin a download with the small packets and buffers of a distant client. It ends with the stack."""
    link = stack.enter_context(socket.socket())
    is_over = threading.Event()
    link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 * KIB)
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    link.settimeout(WAIT_S)
    link.connect(("127.0.0.1", port))
    link.sendall(request)
    response = stack.enter_context(link.makefile("rb"))
    response.read(4 * KIB)  # a response without the record is shorter, so this would time out

    def read() -> None:
        for _ in range(10 * DOWNLOAD_BYTES // SLOW_BYTES_PER_S - 1):
            if is_over.wait(0.1) or not response.read(SLOW_BYTES_PER_S // 10):
                return

    thread = threading.Thread(target=read)
    thread.start()
    stack.callback(thread.join)
    stack.callback(is_over.set)
    return thread


def https_streams(made: LimitedCluster) -> Iterator[Figure]:
    """Let each connection upload and download a snapshot, which fills its buffers, and then wait as a stream."""
    raise_open_files_limit()
    (port,) = free_ports(1)
    pem_file = made.directory / "https.pem"
    pem_file.write_bytes(b"".join(Authority.create("bench").certify_node(1, ["127.0.0.1"])))
    listeners = f"http://127.0.0.1:{made.nodes[0].port},https://127.0.0.1:{port}"
    made.restart_with({"http.listeners": listeners, "http.ssl.certificate": pem_file, "http.ssl.key": pem_file})
    trust = ssl.create_default_context(cafile=pem_file)
    with client_of(made) as kraft, ExitStack() as stack:
        kraft.create_topic("events")
        kraft.send("events", os.urandom(SNAPSHOT_BYTES // 2).hex())
        before_bytes = memory_bytes(made.nodes[0])
        padded = b"{}".ljust(SNAPSHOT_BYTES // 2)
        for _ in range(STREAMS):
            link = http.client.HTTPSConnection("127.0.0.1", port, context=trust, timeout=WAIT_S)
            stack.enter_context(closing(link))
            link.request(
                "POST", f"{TOPICS}/events/partitions/-/records:consume", padded, {"Content-Type": "application/json"}
            )
            assert b"partition_data_list" in link.getresponse().read()
            link.request("GET", f"{TOPICS}/events/records:stream?offset=earliest")
            assert len(stack.enter_context(link.getresponse()).read(SNAPSHOT_BYTES)) == SNAPSHOT_BYTES
        each_kib = (memory_bytes(made.nodes[0]) - before_bytes) / STREAMS / KIB
    yield f"KiB for each of {STREAMS:,} waiting HTTPS streams", each_kib


def long_polls(made: LimitedCluster) -> Iterator[Figure]:
    node = made.nodes[0]
    with client_of(made) as kraft, ExitStack() as stack:
        kraft.create_topic("wide", partitions=POLLED_PARTITIONS)
        list(kraft.read("wide"))  # waits until all partitions are open
        before_bytes = memory_bytes(node)
        links = [http.client.HTTPConnection("127.0.0.1", node.port, timeout=WAIT_S) for _ in range(POLLS)]
        for link in links:
            path = f"{TOPICS}/wide/partitions/-/records:consume?timeout=60000"
            stack.enter_context(closing(link)).request("POST", path, b"{}", {"Content-Type": "application/json"})
            time.sleep(0.1)  # a node refuses a part of such requests if they come at once
        waited_count = sum(link.getresponse().status == 200 for link in links)
    each_kib = (made.peak_bytes() - before_bytes) / waited_count / POLLED_PARTITIONS / KIB
    yield f"KiB for each partition in {waited_count} long polls of {POLLED_PARTITIONS} partitions", each_kib


LOADS: Final[dict[Load, int]] = dict.fromkeys((slow_downloads, https_streams, long_polls), 1)
