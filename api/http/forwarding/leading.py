"""Runs a read or a write at a partition's leader: on this node, or by forwarding it to another node.

The leader is looked up in the committed image. The request waits while a leader is being elected, or while the metadata
about it spreads. A forwarded request is never forwarded again. If another replica can take over, a write waits for the
failover until its own timeout. Otherwise it waits only for `leader_wait_s`, because the only replica may stay away for
a long time. A write that the leader's disk has refused waits for the handover, if a replica can take over (S19).
A read waits for `leader_wait_s` from the time at which it has lost its leader, which for a long poll is not its start.

A node that can't reach the controller waits for no leader, so that its clients move on (L6).

Invariants: a request is retried only after a `StaleRouteError` or a disk's refusal, because nothing was done then. An
idempotent write is also retried after an unknown outcome (S13). If one attempt had an unknown outcome and the request
fails, the request's outcome is unknown, even if a later attempt was clearly refused (S15).
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from api.http.protocol.errors import (
    RETRIABLE,
    ApiError,
    Outcome,
    StaleRouteError,
    from_refusal,
    from_unknown_outcome,
    topic_not_found,
)
from api.http.routing.paths import leader_headers
from broker.appends.awaited_handover import HANDOVER_WAIT_S, has_successor
from broker.errors import IsolatedLeaderError, OutcomeUnknownError
from broker.retry_budget import RetryBudget
from runtime.background.timer import Timer
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from api.http.routing.context import Context
    from broker.replication.replica import Replica
    from metadata.image import Broker, Image, Topic

T = TypeVar("T")
Leader = tuple[int, int] | None
"""A partition's leader as (broker id, broker epoch), or None. The epoch differs after the broker has restarted."""

DISK_REFUSED: Final = 507
POLL_INTERVAL_S: Final = 0.25
"""How often a request that waits for a leader's answer checks whether that broker still leads the partition."""


class WriteKind(enum.Enum):
    """Whether a write may be repeated after an unknown outcome."""

    PLAIN = enum.auto()
    """A write without a producer id. It must not be repeated, because its records could be written twice."""
    IDEMPOTENT = enum.auto()
    """A write with a producer id. It may be repeated, because the log detects duplicates."""


class Target(NamedTuple):
    """The partition at whose leader a request must run."""

    context: Context
    topic: Topic
    partition: int
    may_forward: bool
    """Whether this node may forward the request to the leader. False if another node has forwarded it already."""


class _Outage(NamedTuple):
    """Since when the attempts of a read have failed, and the leader in this node's image at that time."""

    leader: Leader
    start_s: float


async def at_leader(
    target: Target,
    *,
    locally: Callable[[Replica, Broker], Awaitable[T]],
    remotely: Callable[[Broker], Awaitable[T]],
    wait_s: float,
    write: WriteKind | None = None,
) -> T:
    """Run a request at the partition's leader and return its result. Retry while the leader changes.

    If this node leads, `locally` is called with its replica and the leader. Otherwise `remotely` is called with the
    leader. Retries end after `wait_s` at the latest. A failure is raised as ApiError. Pass `write` if the request is a
    write, so that the error says whether the records were written.
    """
    start_s = asyncio.get_running_loop().time()
    # The budget is created only at the first failure, because every write and read runs through this function.
    budget: RetryBudget | None = None
    in_doubt = False
    outage: _Outage | None = None
    while True:
        last_leader = _current_leader(target, write)
        try:
            return await _try(target, locally, remotely, write)
        except ApiError as error:
            in_doubt = in_doubt or error.outcome is Outcome.UNKNOWN
            # An earlier attempt may have written the records, so a later refusal does not prove "not written" (S15).
            if in_doubt and error.outcome is not Outcome.WRITTEN:
                error.outcome = Outcome.UNKNOWN
            if write is None and isinstance(error, StaleRouteError):
                outage = _outage_of(target, last_leader, outage)
                limit_s = min(wait_s, outage.start_s - start_s + target.context.settings.leader_wait_s)
            elif write is not None and (isinstance(error, StaleRouteError) or _is_repeatable(error, write)):
                limit_s = _retry_limit_s(target, wait_s, write, last_leader)
            elif write is not None and _awaits_handover(target, error, last_leader):
                limit_s = min(wait_s, HANDOVER_WAIT_S)
            else:
                raise
            budget = budget or RetryBudget(target.context.node, limit_s)
            budget.start_s = start_s
            budget.wait_s = limit_s
            if not target.may_forward or budget.is_spent:
                raise
        await budget.pause()


def _outage_of(target: Target, tried: Leader, earlier: _Outage | None) -> _Outage:
    """Return the outage to which a read's failed attempt at `tried` belongs. Each change of leader begins a new one."""
    current = _current_leader(target, None)
    if earlier is not None and earlier.leader == tried == current:
        return earlier
    return _Outage(current, asyncio.get_running_loop().time())


def _is_repeatable(error: ApiError, write: WriteKind) -> bool:
    return write is WriteKind.IDEMPOTENT and error.outcome is Outcome.UNKNOWN and error.status in (503, DISK_REFUSED)


def _awaits_handover(target: Target, error: ApiError, refuser: Leader) -> bool:
    """Return whether the leader's disk has refused the write, and another replica can take the partition over."""
    context, topic, partition, _ = target
    if error.status != DISK_REFUSED or error.outcome is not Outcome.NOT_WRITTEN or refuser is None:
        return False
    return not context.is_draining and has_successor(context.node, topic.topic_id, partition, refuser_id=refuser[0])


