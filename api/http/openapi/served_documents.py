"""Serves `/openapi.json` and the console's table of operations.

Both need no login, because they describe the product, as the manual does. They say nothing about the cluster except how
clients log in, which a 401 says too. Each is built in a thread, because that takes too long for the event loop, and is
then cached.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import msgspec
from aiohttp import web

from api.http.access.needs import NOTHING
from api.http.console.console_files import ASSETS, assets_version, reading_installed_files
from api.http.openapi.document import Logins, make_document
from api.http.protocol.kept_reply import keep, kept_document, reply_from
from api.http.protocol.media import JSON
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.public_url import public_prefix
from api.http.routing.route import Route, routes_of
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation
from metadata.access.rule_flaws import CHECKED_OPERATIONS

if TYPE_CHECKING:
    from collections.abc import Iterable


JAVASCRIPT: Final = "text/javascript; charset=utf-8"


@route("GET", "/openapi.json", None, needs=NOTHING, answers={200: {JSON: bytes}, 304: None})
async def get_document(request: web.Request, context: Context) -> web.Response:
    """Get the OpenAPI document of this API."""
    logins = _logins(context)
    routes = routes_of(request.app)
    kept = await kept_document(request, logins, lambda: keep(msgspec.json.encode(make_document(routes, logins)), JSON))
    if prefix := public_prefix(request):
        # This form is not cached, because any client can choose a prefix.
        parts = msgspec.json.decode(kept.body, type=dict[str, msgspec.Raw])
        return json_reply({**parts, "servers": [{"url": prefix}]})
    return reply_from(kept, request)


@route("GET", "/console/operations.js", None, needs=NOTHING, answers={200: {"text/javascript": bytes}, 304: None})
async def get_operations(request: web.Request) -> web.Response:
    """Get the console's table of operations."""
    routes = routes_of(request.app)
    with reading_installed_files():
        key = get_operations, assets_version()
        kept = await kept_document(request, key, lambda: keep(operations(routes).encode(), JAVASCRIPT))
    return reply_from(kept, request)


def _logins(context: Context) -> Logins:
    node = context.node
    settings = context.settings
    return Logins(
        password=bool(node.image.access.users),
        token=node.tokens is not None,
        certificate=settings.principal_of_certificate is not None,
        are_optional=not settings.needs_login and node.authorizer.control is not AccessControl.ON,
    )


def operations(routes: Iterable[Route]) -> str:
    """Return the source of a JavaScript module that maps the name of each operation to its method and path.

    The table has only the operations that a script of the console names, because every first visit loads it. Its paths
    have `-` as the cluster's id, and the prefix `/v3/clusters/-/` is left out. The module also has the operations that
    an ACL may name, for each type of resource.
    """
    words = {word for script in ASSETS.glob("*.js") for word in re.findall(r"\w+", script.read_text(encoding="utf-8"))}
    table = {
        route.name: (route.method, route.path.replace("{cluster_id}", "-").removeprefix("/v3/clusters/-/"))
        for route in routes
        if route.name in words
    }
    of_acls = {kind.name: [known.name for known in (*own, Operation.ALL)] for kind, own in CHECKED_OPERATIONS.items()}
    exports = {"OPERATIONS": table, "ACL_OPERATIONS": of_acls}
    return "".join(f"export const {name} = {msgspec.json.encode(value).decode()};\n" for name, value in exports.items())
