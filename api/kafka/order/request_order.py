"""Decides in which order the requests of one connection take effect.

Requests are handled and answered in the order of their arrival, and a pending answer does not delay the handling of
later requests. But Kafka handles one request of a connection at a time, and clients rely on that. For example, a client
may commit an offset and fetch it without waiting for the first answer.

So a request waits for those earlier requests that write the state which it reads or changes, and for no others.
Each API's handler declares that state. A request with long lists is handled as in Kafka: after all earlier
writes, and before any later request.

Invariants:
- No request waits here for a request that only reads, such as a long poll. `connection.py` has the exceptions.
- Appends keep their order (S14). An append waits for an earlier append only if that append is itself waiting.
- A request waits only for requests that are answered by their own deadline (L1).
"""

import asyncio
from asyncio import Future
from collections import deque
from typing import Any, Final
from weakref import ref

from api.kafka.context import Caller
from api.kafka.lists.long_messages import answer_long_request
from api.kafka.order.request_scope import Scope
from api.kafka.order.served_api import Access, Answer, ServedApi
from broker.now_or_later import result_of
from wire.codec import TooManyEntriesError
from wire.connection import RequestFrame
from wire.messages.headers import RequestHeader

APPENDS: Final = Access.APPENDS
CHANGES: Final = Access.CHANGES
PendingAnswer = asyncio.Future[Any]


class RequestOrder:
    """Tracks the unanswered writes of one connection, and delays the requests that depend on them."""

    __slots__ = ("_appends", "_changes", "is_held", "until_handled")

    def __init__(self) -> None:
        self._appends: deque[tuple[PendingAnswer, ServedApi, ref[Any]]] = deque()
        """The unanswered appends, each with its API and its request, from which its scope is computed when needed.

        The scope is rarely needed. The reference to the request is weak because records are large, and the handler
        keeps the request alive until it is answered.
        """
        self._changes: deque[tuple[PendingAnswer, Scope]] = deque()
        """The other unanswered writes, and the appends that had to wait, each with its scope."""
        self.until_handled: asyncio.Future[None] | None = None
        """A future that is done when the latest request can leave memory. None if that request did not have to wait."""
        self.is_held = False
        """Whether the connection must handle no further request, because a long request is running or has failed."""

    @property
    def has_changes(self) -> bool:
        """Whether a new append may have to wait, because an earlier change may still be unanswered."""
        return bool(self._changes)

    def add_append(self, answer: PendingAnswer, served: ServedApi, request: Any) -> None:
        """Register an append whose answer is pending, so that later requests for the same state wait for that answer.

        The caller must keep `request` alive, because only a weak reference to it is stored.
        """
        appends = self._appends
        while appends and appends[0][0].done():
            appends.popleft()
        appends.append((answer, served, ref(request)))

    def decode_and_answer(self, caller: Caller, served: ServedApi, frame: RequestFrame) -> Answer:
        """Decode the request and pass it to `answer`, or to `answer_long` if its lists are long. Raises DecodeError."""
        try:
            request = frame.short_request(served.lists.at_once)
        except TooManyEntriesError:
            return self.answer_long(caller, served, frame)
        return self.answer(caller, served, frame.header, request)

    def answer(self, caller: Caller, served: ServedApi, header: RequestHeader, request: Any) -> Answer:
        """Call the request's handler at once, or after the unanswered writes whose scopes overlap with its scope."""
        self.until_handled = None
        access = served.access
        if access is not None and (self._changes or (self._appends and access is not APPENDS)):
            scope = served.scope(caller, request)
            if earlier := self._overlapping_writes(caller, scope, is_append=access is APPENDS):
                handled = asyncio.get_running_loop().create_future()
                later = asyncio.ensure_future(_answer_after(earlier, caller, served, header, request, handled=handled))
                later.add_done_callback(lambda _: _end_handling(caller, handled))  # also if it never starts
                self.until_handled = handled
                if access is not Access.READS:
                    # A waiting append is not in the log yet, so later ones must wait behind it to keep the order.
                    self._changes.append((later, scope))
                return later
        answer = served.handle(caller, header, request)
        if access is APPENDS:
            if isinstance(answer, Future):
                self.add_append(answer, served, request)
        elif access is CHANGES and isinstance(answer, Future):
            self._changes.append((answer, served.scope(caller, request)))
        return answer

    def answer_long(self, caller: Caller, served: ServedApi, frame: RequestFrame) -> PendingAnswer:
        """Handle a request with too many entries to decode at once, after earlier writes and before later requests."""
        earlier = [change[0] for change in self._changes] + [append[0] for append in self._appends]
        later = asyncio.ensure_future(_answer_long_after(earlier, caller, served, frame))
        handled = self.until_handled = asyncio.get_running_loop().create_future()
        self.is_held = True

        def on_answer(_: PendingAnswer) -> None:
            self.is_held = later.cancelled() or later.exception() is not None
            _end_handling(caller, handled)

        later.add_done_callback(on_answer)
        return later

    def _overlapping_writes(self, caller: Caller, scope: Scope, *, is_append: bool) -> list[PendingAnswer]:
        """Return the pending answers of the writes that overlap with `scope`. With `is_append`, skip `_appends`."""
        for writes in (self._changes, self._appends):
            while writes and writes[0][0].done():
                writes.popleft()
        earlier = [answer for answer, changed in self._changes if not answer.done() and changed.overlaps(scope)]
        if is_append:
            return earlier
        for answer, served, request_ref in self._appends:
            if not answer.done():
                request = request_ref()
                if request is None or served.scope(caller, request).overlaps(scope):
                    earlier.append(answer)
        return earlier


async def _answer_after(
    earlier: list[PendingAnswer],
    caller: Caller,
    served: ServedApi,
    header: RequestHeader,
    request: Any,
    *,
    handled: asyncio.Future[None],
) -> Any:
    await asyncio.wait(earlier)
    answer = served.handle(caller, header, request)
    _end_handling(caller, handled)
    return await result_of(answer)


async def _answer_long_after(
    earlier: list[PendingAnswer], caller: Caller, served: ServedApi, frame: RequestFrame
) -> Any:
    if earlier:
        await asyncio.wait(earlier)
    return await answer_long_request(caller, served.handle, served.lists, frame)


def _end_handling(caller: Caller, handled: asyncio.Future[None]) -> None:
    """Complete `handled`, which says that a request can leave memory, once no Produce waits for a check of records."""
    if (turn := caller.record_checks.turn) is None:
        _set_done(handled)
    else:
        turn.add_done_callback(lambda _: _set_done(handled))


def _set_done(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
