"""Finds the route of each request and calls its handler, in place of aiohttp's `Application._handle`.

aiohttp's router is slow because it tries the routes' patterns one by one. So the result is cached for each method and
path.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from aiohttp import hdrs, web
from yarl import URL

from api.http.protocol.node_headers import IDENTITY
from api.http.protocol.pinned_aiohttp import new_request, set_match
from api.http.routing.context import CONTEXT, NodeRequest
from api.http.routing.route import ROUTES, new_router

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from aiohttp.http import RawRequestMessage

    from api.http.routing.route import Handler, Route

    Answer = Callable[[web.Request, Handler], Awaitable[web.StreamResponse]]
    _Match = tuple[web.UrlMappingMatchInfo, Route | None, Handler]

MATCHES_MAX: Final = 4096
PATH_LENGTH_MAX: Final = 512
"""The longest path whose matching route is cached."""


class Dispatcher:
    """Creates the requests of one application and finds their routes. It loads further routes when they are needed."""

    def __init__(self, app: web.Application, answer: Answer, stages: Sequence[Callable[[], list[Route]]]) -> None:
        """Create a dispatcher that calls `answer` with each request and the handler of the request's route.

        The handler is wrapped in the application's middlewares. `stages` are functions that return routes, each more
        than the stage before. The first stage is loaded at once, and the next stage whenever a request matches no
        route.
        """
        app[ROUTES] = {}
        self._app = app
        self._router = new_router(app, stages[0]())
        self._later_stages = list(stages[1:])
        self._loading: asyncio.Future[list[Route]] | None = None
        self._context = app[CONTEXT]
        self._answer = answer
        self._matches: dict[tuple[str, str], _Match] = {}

    def make_request(self, message: RawRequestMessage, *connection: Any) -> web.Request:
        """Create the request object. A slash at the end of the path is removed, so that both spellings work."""
        path = message.url.raw_path
        if path[-1:] == "/" and path != "/":
            shorter = URL.build(path=path[:-1], query_string=message.url.raw_query_string, encoded=True)
            message = message._replace(url=shorter)
        _payload, protocol, _writer, _task = connection
        if (overflow := protocol.overflow) is not None and IDENTITY not in message.headers:
            message = message._replace(should_close=True)  # decided this early, since some handlers send by themselves
        request = new_request(self._app, NodeRequest, message, connection)
        request.context = self._context
        request.overflow = overflow
        return request

    def handle(self, request: NodeRequest) -> Awaitable[web.StreamResponse]:
        """Answer the request. A request with a cached route and without an `Expect` header skips the router."""
        match = self._matches.get((request.method, request.rel_url.raw_path))
        if match is None or hdrs.EXPECT in request.headers:
            return self._match_and_handle(request)
        match_info, request.route, handler = match
        set_match(request, match_info)
        return self._answer(request, handler)

    async def _resolve(self, request: NodeRequest) -> web.UrlMappingMatchInfo:
        """Match the request against the routes, and load later stages until a route matches or no stage is left."""
        while (match_info := await self._router.resolve(request)).http_exception is not None and self._later_stages:
            # A thread loads the stage, because its imports would delay the loop. All requests share that one thread:
            # Python 3.11 can crash when two threads read the annotations of a function for the first time at once.
            if self._loading is None:
                self._loading = asyncio.get_running_loop().run_in_executor(None, self._later_stages[0])
            loading = self._loading
            try:
                routes = await asyncio.shield(loading)
            except Exception:
                if loading is self._loading:  # the cause may pass, as a lack of file descriptors does
                    self._loading = None
                raise
            if loading is self._loading:  # else another request has taken this stage meanwhile
                self._loading = None
                del self._later_stages[0]
                self._router = new_router(self._app, routes)
        return match_info

    async def _match_and_handle(self, request: NodeRequest) -> web.StreamResponse:
        match_info = await self._resolve(request)
        match_info.add_app(self._app)
        match_info.freeze()
        set_match(request, match_info)
        request.route = self._app[ROUTES].get(match_info.route)
        handler = match_info.handler
        for middleware in reversed(self._app.middlewares):
            handler = partial(middleware, handler=handler)
        path = request.rel_url.raw_path
        if request.route is not None and len(path) <= PATH_LENGTH_MAX:
            if len(self._matches) >= MATCHES_MAX:
                self._matches.clear()
            self._matches[request.method, path] = match_info, request.route, handler
        if request.headers.get(hdrs.EXPECT):
            await match_info.expect_handler(request)
            await request.writer.drain()
        return await self._answer(request, handler)


DISPATCHER: Final = web.AppKey("dispatcher", Dispatcher)
