"""Lets HTTP requests wait in the node's `WorkQueue` while its core is full, and refuses the late ones with 429 (L9).

Invariant: a request is refused here only before it has changed anything, so every client may retry it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from api.http.access.quotas import CLIENT_ID
from api.http.protocol.errors import THROTTLED, ApiError
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.sending import LARGE_BYTES
from api.http.routing.context import context_of
from api.http.routing.route import route_of
from broker.access.audit import REQUESTER
from runtime.background.slots import Claim, Slots
from runtime.background.work_queue import PROGRAM_LENGTH_MAX, URGENT_SHARES, Admission, Flow

if TYPE_CHECKING:
    from aiohttp import web

    from api.http.routing.route import Handler

URGENT_ROUTES: Final = frozenset(
    {
        "acknowledgeKraftShareGroupRecords", "commitConsumerInstanceOffsets", "releaseConsumerInstance",
        "getConsumerInstanceAssignment", "listKafkaClusters", "getLiveness", "getReadiness", "getCaughtUp",
    }
)  # fmt: skip
"""The routes that keep a lock or a membership, and the probes. They get more shares, and are never refused.

A worker lists the clusters before it sends an acknowledgement to a node that it has not used yet.
"""
WEBHOOK_ROUTE: Final = "produceKraftWebhook"
"""A webhook waits for as long as memory allows, because many senders never retry."""
READ_AHEAD_BYTES: Final = 512 * 1024
"""About how much of a body aiohttp reads before a handler asks for it."""
LARGE_READS_MAX: Final = 32
"""Without this limit, the flood `readers` takes a node above three times its idle memory."""
FAN_OUTS_MAX: Final = 2
FAN_OUT_WAIT_S: Final = 10.0
"""How many requests of a route with `limit_fan_out` run at a time, and how long a further request may wait."""
WAITING_MEMORY_SHARE: Final = 0.75
"""The part of `queued.max.request.bytes` up to which bodies may wait. The rest is for urgent and begun requests."""


def flow_of(request: web.Request, *, is_forwarded: bool = False) -> Flow:
    """Return the request's kind and client. The principal is empty before the request's login."""
    route = route_of(request)
    names = request.match_info
    kind = (route and route.name) or "other HTTP requests"
    program = request.headers.get("User-Agent", "")[:PROGRAM_LENGTH_MAX]
    if subject := names.get("topic") or names.get("group"):
        program = f"{program} on {subject[:PROGRAM_LENGTH_MAX]}".lstrip()
    if is_forwarded:
        return Flow(f"forwarded {kind}", request.remote or "", program, URGENT_SHARES)
    shares = URGENT_SHARES if kind in URGENT_ROUTES else 1.0
    client = REQUESTER.get()
    client_id = request.headers.get(CLIENT_ID, "")[:PROGRAM_LENGTH_MAX]
    return Flow(kind, request.remote or "", program, shares, client_id, "" if client is None else client.principal)


async def wait_for_admission(request: web.Request, *, is_forwarded: bool) -> None:
    """Wait until the request may begin. Raise 429 if it is late, and ConnectionError if its client has gone.

    A request that another node has signed is never late, because it may be one step of a change that has begun.
    """
    flow = flow_of(request, is_forwarded=is_forwarded)
    held = request_bytes()
    context = context_of(request)
    route = route_of(request)
    is_page = route is not None and route.name is None  # a browser does not ask again for a script of the console
    queue = context.node.work_queue
    may_refuse = flow.shares < URGENT_SHARES and not is_page
    if may_refuse and request.body_exists:
        size_bytes = min(request.content_length or READ_AHEAD_BYTES, READ_AHEAD_BYTES)
        in_flight = context.in_flight
        if in_flight.held_bytes and in_flight.held_bytes + size_bytes > WAITING_MEMORY_SHARE * in_flight.bytes_max:
            queue.count_refusal(flow)
            raise overloaded()
        held.add_body_unchecked(size_bytes)
    may_refuse = may_refuse and flow.kind != WEBHOOK_ROUTE
    admission = await queue.wait(flow, is_gone=lambda: request.transport is None, may_refuse=may_refuse)
    held.set_body(0)
    if admission is Admission.GONE:
        raise ConnectionResetError("the client has closed the connection")
    if admission is Admission.LATE:
        raise overloaded()


def claim_of(request: web.Request, slots: Slots) -> Claim:
    return Claim(slots, flow_of(request), lambda: request.transport is None)


async def take_slot(claim: Claim, wait_s_max: float | None) -> None:
    """Wait for a slot. Raise 429 after `wait_s_max`, and ConnectionError if the client has gone."""
    admission = await claim.take(wait_s_max)
    slots = claim.slots
    if admission is Admission.GONE:
        raise ConnectionResetError("the client has closed the connection")
    if admission is Admission.LATE:
        raise overloaded(f"runs {slots.count} other {slots.purpose}, which is its limit")


def limit_fan_out(handler: Handler) -> Handler:
    """Wrap a route that calls all coordinators or brokers. Such calls wait in no queue at the other nodes."""

    async def limited(request: web.Request) -> web.StreamResponse:
        context = context_of(request)
        kind = flow_of(request).kind
        if kind not in context.route_slots:
            context.route_slots[kind] = Slots(context.node.work_queue, FAN_OUTS_MAX, f"{kind} requests")
            context.node.load.adapted_slots.append(context.route_slots[kind])
        with claim_of(request, context.route_slots[kind]) as claim:
            await take_slot(claim, FAN_OUT_WAIT_S)
            return await handler(request)

    return limited


def reserve_large_read(request: web.Request, size_bytes: int) -> None:
    """Count the fetched batches of a read that changes nothing. Raise 429 if too many others wait to become responses.

    Reads that are forwarded cost this node little until their batches arrive, so the queue may have let in hundreds.
    """
    queue = context_of(request).node.work_queue
    if size_bytes > LARGE_BYTES and queue.is_in_use and queue.paused_count(flow := flow_of(request)) >= LARGE_READS_MAX:
        queue.count_refusal(flow)
        raise overloaded()
    request_bytes().reserve_answer(size_bytes)


def overloaded(state: str = "is overloaded") -> ApiError:
    return ApiError(
        429,
        THROTTLED,
        f"this node {state}, and the request has changed nothing: retry after the time in Retry-After",
        details={"cause": "overloaded"},
    )
