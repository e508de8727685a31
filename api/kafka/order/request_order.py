"""The order in which requests of one connection take effect.

Requests are handled and answered in the order of their arrival, and a pending answer does not delay the handling of
later requests. But Kafka handles one request at a time, so a client may commit an offset and fetch it without waiting.
Therefore a request waits for earlier ones that write what it reads or changes (`registry` declares both), and for no
others. A request with long lists is handled as by Kafka: after all earlier writes, and before any later request.

Invariants:
- no request waits for one that only reads, such as a long poll;
- appends keep their order (S14), and wait for each other only behind a request that waits;
- a request waits only for requests that are answered by their own deadline (L1).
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
    __slots__ = ("_appends", "_changes", "is_held", "until_handled")

    def __init__(self) -> None:
        self._appends: deque[tuple[PendingAnswer, ServedApi, ref[Any]]] = deque()
        """The scope of an append is rarely needed, so it is computed on demand. The reference is weak, because the
        records are large; the handler keeps the request until it is answered."""
        self._changes: deque[tuple[PendingAnswer, Scope]] = deque()
        self.until_handled: asyncio.Future[None] | None = None
        """Done when the last request can be dropped from memory; None if it did not have to wait for earlier ones."""
        self.is_held = False
        """Whether a long request is being handled, or has failed: no other may follow."""

    @property
    def has_changes(self) -> bool:
        """Whether an append may have to wait for earlier requests."""
        return bool(self._changes)

    def add_append(self, answer: PendingAnswer, served: ServedApi, request: Any) -> None:
        """Let later requests wait for an append that is done but not answered yet; the caller keeps `request`."""
        appends = self._appends
        while appends and appends[0][0].done():
            appends.popleft()
        appends.append((answer, served, ref(request)))

    def decode_and_answer(self, caller: Caller, served: ServedApi, frame: RequestFrame) -> Answer:
        """As `answer`, or `answer_long`; raises DecodeError."""
        try:
            request = frame.short_request(served.lists.at_once)
        except TooManyEntriesError:
            return self.answer_long(caller, served, frame)
        return self.answer(caller, served, frame.header, request)

    def answer(self, caller: Caller, served: ServedApi, header: RequestHeader, request: Any) -> Answer:
        """Handle a request, at once or after the earlier requests with which it overlaps."""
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
        """Handle a request with more entries than its API decodes at once."""
        earlier = [one[0] for one in self._changes] + [one[0] for one in self._appends]
        later = asyncio.ensure_future(_answer_long_after(earlier, caller, served, frame))
        handled = self.until_handled = asyncio.get_running_loop().create_future()
        self.is_held = True

        def on_answer(_: PendingAnswer) -> None:
            self.is_held = later.cancelled() or later.exception() is not None
            _end_handling(caller, handled)

        later.add_done_callback(on_answer)
        return later

    def _overlapping_writes(self, caller: Caller, scope: Scope, *, is_append: bool) -> list[PendingAnswer]:
        """Return the unanswered writes that overlap with `scope`."""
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
    """Mark the request as handled, at once or after the check of its records."""
    if (turn := caller.record_checks.turn) is None:
        _set_done(handled)
    else:
        turn.add_done_callback(lambda _: _set_done(handled))


def _set_done(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
