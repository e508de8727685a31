"""Does one request stop a node? Sends the worst request of each route and API to a node under a cap of 1 GiB.

Bounds: no turn of the event loop takes more than 100 ms of CPU time, and no request more memory than 64 MiB and ten
times its size. The node checks ACLs, and has many topics, partitions, groups and ACLs. Linux with glibc.
"""

import http.client
import json
import mmap
import os
import re
import signal
import socket
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from scripts.bench import report
from scripts.bench.bounds.http_cases import C, HttpCase, http_cases
from scripts.bench.bounds.kafka_cases import WIDE, KafkaCase, build, kafka_cases
from scripts.bench.nodes import Node, cluster
from wire.connection import ClientConnection
from wire.messages import API, ApiKey

if TYPE_CHECKING:
    from collections.abc import Callable

MIB: Final = 1 << 20
HOLD_MS_MAX: Final = 100
TIMEOUT_S: Final = 120
DELETIONS: Final = frozenset({ApiKey.OFFSET_DELETE, ApiKey.DELETE_GROUPS, ApiKey.DELETE_TOPICS, ApiKey.DELETE_ACLS})


class Target:
    """The measured node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        settings = (node.directory / "server.properties").read_text()
        self._kafka_port = int(re.findall(r"^listeners\s*=\s*\w+://[\d.]+:(\d+)", settings, re.MULTILINE)[0])
        with (node.directory / "probe").open("r+b") as file:
            self._figures = memoryview(mmap.mmap(file.fileno(), 0)).cast("d")

    def http(self, case: HttpCase, body: bytes) -> str:
        connection = http.client.HTTPConnection("127.0.0.1", self._node.port, timeout=TIMEOUT_S)
        connection.request(case.method, case.path, body or None, {"Content-Type": "application/json", **case.headers})
        answer = connection.getresponse()
        size_bytes = len(answer.read())
        connection.close()
        return f"{answer.status}, {size_bytes:,} B"

    def call(self, method: str, path: str, document: object) -> None:
        outcome = self.http(HttpCase("", method, path), json.dumps(document).encode())
        if not outcome.startswith("2"):
            sys.exit(f"bench: {method} {path}: {outcome}")

    def kafka(self, frames: bytes, count: int = 1) -> str:
        """Send requests, and read their answers without decoding them."""
        with socket.create_connection(("127.0.0.1", self._kafka_port), TIMEOUT_S) as sock, sock.makefile("rb") as file:
            with suppress(ConnectionError):
                sock.sendall(frames)
                if size_bytes := sum(len(file.read(int.from_bytes(file.read(4)))) for _ in range(count)):
                    return f"{size_bytes:,} B"
            return "closed"

    def measure(self, case: HttpCase | KafkaCase) -> dict[str, Any]:
        send: Callable[[], str]
        if isinstance(case, HttpCase):
            body = case.body()
            send = partial(self.http, case, body)
        else:
            body = frame(case.key, case.version, case.request())
            send = partial(self.kafka, body)
        os.kill(self._node.pid, signal.SIGUSR2)
        self._settle()
        Path(f"/proc/{self._node.pid}/clear_refs").write_text("5", encoding="ascii")  # forgets the peak
        before = self._peak_bytes()
        self._figures[0] = self._figures[1] = 0.0
        outcome = send()
        self._settle()
        hold_ms, taken = 1000 * self._figures[0], self._peak_bytes() - before
        is_within = hold_ms <= HOLD_MS_MAX and taken <= 64 * MIB + 10 * len(body)
        return {
            "request": case.name,
            "MiB": len(body) / MIB,
            "answer": outcome,
            "hold ms": round(hold_ms),
            "without collector": round(1000 * self._figures[1]),
            "memory MiB": round(taken / MIB),
            "bound": "ok" if is_within else "OVER",
        }

    def _settle(self) -> None:
        """Return after the turn of the loop that runs now."""
        self.http(HttpCase("", "GET", "/healthz"), b"")
        time.sleep(0.005)

    def _peak_bytes(self) -> int:
        status = Path(f"/proc/{self._node.pid}/status").read_text(encoding="ascii")
        return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) * 1024


def frame(key: ApiKey, version: int, request: Any) -> bytes:
    return b"".join(ClientConnection("bench").send(key, version, request)[1])


def fill(target: Target, *, partitions: int, topics: int, groups: int) -> None:
    """Make what the requests name, and let everyone do everything by ACLs."""
    target.call("POST", f"{C}/topics", {"topic_name": WIDE, "partitions_count": partitions})
    for number in range(topics):
        target.call("POST", f"{C}/topics", {"topic_name": f"n{number}", "partitions_count": 1})
    offsets = [{"topic_name": WIDE, "partition_id": number, "offset": 0} for number in range(partitions)]
    target.call("POST", f"{C}/consumer-groups/{WIDE}/offsets:commit", {"offsets": offsets})
    commit = API[ApiKey.OFFSET_COMMIT].request
    one = build(commit, 8, ("topics", "partitions"), 1).topics
    for start in range(0, groups, 500):
        frames = [frame(ApiKey.OFFSET_COMMIT, 8, commit(f"n{start + n}", topics=one)) for n in range(500)]
        target.kafka(b"".join(frames), len(frames))
    acl = {"pattern_type": "LITERAL", "principal": "User:*", "host": "*", "operation": "ALL", "permission": "ALLOW"}
    names = {"TOPIC": "*", "GROUP": "*", "TRANSACTIONAL_ID": "*", "CLUSTER": "kafka-cluster"}
    data = [{**acl, "resource_type": kind, "resource_name": name} for kind, name in names.items()]
    target.call("POST", f"{C}/acls:batch", {"data": data})
    target.call("PUT", f"{C}/access-control", {"control": "on", "force": True})
    target.call("POST", f"/consumers/{WIDE}", {"name": "0"})


def main() -> None:
    parser = report.parser(__doc__)
    parser.add_argument("--only", default="", help="only requests whose name matches this regular expression")
    parser.add_argument("--partitions", type=int, default=10_000, help="of one topic (default: 10,000)")
    parser.add_argument("--topics", type=int, default=1_000, help="with one partition each (default: 1,000)")
    parser.add_argument("--groups", type=int, default=20_000, help="with one offset each (default: 20,000)")
    options = parser.parse_args()
    cases: list[HttpCase | KafkaCase] = [*http_cases(), *sorted(kafka_cases(), key=lambda case: case.key in DELETIONS)]
    with cluster(directory=options.directory) as made:
        made.stop()
        (made.directory / "node-1" / "probe").write_bytes(bytes(16))
        made.start_node_alone(script=Path(__file__).with_name("probe.py"))
        target = Target(made.nodes[0])
        fill(target, partitions=options.partitions, topics=options.topics, groups=options.groups)
        rows = []
        for case in cases:
            if re.search(options.only, case.name):
                rows.append(target.measure(case))
                print(*map(report.cell_text, rows[-1].values()), sep=" | ", file=sys.stderr, flush=True)
    rows.sort(key=lambda row: -row["hold ms"])
    report.show("The worst request of each route and API", rows, as_json=options.json)


if __name__ == "__main__":
    main()
