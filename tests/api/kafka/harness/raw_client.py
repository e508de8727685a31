"""A Kafka connection for tests: requests as messages, or as any bytes at all."""

import asyncio
import socket
from typing import Any

from wire.connection import ClientConnection
from wire.messages import API, ApiKey
from wire.schema import Message

OPENED: list["RawClient"] = []
"""Closed at the end of each test, also of one that fails (conftest)."""


class RawClient:
    """One socket. Answers come in the order of the requests."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._loop = asyncio.get_running_loop()
        self._wire = ClientConnection("raw")
        self._answers: list[Message] = []

    @classmethod
    async def connect(cls, port: int, ssl: Any = None, *, window_bytes: int = 0) -> "RawClient":
        """With `window_bytes` the kernel takes little more than that ahead of its reader: large answers stay behind."""
        with_window = socket.socket()
        if window_bytes:
            with_window.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1448)  # the node's side keeps little too
            with_window.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, window_bytes)
        with_window.settimeout(0)
        await asyncio.get_running_loop().sock_connect(with_window, ("127.0.0.1", port))
        name = None if ssl is None else "127.0.0.1"
        OPENED.append(cls(*await asyncio.open_connection(sock=with_window, ssl=ssl, server_hostname=name)))
        return OPENED[-1]

    async def ask(self, key: ApiKey, request: Message, version: int | None = None, **how: Any) -> Any:
        self.send(key, request, version, **how)
        return await self.answer()

    def send(
        self, key: ApiKey, request: Message, version: int | None = None, *, instead: tuple[bytes, bytes] = (b"", b"")
    ) -> None:
        """`instead`: bytes of the request, and others as long that no message of ours can have."""
        _, buffers = self._wire.send(key, API[key].versions.stop - 1 if version is None else version, request)
        self.writer.write(b"".join(buffers).replace(*instead) if all(instead) else b"".join(buffers))

    async def answer(self, timeout_s: float = 30.0) -> Any:
        while not self._answers:
            data = await asyncio.wait_for(self.reader.read(1 << 20), timeout_s)
            if not data:
                raise ConnectionResetError("closed by the node")
            self._answers += [message for _, message in self._wire.receive(data)]
        return self._answers.pop(0)

    async def closed(self, timeout_s: float = 30.0) -> bytes:
        """What still came before the node closed the connection."""
        try:
            return await asyncio.wait_for(self.reader.read(), timeout_s)
        except ConnectionResetError:
            return b""

    def close(self) -> None:
        if not self._loop.is_closed():  # a test outside these folders may have left its client in `OPENED`
            self.writer.transport.abort()
