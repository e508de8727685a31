"""Fetches record batches from the leader of a partition, on this node or on another node.

A fetch returns only records below the high watermark (S12). It reads on past transaction markers and aborted records,
and these do not end a long poll. A long poll ends early when the node drains, and fails when the leader is
isolated (L6).

Whatever happens to the leader, a fetch is answered at most `fetch_timeout_s` after its own timeout, including all
retries (L1). A fetch of records that are only in the store may take `STORE_WAIT_MS` longer. A large batch is
fetched a second time when its turn has come, with a new `fetch_timeout_s`.

A fetch of `max_records` records first reads that many offsets. If some offsets may have no visible record, the fetch
reads more and more until it has seen the visible record after its last record, because the reader continues there.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

from msgspec import Struct, structs

from api.http.forwarding.forwarder import forwarder_of
from api.http.forwarding.leading import Target, at_leader, stale_route_error
from api.http.forwarding.record_link import RelayedError, current_client, may_use_link, needs_http
from api.http.protocol.errors import RETRIABLE, ApiError
from api.http.protocol.in_flight import no_memory_error, request_bytes
from api.http.protocol.media import RECORD_BATCH
from api.http.reads.isolation import READ_COMMITTED, Isolation, forwarded_isolation, visible_slice
from api.http.routing.paths import ABOUT_LEADER, leader_headers
from broker.access.identity import Identity  # noqa: TC001 - msgspec reads the annotations
from broker.calls.messages import BrokerCall
from broker.errors import IsolatedLeaderError, OutcomeUnknownError, StoreUnavailableError
from broker.replication.fetched import Fetched
from broker.replication.leader_sync_wait import wait_for_leader_syncs
from broker.replication.replica import STORE_WAIT_MS
from broker.steps import PARTITION_BYTES_MAX
from logstore.log_answers import ALL_OFFSETS, LogSlice, OffsetOutOfRangeError
from metadata.integers import MAX_INT32
from runtime.background.client_tasks import pause
from wire.errors import RefusedError
from wire.record_batch import iterate_batches

if TYPE_CHECKING:
    from api.http.routing.context import Context
    from broker.replication.replica import Replica
    from metadata.image import Broker, Image, Topic

ATTEMPT_S_MIN: Final = 0.25
"""The shortest timeout that one attempt gets, even if the fetch's deadline is nearer."""
SKIP_S_MAX: Final = 0.25
"""How long after its timeout a fetch may keep skipping aborted records. Then it returns the offset that it reached."""
SKIP_BYTES: Final = 256 * 1024
"""The least number of bytes that a fetch reads at a time while it skips aborted records."""
STORE_MARGIN_S: Final = 0.2
"""How long before a fetch's deadline the leader stops waiting for the store, so that its error arrives in time."""
TURN_WAIT_S: Final = 1.0
"""How long after its timeout a fetch waits for its turn. A node that has forwarded the fetch waits longer."""
GROWTH: Final = 3
"""The factor by which the range of offsets grows when a read is repeated because it had too few visible records."""
EARLIEST: Final = "earliest"
LATEST: Final = "latest"

NEXT_OFFSET: Final = "Stream-Next-Offset"
UP_TO_DATE: Final = "Stream-Up-To-Date"
START_OFFSET: Final = "Stream-Start-Offset"
HIGH_WATERMARK: Final = "High-Watermark"
LAST_STABLE_OFFSET: Final = "Last-Stable-Offset"
LOG_START_OFFSET: Final = "Log-Start-Offset"
LOG_END_OFFSET: Final = "Log-End-Offset"
ABOUT_FETCH: Final = {
    **ABOUT_LEADER,
    NEXT_OFFSET: "Where to continue.",
    UP_TO_DATE: "`true` if there were no more records to read, else `false`.",
    START_OFFSET: "The offset that the response starts at.",
    HIGH_WATERMARK: "The end of what could be read with `read_uncommitted`.",
    LAST_STABLE_OFFSET: "The end of what could be read with `read_committed`.",
    LOG_START_OFFSET: "The first offset of the log.",
    LOG_END_OFFSET: "The end of the log, which consumers may not read yet.",
}
_NUMBERS: Final = (START_OFFSET, NEXT_OFFSET, HIGH_WATERMARK, LOG_START_OFFSET, LOG_END_OFFSET)
READ_ERRORS: Final = {
    416: "the partition does not have the offset: `earliest_offset` and `latest_offset` are its bounds",
    422: "the next record does not fit the `format`: continue at `next_offset`",
}


