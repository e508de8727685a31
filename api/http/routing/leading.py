"""Run work at a partition's leader: on this node, or by forwarding it.

Finds the leader in the committed image, and waits while one is being elected or its metadata spreads. A forwarded
request is never forwarded again. A write waits for a failover until its own timeout if another replica can take over,
otherwise for `leader_wait_s`: the only replica may stay away for long.

Invariants: only a `StaleRouteError` leads to a retry, as nothing was done then; an idempotent write is also retried
after an unknown outcome (S13). After one attempt with an unknown outcome the whole request has one, whatever a later
attempt returns (S15).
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
from broker.errors import OutcomeUnknownError
from kraft.background.backoff import Backoff
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from api.http.routing.context import Context
    from broker.replication.replica import Replica
    from metadata.image import Broker, Image, Topic

T = TypeVar("T")
Leader = tuple[int, int] | None
"""Broker id and broker epoch: after a restart the epoch differs."""

WAIT_FIRST_S: Final = 0.01
WAIT_MAX_S: Final = 0.2
LOOK_S: Final = 0.25
"""How often to check whether a broker that has not answered yet still leads."""


class WriteKind(enum.Enum):
    """Whether a write may be repeated after an unknown outcome."""

    PLAIN = enum.auto()
    """It may not be repeated, since the records could be written twice."""
    IDEMPOTENT = enum.auto()
    """It may be repeated, since the log detects duplicates."""


class Target(NamedTuple):
    context: Context
    topic: Topic
    partition: int
    may_forward: bool
    """False for a request that another node forwarded."""


async def at_leader(
    target: Target,
    *,
    locally: Callable[[Replica, Broker], Awaitable[T]],
    remotely: Callable[[Broker], Awaitable[T]],
    wait_s: float,
    write: WriteKind | None = None,
) -> T:
    """Call `locally` with this node's replica, or `remotely` with the leader; errors of a `write` have an outcome."""
    loop = asyncio.get_running_loop()
    start_s = loop.time()
    backoff: Backoff | None = None  # made at the first failure, since every write and read passes here
    in_doubt = False
    while True:
        last_leader = _current_leader(target, write)
        try:
            return await _try(target, locally, remotely, write)
        except ApiError as error:
            in_doubt = in_doubt or error.outcome is Outcome.UNKNOWN
            if in_doubt and error.outcome is not Outcome.WRITTEN:
                error.outcome = Outcome.UNKNOWN
            may_retry = target.may_forward and (isinstance(error, StaleRouteError) or _is_repeatable(error, write))
            backoff = backoff or Backoff(WAIT_FIRST_S, WAIT_MAX_S, alarm=target.context.node.leader_changes)
            waited_s = loop.time() + backoff.next_s - start_s
            if not may_retry or waited_s > _retry_limit_s(target, wait_s, write, last_leader):
                raise
        await backoff.pause()


def _is_repeatable(error: ApiError, write: WriteKind | None) -> bool:
    return write is WriteKind.IDEMPOTENT and error.outcome is Outcome.UNKNOWN and error.status in (503, 507)


def _retry_limit_s(target: Target, wait_s: float, write: WriteKind | None, last_leader: Leader) -> float:
    """Return how long to keep trying; `last_leader` is the leader at the last attempt."""
    context, topic, partition, _ = target
    now = _current_leader(target, write)
    if now != _current_leader(target, None):
        return min(wait_s, context.settings.leader_wait_s)  # a node cut off from the quorum learns of no new leader
    if write is not None and now is not None and now != last_leader:
        return wait_s
    if write is not None and not context.is_draining and _others_may_lead(context.node.image, topic, partition):
        return wait_s
    return min(wait_s, context.settings.leader_wait_s)


def _current_leader(target: Target, write: WriteKind | None) -> Leader:
    image = target.context.node.image
    topic = image.topics.get(target.topic.topic_id)
    leader = None if topic is None else _leader_for(target, image, topic, write)
    return None if leader is None else (leader.broker_id, leader.epoch)


def _leader_for(target: Target, image: Image, topic: Topic, write: WriteKind | None) -> Broker | None:
    """Return the leader by the image; for a write None or another broker if this node may have lost its leadership."""
    if write is None:
        return image.leader_of(topic, target.partition)
    return target.context.node.presumed_leader(image, topic, target.partition)


def _others_may_lead(image: Image, topic: Topic, partition: int) -> bool:
    """Return whether another broker in service could be elected."""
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
    """Bound the wait for a leader's answer: raises TimeoutError `longer_s` after the broker has lost its leadership.

    A broker that was paused or cut off with a request would otherwise delay it until its own timeout.
    """
    loop = asyncio.get_running_loop()
    leads = (leader.broker_id, leader.epoch)
    timer: asyncio.TimerHandle
    async with asyncio.timeout(None) as until:

        def look() -> None:
            nonlocal timer
            if _current_leader(target, WriteKind.PLAIN) == leads:
                timer = loop.call_later(LOOK_S, look)
            else:
                until.reschedule(loop.time() + longer_s)

        timer = loop.call_later(LOOK_S, look)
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
    context, named, partition, may_forward = target
    node = context.node
    image = node.image
    topic = image.topics.get(named.topic_id)
    if topic is None:
        raise _with_not_written(topic_not_found(named.name), write)
    leader = _leader_for(target, image, topic, write)
    if leader is None:
        leaderless = stale_route_error(
            f"partition {partition} of topic {topic.name!r} has no leader at the moment: try again"
        )
        raise _with_not_written(leaderless, write)
    try:
        if leader.broker_id == node.broker_id:
            return await locally(node.replica(topic.topic_id, partition), leader)
        if not may_forward:
            raise stale_route_error(
                f"broker {leader.broker_id} leads partition {partition} of topic {topic.name!r}, not this one"
            )
        return await remotely(leader)
    except RefusedError as refused:
        # The local replicas may be a moment behind the image.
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
        del error  # with its traceback it would be a cycle, which keeps the records until the next collection


def stale_route_error(message: str) -> StaleRouteError:
    return StaleRouteError(503, RETRIABLE, message)


def _with_not_written(error: ApiError, write: WriteKind | None) -> ApiError:
    return error if write is None else error.with_outcome(Outcome.NOT_WRITTEN)
