"""Answers the calls of other brokers, each in a task of its own, so that one that waits delays no other.

Invariant: the calls of a broker begin in the order in which it sent them, or never. A call that arrives late over an
earlier connection is refused: a marker that was sent twice must not end the producer's next transaction (T1).
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from broker.calls.connection import CallConnection
from broker.calls.messages import BrokerCall, Failure, Reply, Request, raw
from broker.errors import OutcomeUnknownError
from wire.errors import ErrorCode, RefusedError
from wire.frames import ReceiveBuffers

Handler = Callable[[Any], Awaitable[Any]]


class IncomingCalls:
    def __init__(self, buffers: ReceiveBuffers, on_bug: Callable[[BaseException], None]) -> None:
        self._buffers = buffers
        self._on_bug = on_bug
        self._handlers: dict[str, tuple[type[BrokerCall[Any]], Handler]] = {}
        self._latest: dict[int, tuple[int, int]] = {}
        """By broker: the broker epoch and number of its last call."""
        self._connections: dict[CallConnection[Request], None] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}

    def serve(self, call_type: type[BrokerCall[Any]], handler: Handler) -> None:
        """Answer such calls with `handler`, which may raise RefusedError and OutcomeUnknownError."""
        self._handlers[call_type.__name__] = call_type, handler

    def handle(self, call: BrokerCall[Any]) -> Awaitable[Any]:
        return self._handlers[type(call).__name__][1](call)

    def accept(self, transport: asyncio.Transport) -> None:
        """Take over the connection of a broker that has logged in."""
        connection = CallConnection(
            transport, Request, self._buffers, on_message=self._on_request, on_lost=self._connections.pop
        )
        self._connections[connection] = None

    def _on_request(self, connection: CallConnection[Request], request: Request) -> None:
        task = asyncio.get_running_loop().create_task(self._answer(connection, request), name=request.name)
        self._tasks[task] = None
        task.add_done_callback(self._on_answered)

    def _is_overtaken(self, request: Request) -> bool:
        return (request.broker_epoch, request.number) < self._latest.get(request.broker_id, (-1, -1))

    async def _answer(self, connection: CallConnection[Request], request: Request) -> None:
        connection.send(await self.reply_to(request))

    async def reply_to(self, request: Request) -> Reply:
        """Carry out a request, whichever way it came."""
        try:
            self._admit(request)
            answer = await self.handle(self._decode(request))
        except (RefusedError, OutcomeUnknownError) as error:
            failure = Failure(error.code, error.message, isinstance(error, OutcomeUnknownError))
            return Reply(request.number, raw(None), failure)
        return Reply(request.number, raw(answer))

    def _admit(self, request: Request) -> None:
        if self._is_overtaken(request):
            reason = f"a later call of broker {request.broker_id} has overtaken this one: try again"
            raise RefusedError(ErrorCode.NETWORK_EXCEPTION, reason)
        self._latest[request.broker_id] = request.broker_epoch, request.number

    def _decode(self, request: Request) -> Any:
        try:
            return msgspec.msgpack.decode(request.call, type=self._handlers[request.name][0])
        except (KeyError, msgspec.DecodeError, UnicodeError) as error:
            raise RefusedError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"a broker cannot read the call {request.name} ({error}): install the same release on all nodes",
            ) from None

    def _on_answered(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_bug(error)

    async def close(self) -> None:
        for connection in list(self._connections):
            connection.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
