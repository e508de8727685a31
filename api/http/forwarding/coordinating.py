"""Runs a request at its group's coordinator: on this node, or by forwarding the whole request to another node.

The coordinator is looked up in the committed image, and the offsets topic is created on first use. The request waits
while the coordinator is being elected or loads its log. A forwarded request is never forwarded again.

Invariant: only a `StaleRouteError` leads to a retry, because after that error nothing was done or a repetition does no
harm.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from api.http.access.rights import client_rights
from api.http.forwarding.forwarder import RelayedRequest, forwarder_of
from api.http.forwarding.leading import check_within_reach
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import ApiError, Outcome, StaleRouteError, bad_request
from api.http.protocol.group_errors import (
    INSTANCE_NOT_FOUND,
    MUST_RELEASE,
    NOT_ASSIGNED,
    coordinator_unavailable,
    group_not_found,
)
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.node_headers import CLIENT_HOST
from api.http.protocol.replies import body_reply, no_content
from api.http.routing.context import context_of
from api.http.routing.paths import is_forwarded, path_text
from api.http.routing.public_url import address_headers
from api.http.routing.route import route_of
from metadata.bounds import MAX_GROUP_ID_CHARACTERS
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

    from aiohttp import web

    from api.http.routing.context import Context
    from metadata.image import Broker

T = TypeVar("T")

WORK_S: Final = 8.0
"""How long a forwarded request may take at the coordinator, in addition to the wait that the client asked for.

The coordinator needs this time to write to its log with acks=all, and to ask the leaders of partitions.
"""
POLL_INTERVAL_S: Final = 0.25
"""How often to check whether the client is still connected."""
GROUP_ID_LENGTH_MAX: Final = MAX_GROUP_ID_CHARACTERS
_FORWARDED_HEADERS: Final = ("Accept", "Content-Type")
_ABOUT_INSTANCE: Final = (INSTANCE_NOT_FOUND, NOT_ASSIGNED, MUST_RELEASE)
"""The errors after which a consumer continues at the committed offsets, whatever an earlier copy has done."""


class GroupRequest(NamedTuple):
    """A request about a group together with its body, as the work at the group's coordinator receives it."""

    request: web.Request
    context: Context
    group_id: str
    body: bytes


async def at_coordinator(
    request: web.Request,
    work: Callable[[GroupRequest], Awaitable[web.StreamResponse]],
    *,
    is_repeatable: bool | None = None,
    makes_topic: bool = False,
    wait_s: float = 0.0,
    not_found: Callable[[str], ApiError] = group_not_found,
    received: GroupRequest | None = None,
) -> web.StreamResponse:
    """Run `work` if this node coordinates the request's group, or else forward the request. Return the answer.

    After a lost answer, the request is forwarded again only if its route declares that harmless (P5). Pass
    `is_repeatable` to decide that for this one request instead. If the offsets topic is missing, it
    is created if `makes_topic` is True, and otherwise the error from `not_found` is raised. `wait_s` is how long the
    client has asked to wait, and lengthens the timeout of a forwarded request. Pass `received` if the body has been
    read already, because the body names the group.
    """
    context = context_of(request)
    if received is None:
        received = GroupRequest(request, context, group_of(request), await read_body(request, context.settings))
    if is_repeatable is None:
        is_repeatable = (route := route_of(request)) is not None and route.may_be_repeated
    budget = context.retry_budget()
    is_in_doubt = False
    while True:
        try:
            if makes_topic and not context.node.groups.has_topic:
                await _make_topic(context)
            return await _try(received, work, is_repeatable=is_repeatable, wait_s=wait_s, not_found=not_found)
        except ApiError as error:
            # A refusal speaks only for the last copy, and an earlier copy may have taken effect (S15).
            is_in_doubt = is_in_doubt or error.outcome is Outcome.UNKNOWN
            if is_in_doubt and error.error_code not in _ABOUT_INSTANCE:
                error.outcome = Outcome.UNKNOWN
            # A forwarded request is not retried here, because the node that forwarded it does the retrying.
            if not isinstance(error, StaleRouteError) or is_forwarded(request) or budget.is_spent:
                raise
        await budget.pause()


