"""Builds the OpenAPI responses of an operation: the answers that its route declares, and the common errors."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from api.http.openapi.contents import content_of
from api.http.protocol.answers import Error
from api.http.routing.route import by_media_type

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from api.http.openapi.schemas import Schemas
    from api.http.routing.route import Content, Route


class CommonError(NamedTuple):
    name: str
    cause: str


LOCATION: Final = "Location"
RETRY_AFTER: Final = {"Retry-After": "How many seconds to wait before the next attempt."}
ERROR_HEADERS: Final = {
    401: {"WWW-Authenticate": "The supported authentication schemes."},
    429: RETRY_AFTER,
    503: RETRY_AFTER,
    507: RETRY_AFTER,
}
SHIPPERS_GET_503: Final = (408, 429, 500, 507)
COMMON_ERRORS: Final = {
    400: CommonError("BadRequest", "The request is malformed: the message names the field or parameter, and the fix."),
    401: CommonError("NotAuthenticated", "Authentication failed: the credentials are wrong or missing."),
    403: CommonError(
        "NotAllowed", "The client lacks the permission that the message names, or the request comes from another site."
    ),
    404: CommonError("NotFound", "The resource does not exist."),
    406: CommonError("NotAcceptable", "The operation can't respond with any type in `Accept`."),
    408: CommonError("BodyTooSlow", "The body arrived too slowly."),
    413: CommonError("TooLarge", "The body, or a record in it, is too large."),
    415: CommonError(
        "UnsupportedMediaType", "The operation does not support this `Content-Type` or `Content-Encoding`."
    ),
    429: CommonError("TooMuch", "The client exceeds its quota, or the node is at its limit of requests: retry."),
    500: CommonError("ServerError", "A bug, which the node's log describes; or this node's disk has lost the data."),
    503: CommonError(
        "Unavailable",
        "A leader, a coordinator or the controller is changing or is unreachable: retry.",
    ),
    507: CommonError("DiskFailed", "The leader's disk is full or has failed, or the partition is damaged there."),
}


def responses_of(route: Route, schemas: Schemas) -> dict[str, Any]:
    responses: dict[int, Any] = {}
    for status, declared in route.answers.items():
        headers = ERROR_HEADERS.get(status, route.answer_headers)
        responses[status] = _response(HTTPStatus(status).phrase, declared, headers, schemas)
    if route.query is not None and "redirect" in route.query.__struct_fields__:
        headers = {LOCATION: "The request's address at the leader."}
        responses[307] = _response("With `redirect`: another node leads the partition.", None, headers, schemas)
    for status in _common_errors(route):
        if route.is_for_shippers and status in SHIPPERS_GET_503:
            continue
        responses.setdefault(status, {"$ref": f"#/components/responses/{COMMON_ERRORS[status].name}"})
    for status, cause in route.errors.items():
        responses[status] = _error_response(status, f"{cause[0].upper()}{cause[1:]}.", schemas)
    return {str(status): responses[status] for status in sorted(responses)}


def common_responses(schemas: Schemas) -> dict[str, Any]:
    return {error.name: _error_response(status, error.cause, schemas) for status, error in COMMON_ERRORS.items()}


def _error_response(status: int, cause: str, schemas: Schemas) -> dict[str, Any]:
    return _response(cause, Error, ERROR_HEADERS.get(status, {}), schemas)


def _response(about: str, content: Content | None, headers: Mapping[str, str], schemas: Schemas) -> dict[str, Any]:
    described = {name: {"description": meaning, "schema": {"type": "string"}} for name, meaning in headers.items()}
    return {"description": about, **({"headers": described} if described else {}), **content_of(content, schemas)}


def _common_errors(route: Route) -> Iterator[int]:
    """Yield the statuses of the common errors that this route can answer with."""
    yield from (400, 401, 403, 429, 500, 503)
    if "{" in route.path:
        yield 404
    if route.body is not None:
        yield from (408, 413, 415)
    if any(len(by_media_type(content)) > 1 for content in route.answers.values()):
        yield 406
    if route.quota is not None or "{partition}" in route.path:
        yield 507
