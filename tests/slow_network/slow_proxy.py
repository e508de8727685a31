"""A TCP proxy that plays a slow link without root."""

import contextlib
import math
import socket
import threading
from typing import Final, Self

PIECE_BYTES: Final = 8_192


class SlowProxy:
    """Passes bytes on to a port of this machine, at a limited rate for each connection and direction.

    Its receive buffer is small, so an upload waits in the sender's kernel, as it does in front of a real link.
    """

    def __init__(self, port: int) -> None:
        self.bytes_per_s = math.inf
        self.passed_bytes = 0
        self.stalls_at_bytes = math.inf
        """The connection that brings `passed_bytes` to this number passes nothing more."""
        self.connections_count = 0
        self.uploading: set[socket.socket] = set()
        """The clients' connections whose end the proxy has not reached."""
        self._port = port
        self._forgotten_count = 0
        self._is_closed = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * PIECE_BYTES)
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1_400)
        self._sockets = [self._listener]
        self.port: int = self._listener.getsockname()[1]
        self.servers = f"127.0.0.1:{self.port}"

    def __enter__(self) -> Self:
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_closed.set()
        for opened in self._sockets:
            with contextlib.suppress(OSError):
                opened.shutdown(socket.SHUT_RDWR)
            self._acceptor.join()
            opened.close()

    def forget_connections(self) -> None:
        """Pass nothing more on the present connections, but keep them open, like a firewall that has forgotten them."""
        self._forgotten_count = self.connections_count

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self._sockets.append(client := self._listener.accept()[0])
                self._sockets.append(server := socket.create_connection(("127.0.0.1", self._port)))
                self.connections_count += 1
                self.uploading.add(client)
                for ends in ((client, server), (server, client)):
                    threading.Thread(target=self._copy, args=(*ends, self.connections_count), daemon=True).start()

    def _copy(self, source: socket.socket, sink: socket.socket, number: int) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(PIECE_BYTES):
                if number <= self._forgotten_count or self._is_closed.wait(len(piece) / self.bytes_per_s):
                    return
                self.passed_bytes += len(piece)
                if self.passed_bytes >= self.stalls_at_bytes:
                    self.stalls_at_bytes = math.inf
                    return
                sink.sendall(piece)
            sink.shutdown(socket.SHUT_WR)
        self.uploading.discard(source)
