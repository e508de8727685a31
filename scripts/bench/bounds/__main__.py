"""Does one request stop a node? Sends the worst request of each route and API to a node under a cap of 1 GiB.

Bounds: no iteration of the event loop takes over 100 ms of CPU time, and no request more memory than 64 MiB and ten
times its size. The node checks ACLs, and has many topics, partitions, groups and ACLs. Linux with glibc.

A log shipper's request may take 50 MiB, and delay another client by 100 ms. That delay is wall time, so it needs a
quiet machine. A line may cost no more CPU time than as NDJSON on the route for records.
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
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from scripts.bench import report
from scripts.bench.bounds.http_cases import C, HttpCase, http_cases, wide_changes
from scripts.bench.bounds.kafka_cases import VALUES, WIDE, KafkaCase, build, kafka_cases
from scripts.bench.bounds.line_cases import TOPIC, line_cases, line_costs
from scripts.bench.bounds.probe import FIGURES_BYTES, ITERATION, WAITS_SINCE, WHOLE_COLLECTION, WITHOUT_COLLECTOR
from scripts.bench.nodes import Node, cluster, peak_rss_bytes
from wire.answer_errors import error_codes
from wire.codec import TooManyEntriesError
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.init_producer_id import InitProducerIdRequest

if TYPE_CHECKING:
    from collections.abc import Callable

MIB: Final = 1 << 20
HOLD_MS_MAX: Final = 100
TIMEOUT_S: Final = 120
NO_ANSWER: Final = "none in time"
LINE_COSTS: Final = "POST lines: CPU time of a line"
QUIET_S: Final = 0.01
DELETIONS: Final = frozenset({ApiKey.OFFSET_DELETE, ApiKey.DELETE_GROUPS, ApiKey.DELETE_TOPICS, ApiKey.DELETE_ACLS})


class Target:
    """The measured node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        settings = (node.directory / "server.properties").read_text()
        self._kafka_port = int(re.findall(r"^listeners\s*=\s*\w+://[\d.]+:(\d+)", settings, re.MULTILINE)[0])
        with (node.directory / "probe").open("r+b") as file:
            self._figures = memoryview(mmap.mmap(file.fileno(), 0)).cast("d")

    @property
    def whole_collection_s(self) -> float:
        return self._figures[WHOLE_COLLECTION]

    def http(self, case: HttpCase, body: bytes) -> str:
        connection = http.client.HTTPConnection("127.0.0.1", self._node.port, timeout=TIMEOUT_S)
        connection.request(case.method, case.path, body or None, {"Content-Type": "application/json", **case.headers})
        answer = connection.getresponse()
        size_bytes = len(answer.read())
        connection.close()
        return f"{answer.status}, {size_bytes:,} B"

    def _http_at_once(self, case: HttpCase, body: bytes) -> str:
        def status(_: int) -> str:
            try:
                return self.http(case, body).partition(",")[0]
            except ConnectionError:  # the node has refused the request before its body was sent
                return "closed"

        with ThreadPoolExecutor(case.copies) as pool:
            statuses = Counter(pool.map(status, range(case.copies)))
        return ", ".join(f"{count} of {status}" for status, count in sorted(statuses.items()))

    def _beside_other_client(self, send: "Callable[[], str]") -> tuple[str, float]:
        """Return the outcome of `send`, and the longest wait of a client that describes a topic meanwhile, in ms."""
        wait_s_max = 0.0
        with ThreadPoolExecutor(1) as pool, self._node.connect() as connection:
            outcome = pool.submit(send)
            while not outcome.done():
                began_s = time.monotonic()
                connection.get(f"{C}/topics/{TOPIC}")
                wait_s_max = max(wait_s_max, time.monotonic() - began_s)
                time.sleep(QUIET_S)
        return outcome.result(), 1000 * wait_s_max

    def _memory_bytes_max(self, case: HttpCase | KafkaCase, body: bytes) -> int:
        if isinstance(case, HttpCase) and case.copies > 1:
            with self._node.connect() as connection:
                return int(connection.get(f"{C}/brokers/1/configs/queued.max.request.bytes").json()["value"])
        if isinstance(case, HttpCase) and case.memory_bytes_max is not None:
            return case.memory_bytes_max
        return 64 * MIB + 10 * len(body)

    def call(self, method: str, path: str, document: object) -> None:
        """Send a request that prepares the node. Retry a 503, which comes while the node opens many partitions."""
        case = HttpCase("", method, path)
        body = json.dumps(document).encode()
        deadline_s = time.monotonic() + TIMEOUT_S
        while (outcome := self.http(case, body)).startswith("503") and time.monotonic() < deadline_s:
            time.sleep(1)
        if not outcome.startswith("2"):
            sys.exit(f"bench: {method} {path}: {outcome}")

    def kafka(self, client: ClientConnection, frames: bytes, *, request_count: int = 1) -> list[Any]:
        """Send the requests that `client` has framed; returns the answers, fewer if the connection closes."""
        answers: list[Any] = []
        with socket.create_connection(("127.0.0.1", self._kafka_port), TIMEOUT_S) as sock, suppress(ConnectionError):
            sock.sendall(frames)
            while len(answers) < request_count and (data := sock.recv(MIB)):
                answers += [answer for _, answer in client.receive(data)]
        return answers

    def _kafka_outcome(self, client: ClientConnection, frames: bytes) -> str:
        """The first errors of the answer show whether the request got as far as it should."""
        try:
            answers = self.kafka(client, frames)
        except TooManyEntriesError:
            return "too long to decode"
        for answer in answers:
            return " ".join(sorted({ErrorCode(code).name for code in error_codes(answer)})[:2]) or "no error"
        return "closed"

    def measure(self, case: HttpCase | KafkaCase) -> dict[str, Any]:
        send: Callable[[], str]
        if isinstance(case, HttpCase):
            body = case.body()
            send = partial(self.http if case.copies == 1 else self._http_at_once, case, body)
        else:
            client = ClientConnection("bench")
            body = frame(client, case.key, case.version, case.request())
            send = partial(self._kafka_outcome, client, body)
        os.kill(self._node.pid, signal.SIGUSR2)
        self._settle()
        Path(f"/proc/{self._node.pid}/clear_refs").write_text("5", encoding="ascii")  # forgets the peak
        before = peak_rss_bytes(self._node.pid)
        self._figures[ITERATION] = self._figures[WITHOUT_COLLECTOR] = 0.0
        delay_ms = None
        try:
            if isinstance(case, HttpCase) and case.memory_bytes_max is not None:
                outcome, delay_ms = self._beside_other_client(send)
            else:
                outcome = send()
        except TimeoutError:
            outcome = NO_ANSWER
        self._settle()
        hold_ms = 1000 * self._figures[ITERATION]
        taken = peak_rss_bytes(self._node.pid) - before
        is_quick = outcome != NO_ANSWER and max(hold_ms, delay_ms or 0) <= HOLD_MS_MAX
        is_within = is_quick and taken <= self._memory_bytes_max(case, body)
        return {
            "request": case.name,
            "MiB": len(body) / MIB,
            "answer": outcome,
            "hold ms": round(hold_ms),
            "without collector": round(1000 * self._figures[WITHOUT_COLLECTOR]),
            "other client ms": None if delay_ms is None else round(delay_ms),
            "memory MiB": round(taken / MIB),
            "bound": "ok" if is_within else "OVER",
        }

    def _settle(self) -> None:
        """Wait for the work that goes on after an answer: until the loop is waiting, and has done so for a moment."""
        deadline_s = time.monotonic() + TIMEOUT_S
        while not 0 < self._figures[WAITS_SINCE] < time.monotonic() - QUIET_S and time.monotonic() < deadline_s:
            time.sleep(QUIET_S / 2)