class FetchQuery(NamedTuple):
    """The position (either an offset or a timestamp) and the limits of a fetch."""

    offset: int | str | None
    """The offset at which to start, or `earliest` or `latest`. It may be None if `timestamp_ms` is set."""
    timestamp_ms: int | None
    max_bytes: int
    """The most bytes to fetch. With 0, the fetch reads no records and returns only the offsets of the log."""
    min_bytes: int
    timeout_ms: int
    isolation: Isolation
    max_records: int = MAX_INT32
    """How many visible records the reader wants. The fetch may end with the batch that completes this number."""

    @property
    def committed_only(self) -> bool:
        return self.isolation == READ_COMMITTED


class Batches(Struct, frozen=True, gc=False):
    """The result of a fetch: whole record batches, and the offsets of the partition's log.

    The first batch may begin before `start_offset`, which is the offset that the client asked for.
    """

    data: bytes | memoryview
    start_offset: int
    next_offset: int
    high_watermark: int
    log_start_offset: int
    log_end_offset: int
    leader: Broker
    last_stable_offset: int
    committed_only: bool
    withheld_bytes: int = 0
    """The size of the batch at `next_offset` if `data` is empty because that batch needs a turn, and otherwise 0."""

    @property
    def end_offset(self) -> int:
        """The offset up to which this reader can read at the moment, given its isolation level."""
        return self.last_stable_offset if self.committed_only else self.high_watermark

    @property
    def has_moved(self) -> bool:
        """Whether the fetch moves the reader's offset forward, even if only past markers or aborted records."""
        return self.next_offset > self.start_offset

    def headers(self, context: Context, next_offset: int) -> dict[str, str]:
        """Return the HTTP headers that give the leader and the offsets. The reader is to continue at `next_offset`."""
        return {
            **leader_headers(context, self.leader),
            NEXT_OFFSET: str(next_offset),
            UP_TO_DATE: "true" if next_offset >= self.end_offset else "false",
            START_OFFSET: str(self.start_offset),
            HIGH_WATERMARK: str(self.high_watermark),
            LAST_STABLE_OFFSET: str(self.last_stable_offset),
            LOG_START_OFFSET: str(self.log_start_offset),
            LOG_END_OFFSET: str(self.log_end_offset),
        }


class RecordsLeft:
    """Counts how many more records an answer for several partitions can take, so that later fetches ask for fewer."""

    __slots__ = ("count",)

    def __init__(self, max_records: int) -> None:
        self.count = max_records

    def subtract(self, batches: Batches) -> None:
        if self.count == MAX_INT32:
            return  # there is no limit
        for batch in iterate_batches(batches.data):
            self.count = max(self.count - batch.records_at_least(batches.start_offset), 0)


class FetchedBatches(Struct, frozen=True, array_like=True, tag=0):
    """The batches and offsets of a fetch, in the form in which the leader returns them over the record link."""

    data: memoryview
    start_offset: int
    next_offset: int
    high_watermark: int
    log_start_offset: int
    log_end_offset: int
    last_stable_offset: int


class FetchRecords(BrokerCall[FetchedBatches | RelayedError], frozen=True, array_like=True):
    """A fetch that a node forwards over the record link; `api/http/broker_calls.py` answers it."""

    topic_id: UUID
    partition: int
    wanted: FetchQuery
    client: Identity


