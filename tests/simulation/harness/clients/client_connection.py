"""A client's connection to one node, with many requests in flight."""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from wire.connection import ClientConnection
from wire.messages import ApiKey
from wire.schema import Buffer

CONNECT_TIMEOUT_S: Final = 1.0
ANSWER_TIMEOUT_S: Final = 3.0


class PipelinedConnection(asyncio.Protocol):
    """Created by `connect`; a request that is not answered in time ends it, as with any Kafka client."""

    def __init__(self) -> None:
        self._wire = ClientConnection("client")
        self._transport: asyncio.Transport | None = None
        self._awaited: dict[int, asyncio.Future[Any]] = {}

    @property
    def is_open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    def send(self, api_key: ApiKey, version: int, request: Any) -> "asyncio.Future[Any]":
        """Send a request; the future gets the answer or ConnectionResetError."""
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        if self._transport is None or self._transport.is_closing():
            answer.set_exception(ConnectionResetError("the connection is closed"))
            answer.add_done_callback(error_of)
            return answer
        correlation_id, buffers = self._wire.send(api_key, version, request)
        self._awaited[correlation_id] = answer
        answer.add_done_callback(error_of)
        self._write(self._transport, buffers)
        return answer

    def _write(self, transport: asyncio.Transport, buffers: list[Buffer]) -> None:
        transport.writelines(buffers)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        for correlation_id, answer in self._wire.receive(data):
            awaited = self._awaited.pop(correlation_id)
            if not awaited.done():
                awaited.set_result(answer)

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self._transport = None
        awaited, self._awaited = self._awaited, {}
        for answer in awaited.values():
            if not answer.done():
                answer.set_exception(ConnectionResetError("the connection was lost"))


def error_of(answer: "asyncio.Future[Any]") -> BaseException | None:
    """The future's error; marks it as retrieved, since not every answer is awaited."""
    return None if answer.cancelled() else answer.exception()


async def connect(
    port: int, factory: Callable[[], PipelinedConnection] = PipelinedConnection, *, window_bytes: int | None = None
) -> PipelinedConnection:
    """Connect to a node; raises OSError. `window_bytes`: what the kernels hold unread."""
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        transport, connection = await asyncio.get_running_loop().create_connection(factory, "127.0.0.1", port)
    if window_bytes is not None:
        transport.peer.window_bytes = window_bytes
    return connection
