"""Adds the CORS headers that let allowed web pages read this node's answers.

The allowed pages are those of `http.allowed.origins` and those that the cluster's own nodes have served. Such a page
must set its own `Authorization` header. The node does not allow CORS credentials, so a browser hides the answer from
the page if the request used a password or certificate that the browser has stored.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from aiohttp import web

from api.http.access.cluster_pages import is_page_of_cluster

if TYPE_CHECKING:
    from collections.abc import Callable

    from api.http.settings import HttpSettings
    from metadata.image import Image

PREFLIGHT: Final = {
    "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
    "Access-Control-Allow-Headers": "*, Authorization",  # the asterisk stands for all others
    "Access-Control-Max-Age": "600",
}


def preflight_reply(request: web.Request, settings: HttpSettings, image: Image) -> web.Response | None:
    """Return the answer to a CORS preflight. Return None if the request is no preflight or its page is not allowed."""
    is_preflight = request.method == "OPTIONS" and "Access-Control-Request-Method" in request.headers
    if not (is_preflight and _is_allowed(request, settings, image)):
        return None
    return web.Response(status=204, headers=PREFLIGHT)


def allow_origins(app: web.Application, settings: HttpSettings, image: Callable[[], Image]) -> None:
    """Make the application add the CORS headers to every answer for an allowed page, including error answers."""

    async def add_headers(request: web.Request, response: web.StreamResponse) -> None:
        if "Origin" not in request.headers and not settings.allowed_origins:
            return
        headers = response.headers
        headers["Vary"] = f"{headers['Vary']}, Origin" if "Vary" in headers else "Origin"
        if _is_allowed(request, settings, image()):
            headers["Access-Control-Allow-Origin"] = request.headers["Origin"]
            headers["Access-Control-Expose-Headers"] = "*"

    app.on_response_prepare.append(add_headers)


def _is_allowed(request: web.Request, settings: HttpSettings, image: Image) -> bool:
    origin = request.headers.get("Origin", "")
    return origin.lower() in settings.allowed_origins or is_page_of_cluster(origin, settings.scheme, image)