async def fetch_batches(
    context: Context,
    topic: Topic,
    partition: int,
    wanted: FetchQuery,
    *,
    may_forward: bool,
    answer_by_s: float | None = None,
    waits_for_turn: bool = True,
    is_first: bool = True,
) -> Batches:
    """Fetch batches from the partition's leader, on this node or another. Raises ApiError if that fails.

    `answer_by_s` is a deadline on the event loop's clock. By default it follows from the fetch's timeout. The fetch
    returns fewer bytes than `wanted.max_bytes` while the node holds many answers in memory, and at most
    `PARTITION_BYTES_MAX`, because it reads them in one iteration of the loop.

    A batch above these bounds needs the request's turn. Without `waits_for_turn`, the result has only the size of
    that batch if the turn is not free. The same holds if the request has enough large batches already, unless this
    partition `is_first` in its response: other nodes' batches arrive last, and would otherwise never be taken.
    """
    batch_bytes_max = min(context.in_flight.fetch_bytes_max, PARTITION_BYTES_MAX)
    max_bytes = min(wanted.max_bytes, batch_bytes_max)
    if max_bytes and (max_bytes < wanted.max_bytes or max_bytes < wanted.min_bytes):
        wanted = wanted._replace(max_bytes=max_bytes, min_bytes=min(wanted.min_bytes, max_bytes))
    failure: RefusedError | None = None
    try:
        if (batches := _fetch_plainly(context, topic, partition, wanted, batch_bytes_max)) is not None:
            return batches
    except RefusedError as refused:
        failure = refused
    target = Target(context, topic, partition, may_forward)
    now_s = asyncio.get_running_loop().time
    until_s = now_s() + wanted.timeout_ms / 1000
    batches = await _fetch_in_time(target, wanted, answer_by_s, failure, batch_bytes_max)
    if (size_bytes := batches.withheld_bytes or len(batches.data)) <= batch_bytes_max:
        return batches
    turn = request_bytes().turn
    total = turn.used_bytes + size_bytes
    if (is_first or not turn.used_bytes or total <= context.in_flight.fetch_bytes_max) and turn.take(total):
        return batches if batches.data else await _fetch_withheld(target, wanted, batches)
    if batches.data:  # another node has sent the batch, because it does not know this node's memory
        batches = structs.replace(batches, data=b"", next_offset=batches.start_offset, withheld_bytes=size_bytes)
    return await fetch_in_turn(target, wanted, batches, until_s - now_s()) if waits_for_turn else batches


async def fetch_in_turn(target: Target, wanted: FetchQuery, withheld: Batches, timeout_s: float = 0) -> Batches:
    """Wait for the request's turn, and fetch the batch that was withheld. Raises as `take_turn` does."""
    await take_turn(target.context, withheld.withheld_bytes, timeout_s)
    return await _fetch_withheld(target, wanted, withheld)


async def take_turn(context: Context, size_bytes: int, timeout_s: float = 0) -> None:
    """Let the request hold a large batch. Raises ApiError (429) if it has no turn `TURN_WAIT_S` after the timeout."""
    turn = request_bytes().turn
    if not (await context.poll(turn.wait(size_bytes, timeout_s + TURN_WAIT_S)) and turn.take(size_bytes)):
        raise no_memory_error(size_bytes)


async def _fetch_withheld(target: Target, wanted: FetchQuery, withheld: Batches) -> Batches:
    again = wanted._replace(offset=withheld.next_offset, timestamp_ms=None, max_bytes=1, min_bytes=1, timeout_ms=0)
    found = await _fetch_in_time(target, again, None, None, withheld.withheld_bytes)
    return structs.replace(found, start_offset=withheld.start_offset)


def _fetch_plainly(
    context: Context, topic: Topic, partition: int, wanted: FetchQuery, batch_bytes_max: int
) -> Batches | None:
    """Serve the usual fetch without any wait or retry, or return None if the fetch needs `_fetch_in_time`.

    In the usual case this node leads, the page cache has records at the offset, and every offset has a visible record.
    """
    node = context.node
    offset = wanted.offset
    if not isinstance(offset, int) or wanted.timestamp_ms is not None or not wanted.max_bytes or wanted.min_bytes > 1:
        return None
    image = node.image
    current = image.topics.get(topic.topic_id)
    leader = None if current is None else image.leader_of(current, partition)
    if leader is None or leader.broker_id != node.broker_id:
        return None
    replica = node.replica(topic.topic_id, partition)
    log = replica.log
    if not log.log_start_offset <= offset < log.high_watermark or log.producers.has_transactions or log.may_have_holes:
        return None
    max_offsets = ALL_OFFSETS if wanted.max_records == MAX_INT32 else wanted.max_records
    fetched = replica.fetch_now(
        offset, max_bytes=wanted.max_bytes, max_offsets=max_offsets, cached_only=True, batch_bytes_max=batch_bytes_max
    )
    must_wait = fetched.loading is not None or fetched.slice.withheld_bytes
    return None if must_wait else _as_batches(replica, fetched, offset, wanted, leader)


