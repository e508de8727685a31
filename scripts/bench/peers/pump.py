"""The load generator for small requests: one connection, requests prepared once, a fixed number of them in flight.

It takes a few microseconds a request, so that the servers are measured and not their clients. Counters find the end of
each answer in the received bytes, and end the bench if an answer is an error.
"""

import itertools
import socket
import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, NoReturn

READ_BYTES: Final = 1 << 18
TIMEOUT_S: Final = 60
Count = Callable[[bytes], int]
"""How many more answers are complete with these bytes."""


class Work(NamedTuple):
    """What was done, in records or requests, and how long it took."""

    amount: float
    seconds: float


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def receive(connection: socket.socket, size: int) -> bytes:
    """The next `size` bytes."""
    received = b""
    while len(received) < size:
        data = connection.recv(size - len(received))
        if not data:
            fail("the server closed the connection")
        received += data
    return received


def pump(
    connection: socket.socket,
    request: bytes | Sequence[bytes],
    count: Count,
    *,
    in_flight: int,
    seconds: float,
    each: int = 1,
    requests_max: int = 1 << 62,
) -> Work:
    """Send a request, or several in rotation, repeatedly; returns the number of answers. Each has `each` answers."""
    cycle = itertools.cycle([request] if isinstance(request, bytes) else request)

    def send(count: int) -> None:
        connection.sendall(request * count if isinstance(request, bytes) else b"".join(itertools.islice(cycle, count)))

    sent = min(in_flight, requests_max)
    done = 0
    began_s = ended_s = time.perf_counter()
    send(sent)
    while done < sent * each:
        data = connection.recv(READ_BYTES)
        if not data:
            fail("the server closed the connection")
        done += count(data)
        ended_s = time.perf_counter()
        free = min(in_flight - (sent - done // each), requests_max - sent)
        if free > 0 and ended_s - began_s < seconds:
            send(free)
            sent += free
    return Work(done, ended_s - began_s)


class EqualFrames:
    """Counts answers that are as long as the first and have the same bytes at some positions, such as an error code."""

    def __init__(self, first: bytes, positions: Sequence[int]) -> None:
        self._size = len(first)
        self._expected = [(position, first[position : position + 1]) for position in positions]
        self._begun_bytes = 0
        """Of an answer that is not complete."""

    def __call__(self, data: bytes) -> int:
        """Copies no answer: for large ones that would take longer than the server needs."""
        for position, byte in self._expected:
            if data[(position - self._begun_bytes) % self._size :: self._size].strip(byte):
                fail(f"an answer differs from the first one, at byte {position}: {data[:100]!r}")
        count, self._begun_bytes = divmod(self._begun_bytes + len(data), self._size)
        return count


def fail(text: str) -> NoReturn:
    raise SystemExit(f"bench: {text}")
