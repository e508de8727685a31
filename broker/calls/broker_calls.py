"""Calls a function on any broker, including this one, over one connection to each broker.

A call ends with its answer, with RefusedError if it had no effect, or with OutcomeUnknownError (S15). Calls to a broker
end at once when the controller fences that broker, so that callers turn to its successor without waiting for a timeout.

The controller does not fence a broker only because another broker can't reach it. So after a failed attempt to connect,
calls go through a third broker until an attempt succeeds (T3).
"""

import asyncio
import itertools
from functools import partial
from typing import Any, Final

from broker.calls.connection import CallConnection
from broker.calls.handlers import CallHandlers
from broker.calls.link import Connect, Link
from broker.calls.messages import (
    CALLS_MECHANISM,
    RECORDS_MECHANISM,
    Answer,
    BrokerCall,
    Relay,
    Reply,
    Request,
    answer_in,
    failure_of,
    raw,
)
from broker.calls.record_links import RecordLinks, check_within_reach
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.replication.fetchers import replication_endpoint
from broker.replication.leader_connection import open_connection
from metadata.delta import Delta
from metadata.image import Image
from runtime.background.tasks import Tasks
from wire.errors import ErrorCode, RefusedError
from wire.frames import ReceiveBuffers

TIMEOUT_S: Final = 8.0
"""The default timeout of a call. It exceeds the five seconds for which a handler waits for replicas."""
RELAY_S: Final = 1.0
"""The time that is added to the timeout of a relayed call.

The third broker then times out first, so a silent callee does not end the caller's connection to the third broker.
"""


class IncomingCalls(CallHandlers):
    """Answers the calls of other brokers. Each call has its own task, so a call that waits delays no other call.

    Invariant: the calls of a broker begin in the order in which it sent them, or never. A call that arrives late over
    an earlier connection is refused, because a marker that was sent twice must not end the producer's next transaction
    (T1).
    """

    def __init__(self, buffers: ReceiveBuffers, tasks: Tasks) -> None:
        super().__init__(tasks.on_client_bug)
        self._buffers = buffers
        self._latest: dict[int, tuple[int, int]] = {}
        """For each calling broker, the broker epoch and the number of its latest call."""
        self._connections: dict[CallConnection[Request], None] = {}
        self._tasks = tasks.child()

    def accept(self, transport: asyncio.Transport) -> None:
        """Take over the connection of a broker that has logged in."""
        connection = CallConnection(
            transport, Request, self._buffers, on_message=self._on_request, on_lost=self._connections.pop
        )
        self._connections[connection] = None

    def _on_request(self, connection: CallConnection[Request], request: Request) -> None:
        self._tasks.start(self._answer(connection, request), request.name)

    def _is_overtaken(self, request: Request) -> bool:
        return (request.broker_epoch, request.number) < self._latest.get(request.broker_id, (-1, -1))

    async def _answer(self, connection: CallConnection[Request], request: Request) -> None:
        connection.send(await self.reply_to(request))

    async def reply_to(self, request: Request) -> Reply:
        """Carry out a request that came directly or through a third broker, and return its reply or failure."""
        try:
            self._admit(request)
            answer = await self.handle_request(request)
        except (RefusedError, OutcomeUnknownError) as error:
            return Reply(request.number, raw(None), failure_of(error))
        try:
            return Reply(request.number, raw(answer))
        except Exception as bug:  # noqa: BLE001 - the answer may hold a client's data, and encoding changes no state
            return Reply(request.number, raw(None), failure_of(self._report_bug(bug, request.name)))

    def _admit(self, request: Request) -> None:
        if self._is_overtaken(request):
            reason = f"a later call of broker {request.broker_id} has overtaken this one: try again"
            raise RefusedError(ErrorCode.NETWORK_EXCEPTION, reason)
        self._latest[request.broker_id] = request.broker_epoch, request.number

    async def close(self) -> None:
        for connection in list(self._connections):
            connection.close()
        await self._tasks.close()


