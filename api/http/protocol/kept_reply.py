"""Answers that are built once and sent often. Each has an ETag and is compressed in advance."""

from __future__ import annotations

import asyncio
import gzip
import threading
from hashlib import sha256
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from aiohttp import web

from api.http.protocol.replies import accepts_gzip

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Mapping

HEADERS: Final = {
    # With `no-cache` a client checks the ETag each time, so it never keeps a file of an older release.
    "Cache-Control": "no-cache",
    "Vary": "Accept-Encoding",
    "X-Content-Type-Options": "nosniff",
}


class KeptReply(NamedTuple):
    body: bytes
    gzipped: bytes
    headers: Mapping[str, str]


def keep(body: bytes, media_type: str, headers: Mapping[str, str] = MappingProxyType({})) -> KeptReply:
    """Compute the ETag and the gzip form of a body, for `reply_from`. For a large body this takes milliseconds."""
    etag = f'W/"{sha256(body).hexdigest()[:16]}"'
    every = {"Content-Type": media_type, "ETag": etag, **HEADERS, **headers}
    return KeptReply(body, gzip.compress(body, mtime=0), every)


def reply_from(kept: KeptReply, request: web.Request) -> web.Response:
    """Answer with the prepared body, or with 304 if the request's If-None-Match shows that the client has it."""
    if kept.headers["ETag"] in request.headers.get("If-None-Match", ""):
        return web.Response(status=304, headers=kept.headers)
    if accepts_gzip(request.headers.get("Accept-Encoding")):
        return web.Response(body=kept.gzipped, headers={**kept.headers, "Content-Encoding": "gzip"})
    return web.Response(body=kept.body, headers=kept.headers)


KEPT: Final = web.AppKey("kept_documents", dict[object, KeptReply])
"""The application's cache of the documents that describe the product. A key is what its document depends on."""
_BUILDING = threading.Lock()
"""A build may parse sources, and `ast.parse` of Python 3.11 can fail if two threads are in it at once."""


async def kept_document(request: web.Request, key: Hashable, make: Callable[[], KeptReply]) -> KeptReply:
    """Return the document that is cached under `key`. If it is missing, first build it with `make`, in a thread."""
    documents = request.app[KEPT]

    def build_once() -> None:
        with _BUILDING:
            if key not in documents:
                documents[key] = make()

    if key not in documents:
        await asyncio.get_running_loop().run_in_executor(None, build_once)
    return documents[key]
