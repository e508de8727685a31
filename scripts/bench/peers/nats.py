"""NATS JetStream: the server, with a file store, and loads in its text protocol.

The generator never answers the server's PING, which NATS allows for four minutes: each round has a connection of its
own.
"""

import json
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from cli.local.ports import free_ports
from scripts.bench.peers.processes import CACHE, AbsentError, Server, running, wait_for_port
from scripts.bench.peers.pump import Lines, Work, connect, fail, pump, repeat

KEPT_BYTES: Final = 1 << 28
INBOX: Final = "_INBOX.bench"
IN_FLIGHT: Final = 512
PULLED: Final = 1000


def nats_program() -> str:
    program = shutil.which("nats-server", path=f"{os.environ.get('PATH', '')}:{CACHE / 'bin'}")
    if program is None:
        raise AbsentError(f"with Go: GOBIN={CACHE / 'bin'} go install github.com/nats-io/nats-server/v2@latest")
    return program


@contextmanager
def nats(folder: Path) -> Iterator[Server]:
    program = nats_program()
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True, timeout=30).stdout
    (port,) = free_ports(1)
    command = [program, "-a", "127.0.0.1", "-p", str(port), "-js", "-sd", str(folder)]
    with running(command, folder) as process:
        wait_for_port(port, process, folder)
        yield Server(name="NATS", version=version.split()[-1].removeprefix("v"), pids=[process.pid], port=port)


def create_stream(server: Server, name: str) -> str:
    config = {"name": name, "subjects": [name], "storage": "file", "max_bytes": KEPT_BYTES, "discard": "old"}
    with _open(server) as connection:
        _ask(connection, f"$JS.API.STREAM.CREATE.{name}", config)
    return name


def create_work_queue(server: Server, name: str, *, pending_max: int) -> None:
    """A stream that deletes what its consumer `workers` has acknowledged."""
    stream = {"name": name, "subjects": [name], "storage": "file", "retention": "workqueue"}
    consumer = {"durable_name": "workers", "ack_policy": "explicit", "max_ack_pending": pending_max}
    with _open(server) as connection:
        _ask(connection, f"$JS.API.STREAM.CREATE.{name}", stream)
        _ask(connection, f"$JS.API.CONSUMER.CREATE.{name}.workers", {"stream_name": name, "config": consumer})


def publish(server: Server, stream: str, value_bytes: int, *, seconds: float, most: int = 1 << 62) -> Work:
    """Publish messages, each acknowledged by the stream."""
    value = os.urandom(value_bytes // 2).hex()
    request = f"PUB {stream} {INBOX} {len(value)}\r\n{value}\r\n".encode()
    with _open(server) as connection:
        return pump(connection, request, Lines(2), in_flight=IN_FLIGHT, seconds=seconds, requests_max=most)


def read(server: Server, stream: str, messages: int, *, seconds: float) -> Work:
    """Read all messages of the stream again and again, with a pull consumer that acknowledges none."""

    def one_pass() -> Work:
        name = f"c{os.urandom(8).hex()}"
        config = {"name": name, "ack_policy": "none", "deliver_policy": "all", "inactive_threshold": 5_000_000_000}
        with _open(server) as connection:
            _ask(connection, f"$JS.API.CONSUMER.CREATE.{stream}.{name}", {"stream_name": stream, "config": config})
            wanted = json.dumps({"batch": PULLED})
            request = f"PUB $JS.API.CONSUMER.MSG.NEXT.{stream}.{name} {INBOX} {len(wanted)}\r\n{wanted}\r\n".encode()
            most = messages // PULLED
            return pump(connection, request, Lines(2), in_flight=4, seconds=60, each=PULLED, requests_max=most)

    return repeat(one_pass, seconds)


def _open(server: Server) -> socket.socket:
    connection = connect(server.port)
    connection.recv(1 << 16)  # INFO
    connection.sendall(f'CONNECT {{"verbose":false,"pedantic":false}}\r\nSUB {INBOX} 1\r\nPING\r\n'.encode())
    received = b""
    while b"PONG\r\n" not in received:
        received += connection.recv(1 << 16)
    return connection


def _ask(connection: socket.socket, subject: str, document: object) -> None:
    text = json.dumps(document)
    connection.sendall(f"PUB {subject} {INBOX} {len(text)}\r\n{text}\r\n".encode())
    received = b""
    while received.count(b"\n") < 2:
        received += connection.recv(1 << 16)
    if b'"error"' in received:
        fail(f"NATS refused {subject}: {received!r}")
