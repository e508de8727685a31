"""One end of a connection that carries calls in one direction and replies in the other, in any order."""

import asyncio
from collections.abc import Callable
from typing import Generic, TypeVar

import msgspec

from broker.calls.messages import FRAME_BYTES_MAX, Reply, Request, frame
from broker.event_log import logger
from runtime.sockets.dead_peers import watch_for_dead_peer
from wire.frames import KEPT_BYTES_MIN, FrameLengthError, Frames, ReceiveBuffers

Received = TypeVar("Received", bound=Request | Reply)


class CallConnection(asyncio.BufferedProtocol, Generic[Received]):
    """Sends and receives the messages of calls, on a connection whose two brokers have already logged in."""

    def __init__(
        self,
        transport: asyncio.Transport,
        receives: type[Received],
        buffers: ReceiveBuffers,
        *,
        on_message: Callable[["CallConnection[Received]", Received], None],
        on_lost: Callable[["CallConnection[Received]"], object],
    ) -> None:
        self._transport = transport
        self._decoder: msgspec.msgpack.Decoder[Received] = msgspec.msgpack.Decoder(receives)
        self._frames = Frames(FRAME_BYTES_MAX, buffers)
        self._on_message: Callable[[CallConnection[Received], Received], None] = on_message
        self._on_lost: Callable[[CallConnection[Received]], object] = on_lost
        transport.set_protocol(self)
        if (sock := transport.get_extra_info("socket")) is not None:
            watch_for_dead_peer(sock)

    def send(self, message: Request | Reply) -> None:
        if not self._transport.is_closing():
            self._transport.write(frame(message))

    def close(self) -> None:
        self._transport.abort()

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's
        return self._frames.space()

    def buffer_updated(self, nbytes: int) -> None:
        try:
            frames = self._frames.received(nbytes)
            # A decoded message refers to the bytes of its frame. So a small frame is copied, because it would otherwise
            # keep everything that arrived with it in memory.
            messages = [
                self._decoder.decode(payload if len(payload) >= KEPT_BYTES_MIN else bytes(payload))
                for payload in frames
            ]
        except (FrameLengthError, msgspec.DecodeError, UnicodeError, RecursionError) as error:
            logger().warning("message of another broker invalid", reason=str(error))
            self.close()
            return
        for message in messages:
            self._on_message(self, message)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's
        self._frames.close()
        self._on_lost(self)
