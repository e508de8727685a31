"""Builds JSON answers with a list that grows with the cluster, such as the list of all partitions.

The list is encoded in steps, and a large answer is sent in chunks. So neither the time for which the answer blocks the
event loop nor its memory grows with the list.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar, cast

import msgspec
from aiohttp import web

from api.http.protocol.media import JSON, label_v2
from api.http.protocol.replies import NO_STORE, accepts_gzip, body_reply, gzip_stream
from broker.steps import Pace

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

WHOLE_BYTES_MAX: Final = 4 * 1024 * 1024
"""An answer below this size is sent in one piece with a Content-Length. A larger answer is sent in chunks."""
CHUNK_BYTES: Final = 256 * 1024

_encode: Final = msgspec.json.Encoder().encode


T = TypeVar("T")


class ListReply(web.StreamResponse, Generic[T]):
    """A response whose body is a `T` in JSON, with a list that may be long. It is only for annotations."""


async def list_reply(request: web.Request, envelope: T, items: Iterable[Any], *, field: str = "data") -> ListReply[T]:
    """Answer with `envelope` as JSON, with the `items` inserted into its list `field`, which must be empty.

    `items` is usually a generator. It must not raise, because the start of the answer may have been sent already.
    """
    before, found, after = _encode(envelope).partition(b'"%b":[]' % field.encode())
    assert found, envelope
    return cast("ListReply[T]", await _reply(request, before + found[:-1], items, after))


async def array_reply(request: web.Request, items: Iterable[T]) -> ListReply[list[T]]:
    """Answer with the `items` as a plain JSON array. As in `list_reply`, iterating over `items` must not raise."""
    return cast("ListReply[list[T]]", await _reply(request, b"[", items, b""))


async def _reply(request: web.Request, before: bytes, items: Iterable[Any], after: bytes) -> web.StreamResponse:
    rest = iter(items)
    pace = Pace()
    body = bytearray(before)
    if await _fill(body, rest, WHOLE_BYTES_MAX, pace):
        return body_reply(b"".join((body.removesuffix(b","), b"]", after)))
    answer = web.StreamResponse(headers={"Content-Type": JSON, "Vary": "Accept-Encoding", **NO_STORE})
    label_v2(request, answer)
    packer = gzip_stream() if accepts_gzip(request.headers.get("Accept-Encoding")) else None
    if packer is not None:
        answer.headers["Content-Encoding"] = "gzip"
    await answer.prepare(request)
    is_complete = request.method == "HEAD"
    while not is_complete:
        is_complete = await _fill(body, rest, CHUNK_BYTES, pace)
        text = bytes(body[:-1]) + (b"]" + after if is_complete else b"")
        # The last comma stays in the buffer, because it may be sent only if another item follows.
        del body[:-1]
        for start in range(0, len(text), CHUNK_BYTES):
            chunk = text[start : start + CHUNK_BYTES]
            await answer.write(chunk if packer is None else packer.compress(chunk))
            await pace.pause_if_due()
        if is_complete and packer is not None:
            await answer.write(packer.flush())
    await answer.write_eof()
    return answer


async def _fill(body: bytearray, items: Iterator[Any], size_bytes: int, pace: Pace) -> bool:
    """Append encoded items to `body`, each with a comma after it, until the body has at least `size_bytes`.

    Return True if the items ran out before that size was reached.
    """
    for item in items:
        body += _encode(item)
        body += b","
        if len(body) >= size_bytes:
            return False
        if pace.is_due:
            await pace.pause_if_due()
    return True
