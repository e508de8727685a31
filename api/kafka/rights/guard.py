"""Wraps each API's handler so that the client's rights are checked before the handler runs.

While access control is off, the check costs a request only one comparison.
"""

import asyncio
from typing import Any

from api.kafka.context import Caller
from api.kafka.lists.list_rule import Answer, Handler
from api.kafka.rights.needs import LongCheck, Needs, Remainder
from api.kafka.rights.rights import Rights
from broker.now_or_later import result_of, then
from broker.steps import collect
from wire.errors import RefusedError
from wire.messages import API
from wire.messages.headers import RequestHeader
from wire.schema import Message


def guarded(handle: Handler, needs: Needs) -> Handler:
    """Return a handler that checks the client's rights with `needs`, and passes what is allowed on to `handle`."""

    def answer(caller: Caller, header: RequestHeader, request: Any) -> Answer:
        if caller.listener.context.node.authorizer.is_off:
            return handle(caller, header, request)
        try:
            verdict = needs(Rights(caller), header.api_version, request)
        except RefusedError as refused:
            return refusal(header.api_key, refused)
        if verdict is None:
            return handle(caller, header, request)
        if isinstance(verdict, Remainder):
            return then(handle(caller, header, verdict.request), verdict.complete)
        if isinstance(verdict, LongCheck):
            return asyncio.ensure_future(answer_after(verdict, caller, header, request))
        return verdict

    async def answer_after(check: LongCheck, caller: Caller, header: RequestHeader, request: Any) -> Message | None:
        try:
            await collect(check.steps)
        except RefusedError as refused:
            return refusal(header.api_key, refused)
        answered: Message | None = await result_of(handle(caller, header, request))
        return answered

    return answer


def refusal(api_key: int, refused: RefusedError) -> Message:
    """Return the API's response that refuses a whole request, in whichever error fields that response has."""
    response = API[api_key].response
    fields = {"error_code": refused.code, "error_message": refused.message}
    return response(**{name: value for name, value in fields.items() if name in response.__struct_fields__})
