"""Adapts responses to log shippers, which read only the status, and leaves a trace of what they lose.

A request counts as a shipper's if it goes to `T/lines`. On the routes for records, NDJSON leaves the same traces, and
Fluent Bit also gets other responses.

Invariants: on `T/lines` and for Fluent Bit, whatever a retry could fix is 503 with Retry-After, because shippers drop
their lines at most other statuses. No trace quotes a line, a key or a user's name.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from api.http.protocol.errors import FORBIDDEN, RETRIABLE, TOPIC_NOT_FOUND, ApiError, Outcome
from api.http.protocol.media import NDJSON, content_type
from api.http.routing.context import context_of
from api.http.routing.route import READING_METHODS, route_of
from broker.refusals.lines import SENDER_LEFT
from broker.refusals.tallies import OTHER_TOPICS

if TYPE_CHECKING:
    from collections.abc import Collection

    from aiohttp import web

    from api.http.routing.context import Context

FLUENT_BIT: Final = "Fluent-Bit"
"""How its User-Agent begins. It reads at most 4 KiB of a response, and sends its lines again after a longer one."""
FLUENT_BIT_MESSAGE_CHARACTERS_MAX: Final = 500
"""Even if each character needs an escape of six bytes, an error with this many fits into Fluent Bit's buffer."""
_LINES_PATH: Final = re.compile(r"/v3/clusters/[^/]+/topics/(?P<topic>[^/]+)/lines")
_TOPIC_NAME: Final = re.compile(r"[\w.-]{1,249}", re.ASCII)
_RECORD_ROUTES: Final = frozenset(
    {"produceRecord", "produceRecordToPartition", "produceRecordsV2", "produceRecordsToPartitionV2"}
)
_TEMPORARY_STATUSES: Final = frozenset({408, 409, 429})
"""The statuses below 500 after which a retry may succeed. With 409, a topic is read-only until its restore ends."""
_REQUESTED_STATUSES: Final = frozenset({307, 412})
"""The responses to `redirect` and `expected_offset`. A client that asks for these reads them."""


def is_fluent_bit(request: web.Request) -> bool:
    return request.headers.get("User-Agent", "").startswith(FLUENT_BIT)


def lines_advice(topic_name: str) -> str:
    return f"to store each line or each element of an array as it is, POST to /v3/clusters/-/topics/{topic_name}/lines"


def name_lines_route(error: ApiError, topic_name: str) -> ApiError:
    """Add to an error of the routes for records that the route for lines would take the body. Return the error."""
    error.message += f"; {lines_advice(topic_name)}"
    return error


def retry_later(error: ApiError) -> ApiError:
    """Return a 503 with the error's message, outcome and Retry-After."""
    return ApiError(503, RETRIABLE, error.message, outcome=error.outcome, headers=dict(error.headers))


def error_for_shipper(request: web.Request, error: ApiError) -> ApiError:
    """Return the error that the client gets, and leave a trace if it is a shipper. Any check may have failed."""
    if (path := _LINES_PATH.fullmatch(request.rel_url.raw_path)) is not None:
        if request.method in READING_METHODS:  # a probe loses no line
            return retry_later(error) if _is_temporary(error) and error.error_code != TOPIC_NOT_FOUND else error
        error = retry_later(error) if _is_temporary(error) else error
        _note_refusal(request, unquote(path["topic"]), error.status, _reason(error))
        return error
    route = route_of(request)
    if route is None or route.name not in _RECORD_ROUTES or error.status in _REQUESTED_STATUSES:
        return error
    if is_fluent_bit(request):
        error = _for_fluent_bit(error)
    elif content_type(request) != NDJSON:
        return error
    topic_name = request.match_info["topic"]
    _note_refusal(request, topic_name, error.status, _reason_on_record_route(error, topic_name))
    return error


def check_failed_records(request: web.Request, topic_name: str, errors: Collection[ApiError], *, count: int) -> None:
    """Handle the errors of single records, before a request of `count` records gets its response.

    Raises ApiError (503) for Fluent Bit if a retry could fix any of them. Otherwise a shipper's records that will be
    missing under the status 200 leave a trace.
    """
    has_written = len(errors) < count
    if is_fluent_bit(request):
        if (temporary := next(filter(_is_temporary, errors), None)) is not None:
            error = retry_later(temporary)
            if has_written or any(other.outcome is Outcome.UNKNOWN for other in errors):
                error.outcome = Outcome.UNKNOWN
            raise error
    elif content_type(request) != NDJSON:
        return
    if errors and has_written:
        reason = _reason_on_record_route(next(iter(errors)), topic_name)
        note_left_out(context_of(request), topic_name, len(errors), reason)


def note_left_out(context: Context, topic_name: str, count: int, reason: str) -> None:
    node = context.node
    node.counts.refused_lines.add_left_out(topic_name, count, reason, now_ms=node.clock.monotonic_ms())


def note_sender_left(request: web.Request) -> None:
    """Leave a trace if the request has lines. Call this if its connection has closed before its handler ended."""
    path = _LINES_PATH.fullmatch(request.rel_url.raw_path)
    if path is not None and request.method not in READING_METHODS:
        reason = "the sender closed its connection before its body was stored: let it wait longer for the response"
        _note_refusal(request, unquote(path["topic"]), SENDER_LEFT, reason)


def _is_temporary(error: ApiError) -> bool:
    return error.status >= 500 or error.status in _TEMPORARY_STATUSES or error.error_code == TOPIC_NOT_FOUND


def _for_fluent_bit(error: ApiError) -> ApiError:
    """Return the error without its details and with a short message, and as 503 if a retry could fix it."""
    message = error.message[:FLUENT_BIT_MESSAGE_CHARACTERS_MAX]
    short = ApiError(error.status, error.error_code, message, outcome=error.outcome, headers=dict(error.headers))
    return retry_later(short) if _is_temporary(short) else short


def _reason(error: ApiError) -> str:
    if error.error_code == FORBIDDEN:  # its message quotes a header, which anyone can send without a login
        return (
            "this node does not know the name in the request's Host or Origin header: if the sender is yours, add that "
            "name to http.allowed.hosts"
        )
    if error.status == 403:  # its message names the user
        return "the sender is not allowed to write: give its user the permission `write` on the topic"
    return error.message


def _reason_on_record_route(error: ApiError, topic_name: str) -> str:
    if error.status in (400, 415, 422):  # the message may quote the body
        return f"the records are invalid or too many for this route; {lines_advice(topic_name)}"
    return _reason(error)


def _note_refusal(request: web.Request, topic_name: str, status: int, reason: str) -> None:
    node = context_of(request).node
    exists = topic_name in node.image.topic_ids
    if not _TOPIC_NAME.fullmatch(topic_name):
        topic_name = OTHER_TOPICS
    node.counts.refused_lines.add_refusal(topic_name, status, reason, exists=exists, now_ms=node.clock.monotonic_ms())
