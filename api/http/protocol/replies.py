"""Builds answers from JSON values or from bytes, and compresses them if the client accepts gzip.

Large bodies are compressed in a thread, because a megabyte takes milliseconds and would block the event loop.
"""

from __future__ import annotations

import zlib
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import msgspec
from aiohttp import hdrs, web

from api.http.protocol.media import RECORD_BATCH, STORE_FILE
from runtime.background.client_threads import in_thread

if TYPE_CHECKING:
    from collections.abc import Mapping

    from api.http.protocol.errors import ApiError

JSON: Final = "application/json"
NO_STORE: Final = {"Cache-Control": "no-store"}
"""The header that keeps a proxy from giving this answer again when the cluster's state has changed (P5)."""
GZIP_BYTES_MIN: Final = 1024
"""The smallest body that is compressed. A smaller body fits into one packet anyway, so nothing would be saved."""
THREAD_BYTES_MIN: Final = 128 * 1024
"""The smallest body that is compressed in a thread. It would block the event loop for over half a millisecond."""
_GZIP_WINDOW: Final = 16 + zlib.MAX_WBITS
_BATCHES: Final = (RECORD_BATCH, STORE_FILE)

_encode: Final = msgspec.json.Encoder().encode


T = TypeVar("T")


class Reply(web.Response, Generic[T]):
    """A response whose body is a `T` in JSON. It is only for annotations, so that mypy checks the body's type."""


def json_reply(value: T, *, status: int = 200, headers: Mapping[str, str] | None = None) -> Reply[T]:
    return body_reply(_encode(value), status=status, headers=headers)  # type: ignore[return-value]  # see `Reply`


def body_reply(
    body: bytes, *, content_type: str = JSON, status: int = 200, headers: Mapping[str, str] | None = None
) -> web.Response:
    return web.Response(body=body, status=status, headers={hdrs.CONTENT_TYPE: content_type, **(headers or {})})


async def compress(request: web.Request, response: web.StreamResponse) -> None:
    """Replace the response's body with its gzip form, if the body is large enough and the client accepts gzip.

    Record batches and archive files are never compressed, because their bytes must not change.
    """
    if not isinstance(response, web.Response) or not isinstance(response.body, bytes):
        return
    body = response.body
    headers = response.headers
    if len(body) < GZIP_BYTES_MIN or headers["Content-Type"] in _BATCHES or "Content-Encoding" in headers:
        return
    headers["Vary"] = "Accept-Encoding"
    if not accepts_gzip(request.headers.get("Accept-Encoding")):
        return
    if len(body) >= THREAD_BYTES_MIN:
        response.body = await in_thread(partial(gzip, body))
    else:
        response.body = gzip(body)
    headers["Content-Encoding"] = "gzip"


def gzip(body: bytes) -> bytes:
    stream = gzip_stream()
    return stream.compress(body) + stream.flush()


def gzip_stream() -> zlib._Compress:
    return zlib.compressobj(1, zlib.DEFLATED, _GZIP_WINDOW)


def accepts_gzip(accept_encoding: str | None) -> bool:
    """Return whether an Accept-Encoding header names gzip without q=0 (RFC 9110, 12.5.3). `*` does not count."""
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
