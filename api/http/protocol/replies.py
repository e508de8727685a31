"""Answers in JSON or as bytes, compressed if the client accepts that.

Large bodies are compressed in a thread: a megabyte takes milliseconds, which would block the event loop.
"""

from __future__ import annotations

import asyncio
import zlib
from typing import TYPE_CHECKING, Any, Final

import msgspec
from aiohttp import hdrs, web

from api.http.protocol.media import RECORD_BATCH, STORE_FILE

if TYPE_CHECKING:
    from collections.abc import Mapping

    from api.http.protocol.errors import ApiError

JSON: Final = "application/json"
GZIP_BYTES_MIN: Final = 1024
"""Below the size of a packet, compression saves nothing."""
THREAD_BYTES_MIN: Final = 128 * 1024
"""From here on compression takes more than half a millisecond, and a thread keeps the event loop free."""
_GZIP_WINDOW: Final = 16 + zlib.MAX_WBITS
_BATCHES: Final = (RECORD_BATCH, STORE_FILE)

_encode: Final = msgspec.json.Encoder().encode


def json_reply(value: Any, *, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    return body_reply(_encode(value), status=status, headers=headers)


def body_reply(
    body: bytes, *, content_type: str = JSON, status: int = 200, headers: Mapping[str, str] | None = None
) -> web.Response:
    return web.Response(body=body, status=status, headers={hdrs.CONTENT_TYPE: content_type, **(headers or {})})


async def compress(request: web.Request, response: web.StreamResponse) -> None:
    """Compress a large body if the client accepts gzip; never record batches, whose bytes must not change."""
    if not isinstance(response, web.Response) or not isinstance(response.body, bytes):
        return
    body, headers = response.body, response.headers
    if len(body) < GZIP_BYTES_MIN or headers["Content-Type"] in _BATCHES or "Content-Encoding" in headers:
        return
    headers["Vary"] = "Accept-Encoding"
    if not accepts_gzip(request.headers.get("Accept-Encoding")):
        return
    if len(body) >= THREAD_BYTES_MIN:
        response.body = await asyncio.get_running_loop().run_in_executor(None, gzip, body)
    else:
        response.body = gzip(body)
    headers["Content-Encoding"] = "gzip"


def gzip(body: bytes) -> bytes:
    stream = gzip_stream()
    return stream.compress(body) + stream.flush()


def gzip_stream() -> zlib._Compress:
    return zlib.compressobj(1, zlib.DEFLATED, _GZIP_WINDOW)


def accepts_gzip(accept_encoding: str | None) -> bool:
    """Return whether the client names gzip, without q=0 (RFC 9110, 12.5.3); a wildcard does not count."""
    if accept_encoding is None:
        return False
    for item in accept_encoding.lower().split(","):
        coding, _, parameters = item.partition(";")
        if coding.strip() in ("gzip", "x-gzip"):
            quality = parameters.replace(" ", "")
            return not (quality.startswith("q=0") and not quality.strip("q=0."))
    return False


def error_reply(error: ApiError) -> web.Response:
    return json_reply(error.body(), status=error.status, headers=error.headers)


def no_content() -> web.Response:
    return web.Response(status=204)
