"""Enforces what each API needs, between the connection and the handler.

While access control is off, this costs a request one comparison.
"""

import asyncio
from collections.abc import Callable
from types import CoroutineType
from typing import Any

from api.kafka.context import Caller
from api.kafka.order.served_api import Answer, Handler
from api.kafka.rights.needs import Needs, Remainder
from api.kafka.rights.rights import Rights
from broker.steps import begin
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.schema import Message


def guarded(handle: Handler, needs: Needs, response: type[Message]) -> Handler:
    """A handler that answers only what the client may do."""

    def answer(caller: Caller, header: RequestHeader, request: Any) -> Answer:
        if caller.listener.context.node.authorizer.is_off:
            return handle(caller, header, request)
        try:
            verdict = needs(Rights(caller), header.api_version, request)
        except RefusedError as refused:
            return refusal(response, refused)
        if verdict is None:
            return handle(caller, header, request)
        if isinstance(verdict, Remainder):
            return completed(handle(caller, header, verdict.request), verdict.complete)
        return verdict

    return answer


def refusal(response: type[Message], refused: RefusedError) -> Message:
    """An answer that refuses a whole request."""
    fields = {"error_code": refused.code, "error_message": refused.message}
    return response(**{name: value for name, value in fields.items() if name in response.__struct_fields__})


def completed(answer: Answer, complete: Callable[[Any], Any]) -> Answer:
    """Apply `complete`, which may work in steps, to an answer; cancelling that future also cancels the handler's."""
    if not isinstance(answer, asyncio.Future):
        result = complete(answer)
        whole: Answer = begin(result) if isinstance(result, CoroutineType) else result
        return whole
    completing = asyncio.ensure_future(_complete_later(answer, complete))
    completing.add_done_callback(lambda _: answer.cancel())  # also if it never starts
    return completing


async def _complete_later(answer: asyncio.Future[Any], complete: Callable[[Any], Any]) -> Any:
    result = complete(await answer)
    return await result if isinstance(result, CoroutineType) else result
