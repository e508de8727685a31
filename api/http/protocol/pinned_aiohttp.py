"""Readable names for the private parts of aiohttp, which only this module uses.

`pyproject.toml` allows aiohttp up to the newest minor release with which these names were tested.
"""
# ruff: noqa: SLF001 - private names are the purpose of this module

from typing import Any, Final, TypeVar

from aiohttp import hdrs, web
from aiohttp.helpers import rfc822_formatted_time
from aiohttp.http import SERVER_SOFTWARE, HttpVersion11, RawRequestMessage
from aiohttp.http_writer import _serialize_headers

AT_ONCE_BYTES_MAX: Final = 64 * 1024

AnyRequest = TypeVar("AnyRequest", bound=web.Request)


class PinnedConnection(web.RequestHandler):
    """aiohttp's connection, which shows how far its parser and its handler are, and can answer in one step."""

    __slots__ = ()

    @property
    def is_answering(self) -> bool:
        return self._current_request is not None

    @property
    def has_queued_request(self) -> bool:
        return bool(self._messages)

    def parse(self, data: bytes) -> Any:
        """Take received bytes; returns the body of the last request whose head they complete, None if there is none."""
        before = self._request_count
        web.RequestHandler.data_received(self, data)
        return self._messages[-1][1] if self._request_count != before else None

    def serve_nothing(self) -> None:
        """Ignore what the client sends; `force_close` would close the transport too."""
        self._force_close = True

    def send_at_once(self, request: web.BaseRequest, response: web.Response) -> bool:
        """Send the usual answer with one write, as aiohttp would in a dozen coroutines; False for any other answer.

        The usual one has status 200 and a body, and keeps its HTTP/1.1 connection open. No signal is sent for it.
        """
        body, headers, transport = response._body, response._headers, self.transport
        is_usual = (
            response._status == 200
            and type(body) is bytes
            and len(body) <= AT_ONCE_BYTES_MAX
            and response._keep_alive is None  # neither closed by force, nor sent already
            and not (request._message.should_close or request._message.upgrade)
            and request._version == HttpVersion11
            and request._method != hdrs.METH_HEAD
            and hdrs.CONTENT_TYPE in headers
            and hdrs.CONNECTION not in headers
        )
        if not is_usual or self._paused or transport is None or transport.is_closing():
            return False
        assert type(body) is bytes
        headers[hdrs.CONTENT_LENGTH] = str(len(body))
        headers[hdrs.DATE] = rfc822_formatted_time()
        headers[hdrs.SERVER] = SERVER_SOFTWARE
        transport.write(_serialize_headers("HTTP/1.1 200 OK", headers) + body)
        response._keep_alive = True
        return True


def new_request(
    app: web.Application, kind: type[AnyRequest], message: RawRequestMessage, connection: tuple[Any, ...]
) -> AnyRequest:
    """Create a request as aiohttp's `AppRunner` does, but of another class."""
    request: AnyRequest = app._make_request(message, *connection, _cls=kind)  # type: ignore[assignment,misc]  # it returns `_cls`
    return request


def set_match(request: web.Request, match_info: web.UrlMappingMatchInfo) -> None:
    request._match_info = match_info
