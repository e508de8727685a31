"""A minimal HTTP client: a socket, requests encoded beforehand, Content-Length.

On two cores the client takes CPU time from the broker that it measures. Set-up goes through `Connection.client`.
"""

import json
import socket
from types import TracebackType
from typing import Any, NamedTuple, Self

from kraft_log import Client

RECEIVE_BYTES = 1 << 20
TIMEOUT_S = 60


class Response(NamedTuple):
    """`body` is a view of the connection's buffer, valid until the next receive."""

    status: int
    head: bytes
    body: memoryview

    def header(self, name: str) -> str | None:
        start = self.head.lower().find(b"\r\n" + name.lower().encode() + b":")
        if start < 0:
            return None
        start += len(name) + 3
        return self.head[start : self.head.find(b"\r\n", start)].decode().strip()

    def json(self) -> Any:
        return json.loads(bytes(self.body))


def encode_request(
    method: str, path: str, body: bytes = b"", content_type: str = "application/json", *, accept: str = ""
) -> bytes:
    lines = [f"{method} {path} HTTP/1.1", "Host: bench"]
    if body:
        lines += [f"Content-Type: {content_type}", f"Content-Length: {len(body)}"]
    if accept:
        lines.append(f"Accept: {accept}")
    return "\r\n".join([*lines, "", ""]).encode() + body


class Connection:
    """A keep-alive connection."""

    def __init__(self, host: str, port: int) -> None:
        self.client = Client(f"{host}:{port}", timeout_s=TIMEOUT_S)
        """For requests that are not measured; it connects at its first use."""
        self._socket = socket.create_connection((host, port), timeout=TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._buffer = bytearray(RECEIVE_BYTES)
        self._filled = 0
        self.bytes_received = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._socket.close()
        self.client.close()

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, request: bytes) -> None:
        self._socket.sendall(request)

    def receive(self) -> Response:
        """Receive the answer to the only request in flight."""
        self._filled = 0
        while (head_end := self._buffer.find(b"\r\n\r\n", 0, self._filled)) < 0:
            self._fill()
        head = bytes(self._buffer[: head_end + 2])
        status = int(head[9:12])
        start = head_end + 4
        at = head.lower().find(b"\r\ncontent-length:")
        if at < 0 and status != 204:
            raise OSError(f"an answer without Content-Length: {head!r}")
        end = start + (int(head[at + 17 : head.find(b"\r\n", at + 17)]) if at >= 0 else 0)
        if end > len(self._buffer):
            self._buffer = self._buffer[: self._filled] + bytearray(end - self._filled)
        while self._filled < end:
            self._fill()
        self.bytes_received += end
        return Response(status, head, memoryview(self._buffer)[start:end])

    def _fill(self) -> None:
        received = self._socket.recv_into(memoryview(self._buffer)[self._filled :])
        if not received:
            raise OSError("the node closed the connection")
        self._filled += received

    def ask(self, request: bytes) -> Response:
        self.send(request)
        return self.receive()

    def get(self, path: str) -> Response:
        return self.ask(encode_request("GET", path))

    def post(self, path: str, document: object) -> Response:
        return self.ask(encode_request("POST", path, json.dumps(document).encode()))


def expect(response: Response, *statuses: int) -> Response:
    """Return the response if its status is one of these; otherwise end the bench with its body."""
    if response.status not in statuses:
        raise SystemExit(f"bench: the node answered {response.status}: {bytes(response.body[:500])!r}")
    return response


def create_topic(
    connection: Connection, name: str, partitions: int = 1, replication_factor: int = 1, **configs: str
) -> None:
    settings = {key.replace("_", "."): value for key, value in configs.items()}
    connection.client.create_topic(name, partitions=partitions, replicas=replication_factor, configs=settings)


RECORD_BATCH = "application/vnd.kafka.recordbatch"


def partition_records(topic: str, partition: int) -> str:
    """The path for writing and reading the records of a partition."""
    return f"/v3/clusters/-/topics/{topic}/partitions/{partition}/records"


def produce_batches(topic: str, partition: int, batches: bytes, *, acks: str) -> bytes:
    """A request that writes record batches."""
    return encode_request("POST", f"{partition_records(topic, partition)}?acks={acks}", batches, RECORD_BATCH)


def fetch_batches(topic: str, partition: int, offset: int, *, timeout_ms: int = 0) -> bytes:
    """A request for record batches, at most 1 MiB unless the first one is larger."""
    query = f"offset={offset}&max_bytes=1048576&timeout={timeout_ms}"
    return encode_request("GET", f"{partition_records(topic, partition)}?{query}", accept=RECORD_BATCH)
