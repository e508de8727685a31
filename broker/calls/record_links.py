"""Record links: one connection to each broker for the calls that carry records, to a leader or from it.

These connections are separate from those of `broker_calls.py`, so that a large answer delays no transaction. Each call
has its own deadline and can be cancelled, and neither closes the link.

The controller does not fence a broker only because another broker can't reach it. So while attempts to connect fail,
calls go through a third broker (L6).

Invariant (S15): a call is sent at most once. It fails with RefusedError only if it was not sent or was refused. In any
doubt it fails with OutcomeUnknownError.
"""

import asyncio
import itertools
from collections.abc import Callable
from typing import Any, Final

from msgspec import Raw

from broker.calls.connection import CallConnection
from broker.calls.incoming_records import IncomingRecordCalls
from broker.calls.link import Connect, Link
from broker.calls.messages import CANCEL, Answer, BrokerCall, Relay, Reply, Request, answer_in, raw
from broker.calls.record_connection import RecordConnection
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from metadata.image import Broker
from runtime.background.tasks import Tasks
from runtime.background.timer import Timer
from wire.errors import ErrorCode, RefusedError
from wire.frames import ReceiveBuffers

RECONNECT_S: Final = 0.5
"""The pause after a failed attempt to connect."""
DETOUR_AFTER_S: Final = 1.0
"""How long attempts to connect must have failed before calls take a detour.

A broker that has died is fenced sooner. A write that a third broker had sent to it would have an unknown outcome.
"""
SILENCE_S_MAX: Final = 1.0
"""After its deadline, a call keeps waiting while a reply is still arriving, unless no byte comes for this long."""


class NoLinkError(RefusedError):
    """The broker cannot be reached over a record link, so nothing was sent."""

    def __init__(self, broker_id: int, reason: str) -> None:
        super().__init__(ErrorCode.NETWORK_EXCEPTION, f"broker {broker_id} is not reachable: {reason}")


def check_within_reach(node: NodeContext, broker_id: int) -> None:
    """Raise NoLinkError if a call would hang: the controller is unreachable and the broker has no peer link (L6)."""
    if node.is_controller_unreachable and broker_id not in node.quorum.connected_ids:
        raise NoLinkError(broker_id, f"node {node.broker_id} does not reach the controller either: ask another node")


class RecordLinks:
    """This broker's record links to other brokers. A link is opened for its first call. Use it on the node's loop."""

    def __init__(self, node: NodeContext, buffers: ReceiveBuffers, connect: Connect) -> None:
        self.incoming = IncomingRecordCalls(buffers, node.tasks, node.work_queue)
        self._connecting = node.tasks.child()
        self.incoming.serve(Relay, self._relay, is_for_client=True)  # it only passes a call on
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._broker_id = node.broker_id
        self._buffers = buffers
        self._connect = connect
        self._links: dict[int, _Link] = {}
        self.broken_ids: set[int] = set()
        """The brokers whose link has broken. `PortProbes` takes them out, and finds the cause (L7)."""

    async def call(self, broker: Broker, call: BrokerCall[Answer], *, timeout_s: float) -> Answer:
        """Send a call to a broker, which may be this broker, and return its answer or raise its error.

        Raise NoLinkError if the broker can't be reached on any way, or if its release has no record links.
        """
        if broker.broker_id == self._broker_id:
            answer: Answer = await self.incoming.handle(call)
            return answer
        check_within_reach(self._node, broker.broker_id)
        deadline_s = self._loop.time() + timeout_s
        try:
            reply = await self._link_to(broker).ask(type(call).__name__, call, timeout_s)
        except NoLinkError:
            left_s = deadline_s - self._loop.time()
            if left_s <= 0 or (detoured := await self._ask_through_third(broker, call, left_s)) is None:
                raise
            reply = detoured
        return answer_in(reply, call)

    def is_connecting(self, broker_id: int) -> bool:
        """Whether calls to the broker wait for an attempt to connect."""
        return (link := self._links.get(broker_id)) is not None and link.is_connecting

    async def _ask_through_third(self, broker: Broker, call: BrokerCall[Any], timeout_s: float) -> Reply | None:
        """Have a third broker pass the call on, and return the reply, or None if the call was certainly not sent."""
        if (third := self._detour_to(broker)) is None:
            return None
        try:
            relay = Relay(broker.broker_id, Request(self._broker_id, -1, 0, type(call).__name__, raw(call)), timeout_s)
            return answer_in(await self._link_to(third).ask(Relay.__name__, relay, timeout_s), relay)
        except (RefusedError, UnicodeEncodeError):  # a refusal of the call itself is inside the reply
            return None

    def _detour_to(self, broker: Broker) -> Broker | None:
        """Choose a third broker through which `broker` may be reached, or return None."""
        image = self._node.image
        if not broker.in_service:
            return None
        if self._link_to(broker).failing_s < DETOUR_AFTER_S:
            return None
        linked_ids = sorted(self._node.quorum.connected_ids - {broker.broker_id})
        thirds = [other for other in map(image.brokers.get, linked_ids) if other is not None and other.in_service]
        # If the links to all of them have failed, asking the first again makes it reconnect.
        return min(thirds, key=lambda third: self._link_to(third).failing_s > 0, default=None)

    async def _relay(self, relay: Relay) -> Reply:
        """Pass another broker's call on, never through a further broker, and return the reply as it is."""
        if (broker := self._node.image.brokers.get(relay.broker_id)) is None:
            raise NoLinkError(relay.broker_id, "it is not registered")
        return await self._link_to(broker).ask(relay.request.name, relay.request.call, relay.timeout_s)

    def _link_to(self, broker: Broker) -> "_Link":
        link = self._links.get(broker.broker_id)
        return self._new_link(broker) if link is None or link.broker_epoch != broker.epoch else link

    def _new_link(self, broker: Broker) -> "_Link":
        """Open a link to the broker's current process, and close any link to its earlier process.

        A broker that has started again needs a new link, because the old connection may never be reset.
        """
        if (earlier := self._links.get(broker.broker_id)) is not None:
            earlier.close("it has started again")
        link = self._links[broker.broker_id] = _Link(
            self._broker_id, broker, self._connect, self._buffers, self._connecting, on_break=self.broken_ids.add
        )
        return link

    async def close(self) -> None:
        await self.incoming.close()
        for link in self._links.values():
            link.close("this node stops")
        await self._connecting.close()


