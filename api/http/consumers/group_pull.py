"""Pull records of many partitions of several topics; waits until one of them has records.

The first partition changes with each pull, so that a busy one does not use up `max_bytes` every time. The wait ends
with the first records, at the deadline, or when `until` is set. A partition that cannot be read has its error instead.
There is no wait if a position can move past markers or aborted records: the caller moves it, and pulls again.
"""

from __future__ import annotations

import asyncio
import itertools
from typing import TYPE_CHECKING, Final, NamedTuple

from api.http.protocol.errors import ApiError, topic_not_found
from api.http.reads.leader_reads import Batches, FetchQuery, fetch_batches
from broker.steps import first_results

if TYPE_CHECKING:
    from collections.abc import Mapping

    from api.http.reads.isolation import Isolation
    from api.http.routing.context import Context
    from broker.groups.offsets import TopicPartition

AT_ONCE: Final = 8
"""Partitions read at the same time. With one batch each, this bounds the memory that a pull takes beyond its limit."""

PullResult = dict["TopicPartition", "Batches | ApiError"]
_turns: Final = itertools.count()


class PullLimits(NamedTuple):
    max_bytes: int
    min_bytes: int
    timeout_ms: int
    isolation: Isolation


async def pull(
    context: Context, positions: Mapping[TopicPartition, int], limits: PullLimits, until: asyncio.Event
) -> PullResult:
    """Return the records from these offsets on, by partition, in the order of reading."""
    if not positions:
        return {}
    found = await _pull_available(context, positions, limits.max_bytes, limits.isolation)
    if limits.timeout_ms <= 0 or any(isinstance(one, ApiError) or one.has_moved for one in found.values()):
        return found
    each = limits._replace(max_bytes=max(1, limits.max_bytes // len(positions)))
    waiting = list(positions.items())
    _, *results = await first_results(
        itertools.chain([_no_records_until(until)], (_fetch(context, one, offset, each) for one, offset in waiting))
    )
    return found | {one: result for (one, _), result in zip(waiting, results, strict=True) if result is not None}


async def _no_records_until(event: asyncio.Event) -> None:
    await event.wait()


async def _pull_available(
    context: Context, positions: Mapping[TopicPartition, int], left_bytes: int, isolation: Isolation
) -> PullResult:
    found: PullResult = {}
    order = list(positions)
    turn = next(_turns) % len(order)
    order = order[turn:] + order[:turn]
    for start in range(0, len(order), AT_ONCE):
        some = order[start : start + AT_ONCE]
        if left_bytes <= 0:
            break
        limits = PullLimits(max(left_bytes // len(some), 1), 1, 0, isolation)
        batches = await asyncio.gather(*(_fetch(context, one, positions[one], limits) for one in some))
        found.update(zip(some, batches, strict=True))
        left_bytes -= sum(len(one.data) for one in batches if isinstance(one, Batches))
    return found


async def _fetch(context: Context, one: TopicPartition, offset: int, limits: PullLimits) -> Batches | ApiError:
    topic = context.node.image.topic(one.topic)
    if topic is None:
        return topic_not_found(one.topic)
    wanted = FetchQuery(offset, None, limits.max_bytes, limits.min_bytes, limits.timeout_ms, limits.isolation)
    try:
        return await fetch_batches(context, topic, one.partition, wanted, may_forward=True)
    except ApiError as error:
        return error
