"""Defines `Route`, which the decorator `route` makes of a handler, and finds the `Route` of a request.

The application's router, the checks of queries and bodies, the access rights, the OpenAPI document and the manual's
tables are all made from these declarations.
"""

from __future__ import annotations

import enum
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from aiohttp import web

from api.http.access.needs import NOTHING, Needs
from api.http.protocol.media import JSON

if TYPE_CHECKING:
    from api.http.protocol.query import Query
    from metadata.access.client_quotas import QuotaKey

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
Content: TypeAlias = Any
"""Describes a body: either the type of a JSON body, or a mapping from media types to types.

`bytes` stands for any content, and `A | B` for one of several structs. For a stream of lines or events, the type is
that of each line or event.
"""
READING_METHODS: Final = ("GET", "HEAD")


def by_media_type(content: Content | None) -> Mapping[str, Any]:
    """Return a `Content` as a mapping from media types to types. The mapping is empty if there is no body."""
    if content is None:
        return {}
    return content if isinstance(content, Mapping) else {JSON: content}


class SecondCopy(enum.Enum):
    """What a request does if it arrives again, because a client or a proxy has repeated it (P5).

    The values complete the sentence "A retry ..." in the manual and in the OpenAPI document.
    """

    HARMLESS = "is safe"
    """It reads, or sets what the first copy has set. Only such a request is repeated without a check of its body."""
    FINDS_IT_DONE = "changes nothing"
    """It changes nothing, but responds differently, such as "exists already" or "does not exist"."""
    RECOGNIZED_BY_ID = "acts again without an id"
    """The request can carry a sequence, an id or a key by which the cluster recognizes a copy."""
    RESOLVES_AGAIN = "acts again if relative"
    """The request can say "all", "latest" or "5 further", which means something else to a second copy (P4)."""
    ACTS_AGAIN = "acts again"


class Route(NamedTuple):
    """The declaration of one route: its method, path and handler, the rights that it needs, and its documentation."""

    method: str
    path: str
    handler: Handler
    needs: Needs
    """The rights that a client must have to use the route."""
    name: str | None
    """The operation's name in the OpenAPI document. It is Confluent's name if Confluent's REST API has the route.

    It is None for a route that is only for browsers, which the document leaves out.
    """
    summary: str
    """One line that says what the route does, beginning with a verb."""
    answers: Mapping[int, Content | None]
    """The body of each successful answer, by HTTP status. None stands for an answer without a body."""
    about: str = ""
    """Further documentation in Markdown, such as limits, units, and when to use another route instead."""
    query: type[Query] | None = None
    """The struct that declares the route's query parameters, or None if the route takes none."""
    headers: Mapping[str, str] = {}
    """The request headers that the route reads, each with its description."""
    answer_headers: Mapping[str, str] = {}
    """The headers of a successful answer that a client's program may want to read, each with its description."""
    body: Content | None = None
    body_is_optional: bool = False
    example: Any = None
    """An example of a valid JSON body, or of the query if the route takes no JSON body.

    It uses the example names in `path_templates.PATH_PARTS`.
    """
    errors: Mapping[int, str] = {}
    """The cause of each error that a client should expect, by HTTP status. Errors common to all routes are left out."""
    path_values: Mapping[str, str | int] = {}
    """Example values of path parameters, for the parameters whose example in `PATH_PARTS` does not fit this route."""
    quota: QuotaKey | None = None
    """The client's quota that requests to this route count against, if any."""
    changes_state: bool = False
    """Whether the route changes something although its method is GET, so that it is treated as a write."""
    only_reads: bool = False
    """Whether the route changes nothing although its method is POST, which it has only for the sake of its body."""
    is_stream: bool = False
    """Whether the answer is an endless stream. Its handler must itself end the stream when the client's rights end."""
    is_for_shippers: bool = False
    """Whether every temporary error is 503 (`writes/shippers.py`), and the handler itself applies the quota."""
    second_copy: SecondCopy | None = None
    """What the request does if it arrives twice. Every write must declare this, and a read has None."""
    consequences: Callable[[Any], AsyncIterator[Any]] | None = None
    """What the request destroys (`consequences.py`). Every write must declare this, and a read has None."""

    @property
    def may_be_repeated(self) -> bool:
        """Whether a client or a node may send the request again after a lost answer, whatever its body says."""
        return not self.is_write or self.second_copy is SecondCopy.HARMLESS

    @property
    def is_write(self) -> bool:
        return self.changes_state or self.method not in READING_METHODS

    @property
    def changes_something(self) -> bool:
        return self.is_write and not self.only_reads

    @property
    def has_json_body(self) -> bool:
        return any(media_type.endswith("json") for media_type in by_media_type(self.body))

    @property
    def is_open(self) -> bool:
        """Whether the route needs no login and no rights, because its answer reveals nothing about the cluster.

        A load balancer may call such a route under any host name.
        """
        return self.needs == NOTHING


ROUTES: Final = web.AppKey("routes", dict[web.AbstractRoute, Route])


def new_router(app: web.Application, routes: Iterable[Route]) -> web.UrlDispatcher:
    """Return a router for these routes, and make them the application's `ROUTES` in place of the previous routes.

    A GET route answers HEAD too, unless it changes something: a HEAD of a poll would take records and drop them (P5).
    """
    router = web.UrlDispatcher()
    known = app[ROUTES]
    known.clear()
    for route in in_matching_order(routes):
        # aiohttp's default pattern for a path parameter would not match a name that contains a brace.
        pattern = re.sub(r"\{(\w+)\}", r"{\1:[^/]+}", route.path)
        resource = router.add_resource(pattern)
        methods = (route.method,) if route.is_write else READING_METHODS
        for method in methods:
            known[resource.add_route(method, route.handler)] = route
    return router


def in_matching_order(routes: Iterable[Route]) -> list[Route]:
    """Sort routes so that a literal in a path is tried before a parameter, as `/topics/-` before `/topics/{topic}`.

    Apart from that, routes that come early stay early. That decides only how soon a route is found, and never which.
    """
    positions: dict[tuple[str, ...], int] = {}

    def rank(route: Route) -> list[tuple[bool, int]]:
        parts = tuple("*" if "{" in part else part for part in route.path.split("/"))
        return [(part == "*", positions.setdefault(parts[: n + 1], len(positions))) for n, part in enumerate(parts)]

    return sorted(routes, key=rank)


def route_of(request: web.Request) -> Route | None:
    """Return the request's route, or None if no route has the request's path and method."""
    route: Route | None = request.route  # type: ignore[attr-defined]  # all are of `NodeRequest`
    return route


def routes_of(app: web.Application) -> list[Route]:
    """Return the routes that the application has loaded so far.

    These are all routes if the caller is the handler of a route that is loaded in the last stage.
    """
    return [route for served, route in app[ROUTES].items() if served.method == route.method]
