"""The two simple rules for a request with long lists: handle it whole, or refuse it above a limit."""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from api.kafka.context import Caller
from broker.now_or_later import result_of
from wire.codec import DecodeError
from wire.errors import ErrorCode
from wire.messages import API
from wire.messages.headers import RequestHeader
from wire.schema import Message, fields_in

DECODED_AT_ONCE: Final = 1_000
CHANGES_MAX: Final = 10_000
"""The most entries that a request may have if it changes the cluster. The HTTP API has the same limit."""
FEW_MAX: Final = 1_000
"""The most entries in a list that normally has only a handful."""

Answer = Message | asyncio.Future[Any] | None
"""What a handler returns: a message, a future of a message, or None if there is no answer (Produce with acks=0)."""
Handler = Callable[[Caller, RequestHeader, Any], Answer]


class ListRule:
    """The default rule for a long request, which passes the whole request to the handler.

    It suits a handler that works in steps by itself, or that does little work for each entry.
    """

    def __init__(self, *, at_once: int = DECODED_AT_ONCE) -> None:
        self.at_once = at_once
        """The most entries of a short request, which is decoded at once and goes to its handler without this rule."""

    async def answer(self, handle: Handler, caller: Caller, header: RequestHeader, request: Any) -> Message | None:
        """Return the answer to a long request, which has more than `at_once` entries."""
        answer: Message | None = await result_of(handle(caller, header, request))
        return answer


NO_LISTS: Final = ListRule()
"""The rule of the APIs that declare none. Their requests have no list, and can be long only because of long strings."""


class AtMost(ListRule):
    """The rule that refuses a request with more than `count` entries in a list.

    It is for requests that can't be divided, because they are checked, timed or applied as a whole.
    """

    def __init__(self, count: int, *paths: str) -> None:
        """`paths` name the limited lists. `topics.partitions` limits the topics, and the total of their partitions."""
        super().__init__(at_once=min(count, DECODED_AT_ONCE))
        self.count = count
        self.paths = paths

    async def answer(self, handle: Handler, caller: Caller, header: RequestHeader, request: Any) -> Message | None:
        for path in self.paths:
            entries = [request]
            for name in path.split("."):
                entries = [entry for parent in entries for entry in getattr(parent, name) or ()]
                if len(entries) > self.count:
                    return self._refuse(caller, header, name, len(entries))
        return await super().answer(handle, caller, header, request)

    def _refuse(self, caller: Caller, header: RequestHeader, name: str, count: int) -> Message:
        """Return an answer with INVALID_REQUEST. If the answer has no error code, raise DecodeError to disconnect."""
        api = API[header.api_key]
        message = f"{api.name} has {count} {name}, at most {self.count} are allowed: send fewer at once"
        fields = {field.name for field in fields_in(api.response, header.api_version)}
        if "error_code" not in fields:
            raise DecodeError(message)
        caller.listener.context.refusals.log_once("request refused", address=caller.address, reason=message)
        error = {"error_code": ErrorCode.INVALID_REQUEST, "error_message": message}
        return api.response(**{name: value for name, value in error.items() if name in fields})