async def _fetch_in_time(
    target: Target, wanted: FetchQuery, deadline_s: float | None, failure: RefusedError | None, batch_bytes_max: int
) -> Batches:
    """Fetch from the leader within the deadline, with waits, retries and forwarding.

    `failure` is the refusal that `_fetch_plainly` got, if any. It is treated as the result of the first local attempt.
    """
    context = target.context
    now_s = asyncio.get_running_loop().time
    offset = wanted.offset if wanted.max_bytes else None
    store_s = store_wait_s(context.node.image, target.topic, target.partition, offset, wanted.timestamp_ms)
    grace_s = context.settings.fetch_timeout_s + (store_s if deadline_s is None else 0)
    answer_by_s = now_s() + wanted.timeout_ms / 1000 + grace_s if deadline_s is None else deadline_s

    async def locally(replica: Replica, leader: Broker) -> Batches:
        nonlocal failure
        if failure is not None:
            first, failure = failure, None
            raise first
        try:
            if not store_s:
                return await _fetch_locally(context, replica, in_time(), leader, batch_bytes_max)
            async with asyncio.timeout(max(answer_by_s - now_s() - STORE_MARGIN_S, ATTEMPT_S_MIN)):
                return await _fetch_locally(context, replica, in_time(), leader, batch_bytes_max)
        except TimeoutError:
            raise StoreUnavailableError.of_slow_store(replica.name) from None
        except OffsetOutOfRangeError as refused:
            if wanted.committed_only:
                # A client may continue at the error's latest offset. If that were the high watermark, the client could
                # miss a part of an open transaction.
                refused.latest = replica.last_stable_offset
            raise

    async def remotely(leader: Broker) -> Batches:
        left_s = max(answer_by_s - now_s(), ATTEMPT_S_MIN)
        return await _fetch_remotely(target, leader, in_time(), left_s)

    def in_time() -> FetchQuery:
        """Return the fetch with its timeout reduced to the time that is left, so that a retry does not wait longer."""
        if not wanted.timeout_ms:
            return wanted
        left_ms = max(int((answer_by_s - grace_s - now_s()) * 1000) + 1, 0)
        return wanted._replace(timeout_ms=min(wanted.timeout_ms, left_ms))

    return await at_leader(target, locally=locally, remotely=remotely, wait_s=answer_by_s - now_s())


def store_wait_s(
    image: Image, topic: Topic, partition: int, offset: int | str | None, timestamp_ms: int | None
) -> float:
    """Return how long the leader may wait for the store to serve a read at this offset or timestamp.

    Return 0 if the records are on the leader's disk.
    """
    if not image.remote.topics or not (uploaded := image.remote.partition(topic.topic_id, partition)).is_freed:
        return 0.0
    if timestamp_ms is not None:
        is_in_store = timestamp_ms <= uploaded.freed_newest_ms
    else:
        is_in_store = offset == EARLIEST or (isinstance(offset, int) and offset < uploaded.local_start_offset)
    return STORE_WAIT_MS / 1000 if is_in_store else 0.0


async def _start_of(replica: Replica, wanted: FetchQuery) -> int:
    if wanted.timestamp_ms is not None:
        found = await replica.find_timestamp(wanted.timestamp_ms, committed_only=wanted.committed_only)
        return replica.latest_offset(committed_only=wanted.committed_only) if found is None else found.offset
    if wanted.offset == EARLIEST:
        return replica.earliest_offset
    if wanted.offset == LATEST:
        return replica.latest_offset(committed_only=wanted.committed_only)
    assert isinstance(wanted.offset, int)
    return wanted.offset