class BrokerCalls:
    """Sends this broker's calls to other brokers, and answers their calls through `incoming`.

    Calls that carry records use `records` instead. Use this class on the node's loop.
    """

    def __init__(self, node: NodeContext) -> None:
        self._broker_id = node.broker_id
        self._node = node
        self._connecting = node.tasks.child()
        self._buffers = ReceiveBuffers(0)
        self._numbers = itertools.count()
        self._links: dict[int, _Link] = {}
        self._unreachable: set[int] = set()
        self.incoming = IncomingCalls(self._buffers, node.tasks)
        # A bug stops the node, because the relayed call runs in this one, and may be any call.
        self.incoming.serve(Relay, self._relay)
        self.records = RecordLinks(node, self._buffers, partial(self._log_in, mechanism=RECORDS_MECHANISM))

    async def call(self, broker_id: int, call: BrokerCall[Answer], *, timeout_s: float = TIMEOUT_S) -> Answer:
        """Send a call to a broker and return its answer, or raise its error.

        The error is NETWORK_EXCEPTION if the broker can't be reached or does not answer. The handler must answer well
        within `timeout_s`, because after that time the whole connection counts as broken.
        """
        if broker_id == self._broker_id:
            answer: Answer = await self.incoming.handle(call)
            return answer
        if (third_id := self._detour_to(broker_id)) is None:
            return await self._call_directly(broker_id, call, timeout_s)
        relay = Relay(broker_id, self._request(call), timeout_s)
        self._link_to(broker_id)  # tries to connect meanwhile
        return answer_in(await self._call_directly(third_id, relay, timeout_s + RELAY_S), call)

    async def _call_directly(self, broker_id: int, call: BrokerCall[Answer], timeout_s: float) -> Answer:
        check_within_reach(self._node, broker_id)
        request = self._request(call)
        return answer_in(await self._link_to(broker_id).ask(request, timeout_s), call)

    async def _relay(self, relay: Relay) -> Reply:
        """Answer a relayed request if it is meant for this broker, and otherwise pass it on to its broker."""
        if relay.broker_id == self._broker_id:
            return await self.incoming.reply_to(relay.request)
        return await self._call_directly(relay.broker_id, relay, relay.timeout_s)

    def _detour_to(self, broker_id: int) -> int | None:
        """Return a third broker through which to call `broker_id`, or None if the call should go directly.

        A detour is used only for a broker that is in service but that this broker could not connect to.
        """
        if broker_id not in self._unreachable:
            return None
        serving = {broker.broker_id for broker in self._node.image.brokers.values() if broker.in_service}
        return min(serving - self._unreachable - {self._broker_id}, default=None) if broker_id in serving else None

    def _request(self, call: BrokerCall[Any]) -> Request:
        if (epoch := self._node.broker_epoch) is None:
            raise RefusedError(ErrorCode.NETWORK_EXCEPTION, f"broker {self._broker_id} is starting: try again soon")
        return Request(self._broker_id, epoch, next(self._numbers), type(call).__name__, raw(call))

    def _link_to(self, broker_id: int) -> "_Link":
        link = self._links.get(broker_id)
        if link is None or link.is_closed:
            link = self._links[broker_id] = _Link(broker_id, self._connect, self._buffers, self._connecting)
        return link

    async def _connect(self, broker_id: int) -> asyncio.Transport:
        try:
            transport = await self._log_in(broker_id, mechanism=CALLS_MECHANISM)
        except OSError:
            self._unreachable.add(broker_id)
            raise
        self._unreachable.discard(broker_id)
        return transport

    async def _log_in(self, broker_id: int, *, mechanism: str) -> asyncio.Transport:
        image = self._node.image
        broker = image.brokers.get(broker_id)
        if broker is None or (endpoint := replication_endpoint(broker)) is None:
            raise ConnectionRefusedError("it has no listener for other brokers (inter.broker.listener.name)")
        connection = await open_connection(
            endpoint,
            client_id=f"broker-{self._broker_id}",
            leader_id=broker_id,
            tls=self._node.replication_tls,
            buffers=self._buffers,
        )
        try:
            await connection.log_in(self._broker_id, image.access.secret)
            return await connection.switch_to(mechanism)
        except BaseException:
            connection.close()
            raise

    def on_image_change(self, image: Image, delta: Delta) -> None:
        self._unreachable -= delta.changed_brokers
        for broker_id in sorted(delta.changed_brokers & self._links.keys()):
            broker = image.brokers.get(broker_id)
            if broker is None or broker.fenced:
                self._links.pop(broker_id).close("it is offline")

    async def close(self) -> None:
        await self.records.close()
        await self.incoming.close()
        for link in self._links.values():
            link.close("this node stops")
        await self._connecting.close()


class _Link(Link[CallConnection[Reply]]):
    """One connection to a broker. Calls can be made before it has opened, and any failure or timeout closes it."""

    def __init__(self, broker_id: int, connect: Connect, buffers: ReceiveBuffers, tasks: Tasks) -> None:
        self._has_connected = False
        self._unsent: dict[int, Request] = {}
        """The calls that wait for the connection, by their numbers and in their order (T1)."""
        super().__init__(broker_id, CallConnection, connect, buffers, tasks)

    def _on_connection(self, connection: CallConnection[Reply]) -> None:
        self._has_connected = True
        for request in self._unsent.values():
            connection.send(request)

    def _on_no_connection(self, reason: str) -> None:
        self.close(reason)

    def _on_lost(self, _: CallConnection[Reply]) -> None:
        self.close("the connection was lost")

    async def ask(self, request: Request, timeout_s: float) -> Reply:
        future: asyncio.Future[Reply | str] = self._loop.create_future()
        self._waiting[request.number] = future
        timer = self._loop.call_later(timeout_s, self.close, f"no response within {timeout_s:g} s")
        try:
            if self._connection is None:
                self._unsent[request.number] = request
            else:
                self._connection.send(request)
            outcome = await future
        finally:
            timer.cancel()
            self._waiting.pop(request.number, None)
            self._unsent.pop(request.number, None)
        if isinstance(outcome, str):
            # If the connection never opened, no request was sent, so the call certainly had no effect (S15).
            kind = OutcomeUnknownError if self._has_connected else RefusedError
            raise kind(ErrorCode.NETWORK_EXCEPTION, f"broker {self._broker_id} is not reachable: {outcome}")
        return outcome
