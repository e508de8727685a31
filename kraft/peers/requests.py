"""Requests and answers over the peer links, in both directions.

A payload has a limited size, and a node has at most `MAX_OPEN_REQUESTS` open requests to each peer. It handles at most
`MAX_ACCEPTED_REQUESTS` of one peer at once. Further requests are answered NOT_STARTED, and are safe to retry.

Invariants: each request ends exactly once: with its answer, with PeerUnavailable (the peer did not start it), with
OutcomeUnknown (the link was lost, or the handler raised), or by `cancel`. An answer is accepted only on the request's
link.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from kraft.errors import OutcomeUnknown, PeerUnavailable
from kraft.peers.connection import PeerConnection
from kraft.peers.frames import MAX_FRAME_BYTES, Answer, Channel, FrameKind, ReplyKind, Request, encode_frame
from wire.errors import ErrorCode, RefusedError

MAX_PAYLOAD_BYTES: Final = MAX_FRAME_BYTES - 1024
MAX_OPEN_REQUESTS: Final = 1024
MAX_ACCEPTED_REQUESTS: Final = 256

SentRequest = tuple[PeerConnection, int]
OnAnswer = Callable[[bytes | Exception], None]
Reply = Callable[[ReplyKind, bytes], None]
Handler = Callable[[int, bytes, Reply], None]

_log = structlog.get_logger("kraft.peer")


class PeerRequests:
    """Sends requests to peers and matches their answers, and passes the peers' requests to this node's handlers.

    Use it on the quorum's loop only. `connection_of` returns the established link to a node, or None.
    """

    def __init__(self, connection_of: Callable[[int], PeerConnection | None]) -> None:
        self._connection_of = connection_of
        self._next_correlation_id = 1
        self._open_requests: dict[PeerConnection, dict[int, OnAnswer]] = {}
        self._accepted_counts: dict[PeerConnection, int] = {}
        self._handlers: dict[int, Handler] = {}

    def set_handler(self, channel: Channel, handler: Handler) -> None:
        """Set the channel's handler, which gets (node id, payload, reply) and must call `reply` once."""
        self._handlers[channel] = handler

    def ask(self, node_id: int, channel: Channel, payload: bytes, on_answer: OnAnswer) -> SentRequest:
        """Send a request; raises PeerUnavailable, or RefusedError if it is too long.

        Calls `on_answer` once, with the answer's payload, PeerUnavailable or OutcomeUnknown.
        """
        if len(payload) > MAX_PAYLOAD_BYTES:
            limit = f"a peer request has at most {MAX_PAYLOAD_BYTES} bytes, this one has {len(payload)}"
            raise RefusedError(ErrorCode.MESSAGE_TOO_LARGE, limit)
        connection = self._connection_of(node_id)
        if connection is None:
            raise PeerUnavailable(f"no connection to node {node_id}")
        open_requests = self._open_requests.setdefault(connection, {})
        if len(open_requests) >= MAX_OPEN_REQUESTS or connection.is_slow:
            raise PeerUnavailable(f"node {node_id} is too slow: {len(open_requests)} requests await its response")
        correlation_id = self._next_correlation_id
        self._next_correlation_id += 1
        open_requests[correlation_id] = on_answer
        connection.send(encode_frame(FrameKind.REQUEST, Request(correlation_id, channel, payload)))
        return connection, correlation_id

    def cancel(self, sent: SentRequest) -> None:
        """Forget a request, so that its answer is ignored. The peer is not informed, and may still carry it out."""
        connection, correlation_id = sent
        self._open_requests.get(connection, {}).pop(correlation_id, None)

    async def call(self, node_id: int, channel: Channel, payload: bytes, *, timeout_s: float) -> bytes:
        """Send a request and return its answer; raises OutcomeUnknown after `timeout_s`."""
        answered: asyncio.Future[bytes | Exception] = asyncio.get_running_loop().create_future()

        def on_answer(answer: bytes | Exception) -> None:
            if not answered.done():
                answered.set_result(answer)

        sent = self.ask(node_id, channel, payload, on_answer)
        try:
            async with asyncio.timeout(timeout_s):
                answer = await answered
        except TimeoutError:
            raise OutcomeUnknown(f"node {node_id} did not respond within {timeout_s} s") from None
        finally:
            self.cancel(sent)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def on_answer(self, connection: PeerConnection, answer: Answer) -> None:
        """Pass a peer's answer to the callback of its request, unless the request was cancelled."""
        on_answer = self._open_requests.get(connection, {}).pop(answer.correlation_id, None)
        if on_answer is not None:
            on_answer(_result_of(connection.node_id, answer))

    def on_request(self, connection: PeerConnection, request: Request) -> None:
        """Pass a request to its channel's handler, or answer NOT_STARTED."""
        handler = self._handlers.get(request.channel)
        answering = self._accepted_counts.get(connection, 0)
        if handler is None or answering >= MAX_ACCEPTED_REQUESTS:
            reason = b"not ready for such requests yet" if handler is None else b"too many requests at once"
            _send_answer(connection, Answer(request.correlation_id, ReplyKind.NOT_STARTED, reason))
            return
        self._accepted_counts[connection] = answering + 1
        handler(connection.node_id, request.payload, self._reply_to(connection, request.correlation_id))

    def on_lost(self, connection: PeerConnection) -> None:
        """End the requests on a lost link with OutcomeUnknown."""
        self._accepted_counts.pop(connection, None)
        for on_answer in self._open_requests.pop(connection, {}).values():
            on_answer(OutcomeUnknown(f"the connection to node {connection.node_id} was lost before its response"))

    def _reply_to(self, connection: PeerConnection, correlation_id: int) -> Reply:
        def reply(outcome: ReplyKind, payload: bytes) -> None:
            if connection not in self._accepted_counts:
                return  # the link is lost
            self._accepted_counts[connection] -= 1
            if len(payload) > MAX_PAYLOAD_BYTES:
                outcome = ReplyKind.FAILED
                payload = f"its response of {len(payload)} bytes is too long".encode()
            _send_answer(connection, Answer(correlation_id, outcome, payload))

        return reply


def _send_answer(connection: PeerConnection, answer: Answer) -> None:
    connection.send(encode_frame(FrameKind.ANSWER, answer))


def _result_of(node_id: int, answer: Answer) -> bytes | Exception:
    if answer.outcome is ReplyKind.DONE:
        return answer.payload
    message = f"node {node_id}: {answer.payload.decode(errors='replace')}"
    if answer.outcome is ReplyKind.NOT_STARTED:
        return PeerUnavailable(message)
    return OutcomeUnknown(message)
