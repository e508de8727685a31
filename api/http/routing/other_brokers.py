"""Questions to other brokers, for what each knows only of itself.

One that is down must not fail or delay an answer about all: it has `ANSWER_S`, and its part is missing then.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, TypeVar

from msgspec import DecodeError

from api.http.protocol.errors import RETRIABLE, ApiError, StaleRouteError
from api.http.routing.context import context_of
from api.http.routing.paths import is_forwarded

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    import msgspec
    from aiohttp import web

    from api.http.routing.context import Context
    from metadata.image import Broker

T = TypeVar("T")
ANSWER_S: Final = 1.0


def check_receiver(request: web.Request, broker: Broker) -> None:
    """Refuse a question that another node sent to this one instead of `broker`."""
    here = context_of(request).node.broker_id
    if is_forwarded(request) and broker.broker_id != here:
        raise StaleRouteError(503, RETRIABLE, f"this is broker {here}, not {broker.broker_id}")


async def ask(
    context: Context,
    broker: Broker,
    path: str,
    decoder: msgspec.json.Decoder[T],
    query: dict[str, str] | None = None,
    *,
    timeout_s: float = ANSWER_S,
) -> T:
    """Return the broker's answer; `path` is relative to the cluster's resource. Raises ApiError."""
    answer = await context.forwarder.get(broker, path, query=query, timeout_s=timeout_s)
    try:
        return decoder.decode(answer.body)
    except DecodeError:
        raise ApiError(503, RETRIABLE, f"broker {broker.broker_id} is of another release: ask it directly") from None


async def ask_others(
    request: web.Request, path: str, decoder: msgspec.json.Decoder[T], query: dict[str, str] | None = None
) -> list[T]:
    """Return the answers of all other brokers in service; none if another node asks, as it asks each one itself."""
    context = context_of(request)
    if is_forwarded(request):
        return []
    found = await read_each(context, lambda broker: ask(context, broker, path, decoder, query), with_this_one=False)
    return [answer for _, answer in found if answer is not None]


async def read_each(
    context: Context, read: Callable[[Broker], Awaitable[T]], *, with_this_one: bool = True
) -> list[tuple[Broker, T | None]]:
    """Return what `read` returns for each broker, by id; None if it is out of service or does not answer."""
    here = context.node.broker_id

    async def read_or_none(broker: Broker) -> T | None:
        if broker.fenced and broker.broker_id != here:
            return None
        try:
            return await read(broker)
        except ApiError:
            return None

    brokers = [one for _, one in sorted(context.node.image.brokers.items()) if with_this_one or one.broker_id != here]
    return list(zip(brokers, await asyncio.gather(*map(read_or_none, brokers)), strict=True))