class _Link(Link[RecordConnection[Reply]]):
    """The link to one process of a broker, over one connection at a time."""

    def __init__(
        self,
        own_id: int,
        broker: Broker,
        connect: Connect,
        buffers: ReceiveBuffers,
        tasks: Tasks,
        *,
        on_break: Callable[[int], None],
    ) -> None:
        super().__init__(broker.broker_id, RecordConnection, connect, buffers, tasks)
        self.broker_epoch = broker.epoch
        self._on_break = on_break
        self._own_id = own_id
        self._numbers = itertools.count()
        self._deadlines: dict[int, Timer] = {}
        self._failure = ""
        """The reason why the last attempt to connect failed, or an empty string if it did not fail."""
        self._reconnect_at_s = 0.0
        self._connecting_since_s = self._loop.time()

    def _on_connection(self, _: RecordConnection[Reply]) -> None:
        self._failure = ""

    def _on_no_connection(self, reason: str) -> None:
        self._failure = reason
        self._reconnect_at_s = self._loop.time() + RECONNECT_S

    @property
    def is_connecting(self) -> bool:
        """Whether calls wait for an attempt to connect. They do not wait for the attempts after a failure."""
        return not self._connecting.done() and not self._failure

    @property
    def failing_s(self) -> float:
        """For how long all attempts to connect have failed; 0 if the last attempt has not."""
        return self._loop.time() - self._connecting_since_s if self._failure else 0.0

    async def ask(self, name: str, call: BrokerCall[Any] | Raw, timeout_s: float) -> Reply:
        deadline_s = self._loop.time() + timeout_s
        connection = self._connection
        if connection is None or not connection.is_writable.is_set():
            connection = await self._writable_connection(deadline_s)
        number = next(self._numbers)
        future: asyncio.Future[Reply | str] = self._loop.create_future()
        self._waiting[number] = future
        timer = self._deadlines[number] = Timer(self._loop)
        timer.set_at(deadline_s, self._on_deadline, number, timeout_s, -1)
        try:
            connection.queue((self._own_id, -1, number, name, call))
            outcome = await future
        except UnicodeEncodeError:
            raise NoLinkError(self._broker_id, "a name in the call is not valid Unicode") from None
        finally:
            self._deadlines.pop(number).cancel()
            # The call has timed out or was cancelled without a reply, so the other broker can stop working on it.
            if self._waiting.pop(number, None) is not None:
                connection.queue((self._own_id, -1, number, CANCEL, None))
        if isinstance(outcome, str):
            raise OutcomeUnknownError(
                ErrorCode.NETWORK_EXCEPTION, f"broker {self._broker_id} did not respond: {outcome}"
            )
        return outcome

    async def _writable_connection(self, deadline_s: float) -> RecordConnection[Reply]:
        """Return the connection once it is open and the broker has read the earlier calls.

        This is the link's back pressure. Raise RefusedError at the deadline, because the call was not sent.
        """
        try:
            async with asyncio.timeout_at(deadline_s):
                while (connection := self._connection) is None or not connection.is_writable.is_set():
                    await (self._connected() if connection is None else connection.is_writable.wait())
        except TimeoutError:
            reason = f"broker {self._broker_id} took no further request in time: try again"
            raise RefusedError(ErrorCode.NETWORK_EXCEPTION, reason) from None
        return connection

    async def _connected(self) -> None:
        """Connect if that is due, and raise NoLinkError unless there is a connection afterwards.

        After a failed attempt, callers do not wait any more. The next attempts run in the background.
        """
        is_due = not self._failure or self._loop.time() >= self._reconnect_at_s
        if is_due and self._connecting.done() and not self.is_closed:
            if not self._failure:
                self._connecting_since_s = self._loop.time()
            self._connecting = self._start_connecting()
        if not self._failure:
            await asyncio.wait((self._connecting,))
        if self._connection is None:
            raise NoLinkError(self._broker_id, self._failure or "the connection was lost")

    def _on_deadline(self, number: int, timeout_s: float, received_bytes: int) -> None:
        """End a call's wait at its deadline, unless a large reply is still arriving.

        That reply may be this call's reply, or this call's reply may be queued behind it.
        """
        connection = self._connection
        future = self._waiting.get(number)
        if connection is None or future is None or future.done():
            return
        if connection.is_within_message and connection.received_bytes > received_bytes:
            self._deadlines[number].set_after(
                SILENCE_S_MAX, self._on_deadline, number, timeout_s, connection.received_bytes
            )
        else:
            future.set_result(f"{timeout_s:.1f} s have passed")

    def _on_lost(self, _: CallConnection[Reply]) -> None:
        if not self.is_closed:
            self._on_break(self._broker_id)
        self._end_calls("the connection was lost")
