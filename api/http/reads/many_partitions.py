"""Reads many partitions at once, for `records:consume` and for the consumer instances of groups.

Each read begins with another partition, so that a busy partition does not use up the limits every time. A partition
that can't be read has its error in place of its batches, and does not delay the others. Neither does a large batch:
a read waits for its turn only if it has found nothing else.

Most partitions of a large topic have no new record. Those that this node leads get no fetch, and are only watched.
"""

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from api.http.forwarding.leading import Target
from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import RequestBytes, request_bytes
from api.http.reads.isolation import Isolation
from api.http.reads.leader_reads import (
    Batches,
    FetchQuery,
    RecordsLeft,
    batches_at_end,
    fetch_batches,
    fetch_in_turn,
    idle_replica,
)
from api.http.reads.tails import TAILS, Tail
from api.http.routing.context import Context
from broker.configuration.memory_budgets import shrunk
from broker.steps import PARTITION_BYTES_MAX, STEP_BYTES, Pace, first_results, gather, keep
from metadata.image import Topic

AT_ONCE: Final = 8
"""How many partitions are fetched at the same time.

Each fetch may exceed its share of the bytes by one batch, so this bounds the memory that a read takes beyond its limit.
"""
OWN_WAITS_MAX: Final = 20_000
"""For how many partitions the long polls of a node with 2 GiB wait with fetches of their own.

Such a fetch returns new records soonest, but keeps about 8 KiB: two tasks with their coroutines, and a timer.
"""

Key = TypeVar("Key")
_rotations: Final = itertools.count()


class Position(NamedTuple):
    """Where to start reading one partition: at an offset, at `earliest` or `latest`, or else at `timestamp_ms`."""

    topic: Topic
    partition: int
    offset: int | str | None
    timestamp_ms: int | None = None


class ReadLimits(NamedTuple):
    """The limits of a read, for all of its partitions together."""

    max_bytes: int
    max_records: int
    isolation: Isolation


