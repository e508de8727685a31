"""`POST T/webhook`: stores any request as one record, for senders that know nothing about Kraft.

The value is the body exactly as it came, because a sender's signature covers those bytes. So the body is neither parsed
nor decompressed. A compressed body is stored together with its `content-encoding` header.

A URL that asks to store a header with credentials is refused with 400, because every reader of the topic would get
them. The query has no parameter for a secret, because URLs end up in logs. It has no parameter for `acks`, because a
sender never repeats a delivery that was answered with 200.
"""

import re
from typing import Final

from aiohttp import web

from api.http.protocol.bodies import read_body
from api.http.protocol.errors import bad_request
from api.http.protocol.query import SHOWN_MAX, Query
from api.http.routing.context import context_of
from api.http.routing.declared_input import query_of
from api.http.routing.paths import find_topic
from api.http.writes.one_record import write_fields
from api.http.writes.request_writes import ProduceQuery, open_produce, produce_route

ALWAYS_STORED: Final = frozenset({b"content-type", b"content-encoding"})
"""The request headers that are always stored with the record, because a consumer can't read the value without them."""
NEVER_STORED: Final = frozenset({"authorization", "proxy-authorization", "cookie", "cookie2", "set-cookie"})
HEADER_OVERHEAD_BYTES: Final = 10
"""The most bytes that a record needs for the two length fields of one header."""
_HEADER_NAME: Final = re.compile(r"[a-z0-9_.-]+")


class WebhookQuery(Query):
    headers: str = ""
    """The names of the request headers to store with the record, separated by commas, such as a signature's header."""
    key_header: str | None = None
    """The request header whose value becomes the record's key. A request without that header gets no key."""


@produce_route
async def post_webhook(request: web.Request) -> web.Response:
    context = context_of(request)
    topic = await find_topic(context, request)
    query = query_of(request, WebhookQuery)
    wanted = ALWAYS_STORED | {_header_name("headers", name) for name in query.headers.split(",") if name}
    key_name = None if query.key_header is None else _header_name("key_header", query.key_header)
    produce = open_produce(context, request, topic, ProduceQuery(acks="all"))
    body = await read_body(request, context.settings, inflates=False)
    # Proxies and HTTP/2 change the case of names, so a consumer can rely only on lower case.
    received = [(name.lower(), value) for name, value in request.raw_headers]
    headers = tuple((name.decode(), value) for name, value in received if name in wanted)
    key = next((value for name, value in received if name == key_name), None)
    size_bytes = len(body) + len(key or b"")
    size_bytes += sum(len(name) + len(value) + HEADER_OVERHEAD_BYTES for name, value in headers)
    return await write_fields(produce, None, (key, body, headers, context.node.clock.wall_ms()), body_bytes=size_bytes)


def _header_name(parameter: str, text: str) -> bytes:
    """Return a header's name in lower case. Raises ApiError (400) if it is invalid or the header has credentials."""
    name = text.strip().lower()
    if name in NEVER_STORED:
        raise bad_request(f"{parameter} names {name}, which has credentials and is never stored: leave it out")
    if not _HEADER_NAME.fullmatch(name):
        raise bad_request(
            f"{parameter} has {text[:SHOWN_MAX]!r}, which is not the name of a header: write each name in full, as in "
            "headers=X-Signature,X-Event&key_header=X-Delivery"
        )
    return name.encode()
