"""Asks a node whether it is ready, without an HTTP library, which would be slow to import."""

import json
import socket
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cli.local.data_directory import HOST, LocalNode

if TYPE_CHECKING:
    import ssl
    from pathlib import Path

ANSWER_BYTES_MAX: Final = 1 << 20


class Readiness(NamedTuple):
    """`answers` is False if the port is closed; `reasons` say what the node still waits for."""

    answers: bool
    ready: bool
    reasons: tuple[str, ...] = ()
    valid_until_s: float | None = None
    """When the certificate of a secure node expires, in seconds since 1970."""


def ask(node: LocalNode, *, timeout_s: float = 1.0) -> Readiness:
    """GET /readyz: 200 means ready, and an answer of 503 has the reasons."""
    try:
        answer, valid_until_s = _get(node, "/readyz", timeout_s)
    except OSError as error:
        if (refused := getattr(error, "verify_message", None)) is not None:
            return Readiness(answers=True, ready=False, reasons=(f"its certificate is refused: {refused}",))
        return Readiness(answers=False, ready=False, reasons=("its HTTP port does not answer yet",))
    head, _, body = answer.partition(b"\r\n\r\n")
    words = head.split(b" ", 2)
    if len(words) < 2 or not words[0].startswith(b"HTTP/"):
        return Readiness(answers=True, ready=False, reasons=("its HTTP port is used by something else",))
    if node.first_user_file.exists():
        return Readiness(answers=True, ready=False, reasons=("its first user is being created",))
    return Readiness(answers=True, ready=words[1] == b"200", reasons=_reasons(body), valid_until_s=valid_until_s)


def _get(node: LocalNode, path: str, timeout_s: float) -> tuple[bytes, float | None]:
    """The answer, and when the node's certificate ends."""
    request = f"GET {path} HTTP/1.1\r\nHost: {HOST}:{node.http_port}\r\nConnection: close\r\n\r\n".encode("ascii")
    with socket.create_connection((HOST, node.http_port), timeout=timeout_s) as connection:
        if node.trusted_file is None:
            return _exchange(connection, request), None
        import ssl  # noqa: PLC0415 - slow to import

        with _context(node.trusted_file).wrap_socket(connection, server_hostname=HOST) as encrypted:
            shown: Any = encrypted.getpeercert()
            return _exchange(encrypted, request), ssl.cert_time_to_seconds(shown["notAfter"])


def _exchange(connection: socket.socket, request: bytes) -> bytes:
    connection.sendall(request)
    received = bytearray()
    while len(received) < ANSWER_BYTES_MAX and (piece := connection.recv(65536)):
        received += piece
    return bytes(received)


@cache
def _context(trusted_file: "Path") -> "ssl.SSLContext":
    from kraft.tls.contexts import client_context  # noqa: PLC0415 - as above

    context = client_context()
    context.load_verify_locations(trusted_file)
    return context


def _reasons(body: bytes) -> tuple[str, ...]:
    try:
        document: Any = json.loads(body)
    except ValueError:
        return ()
    reasons = document.get("reasons", ()) if isinstance(document, dict) else ()
    return tuple(str(reason) for reason in reasons)
