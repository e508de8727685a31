"""Reads many partitions at once, for `records:consume` and for the consumer instances of groups.

Each read begins with another partition, so that a busy partition does not use up the limits every time. A partition
that can't be read has its error in place of its batches, and does not delay the others. Neither does a large batch:
a read waits for its turn only if it has found nothing else.
"""

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from api.http.forwarding.leading import Target
from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import RequestBytes, request_bytes
from api.http.reads.isolation import Isolation
from api.http.reads.leader_reads import Batches, FetchQuery, RecordsLeft, fetch_batches, fetch_in_turn
from api.http.reads.tails import TAILS, Tail
from api.http.routing.context import Context
from broker.configuration.memory_budgets import shrunk
from broker.steps import PARTITION_BYTES_MAX, STEP_BYTES, Pace, first_results, gather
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

    order = list(positions)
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
    request_bytes().set_answer_unchecked(0)
    wanted = max(1, limits.max_bytes // len(positions)), min_bytes, timeout_ms, limits.isolation, limits.max_records
    interruptions: list[Coroutine[Any, Any, Any]] = [] if until is None else [_wait_until_set(until)]
    if context.own_waits_count and context.own_waits_count + len(positions) > shrunk(
        OWN_WAITS_MAX, context.node.config
    ):
        changed, *_ = await first_results([_wait_at_tails(context, positions, limits, timeout_ms), *interruptions])
        some = {key: positions[key] for key in changed or ()}
        return await read_available(context, some, limits, RecordsLeft(limits.max_records), lists_all=False)
    fetches = (_fetch(context, at, FetchQuery(at.offset, None, *wanted), None) for at in positions.values())
    context.own_waits_count += len(positions)
    try:
        results = await first_results(itertools.chain(interruptions, fetches))
    finally:
        context.own_waits_count -= len(positions)
    del results[: len(interruptions)]
    finished = {key: result for key, result in zip(positions, results, strict=True) if result is not None}
    return await _with_large_batch(context, positions, limits, finished)


async def _wait_at_tails(
    context: Context, positions: Mapping[Key, Position], limits: ReadLimits, timeout_ms: int
) -> list[Key]:
    """Return the partitions that have got a record or an error. All readers at the same offset share one wait."""
    tails = context.app[TAILS]
    changed = list[Key]()
    has_changed = asyncio.Event()
    pace = Pace()

    def on_change(key: Key) -> None:
        changed.append(key)
        has_changed.set()

    watched: list[tuple[Tail, Callable[[], None]]] = []
    timer = asyncio.get_running_loop().call_later(timeout_ms / 1000, has_changed.set)
    try:
        for key, at in positions.items():
            assert isinstance(at.offset, int), "a read has found the offset before it waits"
            watched.append(
                (Tail(at.topic.topic_id, at.partition, at.offset, limits.isolation), partial(on_change, key))
            )
            tails.watch(at.topic, *watched[-1])
            await pace.pause_if_due()
        await context.poll(has_changed.wait())
    finally:
        timer.cancel()
        for tail, callback in watched:
            tails.unwatch(tail, callback)
    return changed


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