def group_of(request: web.Request) -> str:
    """Return the group id in the request's path. Raises ApiError (400) if the id is too long."""
    group_id = path_text(request, "group")
    if len(group_id) > GROUP_ID_LENGTH_MAX:
        raise bad_request(f"a group's name has at most {GROUP_ID_LENGTH_MAX} characters, not {len(group_id)}")
    return group_id


def client_host() -> str:
    """Return the address of the current request's client in Kafka's form, such as `/10.0.0.1`."""
    return f"/{client_rights().identity.host}"


async def while_connected(request: web.Request, work: Coroutine[Any, Any, T]) -> T:
    """Run `work` and return its result, but cancel it and raise ConnectionResetError if the client disconnects.

    The disconnection is noticed within `POLL_INTERVAL_S`. This keeps records from being handed to a client that is
    gone.
    """
    task = asyncio.ensure_future(work)
    try:
        while True:
            done, _ = await asyncio.wait((task,), timeout=POLL_INTERVAL_S)
            if request.transport is None or request.transport.is_closing():
                raise ConnectionResetError("the client has disconnected: its records are left for the next request")
            if done:
                return task.result()
    finally:
        task.cancel()


async def confirm_coordinator(received: GroupRequest) -> None:
    """Confirm that this broker is still the group's coordinator, and raise StaleRouteError otherwise (S23)."""
    try:
        await received.context.node.groups.shard(received.group_id).confirm()
    except RefusedError as refused:
        raise coordinator_unavailable(refused.message) from None


async def _make_topic(context: Context) -> None:
    try:
        await context.node.groups.make_topic()
    except RefusedError as refused:
        raise coordinator_unavailable(refused.message) from None


async def _try(
    received: GroupRequest,
    work: Callable[[GroupRequest], Awaitable[web.StreamResponse]],
    *,
    is_repeatable: bool,
    wait_s: float,
    not_found: Callable[[str], ApiError],
) -> web.StreamResponse:
    """Make one attempt to run `work` here or to forward the request. Raises StaleRouteError if a retry may help."""
    request, context, group_id, _ = received
    groups = context.node.groups
    if not groups.has_topic:
        raise not_found(group_id)
    try:
        coordinator = groups.coordinator_of(group_id)
        is_here = coordinator.broker_id == context.node.broker_id
        if is_here:
            # The result is not needed. The call raises RefusedError if the shard can't serve requests yet.
            groups.shard(group_id)
    except RefusedError as refused:
        raise coordinator_unavailable(refused.message) from None
    if is_here:
        try:
            return await work(received)
        except ApiError as error:
            if error.status in (404, 409):
                # These errors are final, but this broker may have been replaced without knowing it. Its successor may
                # have the group, the member or the instance (S23).
                await confirm_coordinator(received)
            raise
    if is_forwarded(request):
        raise coordinator_unavailable(f"this broker does not coordinate the group, broker {coordinator.broker_id} does")
    check_within_reach(context, coordinator)
    return await _forward(received, coordinator, is_repeatable=is_repeatable, timeout_s=wait_s + WORK_S)


async def _forward(
    received: GroupRequest, coordinator: Broker, *, is_repeatable: bool, timeout_s: float
) -> web.StreamResponse:
    request, context, _, body = received
    headers = {name: request.headers[name] for name in _FORWARDED_HEADERS if name in request.headers}
    headers |= {**address_headers(request), CLIENT_HOST: client_host()}
    path = request.rel_url.raw_path_qs
    relayed = RelayedRequest(request.method, path, headers, body, timeout_s, is_repeatable)
    answering = forwarder_of(context).relay(coordinator, relayed)
    answer = await (answering if is_repeatable else while_connected(request, answering))
    if not answer.body:
        return no_content()
    try:
        request_bytes().reserve_answer(len(answer.body))
    except ApiError as error:
        if not is_repeatable:
            error.outcome = Outcome.UNKNOWN  # the coordinator did the work, but its answer is dropped here
        raise
    return body_reply(answer.body, content_type=answer.headers["Content-Type"], status=answer.status)
