"""An access log, the check that a topic has its lines, and replays of the shippers that Debian and conda-forge lack.

A replay sends the body and the headers of its model, and drops a batch at each status that its model does not retry.
"""

import contextlib
import gzip
import http.client
import json
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Node
from tests.waiting import wait_until

TOPIC = "web"
LINES_PATH = f"/v3/clusters/-/topics/{TOPIC}/lines"
RETRY_S = 0.3
POLL_S = 0.05
OVERSIZED_CHARACTER = "z"


class AccessLog:
    """A web server's log, in which each line is unique."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.lines: list[str] = []
        path.touch()

    def grow(self, count: int, *, padding_bytes: int = 0) -> None:
        numbers = range(len(self.lines), len(self.lines) + count)
        agent = "café" + "x" * padding_bytes
        lines = [f'10.0.0.7 - - "GET /{self.path.stem}/{number} HTTP/1.1" 200 612 "{agent}"' for number in numbers]
        with self.path.open("a", encoding="utf-8") as file:
            file.write("\n".join(lines) + "\n")
        self.lines += lines

    def add_oversized_line(self) -> None:
        """Write a line above the topic's limit, which may be dropped, cut or divided."""
        with self.path.open("a", encoding="utf-8") as file:
            file.write(OVERSIZED_CHARACTER * 2_000_000 + "\n")


def line_of(value: str) -> str:
    """Return the line in a record, which a shipper may have wrapped in JSON."""
    if not value.startswith("{"):
        return value
    event = json.loads(value)
    return event.get("log") or event["message"]


class Shipment:
    """The logs of the running shippers, and what the topic has of them."""

    def __init__(self, logs: list[AccessLog], node: Node) -> None:
        self._logs = logs
        self._node = node
        self._stored: list[str] = []

    def grow(self, count: int, *, padding_bytes: int = 0) -> None:
        for log in self._logs:
            log.grow(count, padding_bytes=padding_bytes)

    def grow_until_arriving(self, count: int) -> None:
        """Write lines, and return as soon as the first of them are stored, so that the others are on their way."""
        path = f"/v3/clusters/-/topics/{TOPIC}/partitions/0/records?offset=latest&timeout=0"
        end_offset = self._node.ask(path)["next_offset"]
        self.grow(count)
        wait_until(lambda: self._node.ask(path)["next_offset"] > end_offset, "lines arrive")

    def wait_for_503(self) -> None:
        def is_refused() -> bool:
            with self._node.client() as client:
                metrics = client.get("/metrics").body.decode()
            return f'kraft_line_requests_refused_total{{topic="{TOPIC}",status="503"}}' in metrics

        wait_until(is_refused, "a shipper has got 503")

    def wait_until_stored(self) -> None:
        written = {line for log in self._logs for line in log.lines}

        def has_all() -> bool:
            with contextlib.suppress(NotSentError, DoubtfulError), self._node.client() as client:
                records = client.read_all(TOPIC, 0, start=len(self._stored)).records
                self._stored += [line_of(value) for _, value in records]
            return len(self._stored) >= len(written) and written.issubset(self._stored)

        with contextlib.suppress(AssertionError):  # the counts below say more
            wait_until(has_all, timeout_s=60)
        stored = set(self._stored)
        missing = {log.path.stem: count for log in self._logs if (count := len(set(log.lines) - stored))}
        foreign = [line[:100] for line in stored - written if line.strip(OVERSIZED_CHARACTER)]
        assert not missing, f"lines are missing: {missing}"
        assert not foreign, f"{len(foreign)} records are no line, such as {foreign[0]!r}"


@dataclass(frozen=True)
class Replay:
    headers: dict[str, str]
    encode: Callable[[list[str]], bytes]
    batch_lines: int
    is_retried: Callable[[int], bool]
    response_bytes_max: int = 1 << 20
    """A longer response counts as a failure, whatever its status."""


def _ndjson(lines: list[str]) -> bytes:
    return "".join(json.dumps({"message": line}) + "\n" for line in lines).encode()


def _array(field: str) -> Callable[[list[str]], bytes]:
    return lambda lines: json.dumps([{field: line} for line in lines], separators=(",", ":")).encode()


def _is_server_error_or_late(status: int) -> bool:
    return status >= 500 or status in {408, 429}


REPLAYS = {
    "fluentd": Replay({"Content-Type": "application/x-ndjson"}, _ndjson, 80_000, lambda status: status == 503),
    "fluent-bit": Replay(
        {"Content-Type": "application/json", "User-Agent": "Fluent-Bit"},
        _array("log"),
        10_000,
        _is_server_error_or_late,
        response_bytes_max=4096,
    ),
    "vector": Replay({"Content-Type": "application/json"}, _array("message"), 20_000, _is_server_error_or_late),
    "telegraf": Replay(
        {"Content-Type": "text/plain; charset=utf-8", "Content-Encoding": "gzip"},
        lambda lines: gzip.compress("\n".join([*lines, ""]).encode()),
        1_000,
        _is_server_error_or_late,
    ),
}


def _is_finished(replay: Replay, body: bytes, node: Node) -> bool:
    """Send a batch once. Return whether the shipper is done with it, because it was accepted or is dropped."""
    with contextlib.closing(http.client.HTTPConnection(node.host, node.port, timeout=60)) as connection:
        try:
            connection.request("POST", LINES_PATH, body, replay.headers)
            response = connection.getresponse()
            size_bytes = len(str(response.headers)) + len(response.read())
        except (OSError, http.client.HTTPException):
            return False
    return size_bytes <= replay.response_bytes_max and not replay.is_retried(response.status)


@contextlib.contextmanager
def replaying(replay: Replay, log: AccessLog, node: Node) -> Iterator[None]:
    stop = threading.Event()

    def follow() -> None:
        sent_count = 0
        while not stop.wait(POLL_S):
            if lines := log.lines[sent_count : sent_count + replay.batch_lines]:
                body = replay.encode(lines)
                while not _is_finished(replay, body, node) and not stop.wait(RETRY_S):
                    pass
                sent_count += len(lines)

    thread = threading.Thread(target=follow)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
