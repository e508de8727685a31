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
from api.http.reads.leader_reads import Batches, FetchQuery, RecordsLeft, fetch_batches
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
    max_records: int


async def pull(
    context: Context, positions: Mapping[TopicPartition, int], limits: PullLimits, until: asyncio.Event
) -> PullResult:
    """Return the records from these offsets on, by partition, in the order of reading."""
    if not positions:
        return {}
    found = await _pull_available(context, positions, limits)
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


async def _pull_available(context: Context, positions: Mapping[TopicPartition, int], limits: PullLimits) -> PullResult:
    found: PullResult = {}
    left_bytes, left = limits.max_bytes, RecordsLeft(limits.max_records)

    async def fetch(one: TopicPartition, share_bytes: int) -> Batches | ApiError | None:
        if not left.count:
            return None
        outcome = await _fetch(
            context, one, positions[one], PullLimits(share_bytes, 1, 0, limits.isolation, left.count)
        )
        if isinstance(outcome, Batches) and len(positions) > 1:
            left.subtract(outcome)
        return outcome

    order = list(positions)
    turn = next(_turns) % len(order)
    order = order[turn:] + order[:turn]
    for start in range(0, len(order), AT_ONCE):
        some = order[start : start + AT_ONCE]
        if left_bytes <= 0 or not left.count:
            break
        batches = await asyncio.gather(*(fetch(one, max(left_bytes // len(some), 1)) for one in some))
        found.update((one, outcome) for one, outcome in zip(some, batches, strict=True) if outcome is not None)
        left_bytes -= sum(len(one.data) for one in batches if isinstance(one, Batches))
    return found


async def _fetch(context: Context, one: TopicPartition, offset: int, limits: PullLimits) -> Batches | ApiError:
    topic = context.node.image.topic(one.topic)
    if topic is None:
        return topic_not_found(one.topic)
    wanted = FetchQuery(
        offset, None, limits.max_bytes, limits.min_bytes, limits.timeout_ms, limits.isolation, limits.max_records
    )
    try:
        return await fetch_batches(context, topic, one.partition, wanted, may_forward=True)
    except ApiError as error:
        return error
