"""`kraft.api`: a typed method for each route of the HTTP API.

The methods are generated into `core/protocol/routes.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self, Unpack, cast

from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import hides_locals
from kraft_log.core.protocol.routes import Routes

if TYPE_CHECKING:
    from collections.abc import Callable

    from kraft_log.core.protocol.calls import Call, GivenOptions, Options, T


class _Bound(Routes):
    def __init__(self, ask: Callable[[Call[Any], Options], Any], options: Options | None = None) -> None:
        self._ask = ask
        self._options = options or {}

    def using(self, **options: Unpack[GivenOptions]) -> Self:
        """Return the same methods with other options, as in `kraft.api.using(timeout_s=2).get_health()`."""
        converted = cast("Options", {name: in_seconds(value) for name, value in options.items()})
        return type(self)(self._ask, self._options | converted)


class Api(_Bound):
    """A blocking method for each route of the HTTP API. `Client.api` returns it."""

    def run_blocking(self, call: Call[T]) -> T:
        """Make a call and return its response."""
        answer: T = self._ask(call, self._options)
        return answer

    _run = run_blocking


class AsyncApi(_Bound):
    """A coroutine method for each route of the HTTP API. `AsyncClient.api` returns it."""

    @hides_locals
    async def run_async(self, call: Call[T]) -> T:
        """Make a call and return its response."""
        answer: T = await self._ask(call, self._options)
        return answer

    _run = run_async
