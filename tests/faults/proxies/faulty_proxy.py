"""An HTTP proxy on the loopback address that loses, repeats, delays and caches requests, as real proxies do.

It stands between clients and nodes, or at a node's advertised address. It shares no code with Kraft.
"""

import contextlib
import enum
import gzip
import http.client
import http.server
import itertools
import json
import random
import re
import socket
import threading
from collections import Counter, deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

LOOPBACK = "127.0.0.1"
ANSWER_S = 60.0
LATE_WAIT_S = 0.2
"""How long the next request waits for a late copy, which may be a long poll."""
OF_ONE_CONNECTION = {"connection", "content-length", "transfer-encoding"}


class Fault(enum.Enum):
    PAGE = "answers replaced by an error page"
    TRUNCATED = "answers cut in the middle"
    CLOSED = "connections closed before the answer"
    TWICE = "requests sent twice"
    RACE = "requests sent twice at once"
    REFUSED_COPY = "requests carried out, whose copy was refused"
    FULL_COPY = "requests carried out, whose copy met a full disk if it had records"
    LATE = "requests whose copy came late"
    HELD = "requests that came after their error page"
    CACHED = "answers offered to a cache"


BROKEN_LINK = (Fault.TRUNCATED, Fault.CLOSED)


class Request(NamedTuple):
    method: str
    path: str
    body: bytes
    headers: dict[str, str]

    def __str__(self) -> str:
        return f"{self.method} {self.path} {self.body[:2000].decode(errors='replace')}"


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


Plan = Callable[[Request], Fault | None]
"""Chooses the fault of each request. The proxy makes one call at a time."""


def page(status: int) -> Reply:
    return Reply(status, {"Content-Type": "text/html"}, b"<h1>The proxy has failed</h1>")


def _refusal(status: int, message: str) -> Reply:
    """Imitate the answer of a node that can't serve the second copy, and knows nothing of the first."""
    body = {"error_code": 50003, "message": message, "outcome": "not_written"}
    return Reply(status, {"Content-Type": "application/json"}, json.dumps(body).encode())


def once(fault: Fault, pattern: str) -> Plan:
    """Hit the first request whose method, path and body match the pattern."""
    left = [fault]
    return lambda request: left.pop() if left and re.search(pattern, str(request)) else None


def at_random(seed: object, faults: Sequence[Fault] = tuple(Fault), share: float = 1.0) -> Plan:
    """Hit this share of the requests of each route with all faults in turn, but never two requests in a row."""
    routes: dict[str, tuple[random.Random, deque[Fault | None]]] = {}

    def choose(request: Request) -> Fault | None:
        route = request.method + re.sub(r"/(instances|schedules)/[^/]+|\?.*", "", request.path)
        chance, coming = routes.setdefault(route, (random.Random(f"{seed} {route}"), deque()))
        if not coming:
            coming.extend(one for fault in chance.sample(faults, len(faults)) for one in (fault, None))
        return coming.popleft() if coming[0] is None or chance.random() < share else None

    return choose


