"""Parses the query and the body of a request as its route declares them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from api.http.protocol import json_guard
from api.http.protocol.query import LenientQuery, Query, parse_lenient_query, parse_query
from api.http.routing.route import route_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from aiohttp import web

    from api.http.routing.route import Route

T = TypeVar("T")
Q = TypeVar("Q", bound=Query)

_DECODERS: Final[dict[Any, msgspec.json.Decoder[Any]]] = {}


def query_of(request: web.Request, kind: type[Q]) -> Q:
    """Parse the request's query into `kind`, which must be the query type that the request's route declares."""
    assert kind is _declaration(request).query
    return query_parser(kind)(request)


def query_parser(kind: type[Q]) -> Callable[[web.Request], Q]:
    """Return the function that parses a request's query into `kind`."""
    return partial(parse_lenient_query if issubclass(kind, LenientQuery) else parse_query, kind)


async def parse_json_body(request: web.Request, kind: type[T], body: bytes) -> T:
    """Parse a JSON body that was read already into `kind`, which must be the body type that the route declares."""
    assert kind is _declaration(request).body
    decoder: json_guard.Decoder[T] = _DECODERS.get(kind) or _DECODERS.setdefault(kind, msgspec.json.Decoder(kind))
    return await json_guard.decode(decoder, body)


def _declaration(request: web.Request) -> Route:
    route = route_of(request)
    assert route is not None, f"{request.path} has no route"
    return route