def frame(client: ClientConnection, key: ApiKey, version: int, request: Any) -> bytes:
    return b"".join(client.send(key, version, request)[1])


def fill(target: Target, *, partitions: int, topics: int, groups: int) -> None:
    """Make what the requests name, and let everyone do everything by ACLs."""
    target.call("POST", f"{C}/topics", {"topic_name": WIDE, "partitions_count": partitions})
    target.call("POST", f"{C}/topics", {"topic_name": TOPIC, "partitions_count": 1})
    for number in range(topics):
        target.call("POST", f"{C}/topics", {"topic_name": f"n{number}", "partitions_count": 1})
    offsets = [{"topic_name": WIDE, "partition_id": number, "offset": 0} for number in range(partitions)]
    target.call("POST", f"{C}/consumer-groups/{WIDE}/offsets:commit", {"offsets": offsets})
    commit = API[ApiKey.OFFSET_COMMIT].request
    committed_topics = build(commit, 8, ("topics", "partitions"), 1).topics
    for start in range(0, groups, 500):
        client = ClientConnection("bench")
        names = [f"n{number}" for number in range(start, min(start + 500, groups))]
        target.kafka(
            client,
            b"".join(frame(client, ApiKey.OFFSET_COMMIT, 8, commit(name, topics=committed_topics)) for name in names),
            request_count=len(names),
        )
    acl = {"pattern_type": "LITERAL", "principal": "User:*", "host": "*", "operation": "ALL", "permission": "ALLOW"}
    resources = {"TOPIC": "*", "GROUP": "*", "TRANSACTIONAL_ID": "*", "CLUSTER": "kafka-cluster"}
    data = [{**acl, "resource_type": kind, "resource_name": name} for kind, name in resources.items()]
    target.call("PUT", f"{C}/access-control", {"control": "report"})
    target.call("POST", f"{C}/acls:batch", {"data": data})
    target.call("PUT", f"{C}/access-control", {"control": "on", "force": True})
    target.call("POST", f"/consumers/{WIDE}", {"name": "0", "format": "binary"})
    init_producer(target)