class FaultyProxy(http.server.ThreadingHTTPServer):
    """Passes each request to the next of `ports`. It runs from its creation until the end of its `with` block."""

    request_queue_size = 128

    def __init__(self, ports: Sequence[int], plan: Plan | None = None) -> None:
        super().__init__((LOOPBACK, 0), _Connection)
        self.servers = f"{LOOPBACK}:{self.server_port}"
        self.plan = plan
        self.body_bytes_max: int | None = None
        self.before_answer: Callable[[], object] = lambda: None
        """Is called when a request that is hit has been carried out for the first time."""
        self.holds_late_copies = False
        """Whether late copies wait for `deliver_late`, instead of for a few other requests."""
        self.hits: Counter[str] = Counter()
        self.connections: set[socket.socket] = set()
        self._ports = ports
        self._cycle = itertools.cycle(ports)
        self._statuses = itertools.cycle((503, 502, 504, 520))
        self._delays = itertools.cycle((2, 4, 3, 6))
        self._lock = threading.Lock()
        self._requests_count = 0
        self._late: list[tuple[int, Request]] = []
        self._cache: dict[str, Reply] = {}
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
        for connection in [*self.connections]:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def deliver_late(self, until: float = float("inf"), wait_s: float = ANSWER_S) -> None:
        with self._lock:
            due = [request for number, request in self._late if number <= until]
            self._late = [late for late in self._late if late[0] > until]
        for request in due:
            self._forward_aside(request).join(wait_s)

    def answer(self, request: Request) -> tuple[Reply, Fault | None]:
        if self.body_bytes_max is not None and len(request.body) > self.body_bytes_max:
            self.hits["bodies refused"] += 1
            return page(413), None
        if not self.holds_late_copies:
            self.deliver_late(self._requests_count, LATE_WAIT_S)
        with self._lock:
            self._requests_count += 1
            fault = self.plan and self.plan(request)
            self.hits.update([fault.value] if fault else [])
        if str(request) in self._cache:
            return self._cache[str(request)], None
        return (self._forward(request) if fault is None else self._mishandle(request, fault)), fault

    def _mishandle(self, request: Request, fault: Fault) -> Reply:
        if fault is Fault.RACE:
            self._forward_aside(request)
        reply = page(504) if fault is Fault.HELD else self._forward(request)
        self.before_answer()
        match fault:
            case Fault.PAGE:
                return page(next(self._statuses))
            case Fault.TWICE:
                return self._forward(request)
            case Fault.REFUSED_COPY:
                return _refusal(503, "this node is starting")
            case Fault.FULL_COPY if "Producer-Seq" in request.headers or "/records:bundle" in request.path:
                return _refusal(507, "the disk is full")
            case Fault.LATE | Fault.HELD:
                with self._lock:
                    self._late.append((self._requests_count + next(self._delays), request))
            case Fault.CACHED if request.method == "GET" and reply.status in {200, 404}:
                if "Cache-Control" not in reply.headers:
                    self._cache[str(request)] = reply
        return reply

    def _forward_aside(self, request: Request) -> threading.Thread:
        thread = threading.Thread(target=self._forward, args=(request,), daemon=True)
        thread.start()
        return thread

    def _forward(self, request: Request) -> Reply:
        try:
            with contextlib.closing(http.client.HTTPConnection(LOOPBACK, next(self._cycle), timeout=ANSWER_S)) as node:
                node.request(request.method, request.path, request.body or None, request.headers)
                answer = node.getresponse()
                reply = Reply(answer.status, dict(answer.getheaders()), answer.read())
        except (OSError, http.client.HTTPException):
            return page(502)
        return self._hide_nodes(reply) if re.fullmatch(r"/v3/clusters(/[^/]+(/brokers)?)?", request.path) else reply

    def _hide_nodes(self, reply: Reply) -> Reply:
        """Name this proxy as the address of every node, so that no client goes around it."""
        if "Content-Encoding" in reply.headers:
            reply = reply._replace(body=gzip.decompress(reply.body))
            del reply.headers["Content-Encoding"]
        ports = b"|".join(b"%d" % port for port in self._ports)
        return reply._replace(body=re.sub(rb":(%s)\b" % ports, b":%d" % self.server_port, reply.body))


class _Connection(http.server.BaseHTTPRequestHandler):
    server: FaultyProxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        self.server.connections.add(self.connection)
        with contextlib.suppress(OSError):
            super().handle()
        self.server.connections.discard(self.connection)

    def _serve(self) -> None:
        body = self.rfile.read(size_bytes := int(self.headers.get("Content-Length", 0)))
        if len(body) < size_bytes:
            raise ConnectionResetError
        reply, fault = self.server.answer(Request(self.command, self.path, body, dict(self.headers)))
        self.close_connection |= fault in BROKEN_LINK
        if fault is Fault.CLOSED or (fault is Fault.TRUNCATED and not reply.body):
            return
        self.send_response_only(reply.status)
        for name, value in reply.headers.items():
            if name.lower() not in OF_ONE_CONNECTION:
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(reply.body)))
        self.end_headers()
        self.wfile.write(reply.body[: len(reply.body) // 2] if fault is Fault.TRUNCATED else reply.body)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _serve  # noqa: N815 - the names that the base class calls
