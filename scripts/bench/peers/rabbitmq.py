"""RabbitMQ streams: the server with its stream plugin, and loads in the stream protocol.

Messages go in frames of a hundred, as its client libraries send them.
"""

import os
import re
import shutil
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from cli.local.ports import free_ports
from scripts.bench.peers.processes import AbsentError, Server, running, wait_for_port
from scripts.bench.peers.pump import Work, connect, fail, pump, receive, repeat

KEPT_BYTES: Final = 1 << 28
MESSAGES_A_FRAME: Final = 100
IN_FLIGHT: Final = 5
PROGRAMS: Final = ("/usr/lib/rabbitmq/bin/rabbitmq-server", "rabbitmq-server")
"""Debian's command on the PATH changes the user."""

DECLARE_PUBLISHER = 1
PUBLISH = 2
CONFIRM = 3
PUBLISH_ERROR = 4
SUBSCRIBE = 7
DELIVER = 8
CREATE = 13
PEER_PROPERTIES = 17
HANDSHAKE = 18
AUTHENTICATE = 19
TUNE = 20
OPEN = 21
OK: Final = 1


@contextmanager
def rabbitmq(folder: Path) -> Iterator[Server]:
    program = next(filter(None, map(shutil.which, PROGRAMS)), None)
    epmd = shutil.which("epmd")
    if program is None or epmd is None:
        raise AbsentError("apt-get install rabbitmq-server")
    port, amqp_port, names_port, distribution_port = free_ports(4)
    (folder / "plugins").write_text("[rabbitmq_stream].\n", encoding="ascii")
    settings = f"listeners.tcp.1 = 127.0.0.1:{amqp_port}\nstream.listeners.tcp.1 = 127.0.0.1:{port}\n"
    (folder / "rabbitmq.conf").write_text(settings, encoding="ascii")
    environment = {
        "HOME": str(folder),
        "ERL_AFLAGS": "-kernel inet_dist_use_interface {127,0,0,1}",  # also for the nodes that the server starts
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(names_port),
        "RABBITMQ_NODENAME": "bench@localhost",
        "RABBITMQ_DIST_PORT": str(distribution_port),
        "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(folder / "data"),
        "RABBITMQ_LOG_BASE": str(folder / "log"),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-noinput",
        "RABBITMQ_ALLOW_INPUT": "yes",  # so that the server replaces its start script, and has its pid
    }
    names = [epmd, "-port", str(names_port), "-address", "127.0.0.1"]
    with running(names, folder) as registry:
        wait_for_port(names_port, registry, folder)
        with running([program], folder, environment) as process:
            wait_for_port(port, process, folder)
            yield Server(
                name="RabbitMQ", version=_version(program), pids=[process.pid], port=port, other_port=amqp_port
            )


def _version(program: str) -> str:
    """The version in the name of the folder that the program is in."""
    found = re.search(r"rabbitmq_server-([0-9.]+)", str(Path(program).resolve()))
    return "" if found is None else found[1]


def create_stream(server: Server, name: str) -> str:
    limits = {"max-length-bytes": str(KEPT_BYTES), "stream-max-segment-size-bytes": str(KEPT_BYTES // 4)}
    with _open(server) as connection:
        _ask(connection, CREATE, _text(name) + _map(limits))
    return name


def publish(server: Server, stream: str, value_bytes: int, *, seconds: float, most: int = 1 << 62) -> Work:
    """Publish messages, each confirmed."""
    value = os.urandom(value_bytes)
    messages = b"".join(struct.pack(">qi", number, len(value)) + value for number in range(MESSAGES_A_FRAME))
    request = _frame(struct.pack(">hhBi", PUBLISH, 1, 0, MESSAGES_A_FRAME) + messages)
    with _open(server) as connection:
        _ask(connection, DECLARE_PUBLISHER, b"\0" + _text("") + _text(stream))
        return pump(
            connection,
            request,
            Records(),
            in_flight=IN_FLIGHT,
            seconds=seconds,
            each=MESSAGES_A_FRAME,
            requests_max=most // MESSAGES_A_FRAME,
        )


def read(server: Server, stream: str, messages: int, *, seconds: float) -> Work:
    """Read all messages of the stream again and again."""
    first = 1
    credit = 0xFFFF
    request = struct.pack(">hhiB", SUBSCRIBE, 1, 1, 0) + _text(stream) + struct.pack(">hH", first, credit) + _map({})

    def one_pass() -> Work:
        with _open(server) as connection:
            return pump(connection, _frame(request), Records(), in_flight=1, seconds=60, each=messages, requests_max=1)

    return repeat(one_pass, seconds)


class Records:
    """Counts the messages in frames that confirm or deliver some."""

    def __init__(self) -> None:
        self._received = bytearray()

    def __call__(self, data: bytes) -> int:
        self._received += data
        received = self._received
        at = 0
        count = 0
        while len(received) - at >= 4:
            (size,) = struct.unpack_from(">I", received, at)
            if len(received) - at - 4 < size:
                break
            (key,) = struct.unpack_from(">H", received, at + 4)
            if key == CONFIRM:
                count += struct.unpack_from(">i", received, at + 9)[0]
            elif key == DELIVER:
                count += struct.unpack_from(">I", received, at + 13)[0]
            elif key == PUBLISH_ERROR:
                fail(f"RabbitMQ refused a message: {bytes(received[at : at + 60])!r}")
            at += 4 + size
        del received[:at]
        return count


def _open(server: Server) -> socket.socket:
    connection = connect(server.port)
    _ask(connection, PEER_PROPERTIES, _map({}))
    _ask(connection, HANDSHAKE, b"")
    login = b"\0guest\0guest"
    _ask(connection, AUTHENTICATE, _text("PLAIN") + struct.pack(">i", len(login)) + login)
    offered = _receive(connection)
    assert struct.unpack_from(">H", offered)[0] == TUNE, offered
    connection.sendall(_frame(struct.pack(">hhii", TUNE, 1, 0, 0)))
    _ask(connection, OPEN, _text("/"))
    return connection


def _ask(connection: socket.socket, key: int, content: bytes) -> None:
    connection.sendall(_frame(struct.pack(">hhi", key, 1, 1) + content))
    answer = _receive(connection)
    answered, _, _, code = struct.unpack_from(">HHIH", answer)
    if (answered, code) != (key | 0x8000, OK):
        fail(f"RabbitMQ refused request {key}: {answer!r}")


def _receive(connection: socket.socket) -> bytes:
    (size,) = struct.unpack(">I", receive(connection, 4))
    return receive(connection, size)


def _frame(content: bytes) -> bytes:
    return struct.pack(">I", len(content)) + content


def _text(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode("ascii")


def _map(items: dict[str, str]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(_text(key) + _text(value) for key, value in items.items())