async def _fetch_locally(
    context: Context, replica: Replica, wanted: FetchQuery, leader: Broker, batch_bytes_max: int
) -> Batches:
    start = await _start_of(replica, wanted)
    if wanted.max_bytes == 0 or start >= replica.high_watermark:
        await wait_for_leader_syncs([replica], context.node.purgatory)
        # The offset is looked up again, because the wait may have moved the end of the readable records.
        start = await _start_of(replica, wanted)
    if wanted.max_bytes == 0:
        if start > replica.log.log_end_offset:
            # "Offset out of range" is a final answer, and a successor of this leader may have the offset (S23).
            await replica.confirm()
        fetched = _offsets_only(replica, start)
    else:
        fetched = await _read_visible(context, replica, start, wanted, batch_bytes_max)
    return _as_batches(replica, fetched, start, wanted, leader)


def _as_batches(replica: Replica, fetched: Fetched, start: int, wanted: FetchQuery, leader: Broker) -> Batches:
    read_bytes = len(fetched.slice.data)
    replica.counts.bytes_out += read_bytes
    replica.bytes_out += read_bytes
    return Batches(
        fetched.slice.data,
        start,
        max(start, fetched.slice.next_offset),
        fetched.high_watermark,
        fetched.log_start_offset,
        fetched.log_end_offset,
        leader,
        fetched.last_stable_offset,
        wanted.committed_only,
        fetched.slice.withheld_bytes,
    )


async def _read_visible(
    context: Context, replica: Replica, offset: int, wanted: FetchQuery, batch_bytes_max: int
) -> Fetched:
    """Read the batches that the reader may see from `offset` on, skipping markers and aborted records."""
    log = replica.log
    is_limited = wanted.max_records != MAX_INT32
    max_offsets = wanted.max_records if is_limited else ALL_OFFSETS
    if is_limited and (log.producers.has_transactions or log.may_have_holes or offset < log.log_start_offset):
        # The two further offsets are for a marker and for the batch after it.
        max_offsets += 2
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + wanted.timeout_ms / 1000
    step = wanted
    skipped = None
    while True:
        try:
            fetched = await _read(context, replica, offset, step, max_offsets, batch_bytes_max=batch_bytes_max)
        except IsolatedLeaderError:
            if skipped is None:
                raise
            return skipped  # the reader must still get past the markers at the end
        # This log does not know whether the records in the store include markers.
        may_have_markers = log.producers.has_transactions or offset < log.log_start_offset
        if not (fetched.slice.data and (may_have_markers or (is_limited and log.may_have_holes))):
            return fetched
        visible, has_more = visible_slice(
            fetched, start_offset=offset, max_bytes=wanted.max_bytes, max_records=wanted.max_records
        )
        read_offsets = fetched.slice.next_offset - offset
        max_bytes = step.max_bytes
        if read_offsets >= max_offsets and not has_more:
            max_offsets = min(GROWTH * read_offsets, ALL_OFFSETS)
        else:
            if not visible.data:
                # Skipping aborted records can take many reads, so other requests get a turn between them.
                await pause()
            skipped = replace(fetched, slice=visible)
            if visible.data or context.is_draining or now_s() > deadline_s + SKIP_S_MAX:
                return skipped
            offset = visible.next_offset
            max_bytes = max(wanted.max_bytes, SKIP_BYTES)
        step = wanted._replace(max_bytes=max_bytes, timeout_ms=max(0, int((deadline_s - now_s()) * 1000)))


