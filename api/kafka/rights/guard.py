"""Enforces what each API needs, between the connection and the handler.

While access control is off, this costs a request one comparison.
"""

from typing import Any

from api.kafka.context import Caller
from api.kafka.order.served_api import Answer, Handler
from api.kafka.rights.needs import Needs, Remainder
from api.kafka.rights.rights import Rights
from broker.now_or_later import then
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
            return then(handle(caller, header, verdict.request), verdict.complete)
        return verdict

    return answer


def refusal(response: type[Message], refused: RefusedError) -> Message:
    """An answer that refuses a whole request."""
    fields = {"error_code": refused.code, "error_message": refused.message}
    return response(**{name: value for name, value in fields.items() if name in response.__struct_fields__})
