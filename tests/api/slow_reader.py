"""Clients that read slowly or not at all, with and without TLS, through sockets whose kernel reads little ahead."""

import contextlib
import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

from tests.api.secure_cluster import Authority

WINDOW_BYTES = 4096
ETHERNET_SEGMENT_BYTES = 1448


def server_tls(folder: Path) -> ssl.SSLContext:
    files = Authority(folder, "authority").certify("node-1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    return context


def client_tls() -> ssl.SSLContext:
    """Trusts anybody."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


@contextlib.contextmanager
def asking(port: int, tls: ssl.SSLContext | None, request: bytes) -> Iterator[socket.socket]:
    """A socket that has sent `request` and reads what it is made to read, no byte ahead. To be used in a thread."""
    with socket.socket() as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, ETHERNET_SEGMENT_BYTES)
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, WINDOW_BYTES)
        plain.settimeout(30)
        plain.connect(("127.0.0.1", port))
        with plain if tls is None else tls.wrap_socket(plain) as sock:
            sock.sendall(request)
            yield sock


def send_and_leave(sock: socket.socket, data: bytes) -> None:
    """Send the end of a request and close. To be used on the node's loop, so that no answer comes between."""
    sock.settimeout(0)
    with contextlib.suppress(OSError):
        sock.recv(1)  # takes the tickets of TLS: a socket with unread bytes would reset before its request is read
    sock.sendall(data)
    sock.close()


def read_slowly(port: int, tls: ssl.SSLContext | None, request: bytes, *, wanted_bytes: int, slow_s: float) -> int:
    """20 kB/s for a while, then all at once; the bytes that came before the other end closed the connection."""
    received, slow_until_s = 0, time.monotonic() + slow_s
    with asking(port, tls, request) as sock:
        while received < wanted_bytes:
            is_slow = time.monotonic() < slow_until_s
            data = sock.recv(2000 if is_slow else 1 << 20)
            if not data:
                break
            received += len(data)
            if is_slow:
                time.sleep(0.1)  # sleeps: what makes this reader slow
    return received
