"""Serves the health check, the readiness probe and the metrics of `kraft work --http`, without a login."""

import contextlib
import http.server
import socket
import socketserver
import threading
from collections.abc import Iterator
from typing import Final

from cli.jobs.health import Health
from cli.terminal.failure import Failure

REQUEST_S: Final = 10.0


@contextlib.contextmanager
def serving(health: Health, address: tuple[str, int]) -> Iterator[int]:
    """Serve the three routes during the block, and yield the port. Raises Failure if it can't listen."""

    class Handler(http.server.BaseHTTPRequestHandler):
        timeout = REQUEST_S

        def do_GET(self) -> None:
            status, text = _response(health, self.path.partition("?")[0])
            body = text.encode(errors="replace")
            self.send_response(status)
            self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(body)

        do_HEAD = do_GET  # noqa: N815 - the library's name

        def log_message(self, *_: object) -> None:
            """Log nothing, because a probe comes every few seconds."""

    class Server(socketserver.ThreadingTCPServer):
        address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        allow_reuse_address = True
        daemon_threads = True

        def handle_error(self, *_: object) -> None:
            """Ignore a client that has gone."""

    try:
        server = Server(address, Handler)
    except OSError as error:
        raise Failure(f"--http: can't listen on {address[0]}:{address[1]}: {error.strerror}") from None
    with server:
        threading.Thread(target=server.serve_forever, name="kraft-http", daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def _response(health: Health, path: str) -> tuple[int, str]:
    if path == "/metrics":
        return 200, health.metrics()
    if path == "/healthz":
        return _verdict(health.problems(), "healthy")
    if path == "/readyz":
        return _verdict(health.unready_reasons(), "ready")
    return 404, "This is kraft work. It serves /healthz, /readyz and /metrics.\n"


def _verdict(reasons: list[str], success: str) -> tuple[int, str]:
    return (503, "".join(f"{reason}\n" for reason in reasons)) if reasons else (200, f"{success}\n")