async def read_available(
    context: Context,
    positions: Mapping[Key, Position],
    limits: ReadLimits,
    left: RecordsLeft,
    *,
    lists_all: bool,
    answer_by_s: float | None = None,
) -> dict[Key, Batches | ApiError]:
    """Fetch the records that the partitions have now, without waiting. Return batches or an error for each.

    The result is in the order of reading. Once `left` or the bytes are used up, the remaining partitions are left out.
    With `lists_all` they are included without records, so that the client learns their offsets. `answer_by_s` is a
    deadline on the event loop's clock.

    A large read takes several iterations of the loop. Its bytes count as bytes in flight meanwhile, and the caller
    counts them from then on.
    """
    results: dict[Key, Batches | ApiError] = {}
    left_bytes = limits.max_bytes
    held = RequestBytes(context.in_flight)
    request_bytes().set_answer_unchecked(0)

    async def fetch(key: Key, share_bytes: int, index: int) -> Batches | ApiError | None:
        nonlocal left_bytes
        # The fetches of a round begin together. Each skips one loop iteration for every step that those before it take.
        for _ in range(min(index, index * share_bytes // STEP_BYTES)):
            await asyncio.sleep(0)
        # A fetch returns at least one whole batch, so the first ones of a round may use up the bytes of all.
        if not lists_all and (left_bytes <= 0 or not left.count):
            return None
        at = positions[key]
        max_records = min(limits.max_records, left.count or limits.max_records)
        max_bytes = share_bytes if left.count else 0
        wanted = FetchQuery(at.offset, at.timestamp_ms, max_bytes, 1, 0, limits.isolation, max_records)
        result = await _fetch(context, at, wanted, answer_by_s, is_first=key == order[0])
        if isinstance(result, Batches) and result.data:
            left_bytes -= len(result.data)
            if len(positions) > 1:
                left.subtract(result)
            # A larger batch is counted by the request's turn.
            held.set_answer_unchecked(held.answer_bytes + min(len(result.data), PARTITION_BYTES_MAX))
        return result

    order: list[Key] = []
    pace = Pace()
    for key, at in positions.items():
        await pace.pause_if_due()
        if (replica := idle_replica(context, at.topic, at.partition, at.offset)) is None:
            order.append(key)
        else:
            results[key] = batches_at_end(context, replica, limits.isolation)
    first = next(_rotations) % max(len(order), 1)
    order = order[first:] + order[:first]
    try:
        for start in range(0, len(order), AT_ONCE):
            if not lists_all and (left_bytes <= 0 or not left.count):
                break
            keys = order[start : start + AT_ONCE]
            # Even the smallest fetch returns a whole batch, so nothing more is fetched once the limit is reached.
            each_bytes = max(left_bytes // len(keys), 1) if left_bytes > 0 else 0
            fetched = await gather(fetch(key, each_bytes, index) for index, key in enumerate(keys))
            results.update((key, result) for key, result in zip(keys, fetched, strict=True) if result is not None)
    finally:
        held.release()
    return await _with_large_batch(context, positions, limits, results)


async def wait_for_any(
    context: Context,
    positions: Mapping[Key, Position],
    limits: ReadLimits,
    *,
    timeout_ms: int,
    min_bytes: int = 1,
    until: asyncio.Event | None = None,
) -> dict[Key, Batches | ApiError]:
    """Wait until any partition has `min_bytes`, the timeout ends, or `until` is set. Return the finished fetches.

    Each fetch counts the timeout from its own start, so that thousands of them do not end in the same loop iteration.
    Beyond `OWN_WAITS_MAX`, the read shares its waits with others, and does not wait for `min_bytes`.
    """
    now_s = asyncio.get_running_loop().time
    until_s = now_s() + timeout_ms / 1000
    waits_max = shrunk(OWN_WAITS_MAX, context.node.config)
    is_sharing = context.own_waits_count > 0 and context.own_waits_count + len(positions) > waits_max
    own_count = 0 if is_sharing else len(positions)

    def needs_fetch(key: Key) -> bool:
        at = positions[key]
        return min_bytes > 1 or idle_replica(context, at.topic, at.partition, at.offset) is None

    def ends_wait(result: Batches | ApiError) -> bool:
        # After a marker, the partition gets a fetch in the next round. A shared wait would end again at once.
        return isinstance(result, ApiError) or bool(result.data) or (is_sharing and result.has_moved)

    context.own_waits_count += own_count
    try:
        while True:
            fetched_keys = [] if is_sharing else await keep(needs_fetch, positions)
            changed, finished = await _wait(
                context, positions, fetched_keys, limits, min_bytes=min_bytes, timeout_ms=timeout_ms, until=until
            )
            if finished or not changed:
                break
            some = {key: positions[key] for key in changed}
            found = await read_available(context, some, limits, RecordsLeft(limits.max_records), lists_all=False)
            timeout_ms = int((until_s - now_s()) * 1000) + 1
            if timeout_ms <= 0 or any(map(ends_wait, found.values())):
                return found
    finally:
        context.own_waits_count -= own_count
    return await _with_large_batch(context, positions, limits, finished)


async def _wait(
    context: Context,
    positions: Mapping[Key, Position],
    fetched_keys: Sequence[Key],
    limits: ReadLimits,
    *,
    min_bytes: int,
    timeout_ms: int,
    until: asyncio.Event | None,
) -> tuple[list[Key], dict[Key, Batches | ApiError]]:
    """Fetch some partitions and watch the others. Return those that have changed, and the finished fetches."""
    request_bytes().set_answer_unchecked(0)
    watched = dict(positions)
    own = [watched.pop(key) for key in fetched_keys]
    changed: list[Key] = []
    others: list[Coroutine[Any, Any, Any]] = [] if until is None else [_wait_until_set(until)]
    if watched:
        others.append(_watch(context, watched, changed, limits, timeout_ms))
    wanted = max(1, limits.max_bytes // len(positions)), min_bytes, timeout_ms, limits.isolation, limits.max_records
    fetches = (_fetch(context, at, FetchQuery(at.offset, None, *wanted), None) for at in own)
    results = (await first_results(itertools.chain(others, fetches)))[len(others) :]
    return list(changed), {key: result for key, result in zip(fetched_keys, results, strict=True) if result is not None}


async def _watch(
    context: Context, positions: Mapping[Key, Position], changed: list[Key], limits: ReadLimits, timeout_ms: int
) -> None:
    """Wait until a partition may have got a record or an error, and add it to `changed`.

    All readers at the same offset of a partition that is not idle on this node share one wait.
    """
    tails = context.app[TAILS]
    purgatory = context.node.purgatory
    has_changed = asyncio.Event()
    pace = Pace()

    def on_change(key: Key) -> None:
        changed.append(key)
        has_changed.set()

    shared: list[tuple[Tail, Callable[[], None]]] = []
    idle: list[tuple[object, Callable[[], None]]] = []
    timer = asyncio.get_running_loop().call_later(timeout_ms / 1000, has_changed.set)
    try:
        for key, at in positions.items():
            assert isinstance(at.offset, int), "a read has found the offset before it waits"
            callback = partial(on_change, key)
            if (replica := idle_replica(context, at.topic, at.partition, at.offset)) is None:
                shared.append((Tail(at.topic.topic_id, at.partition, at.offset, limits.isolation), callback))
                tails.watch(at.topic, *shared[-1])
            else:
                idle.append((replica.high_watermark_key, callback))
                purgatory.watch(*idle[-1])
            await pace.pause_if_due()
        await context.poll(has_changed.wait())
    finally:
        timer.cancel()
        for tail, watcher in shared:
            tails.unwatch(tail, watcher)
        for watermark_key, watcher in idle:
            purgatory.unwatch(watermark_key, watcher)


async def _with_large_batch(
    context: Context, positions: Mapping[Key, Position], limits: ReadLimits, results: dict[Key, Batches | ApiError]
) -> dict[Key, Batches | ApiError]:
    """Return the results. If none has records, first wait for a turn for the first batch that was withheld."""
    first = None
    for key, result in results.items():
        if isinstance(result, Batches) and result.data:
            return results
        if isinstance(result, Batches) and result.withheld_bytes:
            first = first or (key, result)
    if first is not None:
        key, withheld = first
        target = Target(context, positions[key].topic, positions[key].partition, may_forward=True)
        wanted = FetchQuery(withheld.next_offset, None, 1, 1, 0, limits.isolation, limits.max_records)
        try:
            results[key] = await fetch_in_turn(target, wanted, withheld)
        except ApiError as error:
            results[key] = error.with_traceback(None)
    return results


async def _wait_until_set(event: asyncio.Event) -> None:
    await event.wait()


async def _fetch(
    context: Context, at: Position, wanted: FetchQuery, answer_by_s: float | None, *, is_first: bool = False
) -> Batches | ApiError:
    try:
        return await fetch_batches(
            context,
            at.topic,
            at.partition,
            wanted,
            may_forward=True,
            answer_by_s=answer_by_s,
            waits_for_turn=False,
            is_first=is_first,
        )
    except ApiError as error:
        return error.with_traceback(None)
