"""What the schema registry's routes share: translating errors, parsing paths and bodies, and auditing changes.

These routes answer with the registry's error codes. The node's other routes use some of the same codes with other
meanings.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import wraps
from typing import Any, Final, TypeVar, Unpack

import msgspec
from aiohttp import web

from api.http.access.needs import Needs
from api.http.protocol import json_guard
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import ApiError
from api.http.protocol.media import REGISTRY_MEDIA_TYPES
from api.http.protocol.query import LenientQuery, parse_integer
from api.http.routing.context import context_of
from api.http.routing.declaration import Details, Function, route
from api.http.routing.declared_input import parse_json_body
from api.http.routing.paths import path_text
from api.http.routing.route import Handler, SecondCopy
from api.http.schemas.bodies import LevelUpdate, Unsupported
from broker.access.changes import Fields, log_change
from broker.calls.messages import Answer, BrokerCall
from broker.schemas.client import SchemaClient
from schemas.errors import Code, RegistryError, shorten
from schemas.foreign_settings import unapplied_settings
from schemas.model import LATEST, NUMBER_MAX
from schemas.subjects import subject_named
from wire.errors import RefusedError

T = TypeVar("T")
_INVALID: Final = (
    "the subject, version, schema, level or mode is invalid, or the change is not allowed: see `error_code`"
)
_unsupported: Final = msgspec.json.Decoder(Unsupported)
_any_object: Final = msgspec.json.Decoder(dict[str, Any])


def registry_route(
    method: str,
    path: str,
    name: str,
    *,
    needs: Needs,
    second_copy: SecondCopy | None = None,
    media_types: Sequence[str] = REGISTRY_MEDIA_TYPES,
    **details: Unpack[Details],
) -> Callable[[Function], Function]:
    """Declare a route as `route` does, with the registry's errors and media types. Unknown parameters are ignored."""
    details.setdefault("query", LenientQuery)
    details["errors"] = {422: _INVALID, **details.get("errors", {})}
    # Every POST of the registry is safe to repeat: it checks, looks up, or adds only what is not there yet.
    if second_copy is None and method != "GET":
        second_copy = SecondCopy.FINDS_IT_DONE if method == "DELETE" else SecondCopy.HARMLESS
    return route(
        method,
        path,
        name,
        needs=needs,
        second_copy=second_copy,
        media_types=media_types,
        wrapper=_with_registry_errors,
        **details,
    )


def _with_registry_errors(handler: Handler) -> Handler:
    """Wrap a handler so that a RegistryError is answered with the registry's own status and error code."""

    @wraps(handler)
    async def handle(request: web.Request) -> web.StreamResponse:
        try:
            return await handler(request)
        except RegistryError as error:
            raise ApiError(error.code.status, error.code.value, error.message) from None

    return handle


def registry_of(request: web.Request) -> SchemaClient:
    return context_of(request).node.schemas


def ask(request: web.Request, call: BrokerCall[Answer]) -> Awaitable[Answer]:
    return registry_of(request).ask(call)


def subject_in(request: web.Request) -> str:
    return subject_named(path_text(request, "subject"))


def version_in(request: web.Request) -> int:
    text = request.match_info["version"]
    number = LATEST if text.lower() == "latest" else parse_integer(text)
    if number is None or not (number == LATEST or 1 <= number <= NUMBER_MAX):
        message = (
            f"The specified version {shorten(text)!r} is not a valid version id: give 1 to {NUMBER_MAX}, or latest"
        )
        raise RegistryError(Code.INVALID_VERSION, message)
    return number


async def body_of(request: web.Request, kind: type[T]) -> T:
    """Parse the route's JSON body. Raises RegistryError if it sets a field that this registry does not implement."""
    body = await read_body(request, context_of(request).settings)
    parsed = await parse_json_body(request, kind, body)
    (await json_guard.decode(_unsupported, body)).refuse()
    return parsed


async def config_of(request: web.Request) -> LevelUpdate:
    """Parse the body of `PUT /config`, and refuse it if it has settings that this registry would not honour."""
    body = await read_body(request, context_of(request).settings)
    parsed = await parse_json_body(request, LevelUpdate, body)
    if names := unapplied_settings(await json_guard.decode(_any_object, body)):
        message = f"this registry does not apply {shorten(', '.join(names))}: send only compatibility and normalize"
        raise RegistryError(Code.NOT_PERMITTED, message)
    return parsed


@contextmanager
def audited_change(change: str, **fields: Any) -> Iterator[Fields]:
    """Write a change of the registry to the audit log when the block ends, with its outcome.

    The block gets the fields of the entry and may add to them. If it clears them, for example because nothing has
    changed, no entry is written.
    """
    logged = {"change": change, **fields}
    outcome = "unknown"
    try:
        yield logged
        outcome = "done"
    except (RegistryError, RefusedError) as error:
        outcome = error.code.name
        raise
    finally:
        if logged:
            log_change(logged, outcome)