async def _read(
    context: Context, replica: Replica, offset: int, wanted: FetchQuery, max_offsets: int, *, batch_bytes_max: int
) -> Fetched:
    """Read from the replica once. If it has fewer than `min_bytes`, wait for them until the timeout or a drain."""
    max_bytes = wanted.max_bytes
    min_bytes = wanted.min_bytes
    timeout_ms = wanted.timeout_ms
    fetch = partial(replica.fetch, offset, committed_only=wanted.committed_only, batch_bytes_max=batch_bytes_max)
    fetched = await fetch(max_bytes=max_bytes, max_offsets=max_offsets)
    if timeout_ms == 0 or len(fetched.slice.data) >= min_bytes or fetched.slice.withheld_bytes:
        return fetched
    if min_bytes == 1 or max_offsets == ALL_OFFSETS:
        waiting = fetch(max_bytes=max_bytes, max_offsets=max_offsets, min_bytes=min_bytes, timeout_ms=timeout_ms)
        return await context.poll(waiting) or fetched
    # `min_bytes` applies to all that the log has, however few records the reader takes. So the wait has no limit on
    # offsets, and the records are read afterwards.
    if await context.poll(fetch(max_bytes=min(min_bytes, max_bytes), min_bytes=min_bytes, timeout_ms=timeout_ms)):
        return await fetch(max_bytes=max_bytes, max_offsets=max_offsets)
    return fetched


def _offsets_only(replica: Replica, start: int) -> Fetched:
    earliest = replica.earliest_offset
    high_watermark = replica.high_watermark
    end = replica.log.log_end_offset
    if not earliest <= start <= end:
        raise OffsetOutOfRangeError(start, earliest=earliest, latest=high_watermark)
    return Fetched(LogSlice(b"", start, start), high_watermark, earliest, end, None, replica.last_stable_offset)


def forwarded_query(wanted: FetchQuery) -> dict[str, str]:
    """Return the query parameters that forward this fetch over HTTP."""
    query = {
        "max_bytes": str(wanted.max_bytes),
        "min_bytes": str(wanted.min_bytes),
        "timeout": str(wanted.timeout_ms),
        **forwarded_isolation(wanted.isolation),
    }
    if wanted.max_records != MAX_INT32:
        query["max_records"] = str(wanted.max_records)
    if wanted.timestamp_ms is not None:
        query["timestamp"] = str(wanted.timestamp_ms)
    else:
        query["offset"] = str(wanted.offset)
    return query


async def _fetch_remotely(target: Target, leader: Broker, wanted: FetchQuery, timeout_s: float) -> Batches:
    if may_use_link(target.context):
        try:
            return await _fetch_over_link(target, leader, wanted, timeout_s)
        except (RefusedError, OutcomeUnknownError) as error:
            if isinstance(error, OutcomeUnknownError) or not needs_http(error):
                # It is safe to repeat a read after any failure.
                raise stale_route_error(error.message) from None
    return await _fetch_over_http(target, leader, wanted, timeout_s)


async def _fetch_over_link(target: Target, leader: Broker, wanted: FetchQuery, timeout_s: float) -> Batches:
    context, topic, partition, _ = target
    call = FetchRecords(topic.topic_id, partition, wanted, current_client())
    found = await context.node.calls.records.call(leader, call, timeout_s=timeout_s)
    if isinstance(found, RelayedError):
        raise found.as_error()
    return Batches(
        found.data,
        found.start_offset,
        found.next_offset,
        found.high_watermark,
        found.log_start_offset,
        found.log_end_offset,
        leader,
        found.last_stable_offset,
        wanted.committed_only,
    )


async def _fetch_over_http(target: Target, leader: Broker, wanted: FetchQuery, timeout_s: float) -> Batches:
    context, topic, partition, _ = target
    request = forwarder_of(context).get(
        leader,
        f"/topics/{topic.name}/partitions/{partition}/records",
        query=forwarded_query(wanted),
        topic_id=topic.topic_id,
        accept=RECORD_BATCH,
        timeout_s=timeout_s,
    )
    answer = await request
    try:
        start, following, high_watermark, earliest, end = [int(answer.headers[name]) for name in _NUMBERS]
        stable = int(answer.headers[LAST_STABLE_OFFSET])
    except (KeyError, ValueError):
        raise ApiError(503, RETRIABLE, f"the fetch response of broker {leader.broker_id} cannot be read") from None
    return Batches(answer.body, start, following, high_watermark, earliest, end, leader, stable, wanted.committed_only)
