"""Run work at a group's coordinator: on this node, or by forwarding the whole request.

Finds the coordinator in the committed image, creates the offsets topic on first use, and waits while the coordinator is
being elected or loads its log. A forwarded request is never forwarded again. Invariant: only a `StaleRouteError` leads
to a retry: then nothing was done, or a repetition does no harm.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from api.http.access.rights import client_rights
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import ApiError, Outcome, StaleRouteError, bad_request
from api.http.protocol.group_errors import coordinator_unavailable, group_not_found
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.node_headers import CLIENT_HOST
from api.http.protocol.replies import body_reply, no_content
from api.http.routing.context import context_of
from api.http.routing.forwarding import RelayedRequest
from api.http.routing.paths import check_cluster, is_forwarded, path_text
from kraft.background.backoff import Backoff
from metadata.bounds import MAX_GROUP_ID_CHARACTERS
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

    from aiohttp import web

    from api.http.routing.context import Context
    from metadata.image import Broker

T = TypeVar("T")

WORK_S: Final = 8.0
"""Time for the coordinator beyond the client's own wait: it writes to its log with acks=all, and asks leaders."""
WAIT_FIRST_S: Final = 0.02
WAIT_MAX_S: Final = 0.2
LOOK_S: Final = 0.25
"""How often to check whether the client is still connected."""
GROUP_ID_LENGTH_MAX: Final = MAX_GROUP_ID_CHARACTERS
_FORWARDED_HEADERS: Final = ("Accept", "Content-Type")


class GroupRequest(NamedTuple):
    """A request about a group, at the group's coordinator."""

    request: web.Request
    context: Context
    group_id: str
    body: bytes


async def at_coordinator(
    request: web.Request,
    work: Callable[[GroupRequest], Awaitable[web.StreamResponse]],
    *,
    is_repeatable: bool = True,
    makes_topic: bool = False,
    wait_s: float = 0.0,
    not_found: Callable[[str], ApiError] = group_not_found,
    received: GroupRequest | None = None,
) -> web.StreamResponse:
    """Run `work` at the group's coordinator and return its answer.

    `is_repeatable`: a repetition does no harm. `makes_topic`: create the offsets topic if it is missing; otherwise
    raise `not_found` then. `wait_s`: the wait that the client asked for. `received`: if the caller has read
    the body already, because that names the group.
    """
    context = context_of(request)
    check_cluster(context, request)
    if received is None:
        received = GroupRequest(request, context, group_of(request), await read_body(request, context.settings))
    loop = asyncio.get_running_loop()
    give_up_s = loop.time() + context.settings.leader_wait_s
    backoff = Backoff(WAIT_FIRST_S, WAIT_MAX_S, alarm=context.node.leader_changes)
    while True:
        try:
            if makes_topic and not context.node.groups.has_topic:
                await _make_topic(context)
            return await _try(received, work, is_repeatable=is_repeatable, wait_s=wait_s, not_found=not_found)
        except StaleRouteError:
            if is_forwarded(request) or context.is_draining or loop.time() + backoff.next_s > give_up_s:
                raise
        await backoff.pause()


def group_of(request: web.Request) -> str:
    group_id = path_text(request, "group")
    if len(group_id) > GROUP_ID_LENGTH_MAX:
        raise bad_request(f"a group's name has at most {GROUP_ID_LENGTH_MAX} characters, not {len(group_id)}")
    return group_id


def client_host() -> str:
    """Return the client's address in Kafka's form."""
    return f"/{client_rights().identity.host}"


async def while_connected(request: web.Request, work: Coroutine[Any, Any, T]) -> T:
    """Run `work`; raises ConnectionResetError soon after the client disconnects, so that no records are lost to it."""
    task = asyncio.ensure_future(work)
    try:
        while True:
            done, _ = await asyncio.wait((task,), timeout=LOOK_S)
            if request.transport is None or request.transport.is_closing():
                raise ConnectionResetError("the client has disconnected: its records are left for the next request")
            if done:
                return task.result()
    finally:
        task.cancel()


async def confirm_coordinator(received: GroupRequest) -> None:
    """Raise StaleRouteError unless it is certain that no other broker has coordinated the group by now (S23)."""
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
    request, context, group_id, _ = received
    groups = context.node.groups
    if not groups.has_topic:
        raise not_found(group_id)
    try:
        coordinator = groups.coordinator_of(group_id)
        is_here = coordinator.broker_id == context.node.broker_id
        if is_here:
            groups.shard(group_id)
    except RefusedError as refused:
        raise coordinator_unavailable(refused.message) from None
    if is_here:
        try:
            return await work(received)
        except ApiError as error:
            if error.status in (404, 409):  # a successor may have the group, the member or the instance
                await confirm_coordinator(received)
            raise
    if is_forwarded(request):
        raise coordinator_unavailable(f"this broker does not coordinate the group, broker {coordinator.broker_id} does")
    return await _forward(received, coordinator, is_repeatable=is_repeatable, timeout_s=wait_s + WORK_S)


async def _forward(
    received: GroupRequest, coordinator: Broker, *, is_repeatable: bool, timeout_s: float
) -> web.StreamResponse:
    request, context, _, body = received
    headers = {name: request.headers[name] for name in _FORWARDED_HEADERS if name in request.headers}
    headers |= {"Host": request.host, CLIENT_HOST: client_host()}  # links must begin as in the client's request
    path = request.rel_url.raw_path_qs
    relayed = RelayedRequest(request.method, path, headers, body, timeout_s, is_repeatable)
    answering = context.forwarder.relay(coordinator, relayed)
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
