"""Marks the responses that show only what the client may see.

The mark depends on who asks, and never on whether anything was left out, so it reveals nothing about what is hidden.
It is a header, because some of these responses are plain arrays, or have the shape of another product's API.
"""

from http import HTTPStatus
from typing import Final

from aiohttp import web

LIMITED_HEADER: Final = "Kraft-Limited"


async def mark_if_limited(request: web.Request, response: web.StreamResponse) -> None:
    """Add the header to a response that is about to be sent, if ACLs decide what it lists."""
    if request.is_limited and response.status == HTTPStatus.OK:  # type: ignore[attr-defined]  # a `NodeRequest`
        response.headers[LIMITED_HEADER] = "true"
