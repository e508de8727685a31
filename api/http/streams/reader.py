"""Reads the partitions of one stream in turn from their leaders, and continues after failures.

A partition without more records is watched (`tails.py`), and a partition that can't be read at the moment is retried.
Records that are gone are skipped, and the stream gets a `StreamGap` for them. A partition whose next batch needs a turn
keeps its offset until that turn has come, and the other partitions continue meanwhile.

Invariant: the reader holds the records of only one read at a time.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from api.http.protocol.errors import PASSING_STATUSES, ApiError, topic_not_found
from api.http.protocol.in_flight import request_bytes
from api.http.reads.leader_reads import EARLIEST, FetchQuery, fetch_batches
from api.http.reads.tails import Tail
from api.http.reads.time_spans import next_span
from api.http.streams.positions import check_partitions_count
from metadata.integers import MAX_INT32, MAX_INT64
from runtime.background.backoff import pause_after_s

if TYPE_CHECKING:
    from collections.abc import Callable

    from api.http.reads.isolation import Isolation
    from api.http.reads.leader_reads import Batches
    from api.http.reads.tails import Tails
    from api.http.routing.context import Context
    from api.http.streams.positions import Offsets
    from broker.fetches.time_spans import TimeRange
    from metadata.image import Topic

FETCH_S: Final = 2.0
"""The timeout of one read, and so the longest time for which a partition without a leader delays the others."""
RETRY_FIRST_S: Final = 0.1
RETRY_MAX_S: Final = 3.0
THROTTLED_PAUSE_S: Final = 1.0
FAILURES_SHOWN: Final = 3
"""The stream reports a gap after so many failed reads of a partition. An ordinary election ends sooner."""


class Piece(NamedTuple):
    """The batches that one read has returned for a partition."""

    partition: int
    batches: Batches


class StreamGap(NamedTuple):
    """A partition can't be read at the moment (`next_offset` is None), or it continues at another offset."""

    partition: int
    next_offset: int | None
    error: ApiError


