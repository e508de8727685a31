"""A proxy that refuses requests as an overloaded node does."""

import contextlib
import json
import re
import socket
import time

from tests.python.harness.both_clients import LossyProxy
from tests.python.harness.watching_proxy import messages, route_of

MESSAGE = "this node is overloaded, and the request has changed nothing: retry after the time in Retry-After"
BODY = json.dumps({"error_code": 42901, "message": MESSAGE, "cause": "overloaded"}).encode()
REFUSAL = (
    b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: 1\r\nContent-Type: application/json\r\n"
    b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
)
NEVER_REFUSED = re.compile(r"/(healthz|readyz)$|:acknowledge$|^POST .*/instances/[^/]+/(offsets|release)$")


class RefusingProxy(LossyProxy):
    """Refuses every second request to each route, beginning with the first, or whatever `refuses` chooses."""

    def __init__(self, port):
        self.pauses_s = []
        """The route and the time from each refusal to the next request to that route."""
        self._refused_s = {}
        self.refuses = lambda route, was_refused: not was_refused and not NEVER_REFUSED.search(route)
        super().__init__(port)

    def _copy_requests(self, client, node, _is_doomed):
        with contextlib.suppress(OSError), client.makefile("rb") as incoming:
            for connection in (client, node):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for head, body in messages(incoming):
                route = route_of(head)
                self.requests.append(route)
                if (refused_s := self._refused_s.pop(route, None)) is not None:
                    self.pauses_s.append((route, time.monotonic() - refused_s))
                if self.refuses(route, refused_s is not None):
                    self._refused_s[route] = time.monotonic()
                    client.sendall(REFUSAL)
                else:
                    node.sendall(head + b"\r\n" + body)
            node.shutdown(socket.SHUT_WR)
