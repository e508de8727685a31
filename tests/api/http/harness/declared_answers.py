"""Holds each answer of a node in a test's process against what its route declares: status, media type, every field."""

from functools import cache

import msgspec

from api.http import app
from api.http.openapi.contents import alternatives_of
from api.http.protocol.answers import Error
from api.http.protocol.media import COLUMNS, EVENT_STREAM, MSGPACK, NDJSON
from api.http.routing.paths import is_forwarded
from api.http.routing.route import by_media_type, route_of

REDIRECT = 307
GENERAL_HEADERS = {
    *("Content-Type", "Content-Encoding", "Content-Length", "Connection", "Date", "Server", "Transfer-Encoding"),
    *("Cache-Control", "Content-Security-Policy", "ETag", "Referrer-Policy", "Vary"),
    *("X-Accel-Buffering", "X-Content-Type-Options"),
}
"""What HTTP libraries, browsers and proxies read, but no client's program."""


def check_answers():
    """Check all answers from now on; returns a call that ends it."""
    handle = app._handle

    async def handle_and_check(request, handler):
        response = await handle(request, handler)
        route = route_of(request)
        if route is not None and request.method != "HEAD" and not is_forwarded(request):
            problem = difference(route, response)
            assert problem is None, f"{route.method} {request.path_qs}: {problem}"
        return response

    app._handle = handle_and_check

    def end():
        app._handle = handle

    return end


def difference(route, response):
    """What the route does not declare of this answer; None if it declares all of it."""
    if response.status not in route.answers:
        if response.status == REDIRECT:
            return None
        if response.status < 400:
            return f"status {response.status} is not declared"
        return _undeclared(response.body, Error)
    undeclared = {name for name in response.headers if name not in GENERAL_HEADERS} - {*route.answer_headers}
    if response.status < 400 and undeclared:
        return f"the headers {undeclared} are not declared"
    content = route.answers[response.status]
    if content is None:
        return "has a body" if getattr(response, "body", None) else None
    media_type = response.headers["Content-Type"].partition(";")[0]
    kinds = by_media_type(content)
    if media_type not in kinds:
        return f"{media_type} is not declared"
    kind = kinds[media_type]
    if kind is bytes or response.prepared:
        return None
    if media_type in (MSGPACK, COLUMNS):
        return _undeclared(response.body, kind, msgspec.msgpack.Decoder)
    if media_type == EVENT_STREAM:
        return _undeclared(response.body.partition(b"data: ")[2], kind)
    if media_type == NDJSON or response.body.endswith(b"\n"):  # a line for each record, of which some may have failed
        return next(filter(None, (_undeclared(line, kind | Error) for line in response.body.splitlines())), None)
    return _undeclared(response.body, kind)


def _undeclared(body, kind, decoder=msgspec.json.Decoder):
    """Why the body is none of the types of `kind`; None if it is one."""
    problems = []
    for one in alternatives_of(kind):
        try:
            _decoder(one, decoder).decode(body)
        except msgspec.DecodeError as error:
            if f"{error}".startswith("Number out of range"):
                return None  # of a record's own JSON, which may have any number
            problems.append(f"{one}: {error}: {bytes(body[:500])}")
        else:
            return None
    return "; ".join(problems)


@cache
def _decoder(kind, decoder):
    return decoder(kind)
