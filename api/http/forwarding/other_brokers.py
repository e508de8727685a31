"""Asks the other brokers over HTTP for facts that each broker knows only about itself.

A broker that is down must not fail or delay an answer about all brokers. So each broker has `ANSWER_S` to answer, and
otherwise its part is left out. The route then names that broker in its field `unanswered`.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, TypeVar

from msgspec import DecodeError

from api.http.forwarding.forwarder import forwarder_of
from api.http.protocol.errors import RETRIABLE, ApiError, StaleRouteError
from api.http.routing.context import context_of
from api.http.routing.paths import is_forwarded

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    import msgspec
    from aiohttp import web

    from api.http.routing.context import Context
    from metadata.image import Broker

T = TypeVar("T")
ANSWER_S: Final = 1.0


def check_receiver(request: web.Request, broker: Broker) -> None:
    """Raise StaleRouteError if another node has forwarded this request for `broker`, and this node is not `broker`."""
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
    """Send a GET request to `broker` and return its decoded JSON answer. Raises ApiError if that fails.

    `path` is relative to the cluster's URL.
    """
    answer = await forwarder_of(context).get(broker, path, query=query, timeout_s=timeout_s)
    try:
        return decoder.decode(answer.body)
    except DecodeError:
        raise ApiError(
            503, RETRIABLE, f"broker {broker.broker_id} has sent a response that cannot be read: ask it directly"
        ) from None


async def ask_others(
    request: web.Request, path: str, decoder: msgspec.json.Decoder[T], query: dict[str, str] | None = None
) -> tuple[list[T], list[int]]:
    """Send a GET request to all other brokers in service. Return their answers, and the ids of all brokers without one.

    Return empty lists if another node has forwarded `request`, because that node asks every broker itself.
    """
    context = context_of(request)
    if is_forwarded(request):
        return [], []
    found = await read_each(context, lambda broker: ask(context, broker, path, decoder, query), with_this_one=False)
    return [answer for _, answer in found if answer is not None], ids_without_answer(found)


def ids_without_answer(found: Iterable[tuple[Broker, object]]) -> list[int]:
    """Return the ids of the brokers for which `read_each` has no result."""
    return [broker.broker_id for broker, answer in found if answer is None]


async def read_each(
    context: Context, read: Callable[[Broker], Awaitable[T]], *, with_this_one: bool = True
) -> list[tuple[Broker, T | None]]:
    """Call `read` for all brokers at the same time, and return (broker, result) pairs in the order of their ids.

    The result is None for another broker that is out of service, and for a broker for which `read` raises ApiError.
    """
    here = context.node.broker_id

    async def read_or_none(broker: Broker) -> T | None:
        if broker.fenced and broker.broker_id != here:
            return None
        try:
            return await read(broker)
        except ApiError:
            return None

    brokers = [
        broker for _, broker in sorted(context.node.image.brokers.items()) if with_this_one or broker.broker_id != here
    ]
    return list(zip(brokers, await asyncio.gather(*map(read_or_none, brokers)), strict=True))
