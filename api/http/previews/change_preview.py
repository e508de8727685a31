"""The route `POST /changes:preview`, which says what other requests would destroy."""

import asyncio
import dataclasses
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Annotated, Final, Literal
from urllib.parse import unquote

import msgspec
from aiohttp import web
from msgspec import Meta, Struct, structs
from yarl import URL

from api.http.access.needs import NamedIn, on_topic
from api.http.access.rights import PARAMETERS
from api.http.previews.judge import Judge
from api.http.protocol.answers import Answer
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import NOT_FOUND, TOO_LARGE, ApiError, from_refusal, too_large_error
from api.http.protocol.query import SHOWN_MAX
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    Consequence,
    Proposal,
    ProposedRequest,
    require_insight,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.declared_input import parse_json_body
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import Route, SecondCopy, in_matching_order, routes_of
from broker.steps import Pace
from metadata.access.acls import CLUSTER_NAME, Operation
from schemas.subjects import DEFAULT_CONTEXT, topic_of
from wire.errors import RefusedError
from wire.text import AS_JAVA

CHANGES_MAX: Final = 10_000
BODY_BYTES_MAX: Final = 4 << 20
PATH_LENGTH_MAX: Final = 8_190
"""The longest path that a real request can have."""
_IS_WRONG: Final = (400, 404)
"""The errors that say that a change itself would be refused. Any other error fails the whole preview."""


class ProposedChange(Struct, forbid_unknown_fields=True):
    """A request as it would be sent."""

    method: Literal["GET", "POST", "PUT", "PATCH", "DELETE"]
    path: Annotated[str, Meta(max_length=PATH_LENGTH_MAX)]
    """The path with the query, such as `/v3/clusters/-/topics/orders`."""
    body: msgspec.Raw = msgspec.field(default_factory=msgspec.Raw)
    """The JSON body, if the request has one."""


class ProposedChanges(Struct, forbid_unknown_fields=True):
    changes: Annotated[list[ProposedChange], Meta(max_length=CHANGES_MAX)]


class InvalidChange(Answer):
    change_index: int
    message: str


class ChangePreview(Answer):
    consequences: list[Consequence]
    invalid: list[InvalidChange]
    """Changes that were not judged, because their route would refuse them. A route may also refuse others."""


class _Router:
    """Finds the route of a proposed change, as the node's router would."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self._templates = defaultdict[tuple[str, int], list[tuple[Route, list[str]]]](list)
        for known in in_matching_order(routes):
            parts = known.path.split("/")
            self._templates[known.method, len(parts)].append((known, parts))

    def match(self, method: str, url: URL) -> tuple[Route, dict[str, str]]:
        """Return the route and the values of its path's parameters. Raises ApiError (404)."""
        given = [unquote(part, errors=AS_JAVA) for part in url.raw_path.removesuffix("/").split("/")]
        for known, parts in self._templates[method, len(given)]:
            if all(text if part.startswith("{") else text == part for part, text in zip(parts, given, strict=True)):
                return known, {
                    part[1:-1]: text for part, text in zip(parts, given, strict=True) if part.startswith("{")
                }
        raise ApiError(404, NOT_FOUND, f"there is no route {method} {url.raw_path[: 4 * SHOWN_MAX]!r}")


def _check_path(context: Context, matched: Route, parameters: Mapping[str, str]) -> None:
    """Refuse a path of another cluster, and one that names what the client may neither change nor describe."""
    if parameters.get("cluster_id", "-") not in ("-", context.node.cluster_id):
        raise ApiError(404, NOT_FOUND, f"the path names another cluster than {context.node.cluster_id}")
    for need in matched.needs:
        if need.named_in is NamedIn.PATH:
            name = PARAMETERS.get(need.resource_type)
            require_insight(need, CLUSTER_NAME if name is None else parameters[name])
        elif need.named_in is NamedIn.SUBJECT:
            require_insight(need, topic_of(parameters["subject"].removeprefix(DEFAULT_CONTEXT)))


async def _read_changes(request: web.Request, context: Context) -> ProposedChanges:
    limit_bytes = min(BODY_BYTES_MAX, context.settings.body_bytes_max)
    try:
        body = await read_body(request, context.settings, extra_bytes=limit_bytes - context.settings.body_bytes_max)
    except ApiError as error:
        if error.error_code != TOO_LARGE:
            raise
        raise too_large_error("the body", limit_bytes=limit_bytes, fix="preview fewer changes at once") from None
    return await parse_json_body(request, ProposedChanges, body)


@route(
    "POST",
    CLUSTER + "/changes:preview",
    "previewKraftChanges",
    needs=(on_topic(Operation.DESCRIBE, NamedIn.BODY),),
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    body=ProposedChanges,
    example={"changes": [{"method": "DELETE", "path": "/v3/clusters/-/topics/orders"}]},
)
async def preview_changes(request: web.Request, context: Context) -> ChangePreview:
    """Say what other requests would destroy, without making them.

    Each change needs its own permission, or the permission to describe what it changes. It is judged against the
    cluster as it is now.

    A body above 4 MiB gets 413, and so do changes that together concern more than 10,000 partitions: preview fewer
    changes at once. A single change that concerns more partitions gets unknown counts.
    """
    body = await _read_changes(request, context)
    router = _Router(routes_of(request.app))
    deadline_s = asyncio.get_running_loop().time() + context.settings.unknown_topic_wait_s
    judge = Judge(context.node, may_be_split=len(body.changes) > 1)
    invalid = []
    pace = Pace()
    for index, change in enumerate(body.changes):
        path, _, query = change.path.partition("?")
        url = URL.build(path=path, query_string=query, encoded=True)
        try:
            matched, parameters = router.match(change.method, url)
            _check_path(context, matched, parameters)
            proposed = ProposedRequest(request, url, parameters, bytes(change.body) or b"{}", deadline_s=deadline_s)
            async for found in (matched.consequences or NO_CONSEQUENCES)(proposed):
                if isinstance(found, Proposal):
                    judge.propose(dataclasses.replace(found, change_index=index))
                else:
                    judge.add(structs.replace(found, change_indexes=[index]))
        except (ApiError, RefusedError) as failure:
            error = failure if isinstance(failure, ApiError) else from_refusal(failure)
            if error.status not in _IS_WRONG:
                raise
            invalid.append(InvalidChange(change_index=index, message=error.message))
        await pace.pause_if_due()
    return ChangePreview(consequences=await judge.verdict(), invalid=invalid)
