"""Streams of records: a search without a hit, its end, what searches add to a produce, and the memory of open streams.

Writes `--records` records of 100 bytes, searches all of them, then measures single produces with acks=all in periods
of `--seconds`: alone; beside two searches on the same node; beside eight; and beside two that must look
at each record, since each batch has their text.
"""

import json
import re
import socket
import threading
import time
from contextlib import suppress
from typing import Final

from scripts.bench.nodes import Node, cluster
from scripts.bench.raw_http import TIMEOUT_S, Connection, create_topic, encode_request, expect, produce_batches
from scripts.bench.report import bound, parser, show
from wire.record_batch import Compression, build_batch

RECORDS_PER_BATCH: Final = 1000
BATCHES_PER_REQUEST: Final = 8
SEARCH_RECORDS: Final = 10_000_000
SEARCH_S_MAX: Final = 15.0
GROWTH_MAX: Final = 1.2
STREAMS: Final = 200
STREAMS_MIB_MAX: Final = 50
PATH: Final = "/v3/clusters/-/topics/searched/records:stream"
NOT_THERE: Final = "contains=not-there"
NEARLY_THERE: Final = "key=fox"
LEAVE_S_MAX: Final = 1.0


class Search(threading.Thread):
    """Reads a stream until it ends or `stop` is called."""

    def __init__(self, node: Node, wanted: str = NOT_THERE) -> None:
        super().__init__()
        self._socket = socket.create_connection(("127.0.0.1", node.port))
        self._socket.sendall(
            encode_request("GET", f"{PATH}?offset=earliest&timeout=0&{wanted}", accept="application/x-ndjson")
        )
        self.answer = b""

    def run(self) -> None:
        with suppress(ConnectionResetError):  # after `stop`
            while received := self._socket.recv(65536):
                self.answer += received
        self._socket.close()

    def stop(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self.join()


def fill(node: Node, records: int, compression: Compression) -> None:
    value = b"the quick brown fox jumps over the lazy dog, " * 2
    now_ms = time.time_ns() // 1_000_000  # old records would be deleted meanwhile
    written = [(None, b"%010d" % n + value, (), now_ms) for n in range(RECORDS_PER_BATCH)]
    batch = bytes(build_batch(written, compression=compression))
    request = produce_batches("searched", 0, batch * BATCHES_PER_REQUEST, acks="1")
    with node.connect() as connection:
        create_topic(connection, "searched")
        create_topic(connection, "written")
        for _ in range(records // RECORDS_PER_BATCH // BATCHES_PER_REQUEST):
            expect(connection.ask(request), 200)


def search_all(node: Node) -> dict[str, object]:
    cpu_s = node.cpu_seconds()
    began_s = time.perf_counter()
    search = Search(node)
    search.run()
    seconds = time.perf_counter() - began_s
    cpu_s = node.cpu_seconds() - cpu_s
    end = json.loads(search.answer.split(b"\r\n")[-4])
    assert (end["reason"], end["remaining_records"]) == ("finished", 0), end
    for_ten_million_s = seconds * SEARCH_RECORDS / end["searched_records"]
    return {
        "what": f"search of {end['searched_records']:,} records: s, for 10 million",
        "measured": for_ten_million_s,
        "broker_cpu_s": cpu_s,
        "bound": bound(for_ten_million_s, at_most=SEARCH_S_MAX),
    }


def produce_ms(node: Node, seconds: float) -> list[float]:
    request = produce_batches("written", 0, bytes(build_batch([(None, b"x" * 100, (), 1)])), acks="all")
    taken_ms = []
    with node.connect() as connection:
        end_s = time.perf_counter() + seconds
        while (began_s := time.perf_counter()) < end_s:
            expect(connection.ask(request), 200)
            taken_ms.append((time.perf_counter() - began_s) * 1000)
    return taken_ms


def produce_beside_searches(node: Node, seconds: float, rounds: int) -> list[dict[str, object]]:
    kinds = {
        "alone": [],
        "two searches": [NOT_THERE] * 2,
        "eight searches": [NOT_THERE] * 8,
        "two searches of each record": [NEARLY_THERE] * 2,
    }
    taken_ms: dict[str, list[float]] = {kind: [] for kind in kinds}
    for _ in range(rounds):
        for kind, filters in kinds.items():
            searches = [Search(node, wanted) for wanted in filters]
            for search in searches:
                search.start()
            taken_ms[kind] += produce_ms(node, seconds)
            assert all(search.is_alive() for search in searches), "the searches ended early: write more --records"
            for search in searches:
                search.stop()
            seconds_until_reads_end(node)
    alone = taken_ms.pop("alone")
    rows: list[dict[str, object]] = []
    for kind, beside in taken_ms.items():
        for name, share in (("p50", 0.5), ("p99", 0.99)):
            before, after = (sorted(taken)[int(len(taken) * share)] for taken in (alone, beside))
            judged = bound(after / before, at_most=GROWTH_MAX) if name == "p99" else "-"
            what = f"produce {name}: {before:.2f} ms alone, {after:.2f} beside {kind}: times"
            rows.append({"what": what, "measured": after / before, "broker_cpu_s": None, "bound": judged})
    return rows


def held_bytes(connection: Connection) -> int:
    """The node's memory for HTTP answers; a search holds its slice."""
    found = re.search(rb"\nkraft_http_held_bytes (\d+)", connection.client.api.get_metrics())
    assert found is not None
    return int(found[1])


def seconds_until_reads_end(node: Node) -> float:
    began_s = time.perf_counter()
    with node.connect() as connection:
        while held_bytes(connection) and time.perf_counter() - began_s < TIMEOUT_S:
            time.sleep(0.005)
    return time.perf_counter() - began_s


def leave_search(node: Node, wanted: str) -> dict[str, object]:
    search = Search(node, wanted)
    search.start()
    with node.connect() as connection:
        while not held_bytes(connection):
            assert search.is_alive(), "the search ended early: write more --records"
    search.stop()
    seconds = seconds_until_reads_end(node)
    return {
        "what": f"end of a search for {wanted} after its reader has left: s",
        "measured": seconds,
        "broker_cpu_s": None,
        "bound": bound(seconds, at_most=LEAVE_S_MAX),
    }


def memory_of_streams(node: Node) -> dict[str, object]:
    before = node.rss_bytes()
    request = encode_request("GET", PATH, accept="text/event-stream")
    streams = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(STREAMS)]
    for stream in streams:
        stream.sendall(request)
    for stream in streams:
        stream.recv(65536)
    fill_one = produce_batches("searched", 0, bytes(build_batch([(None, b"x" * 100, (), 1)] * 100)), acks="1")
    with node.connect() as connection:
        for _ in range(20):
            expect(connection.ask(fill_one), 200)
    for stream in streams:
        received = b""
        while received.count(b'\ndata: {"') < 2000:
            received += stream.recv(1 << 20)
    mebibytes = (node.rss_bytes() - before) / (1 << 20)
    for stream in streams:
        stream.close()
    return {
        "what": f"{STREAMS} open streams after 2,000 records each: MiB",
        "measured": mebibytes,
        "broker_cpu_s": None,
        "bound": bound(mebibytes, at_most=STREAMS_MIB_MAX),
    }


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--records", type=int, default=SEARCH_RECORDS)
    options.add_argument("--seconds", type=float, default=2.0)
    options.add_argument("--rounds", type=int, default=5)
    options.add_argument(
        "--compression", choices=[compression.name.lower() for compression in Compression], default="none"
    )
    chosen = options.parse_args()
    with cluster(directory=chosen.directory) as made:
        node = made.nodes[0]
        fill(node, chosen.records, Compression[chosen.compression.upper()])
        rows = [
            memory_of_streams(node),
            search_all(node),
            *(leave_search(node, wanted) for wanted in (NOT_THERE, NEARLY_THERE)),
            *produce_beside_searches(node, chosen.seconds, chosen.rounds),
        ]
        show("streams", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
