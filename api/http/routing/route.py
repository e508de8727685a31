"""`Route`, the one declaration of a route, and how the application finds it for a request.

The application, the checks of queries and bodies, access rights, the OpenAPI document and the manual's tables are all
made from it.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from aiohttp import web

from api.http.access.needs import NOTHING, Needs
from api.http.protocol.media import JSON

if TYPE_CHECKING:
    from api.http.protocol.query import Query
    from metadata.access.client_quotas import QuotaKey

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
Content: TypeAlias = Any
"""The type of a body in JSON, or a mapping from media types to types.

`bytes` is anything, and `A | B` is one of several structs. Of lines and events, it is the type of each."""
READING_METHODS: Final = ("GET", "HEAD")


def by_media_type(content: Content | None) -> Mapping[str, Any]:
    """Return the type for each media type; none if there is no body."""
    if content is None:
        return {}
    return content if isinstance(content, Mapping) else {JSON: content}


class Route(NamedTuple):
    method: str
    path: str
    handler: Handler
    needs: Needs
    """What the client must be allowed to do."""
    name: str | None
    """The operation's name in the OpenAPI document: Confluent's where its REST API has the route. None: the document
    leaves it out, since it is for browsers."""
    summary: str
    """What it does, in a line that begins with a verb."""
    answers: Mapping[int, Content | None]
    """The answers that are no errors, by status; None has no body."""
    about: str = ""
    """What a client has to know besides: limits, units, when to use something else. Markdown."""
    query: type[Query] | None = None
    """The query parameters; without it the route takes none."""
    headers: Mapping[str, str] = {}
    """Request headers that mean something here, with what they mean."""
    answer_headers: Mapping[str, str] = {}
    """Headers that a successful answer may have for the client's program, with what they mean."""
    body: Content | None = None
    body_is_optional: bool = False
    example: Any = None
    """A JSON body that works, with the names in `path_templates.PATH_PARTS`; of a route without one, its query."""
    errors: Mapping[int, str] = {}
    """Errors that a client of this route should expect, with their cause. Those of all routes are left out."""
    path_values: Mapping[str, str | int] = {}
    """Examples for parts of the path, where those in `PATH_PARTS` do not fit."""
    quota: QuotaKey | None = None
    """What the route uses up of the client's quotas."""
    changes_state: bool = False
    """Whether a GET changes something, as other methods do."""
    is_stream: bool = False
    """Whether the answer goes on without an end: the handler itself ends it when the client's rights end."""
    is_repeatable: bool = False
    """Whether a POST or a DELETE does no harm if it is sent again after a lost answer."""

    @property
    def may_be_repeated(self) -> bool:
        """Whether a client may send the request again by itself. That holds for all reads and every PUT."""
        return self.is_repeatable or not self.is_write or self.method == "PUT"

    @property
    def is_write(self) -> bool:
        return self.changes_state or self.method not in READING_METHODS

    @property
    def has_json_body(self) -> bool:
        return any(media_type.endswith("json") for media_type in by_media_type(self.body))

    @property
    def is_open(self) -> bool:
        """Whether the answer reveals nothing about the cluster, so that a load balancer may ask under any host name."""
        return self.needs == NOTHING


ROUTES: Final = web.AppKey("routes", dict[web.AbstractRoute, Route])


def new_router(app: web.Application, routes: Iterable[Route]) -> web.UrlDispatcher:
    """Return a router for these routes, which replace those that the application had; a GET answers HEAD too."""
    router, known = web.UrlDispatcher(), app[ROUTES]
    known.clear()
    for route in routes:
        pattern = re.sub(r"\{(\w+)\}", r"{\1:[^/]+}", route.path)  # aiohttp's own matches no name with a brace
        resource = router.add_resource(pattern)
        for method in READING_METHODS if route.method == "GET" else (route.method,):
            known[resource.add_route(method, route.handler)] = route
    return router


def route_of(request: web.Request) -> Route | None:
    """Return the request's route; None if there is nothing at its path, or not by its method."""
    route: Route | None = request.route  # type: ignore[attr-defined]  # all are of `NodeRequest`
    return route


def routes_of(app: web.Application) -> list[Route]:
    """Return the routes that the application has loaded: all of them if the caller's is of the last stage."""
    return [route for served, route in app[ROUTES].items() if served.method == route.method]