def init_producer(target: Target) -> None:
    """Let the requests of transactions name a valid producer; its coordinator has to be created first."""
    client = ClientConnection("bench")
    deadline_s = time.monotonic() + TIMEOUT_S
    target.kafka(client, frame(client, ApiKey.FIND_COORDINATOR, 3, FindCoordinatorRequest(WIDE, key_type=1)))
    while time.monotonic() < deadline_s:
        (answer,) = target.kafka(
            client, frame(client, ApiKey.INIT_PRODUCER_ID, 4, InitProducerIdRequest(WIDE, 900_000))
        )
        if not answer.error_code:
            for prefix in ("", "v3_and_below_"):
                VALUES.update(
                    {f"{prefix}producer_id": answer.producer_id, f"{prefix}producer_epoch": answer.producer_epoch}
                )
            return
        time.sleep(0.1)
    sys.exit("bench: the transactional id got no producer id")


def all_cases() -> list[HttpCase | KafkaCase]:
    """Return the cases; those that delete what others need come last."""
    kafka = sorted(kafka_cases(), key=lambda case: case.key in DELETIONS)
    return [*http_cases(), *line_cases(), *kafka, *wide_changes()]


def main() -> None:
    parser = report.parser(__doc__)
    parser.add_argument("--only", default="", help="only requests whose name matches this regular expression")
    parser.add_argument("--partitions", type=int, default=10_000, help="of one topic (default: 10,000)")
    parser.add_argument("--topics", type=int, default=200, help="with one partition each (default: 200)")
    parser.add_argument("--groups", type=int, default=10_000, help="with one offset each (default: 10,000)")
    options = parser.parse_args()
    with cluster(directory=options.directory) as made:
        made.stop()
        (made.directory / "node-1" / "probe").write_bytes(bytes(FIGURES_BYTES))
        made.start_node_alone(script=Path(__file__).with_name("probe.py"))
        target = Target(made.nodes[0])
        fill(target, partitions=options.partitions, topics=options.topics, groups=options.groups)
        if re.search(options.only, LINE_COSTS):
            report.show(LINE_COSTS, line_costs(made.nodes[0]), as_json=options.json)
        rows = []
        for case in all_cases():
            if re.search(options.only, case.name):
                rows.append(target.measure(case))
                print(*map(report.cell_text, rows[-1].values()), sep=" | ", file=sys.stderr, flush=True)
        whole_ms = round(1000 * target.whole_collection_s)
    if not rows:
        return
    rows.sort(key=lambda row: -row["hold ms"])
    report.show("The worst request of each route and API", rows, as_json=options.json)
    over = sum(row["bound"] != "ok" for row in rows)
    summary = {"requests": len(rows), "over the bound": over, "longest collection of frozen objects, ms": whole_ms}
    report.show("In all", [summary], as_json=options.json)


if __name__ == "__main__":
    main()
