"""Reads many partitions at once, for `records:consume` and for the consumer instances of groups.

Each read begins with another partition, so that a busy partition does not use up the limits every time. A partition
that can't be read has its error in place of its batches, and does not delay the others. Neither does a large batch:
a read waits for its turn only if it has found nothing else. Idle partitions get no fetch (`idle_partitions.py`).
"""

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Iterator, Mapping
from functools import partial
from typing import Any, Final, Generic, NamedTuple, TypeVar
from uuid import UUID

from api.http.forwarding.leading import Target
from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import RequestBytes, request_bytes
from api.http.reads.idle_partitions import IdleLog, ask_leader
from api.http.reads.isolation import READ_COMMITTED, Isolation
from api.http.reads.leader_reads import Batches, FetchQuery, RecordsLeft, fetch_batches, fetch_in_turn
from api.http.reads.tails import TAILS, Tail
from api.http.routing.context import Context
from broker.configuration.memory_budgets import shrunk
from broker.steps import PARTITION_BYTES_MAX, STEP_BYTES, Pace, first_results, gather
from metadata.image import Broker, Topic

AT_ONCE: Final = 8
"""How many partitions are fetched at the same time.

Each fetch may exceed its share of the bytes by one batch, so this bounds the memory that a read takes beyond its limit.
"""
FEW_REMOTE: Final = 4
"""Up to so many partitions of another leader are fetched without asking which are idle, to save a round trip."""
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


class _Led(NamedTuple, Generic[Key]):
    """Partitions of one topic that have the same leader, with their offsets and their keys in the read."""

    leader: Broker
    topic_id: UUID
    offsets: dict[int, int]
    keys: dict[int, Key]

    async def find_idle(self, context: Context, timeout_ms: int = 0) -> dict[int, IdleLog] | None:
        return await ask_leader(context, self.leader, self.topic_id, self.offsets, timeout_ms)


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
    request_bytes().set_answer_unchecked(0)
    results = await _read_idle(context, positions, limits.isolation)
    left_bytes = limits.max_bytes
    held = RequestBytes(context.in_flight)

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

    order = [key for key in positions if key not in results]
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


async def _read_idle(
    context: Context, positions: Mapping[Key, Position], isolation: Isolation
) -> dict[Key, Batches | ApiError]:
    """Return what a fetch would get for each partition that is idle."""
    groups = await _by_leader(context, positions)
    results: dict[Key, Batches | ApiError] = {}
    for led, idle in zip(groups, await gather(led.find_idle(context) for led in groups), strict=True):
        for partition, (start, stable) in (idle or {}).items():
            end = led.offsets[partition]
            results[led.keys[partition]] = Batches(
                b"", end, end, end, start, end, led.leader, stable, isolation == READ_COMMITTED
            )
    return results


async def _by_leader(context: Context, positions: Mapping[Key, Position]) -> list[_Led[Key]]:
    """Group the partitions for which it pays to ask whether they are idle."""
    groups: dict[tuple[int, UUID], _Led[Key]] = {}
    pace = Pace()
    for key, (topic, partition, offset, _) in positions.items():
        await pace.pause_if_due()
        if not isinstance(offset, int):
            continue
        image = context.node.image
        current = image.topics.get(topic.topic_id)
        if current is not None and (leader := image.leader_of(current, partition)) is not None:
            if (led := groups.get((leader.broker_id, topic.topic_id))) is None:
                led = groups[leader.broker_id, topic.topic_id] = _Led(leader, topic.topic_id, {}, {})
            led.offsets[partition] = offset
            led.keys[partition] = key
    return [
        led for led in groups.values() if led.leader.broker_id == context.node.broker_id or len(led.keys) > FEW_REMOTE
    ]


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
    if context.own_waits_count and context.own_waits_count + len(positions) > shrunk(
        OWN_WAITS_MAX, context.node.config
    ):
        waits = [_wait_at_tails(context, positions, limits, timeout_ms), *_interruptions(until)]
        changed, *_ = await first_results(waits)
        return await _read_changed(context, positions, changed or [], limits)
    context.own_waits_count += len(positions)
    try:
        wanted = FetchQuery(
            None, None, max(1, limits.max_bytes // len(positions)), min_bytes, timeout_ms, limits.isolation,
            limits.max_records,
        )  # fmt: skip
        return await _wait_alone(context, positions, limits, wanted, until)
    finally:
        context.own_waits_count -= len(positions)


async def _wait_alone(
    context: Context,
    positions: Mapping[Key, Position],
    limits: ReadLimits,
    wanted: FetchQuery,
    until: asyncio.Event | None,
) -> dict[Key, Batches | ApiError]:
    """Have the leaders watch the idle partitions, and let each other partition wait in the fetch that is `wanted`."""
    now_s = asyncio.get_running_loop().time
    until_s = now_s() + wanted.timeout_ms / 1000
    groups = await _by_leader(context, positions) if wanted.min_bytes <= 1 else []
    while True:
        watched = {key for led in groups for key in led.keys.values()}
        keys = [key for key in positions if key not in watched]
        watches = (_find_changed(context, led, wanted.timeout_ms) for led in groups)
        fetches = (_fetch(context, positions[key], wanted._replace(offset=positions[key].offset), None) for key in keys)
        results = await first_results(itertools.chain(watches, fetches, _interruptions(until)))
        changes = [change for change in results[: len(groups)] if change is not None]
        fetched = zip(keys, results[len(groups) :], strict=False)
        if finished := {key: result for key, result in fetched if result is not None}:
            return await _with_large_batch(context, positions, limits, finished)
        if not any(change.keys for change in changes):
            return {}
        changed = [key for change in changes if change.is_known for key in change.keys]
        found = await _read_changed(context, positions, changed, limits)
        wanted = wanted._replace(timeout_ms=int((until_s - now_s()) * 1000) + 1)
        if wanted.timeout_ms <= 0 or any(isinstance(result, ApiError) or result.data for result in found.values()):
            return found
        # A marker, a trim or a new leader does not end the wait. Such a partition now gets a fetch.
        watched.difference_update(key for change in changes for key in change.keys)
        groups = await _by_leader(context, {key: at for key, at in positions.items() if key in watched})


class _Change(NamedTuple, Generic[Key]):
    """The partitions that are no longer idle, or all of a leader that has not responded."""

    keys: list[Key]
    is_known: bool


async def _find_changed(context: Context, led: _Led[Key], timeout_ms: int) -> _Change[Key]:
    idle = await led.find_idle(context, timeout_ms)
    return _Change([key for partition, key in led.keys.items() if partition not in (idle or ())], idle is not None)


async def _read_changed(
    context: Context, positions: Mapping[Key, Position], changed: list[Key], limits: ReadLimits
) -> dict[Key, Batches | ApiError]:
    some = {key: positions[key] for key in changed}
    return await read_available(context, some, limits, RecordsLeft(limits.max_records), lists_all=False)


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


def _interruptions(until: asyncio.Event | None) -> Iterator[Coroutine[Any, Any, Any]]:
    if until is not None:
        yield until.wait()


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
