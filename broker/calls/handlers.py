"""The functions with which this broker answers calls, by the name of the call."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import msgspec

from broker.calls.messages import BrokerCall, Request
from broker.errors import OutcomeUnknownError
from broker.steps import Pace
from runtime.background.tasks import OnBug, raise_bug
from wire.errors import ErrorCode, RefusedError

Handler = Callable[[Any], Awaitable[Any]]


class CallHandlers:
    def __init__(self, on_client_bug: OnBug = raise_bug) -> None:
        self._on_client_bug = on_client_bug
        self._handlers: dict[str, tuple[msgspec.msgpack.Decoder[Any], Handler]] = {}

    def serve(self, call_type: type[BrokerCall[Any]], handler: Handler, *, is_for_client: bool = False) -> None:
        """Register `handler` for calls of `call_type`. It may raise RefusedError and OutcomeUnknownError.

        Any other exception in another broker's call stops the node. With `is_for_client` it counts as a bug in a
        client's request instead (L11), which is right if the handler changes nothing but a log.
        """
        if is_for_client:
            handler = partial(self._run_for_client, handler)
        self._handlers[call_type.__name__] = msgspec.msgpack.Decoder(call_type), handler

    async def _run_for_client(self, handler: Handler, call: BrokerCall[Any]) -> Any:
        try:
            return await handler(call)
        except (RefusedError, OutcomeUnknownError):
            raise
        except Exception as bug:  # noqa: BLE001 - the caller must get a response
            raise self._report_bug(bug, type(call).__name__) from None

    def _report_bug(self, bug: Exception, call_name: str) -> OutcomeUnknownError:
        """Report a bug as one in a client's request (L11), and return the error for the caller."""
        bug.add_note(f"in the call {call_name}")
        self._on_client_bug(bug)
        reason = "internal error: `kraft status` names the node whose log has it"
        return OutcomeUnknownError(ErrorCode.UNKNOWN_SERVER_ERROR, reason)

    async def handle(self, call: BrokerCall[Any]) -> Any:
        """Run the handler for a call that this broker makes to itself, and return its answer.

        Many handlers never wait, so a series of such calls would block the event loop. The pause that prevents this
        comes after the handler, so that calls still begin in the order in which they were made (T1).
        """
        try:
            answer = await self._handlers[type(call).__name__][1](call)
        except (RefusedError, OutcomeUnknownError):
            await Pace().pause_if_due()
            raise
        await Pace().pause_if_due()
        return answer

    def handle_request(self, request: Request) -> Awaitable[Any]:
        """Decode another broker's call and start its handler. Refuse a call that this release can't read."""
        try:
            decoder, handler = self._handlers[request.name]
            call = decoder.decode(request.call)
        except (KeyError, msgspec.DecodeError, UnicodeError) as error:
            raise RefusedError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"a broker cannot read the call {request.name} ({error}): install the same release on all nodes",
            ) from None
        return handler(call)
