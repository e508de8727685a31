"""Log shippers that follow an access log: syslog-ng with the guide's configuration, and replays of the others.

Debian and conda-forge have no Fluentd, Fluent Bit, Vector or Telegraf. A replay sends the body and the headers of its
model, and drops a batch at each status that its model does not retry.
"""

import contextlib
import gzip
import http.client
import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.faults.harness.cluster import Node
from tests.manual.blocks import PROJECT, blocks_of
from tests.programs import skip_without

GUIDE = PROJECT / "docs/guides/ship-logs.md"
TOPIC = "web"
LINES_PATH = f"/v3/clusters/-/topics/{TOPIC}/lines"
RETRY_S = 0.3
POLL_S = 0.05


class AccessLog:
    """A web server's log, in which each line is unique."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.lines: list[str] = []
        path.touch()

    def grow(self, count: int) -> None:
        numbers = range(len(self.lines), len(self.lines) + count)
        lines = [f'10.0.0.7 - - "GET /{self.path.stem}/{number} HTTP/1.1" 200 612 "café"' for number in numbers]
        with self.path.open("a", encoding="utf-8") as file:
            file.write("\n".join(lines) + "\n")
        self.lines += lines


def line_of(value: str) -> str:
    """Return the line in a record, which a shipper may have wrapped in JSON."""
    if not value.startswith("{"):
        return value
    event = json.loads(value)
    return event.get("log") or event["message"]


def guide_file(name: str) -> str:
    (text,) = (block.text for block in blocks_of(GUIDE) if (block.mark, block.detail) == ("file", name))
    return text


@contextlib.contextmanager
def syslog_ng(log: AccessLog, node: Node, *, over_kafka: bool = False) -> Iterator[None]:
    """Run syslog-ng with the guide's configuration, in which only the log's path and the node's port are changed."""
    skip_without("syslog-ng")
    text = guide_file("syslog-ng.conf")
    if over_kafka:
        before = text[: text.index("destination kraft")]
        after = text[text.index("log { source") :]
        text = before + guide_file("syslog-ng-kafka.conf") + after
    text = text.replace("/var/log/nginx/access.log", str(log.path))
    text = text.replace(":8082", f":{node.port}").replace(":9092", f":{node.kafka_port}")
    folder = log.path.parent
    (folder / "syslog-ng.conf").write_text(text)
    command = ["syslog-ng", "--foreground", "--stderr", "--no-caps"]
    command += [f"--cfgfile={folder}/syslog-ng.conf", f"--persist-file={folder}/persist", f"--pidfile={folder}/pid"]
    command += ["--control=./control"]  # a socket's path must be short
    with (
        (folder / "syslog-ng.out").open("wb") as output,
        subprocess.Popen(command, cwd=folder, stdout=output, stderr=output) as process,
    ):
        try:
            yield
        finally:
            process.kill()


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
