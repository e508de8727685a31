"""Answers with a list that grows with the cluster: built in steps, and sent in chunks if they are large.

So neither the time for which such an answer holds the event loop nor its memory grows with the list.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec
from aiohttp import web

from api.http.protocol.media import JSON, label_v2
from api.http.protocol.replies import accepts_gzip, body_reply, gzip_stream
from broker.steps import Pace

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

WHOLE_BYTES_MAX: Final = 4 * 1024 * 1024
"""A smaller answer is sent at once, with its length."""
CHUNK_BYTES: Final = 256 * 1024

_encode: Final = msgspec.json.Encoder().encode


async def list_reply(
    request: web.Request, envelope: object, items: Iterable[Any], *, field: str = "data"
) -> web.StreamResponse:
    """Answer with `envelope`, whose empty list `field` gets the items; a generator makes them, and must not fail."""
    before, found, after = _encode(envelope).partition(b'"%b":[]' % field.encode())
    assert found, envelope
    return await _reply(request, before + found[:-1], items, after)


async def array_reply(request: web.Request, items: Iterable[Any]) -> web.StreamResponse:
    """As `list_reply`, with nothing around the list."""
    return await _reply(request, b"[", items, b"")


async def _reply(request: web.Request, before: bytes, items: Iterable[Any], after: bytes) -> web.StreamResponse:
    rest, pace = iter(items), Pace()
    body = bytearray(before)
    if await _fill(body, rest, WHOLE_BYTES_MAX, pace):
        return body_reply(b"".join((body.removesuffix(b","), b"]", after)))
    answer = web.StreamResponse(headers={"Content-Type": JSON, "Vary": "Accept-Encoding"})
    label_v2(request, answer)
    packer = gzip_stream() if accepts_gzip(request.headers.get("Accept-Encoding")) else None
    if packer is not None:
        answer.headers["Content-Encoding"] = "gzip"
    await answer.prepare(request)
    is_complete = request.method == "HEAD"
    while not is_complete:
        is_complete = await _fill(body, rest, CHUNK_BYTES, pace)
        text = bytes(body[:-1]) + (b"]" + after if is_complete else b"")
        del body[:-1]  # the last comma is sent only if another item follows
        for start in range(0, len(text), CHUNK_BYTES):
            chunk = text[start : start + CHUNK_BYTES]
            await answer.write(chunk if packer is None else packer.compress(chunk))
            await pace.pause_if_due()
        if is_complete and packer is not None:
            await answer.write(packer.flush())
    await answer.write_eof()
    return answer


async def _fill(body: bytearray, items: Iterator[Any], size_bytes: int, pace: Pace) -> bool:
    """Add items, each with a comma after it, until the body has this size; returns whether they are used up."""
    for item in items:
        body += _encode(item)
        body += b","
        if len(body) >= size_bytes:
            return False
        if pace.is_due:
            await pace.pause_if_due()
    return True
