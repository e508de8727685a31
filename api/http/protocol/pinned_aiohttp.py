"""Readable names for the private parts of aiohttp, which only this module uses.

`pyproject.toml` allows aiohttp up to the newest minor release with which these names were tested.
"""

from typing import Any

from aiohttp import web
from aiohttp.http import RawRequestMessage


class PinnedConnection(web.RequestHandler):
    """aiohttp's connection, which shows how far its parser and its handler are."""

    __slots__ = ()

    @property
    def heads_parsed(self) -> int:
        return self._request_count

    @property
    def is_answering(self) -> bool:
        return self._current_request is not None

    @property
    def last_queued_body(self) -> Any:
        """The body of the last request that waits for the handler; None if no request waits."""
        return self._messages[-1][1] if self._messages else None

    def serve_nothing(self) -> None:
        """Ignore what the client sends; `force_close` would close the transport too."""
        self._force_close = True


def handler_of(app: web.Application) -> Any:
    """Return the function that aiohttp's `AppRunner` calls for each request."""
    return app._handle  # noqa: SLF001 - see above


def new_request(app: web.Application, message: RawRequestMessage, *connection: Any) -> web.Request:
    """Create a request as aiohttp's `AppRunner` does."""
    request: web.Request = app._make_request(message, *connection)  # noqa: SLF001 - see above
    return request
