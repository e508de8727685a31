"""Wraps each API's handler so that the client's rights are checked before the handler runs.

While access control is off, the check costs a request only one comparison.
"""

import asyncio
from importlib import import_module  # noqa: TID251 - see scripts/named_imports.py
from typing import Any

from api.kafka.context import Caller
from api.kafka.order.served_api import Answer, Handler
from api.kafka.rights.needs import LongCheck, Needs, Remainder
from api.kafka.rights.rights import Rights
from broker.now_or_later import result_of, then
from broker.steps import collect
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.schema import Message


def import_handler(path: str) -> Handler:
    """Return the handler with this path below `api.kafka`, such as `groups.join_group.handle`."""
    module, _, name = path.rpartition(".")
    handler: Handler = getattr(import_module(f"api.kafka.{module}"), name)
    return handler


def guarded(handler: Handler | str, needs: Needs, response: type[Message]) -> Handler:
    """Return a handler that checks the client's rights with `needs`, and passes what is allowed on to `handler`.

    `handler` may be a path for `import_handler`, which is imported at the first request. `response` is the type of the
    API's answer, with which a whole request is refused.
    """
    handle: Handler

    def handle_first(caller: Caller, header: RequestHeader, request: Any) -> Answer:
        nonlocal handle  # later requests call the handler directly
        handle = import_handler(handler) if isinstance(handler, str) else handler
        return handle(caller, header, request)

    handle = handle_first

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
        if isinstance(verdict, LongCheck):
            return asyncio.ensure_future(answer_after(verdict, caller, header, request))
        return verdict

    async def answer_after(check: LongCheck, caller: Caller, header: RequestHeader, request: Any) -> Message | None:
        try:
            await collect(check.steps)
        except RefusedError as refused:
            return refusal(response, refused)
        answered: Message | None = await result_of(handle(caller, header, request))
        return answered

    return answer


def refusal(response: type[Message], refused: RefusedError) -> Message:
    """Return an answer of type `response` that refuses a whole request, in whichever error fields the type has."""
    fields = {"error_code": refused.code, "error_message": refused.message}
    return response(**{name: value for name, value in fields.items() if name in response.__struct_fields__})
