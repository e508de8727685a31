"""The limit of this machine: a loop in C between a socket and a file (`reference.c`), and its loads."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from cli.local.ports import free_ports
from scripts.bench.append import compile_reference
from scripts.bench.peers.processes import AbsentError, Server, running, wait_for_port
from scripts.bench.peers.pump import EqualFrames, Work, connect, pump

READ_BYTES: Final = 1 << 20


@contextmanager
def c_loop(folder: Path) -> Iterator[Server]:
    program = compile_reference(folder)
    if program is None:
        raise AbsentError("apt-get install gcc")
    (port,) = free_ports(1)
    with running([str(program), "serve", str(port), "batches"], folder) as process:
        wait_for_port(port, process, folder)
        yield Server(name="C loop", version="", pids=[process.pid], port=port)


def write(
    server: Server,
    batch: bytes,
    *,
    records: int,
    in_flight: int,
    seconds: float,
    most: int = 1 << 62,
    syncs: bool = False,
) -> Work:
    """Append the batch, at most `most` times; returns the records. With `syncs`, responses wait for fdatasync."""
    request = len(batch).to_bytes(4, "big") + batch
    count = EqualFrames(bytes(4), ())
    with connect(server.port) as connection:
        if syncs:
            connection.sendall((2).to_bytes(4, "big") + bytes(2))
        done = pump(connection, request, count, in_flight=in_flight, seconds=seconds, requests_max=most)
    return Work(done.amount * records, done.seconds)


def empty(server: Server) -> None:
    """Empty the file, so that a backlog which is written next is all that the file has."""
    with connect(server.port) as connection:
        connection.sendall((1).to_bytes(4, "big") + bytes(1))


def read(server: Server, *, record_bytes: float, seconds: float) -> Work:
    """Read the file that `write` has filled, MiB by MiB and again from its start; returns the records."""
    with connect(server.port) as connection:
        done = pump(connection, bytes(4), EqualFrames(bytes(READ_BYTES), ()), in_flight=2, seconds=seconds)
    return Work(done.amount * READ_BYTES / record_bytes, done.seconds)
