"""Finds the offsets of a partition that have records of a range of time, at the partition's leader.

Timestamps can be in any order: a producer's clock may be wrong, and history may be imported behind live records. So a
range of time is a series of *spans* of offsets, which a reader asks for one after another. A span can have records of
other times too, which the reader leaves out. No record of the range lies outside the spans.
"""

from functools import partial
from typing import Final, NamedTuple
from uuid import UUID

from broker.calls.messages import BrokerCall
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from logstore.log_answers import DamagedRangeError, OffsetOutOfRangeError
from logstore.time_stretches import TimeStretch, TimeStretches
from metadata.integers import MAX_INT64
from runtime.background.client_threads import in_thread
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import iterate_batches
from wire.record_walk import timestamps_of

SCAN_S: Final = 0.5
"""How long one call scans. It then returns what it has found, which may be an empty span."""
READ_BYTES: Final = 512 * 1024
PASSED_BYTES_MAX: Final = 64 * 1024
"""A span includes up to so many bytes of other times in a row, because reading them costs less than another call."""


class TimeRange(NamedTuple):
    """The timestamps from `since_ms` up to, but not including, `until_ms`."""

    since_ms: int
    until_ms: int


class TimeSpan(NamedTuple):
    """The next offsets to read. The asked offset and all others before `start_offset` have no record of the range."""

    start_offset: int
    end_offset: int | None
    """Where to ask again. None means that the scan has reached the partition's end at `start_offset`."""
    scanned_bytes: int = 0


class FindTimeSpan(BrokerCall[TimeSpan], frozen=True):
    """Asks a leader for the first span from `offset` on."""

    topic_id: UUID
    partition: int
    offset: int
    wanted: TimeRange


async def find_time_span(node: NodeContext, call: FindTimeSpan) -> TimeSpan:
    """Answer `FindTimeSpan`. Raises RefusedError as a fetch does."""
    replica = node.replica(call.topic_id, call.partition)
    high_watermark = replica.latest_offset(committed_only=False)
    if call.offset < replica.earliest_offset:
        return TimeSpan(call.offset, replica.earliest_offset)  # the reader finds out that these records are gone
    scan = Scan(replica, call.offset, call.wanted)
    deadline_s = node.loop.time() + SCAN_S
    while scan.offset < high_watermark and not scan.is_over and node.loop.time() < deadline_s:
        await scan.step()
    scan.known.store()
    if scan.span is not None:
        return TimeSpan(scan.span.start, scan.span.stop, scan.scanned_bytes)
    return TimeSpan(scan.offset, None if scan.offset >= high_watermark else scan.offset, scan.scanned_bytes)


class Scan:
    """Walks through a led partition from `offset` on, finds the first span, and learns the times on its way."""

    def __init__(self, replica: Replica, offset: int, wanted: TimeRange) -> None:
        self.offset = offset
        self.span: range | None = None
        self.scanned_bytes = 0
        self.known = TimeStretches(replica.log, replica.earliest_offset)
        self._replica = replica
        self._wanted = wanted
        self._passed_bytes = 0

    @property
    def is_over(self) -> bool:
        """Whether the span has ended."""
        return self.span is not None and self._passed_bytes > PASSED_BYTES_MAX

    async def step(self) -> None:
        """Pass a known stretch, or else read some batches."""
        since_ms, until_ms = self._wanted
        stretch = self.known.at_or_after(self.offset)
        if stretch is None or stretch.first_offset > self.offset:
            await self._read(MAX_INT64 if stretch is None else stretch.first_offset, learns=True)
        elif stretch.highest_ms < since_ms or stretch.lowest_ms >= until_ms:
            self._pass(stretch, is_wanted=False)
        elif since_ms <= stretch.lowest_ms and stretch.highest_ms < until_ms:
            self._pass(stretch, is_wanted=True)
        else:
            await self._read(stretch.end_offset, learns=False)

    async def _read(self, end_offset: int, *, learns: bool) -> None:
        try:
            fetched = await self._replica.fetch(self.offset, max_bytes=READ_BYTES)
        except (DamagedRangeError, OffsetOutOfRangeError) as error:  # the reader meets that too, and reports it
            following = error.next_offset if isinstance(error, DamagedRangeError) else error.earliest
            self._pass(_unknown(self.offset, max(following, self.offset + 1), 0), is_wanted=True)
            return
        if not fetched.slice.data and fetched.slice.next_offset <= self.offset:  # the log was truncated meanwhile
            raise RefusedError(ErrorCode.OFFSET_NOT_AVAILABLE, f"offset {self.offset} can't be read yet: try again")
        self.scanned_bytes += len(fetched.slice.data)
        for batch, is_wanted in await in_thread(partial(_judge, fetched.slice.data, self._wanted)):
            if self.offset >= end_offset or self.is_over:
                return
            if learns:
                self.known.add(batch._replace(first_offset=self.offset, end_offset=min(batch.end_offset, end_offset)))
            self._pass(batch, is_wanted=is_wanted)
        self.offset = max(self.offset, min(fetched.slice.next_offset, end_offset))

    def _pass(self, stretch: TimeStretch, *, is_wanted: bool) -> None:
        if is_wanted:
            self.span = range(self.offset if self.span is None else self.span.start, stretch.end_offset)
            self._passed_bytes = 0
        else:
            self._passed_bytes += stretch.size_bytes
        self.offset = stretch.end_offset


def _unknown(first_offset: int, end_offset: int, size_bytes: int) -> TimeStretch:
    """Return a stretch whose records can't be read, and so may be of any time."""
    return TimeStretch(first_offset, end_offset, -MAX_INT64, MAX_INT64, size_bytes)


def _judge(data: bytes | memoryview, wanted: TimeRange) -> list[tuple[TimeStretch, bool]]:
    """Return each batch as a stretch, and whether it has a record of the range."""
    since_ms, until_ms = wanted
    judged = []
    for batch in iterate_batches(data):
        try:
            times = [time_ms for time_ms in timestamps_of(batch) if time_ms >= 0]
        except RefusedError:
            judged.append((_unknown(batch.base_offset, batch.next_offset, batch.size_bytes), True))
            continue
        lowest_ms = min(times, default=MAX_INT64)
        highest_ms = max(times, default=-1)
        stretch = TimeStretch(batch.base_offset, batch.next_offset, lowest_ms, highest_ms, batch.size_bytes)
        overlaps = lowest_ms < until_ms and highest_ms >= since_ms
        judged.append((stretch, overlaps and any(since_ms <= time_ms < until_ms for time_ms in times)))
    return judged
