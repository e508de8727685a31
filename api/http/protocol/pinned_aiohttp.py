"""Wraps the private parts of aiohttp that Kraft needs. No other module uses those parts.

`pyproject.toml` allows aiohttp only up to the newest minor release with which these private names were tested.
"""
# ruff: noqa: SLF001 - private names are the purpose of this module

import asyncio
from typing import Any, Final, TypeVar

from aiohttp import ClientSession, StreamReader, hdrs, web
from aiohttp.helpers import rfc822_formatted_time
from aiohttp.http import SERVER_SOFTWARE, HttpVersion11, RawRequestMessage
from aiohttp.http_writer import _serialize_headers

AT_ONCE_BYTES_MAX: Final = 64 * 1024
_STATUS_LINES: Final = {200: "HTTP/1.1 200 OK", 207: "HTTP/1.1 207 Multi-Status"}

AnyRequest = TypeVar("AnyRequest", bound=web.Request)


class PinnedConnection(web.RequestHandler):
    """A connection of aiohttp that exposes the state of its parser and handler, and can send an answer quickly."""

    __slots__ = ()

    @property
    def handler_task(self) -> asyncio.Task[None]:
        """The task that takes the connection's requests, which exists from `connection_made` on."""
        assert self._task_handler is not None
        return self._task_handler

    @property
    def is_answering(self) -> bool:
        return self._current_request is not None

    @property
    def has_queued_request(self) -> bool:
        return bool(self._messages)

    def parse(self, data: bytes) -> Any:
        """Feed received bytes to aiohttp's parser.

        Return the body stream of the last request whose headers these bytes complete, or None if they complete no
        request's headers.
        """
        before = self._request_count
        web.RequestHandler.data_received(self, data)
        return self._messages[-1][1] if self._request_count != before else None

    def send_at_once(self, request: web.BaseRequest, response: web.Response) -> bool:
        """Send an ordinary answer with a single write and return True. For any other answer, only return False.

        aiohttp would need a dozen coroutines for the same work. An ordinary answer is a success with a small body,
        and keeps its HTTP/1.1 connection open. aiohttp's signals, such as `on_response_prepare`, are not sent for it.
        """
        body = response._body
        headers = response._headers
        transport = self.transport
        is_usual = (
            response._status in _STATUS_LINES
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
        transport.write(_serialize_headers(_STATUS_LINES[response._status], headers) + body)
        response._keep_alive = True
        return True


def new_request(
    app: web.Application, kind: type[AnyRequest], message: RawRequestMessage, connection: tuple[Any, ...]
) -> AnyRequest:
    """Create a request as aiohttp's `AppRunner` does, but as an instance of the class `kind`."""
    request: AnyRequest = app._make_request(message, *connection, _cls=kind)  # type: ignore[assignment,misc]  # it returns `_cls`
    return request


def set_match(request: web.Request, match_info: web.UrlMappingMatchInfo) -> None:
    request._match_info = match_info


def set_buffer_limits(content: StreamReader, low_bytes: int, high_bytes: int) -> None:
    """Make aiohttp stop reading a body above `high_bytes` that wait for the handler, and resume below `low_bytes`."""
    content._low_water = low_bytes
    content._high_water = high_bytes


def buffered_bytes(content: StreamReader) -> int:
    """Return how many bytes of a body wait in memory for the handler."""
    return content._size


def send_only_once(session: ClientSession) -> None:
    """Keep aiohttp from sending a GET, PUT or DELETE again by itself when the connection breaks (P5).

    aiohttp takes these methods for harmless, but a second copy of a consumer's poll skips the records of the first.
    """
    session._retry_connection = False
