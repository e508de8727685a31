"""The worst requests of log shippers, and what a line costs the leader beside NDJSON on the route for records."""

import gzip
import statistics
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final

import cramjam

from scripts.bench import report
from scripts.bench.bounds.http_cases import BODY_BYTES, C, HttpCase
from scripts.bench.nodes import Node
from scripts.bench.raw_http import encode_request, expect

MIB: Final = 1 << 20
TOPIC: Final = "lines"
PATH: Final = f"{C}/topics/{TOPIC}/lines"
MEMORY_BYTES_MAX: Final = 50 * MIB
EVENT: Final = b'{"log":"10.0.0.7 - - [03/Jan/2027:10:00:01 +0000] GET /cart/items?page=2 HTTP/1.1 200 612 curl/8"}'
NDJSON: Final = "application/x-ndjson"
ROUNDS: Final = 7
ROUND_LINES: Final = 200_000

_Body = tuple[str, Callable[[], bytes], Mapping[str, str]]


def _log_lines(size_bytes: int) -> bytes:
    return (EVENT + b"\n") * (size_bytes // (len(EVENT) + 1))


def _array(element: bytes) -> bytes:
    return b"[%b]" % b",".join([element] * (BODY_BYTES // (len(element) + 1)))


def line_cases() -> Iterator[HttpCase]:
    text = {"Content-Type": "text/plain"}
    as_gzip = text | {"Content-Encoding": "gzip"}
    as_zstd = text | {"Content-Encoding": "zstd"}
    large: list[_Body] = [
        ("50 MB of log lines", partial(_log_lines, 50_000_000), text),
        ("an array of 16 MB", partial(_array, EVENT), {}),
        ("gzip of 16 MB", lambda: gzip.compress(_log_lines(BODY_BYTES)), as_gzip),
        ("zstd of 16 MB", lambda: bytes(cramjam.zstd.compress(_log_lines(BODY_BYTES))), as_zstd),
    ]
    hard: list[_Body] = [
        ("16 MiB of one-byte lines", lambda: b"x\n" * (8 * MIB), text),
        ("200 MB of log lines", partial(_log_lines, 200_000_000), text),
        ("one line of 200 MB", lambda: b"x" * 200_000_000, text),
        ("a gzip bomb of 1 GiB", lambda: gzip.compress(b"x\n" * (32 * MIB)) * 16, as_gzip),
        ("a zstd bomb of 1 GiB", lambda: bytes(cramjam.zstd.compress(b"x\n" * (32 * MIB))) * 16, as_zstd),
        ("an array of 16 MB of NaN", partial(_array, b'{"a":NaN,"b":"%b"}' % (b"x" * 80)), {}),
        ("16 MB of opening brackets", lambda: b"[" * BODY_BYTES, {}),
    ]
    for name, body, headers in (*hard, *large[1:]):
        yield HttpCase(f"POST lines: {name}", "POST", PATH, body, headers, memory_bytes_max=MEMORY_BYTES_MAX)
    keyed = f"{PATH}?key={'k' * 256}"
    name = "POST lines: 1 MiB of one-byte lines with the longest key"
    yield HttpCase(name, "POST", keyed, lambda: b"x\n" * (MIB // 2), text, memory_bytes_max=MEMORY_BYTES_MAX)
    for name, body, headers in large:
        yield HttpCase(f"POST lines: 20 at once, each {name}", "POST", PATH, body, headers, copies=20)


def line_costs(node: Node) -> list[dict[str, Any]]:
    """Return the node's CPU time for a line on both routes. They take turns, and each figure is a median."""
    rows = []
    with node.connect() as connection:
        for lines_count in (100, 1_000, 20_000):
            body = (EVENT + b"\n") * lines_count
            costs_us: dict[str, list[float]] = {"lines": [], "records": []}
            for _ in range(ROUNDS):
                for route, costs in costs_us.items():
                    request = encode_request("POST", f"{C}/topics/{TOPIC}/{route}", body, NDJSON)
                    repeats = min(ROUND_LINES // lines_count, 300)
                    before_s = node.cpu_seconds()
                    for _ in range(repeats):
                        expect(connection.ask(request), 200)
                    costs.append(1e6 * (node.cpu_seconds() - before_s) / (repeats * lines_count))
            lines_us, records_us = map(statistics.median, costs_us.values())
            rows.append(
                {
                    "lines in a request": lines_count,
                    "/lines, µs": lines_us,
                    "/records, µs": records_us,
                    "ratio": lines_us / records_us,
                    "bound": report.bound(lines_us / records_us, at_most=1),
                }
            )
    return rows