class StreamReader:
    """Reads the records for one stream. With `grows`, it also reads the partitions that are added to the topic."""

    def __init__(
        self,
        context: Context,
        tails: Tails,
        topic: Topic,
        offsets: Offsets,
        *,
        isolation: Isolation,
        grows: bool,
        times: TimeRange | None = None,
    ) -> None:
        """With `times`, the reader passes over the offsets that have no record of that range."""
        self._times = times
        self._span_ends: dict[int, int] = {}
        """With `times`, the offset up to which each partition is read before its next span is looked up."""
        self.scanned_bytes = 0
        """How much the leaders have read to find those spans. The stream charges that, and resets it."""
        self.offsets = offsets
        """The next offset to read in each partition. The stream advances it after it has sent the records."""
        self.end_offsets: dict[int, int] = {}
        self._context = context
        self._tails = tails
        self._topic = topic
        self._isolation: Isolation = isolation
        self._grows = grows
        self._unread = dict.fromkeys(offsets)
        """The partitions that may have unread records, as an ordered set. The first partition is read next."""
        self._watched: dict[int, tuple[Tail, Callable[[], None]]] = {}
        self._next_partition: Tail | None = None
        """The tail that is watched in order to learn of added partitions."""
        self._first_kept_count = tails.kept_count
        self._retries: dict[int, asyncio.TimerHandle] = {}
        self._failures: dict[int, int] = {}
        self._throttled: set[int] = set()
        """The partitions whose leader, on another node, had no turn for their last read. They wait without a gap."""
        self._changed = asyncio.Event()
        self._held = request_bytes()
        self._postponed: set[int] = set()
        """The partitions that have asked for the stream's turn, and have not been read since."""

    async def read(self, max_bytes: int, max_records: int = MAX_INT32) -> Piece | StreamGap | None:
        """Return the next batches or gap of any partition, or None if there is nothing to read at the moment.

        Raises ApiError for a failure that ends the stream.
        """
        self._follow_topic()
        while self._unread:
            at = next(iter(self._unread))
            del self._unread[at]
            self._drop_batches()
            self._postponed.discard(at)
            self._throttled.discard(at)
            try:
                is_searching = await self._pass_other_times(at)
                batches = await self._fetch(at, 0 if is_searching else max_bytes, max_records)
            except ApiError as error:
                if self._is_stuck(at, error.status):
                    raise  # the end of the stream redirects the client to another node (L6)
                if error.status == 503 and self._leader_id(at) in self._unreached_ids():
                    self._unread = dict.fromkeys(self._untried()) | self._unread
                if (gap := self.on_error(at, error)) is not None:
                    return gap
                continue
            self._failures.pop(at, None)
            self.end_offsets[at] = batches.end_offset
            if batches.has_moved or is_searching:
                self._unread[at] = None
                return Piece(at, batches)
            self.offsets[at] = batches.start_offset
            if batches.withheld_bytes:
                self.postpone(at, batches.withheld_bytes)
            else:
                self._watch(at, batches.start_offset)
        self._drop_batches()
        return None

    async def _pass_other_times(self, at: int) -> bool:
        """Move the partition to its next span if it has read the last. Return True if that search is not over yet."""
        offset = self.offsets[at]
        if self._times is None or not isinstance(offset, int) or offset < self._span_ends.get(at, 0):
            return False
        span = await next_span(self._context, self._topic, at, offset, self._times)
        self.scanned_bytes += span.scanned_bytes
        self.offsets[at] = span.start_offset
        self._span_ends[at] = MAX_INT64 if span.end_offset is None else span.end_offset
        return span.end_offset == span.start_offset

    def postpone(self, at: int, size_bytes: int) -> None:
        """Read the partition again when the stream has its turn for so much memory."""
        self._unread.pop(at, None)
        self._postponed.add(at)
        self._held.turn.ask(size_bytes, self).add_done_callback(partial(self._on_turn, at))

    def _drop_batches(self) -> None:
        """Stop counting what was read before. The stream keeps its claim only for a partition that is postponed."""
        self._held.set_answer_unchecked(0)
        if not self._postponed:
            self._held.turn.withdraw(self)

    def _on_turn(self, at: int, _: object) -> None:
        self._unread[at] = None
        self._changed.set()

    def _is_stuck(self, failed: int, status: int) -> bool:
        """Whether this node would retry the partition without effect, because it can't get through to its leader."""
        if self._context.node.is_controller_unreachable:
            return status in PASSING_STATUSES and self._has_sent_all_but(failed)
        leader_id = self._leader_id(failed)
        if status != 503 or leader_id not in self._unreached_ids():
            return False
        # A leader's first failure does not count, because one that has just died is not reached either.
        return leader_id in map(self._leader_id, self._failures) and not self._untried()

    def _untried(self) -> list[int]:
        """Return the partitions that have not been tried yet, although their leaders can be reached.

        A stuck stream reads them before it ends, or a client that returns to this node would never get their records.
        """
        unreached_ids = self._unreached_ids()
        new = (at for at in self._unread if at not in self.end_offsets and at not in self._failures)
        return [at for at in new if self._leader_id(at) not in unreached_ids]

    def _leader_id(self, at: int) -> int | None:
        state = self._context.node.image.partition(self._topic.topic_id, at)
        return None if state is None else state.leader

    def _unreached_ids(self) -> set[int]:
        return {port.owner_id for port in self._context.node.port_probes.unreached_ports()}

    def _has_sent_all_but(self, failed: int) -> bool:
        """Whether every other partition fails too, or was at its end when it was last read."""
        return all(
            isinstance(offset := self.offsets[at], int) and offset >= self.end_offsets.get(at, offset + 1)
            for at in self._unread.keys() - self._failures.keys() - {failed}
        )

    async def wait(self) -> None:
        """Wait until some partition may have records to read."""
        if self._unread:
            return
        if self._grows and self._next_partition is None:
            self._next_partition = Tail.beyond(self._topic)
            self._tails.watch(self._topic, self._next_partition, self._on_added_partition)
        self._changed.clear()
        await self._changed.wait()

    def _on_added_partition(self) -> None:
        self._next_partition = None
        self._changed.set()

    def on_error(self, at: int, error: ApiError) -> StreamGap | None:
        """Handle a failed read of partition `at`, and return the `StreamGap` to report to the client, if there is one.

        A temporary error is retried after a pause. Records that are gone or unreadable are skipped. Any other error is
        raised, which ends the stream.
        """
        if error.status == 429:
            self._unread.pop(at, None)
            self._throttled.add(at)
            self._retries[at] = asyncio.get_running_loop().call_later(THROTTLED_PAUSE_S, self._on_change, at)
            return None
        if error.status in PASSING_STATUSES:
            self._unread.pop(at, None)
            failures = self._failures[at] = self._failures.get(at, 0) + 1
            pause_s = pause_after_s(failures, RETRY_FIRST_S, RETRY_MAX_S)
            self._retries[at] = asyncio.get_running_loop().call_later(pause_s, self._on_change, at)
            return StreamGap(at, None, error) if failures == FAILURES_SHOWN else None
        offset = self.offsets[at]
        if error.status == 416 and isinstance(offset, int):
            following = max(error.details["earliest_offset"], min(offset, error.details["latest_offset"]))
        else:
            following = error.details.get("next_offset", offset)
        if following == offset:
            raise error
        self.offsets[at] = following
        self._unread[at] = None
        return StreamGap(at, following, error)

    @property
    def is_unsettled(self) -> bool:
        """Whether a partition waits for a turn, or is being retried without a gap having been reported for it yet."""
        is_waiting = bool(self._postponed or self._throttled)
        return is_waiting or any(failures < FAILURES_SHOWN for failures in self._failures.values())

    @property
    def unanswered(self) -> list[int]:
        """The partitions whose last read has failed, so that their remaining records are unknown."""
        return sorted(self._failures)

    def close(self) -> None:
        for tail, on_change in self._watched.values():
            self._tails.unwatch(tail, on_change)
        if self._next_partition is not None:
            self._tails.unwatch(self._next_partition, self._on_added_partition)
        for retry in self._retries.values():
            retry.cancel()

    def _follow_topic(self) -> None:
        """Start reading partitions that were added to the topic, if this stream follows the whole topic.

        Raises ApiError (404) if the topic was deleted, even if a new topic has the same name. Raises ApiError (400) if
        the topic has got too many partitions for one stream.
        """
        topic = self._context.node.image.topics.get(self._topic.topic_id)
        if topic is None:
            raise topic_not_found(self._topic.name)
        self._topic = topic
        if self._grows and len(topic.partitions) > len(self.offsets):
            check_partitions_count(topic)
            for at in range(len(self.offsets), len(topic.partitions)):
                self.offsets[at] = EARLIEST
                self._unread[at] = None

    async def _fetch(self, at: int, max_bytes: int, max_records: int) -> Batches:
        offset = self.offsets[at]
        if isinstance(offset, int):
            tail = Tail(self._topic.topic_id, at, offset, self._isolation)
            recent = self._tails.recent(tail, since_count=self._first_kept_count)
            if recent is not None:
                return recent
        query = FetchQuery(offset, None, max_bytes, 1, 0, self._isolation, max_records)
        answer_by_s = asyncio.get_running_loop().time() + FETCH_S
        return await fetch_batches(
            self._context, self._topic, at, query, may_forward=True, answer_by_s=answer_by_s, waits_for_turn=False
        )

    def _watch(self, at: int, offset: int) -> None:
        tail = Tail(self._topic.topic_id, at, offset, self._isolation)
        on_change = partial(self._on_change, at)
        self._watched[at] = tail, on_change
        self._tails.watch(self._topic, tail, on_change)

    def _on_change(self, at: int) -> None:
        self._watched.pop(at, None)
        self._retries.pop(at, None)
        self._unread[at] = None
        self._changed.set()
