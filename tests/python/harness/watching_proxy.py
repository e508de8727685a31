"""A proxy that shows a test the JSON of each request and response, and lets the test delay or change them."""

import contextlib
import json
import re
import socket
from dataclasses import dataclass

from tests.python.harness.both_clients import LossyProxy

CONTENT_LENGTH = re.compile(rb"(?im)^content-length: (\d+)")


def messages(incoming):
    """Yield the head, without its empty line, and the body of each HTTP message in this file."""
    while head := b"".join(iter(lambda: incoming.readline() or b"\r\n", b"\r\n")):
        length = CONTENT_LENGTH.search(head)
        yield head, incoming.read(int(length[1]) if length else 0)


def route_of(head):
    return re.match(r"\S+ [^ ?]+", head.decode())[0]


@dataclass
class Exchange:
    route: str
    request: dict
    response: dict | None = None
    is_lost: bool = False
    """Set this to close the connection instead of passing the response on."""


class WatchingProxy(LossyProxy):
    """Calls `on_request` and `on_response` before it passes a message on. They hold up only their own connection."""

    def __init__(self, port):
        self.exchanges = []
        self.on_request = self.on_response = lambda _exchange: None
        self._latest = {}
        super().__init__(port)

    def _copy_requests(self, client, node, _is_doomed):
        with contextlib.suppress(OSError), client.makefile("rb") as incoming:
            for head, body in messages(incoming):
                exchange = self._latest[client] = Exchange(route_of(head), json.loads(body or b"{}"))
                self.exchanges.append(exchange)
                self.on_request(exchange)
                node.sendall(head + b"\r\n" + body)
            node.shutdown(socket.SHUT_WR)

    def _copy_answers(self, client, node, _is_doomed):
        with contextlib.suppress(OSError), node.makefile("rb") as incoming:
            for head, body in messages(incoming):
                exchange = self._latest[client]
                exchange.response = json.loads(body)
                self.on_response(exchange)
                if exchange.is_lost:
                    break
                changed = json.dumps(exchange.response).encode()
                client.sendall(CONTENT_LENGTH.sub(b"Content-Length: %d" % len(changed), head) + b"\r\n" + changed)
            client.shutdown(socket.SHUT_RDWR)
