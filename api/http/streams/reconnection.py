"""Keeps a browser's `EventSource` alive while the node can't serve it.

A browser reconnects after a stream or its connection has ended, but gives up for good at any status other than 200
(WHATWG HTML, "Server-sent events"). So a request that accepts `text/event-stream` gets a temporary error as a stream
that ends at once. Other clients get the error's status.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from aiohttp import web

from api.http.protocol.errors import PASSING_STATUSES
from api.http.protocol.media import EVENT_STREAM
from api.http.routing.route import route_of
from api.http.streams.events import HEADERS, LAST_EVENT_ID, try_again_event

if TYPE_CHECKING:
    from api.http.protocol.errors import ApiError

_POSITION: Final = re.compile(r"[0-9a-z,]*")


def try_again_reply(request: web.Request, error: ApiError) -> web.Response | None:
    """Return a 200 answer that reports a temporary error to an `EventSource`, so that the browser reconnects.

    Return None for any other error or request, which then gets the usual error answer.
    """
    route = route_of(request)
    is_event_source = request.method == "GET" and request.headers.get("Accept", "").lower().startswith(EVENT_STREAM)
    if error.status not in PASSING_STATUSES or route is None or not route.is_stream or not is_event_source:
        return None
    position = request.headers.get(LAST_EVENT_ID, "")
    body = try_again_event(
        error.body(),
        position if _POSITION.fullmatch(position) else "",
        retry_ms=1000 * int(error.headers["Retry-After"]),
    )
    return web.Response(body=body, headers={"Content-Type": EVENT_STREAM, **HEADERS})