def _retry_limit_s(target: Target, wait_s: float, write: WriteKind, last_leader: Leader) -> float:
    """Return for how long a write may be retried, counted from its first attempt.

    It gets all of `wait_s` if the partition has a new leader or can get one. In other cases the limit is at most
    `leader_wait_s`. `last_leader` is the leader at the time of the last attempt.
    """
    context, topic, partition, _ = target
    now = _current_leader(target, write)
    if now != _current_leader(target, None):
        # This node is isolated from the quorum, so it would not learn of a new leader however long it waited.
        return min(wait_s, context.settings.leader_wait_s)
    if now is not None and now != last_leader:
        return wait_s
    if not context.is_draining and _others_may_lead(context.node.image, topic, partition):
        return wait_s
    return min(wait_s, context.settings.leader_wait_s)


def _current_leader(target: Target, write: WriteKind | None) -> Leader:
    image = target.context.node.image
    topic = image.topics.get(target.topic.topic_id)
    leader = None if topic is None else _leader_for(target, image, topic, write)
    return None if leader is None else (leader.broker_id, leader.epoch)


def _leader_for(target: Target, image: Image, topic: Topic, write: WriteKind | None) -> Broker | None:
    """Return the broker to which the request should go, or None. For a read, this is the leader in the image.

    If the image names this node but the node may have been replaced, a write gets the likely successor instead.
    """
    if write is None:
        return image.leader_of(topic, target.partition)
    return target.context.node.presumed_leader(image, topic, target.partition)


def _others_may_lead(image: Image, topic: Topic, partition: int) -> bool:
    """Return whether the partition has a replica besides its leader that is in service and could be elected."""
    state = image.partition(topic.topic_id, partition)
    if state is None:
        return False
    leader = image.leader_of(image.topics[topic.topic_id], partition)
    candidates = {*state.in_sync_replicas, *state.eligible_leader_replicas}
    if leader is not None:
        candidates.discard(leader.broker_id)
    return any((broker := image.brokers.get(candidate)) and broker.in_service for candidate in candidates)


@contextlib.asynccontextmanager
async def while_it_leads(target: Target, leader: Broker, *, longer_s: float) -> AsyncIterator[None]:
    """Interrupt the block with TimeoutError `longer_s` after `leader` has stopped leading the partition.

    The block waits for that broker's answer. Without this limit, a broker that was paused or isolated after it got the
    request would delay the request until the request's own timeout.
    """
    loop = asyncio.get_running_loop()
    leads = (leader.broker_id, leader.epoch)
    timer = Timer(loop)
    async with asyncio.timeout(None) as until:

        def poll() -> None:
            if _current_leader(target, WriteKind.PLAIN) == leads:
                timer.set_after(POLL_INTERVAL_S, poll)
            else:
                until.reschedule(loop.time() + longer_s)

        timer.set_after(POLL_INTERVAL_S, poll)
        try:
            yield
        finally:
            timer.cancel()


async def _try(
    target: Target,
    locally: Callable[[Replica, Broker], Awaitable[T]],
    remotely: Callable[[Broker], Awaitable[T]],
    write: WriteKind | None,
) -> T:
    """Make one attempt at the current leader. Every failure is raised as ApiError, with an outcome for a write."""
    context, named, partition, may_forward = target
    node = context.node
    topic = node.image.topics.get(named.topic_id)  # in a variable, each long poll would keep another old image alive
    if topic is None:
        raise _with_not_written(topic_not_found(named.name), write)
    leader = _leader_for(target, node.image, topic, write)
    if leader is None:
        leaderless = stale_route_error(
            f"partition {partition} of topic {topic.name!r} has no leader at the moment: retry"
        )
        raise _with_not_written(leaderless, write)
    try:
        if leader.broker_id == node.broker_id:
            try:
                return await locally(node.replica(topic.topic_id, partition), leader)
            except IsolatedLeaderError:
                # Perhaps only the controller link is blocked. A reader that knows no other node is then still served.
                current = node.image.topics.get(topic.topic_id)
                successor = None if current is None else node.presumed_leader(node.image, current, partition)
                if not may_forward or successor is None or successor.broker_id not in node.quorum.connected_ids:
                    raise
                leader = successor
        if not may_forward:
            raise stale_route_error(
                f"broker {leader.broker_id} leads partition {partition} of topic {topic.name!r}, not this one"
            )
        check_within_reach(context, leader)
        return await remotely(leader)
    except RefusedError as refused:
        # The image has this partition, but the node's replicas may be a moment behind the image, so a retry helps.
        is_stale = refused.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        error = stale_route_error(refused.message) if is_stale else from_refusal(refused)
    except OutcomeUnknownError as unknown:
        error = from_unknown_outcome(unknown)
    except ApiError as api_error:
        error = api_error
    error.headers.update(leader_headers(context, leader))
    try:
        raise _with_not_written(error, write) from None
    finally:
        # The error's traceback refers to this frame. The cycle would keep the records in memory until the next garbage
        # collection.
        del error


def check_within_reach(context: Context, broker: Broker) -> None:
    """Raise StaleRouteError if the controller is unreachable and this node has no link to the broker."""
    if context.node.lost_contact.is_beyond_reach(broker.broker_id):
        reason = f"node {context.node.broker_id} reaches neither the controller nor broker {broker.broker_id}"
        raise stale_route_error(f"{reason}: ask another node")


def stale_route_error(message: str) -> StaleRouteError:
    return StaleRouteError(503, RETRIABLE, message)


def _with_not_written(error: ApiError, write: WriteKind | None) -> ApiError:
    return error if write is None else error.with_outcome(Outcome.NOT_WRITTEN)
