"""Reads a range of `-o` from a topic with the client's `Pager`, and decides what to do about records that are missing.

Invariants: only records within the range are returned. A position moves only past records that were returned, or past
records that the cluster has deleted or lost, which is reported. The consumer does not store its positions.
They belong to the topic's id, and never apply to a recreated topic or beyond a log loss (S17). A consumer of all
partitions whose range has no end also reads the partitions that are added later, from their start.
"""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from cli.client.command_session import CommandSession, failure_of
from cli.client.concurrent_requests import ask_each
from cli.records.consuming.point_offsets import PointOffsets
from cli.records.consuming.skipped_records import SkippedRecords
from cli.records.outputs.record_format import ConsumedRecords, parse_records
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.offsets import START, Span
from kraft_log.core.consuming.bookmark import Bookmark
from kraft_log.core.consuming.pager import AT_ONCE_MAX, Pager, Part
from kraft_log.core.consuming.read_positions import NO_END, ReadPositions
from kraft_log.core.consuming.time_spans import TimeSpans
from kraft_log.core.protocol.error_codes import DAMAGED, OFFSET_OUT_OF_RANGE, OTHER_HISTORY
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import KraftError

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from cli.records.consuming.reading import Reading
    from kraft_log.api_types import Error, PartitionData

AHEAD_TIMEOUT_S: Final = 10.0
COUNT_AGE_S: Final = 2.0
"""After this time, the consumer asks again how many partitions the topic has, between two polls."""
READ_COMMITTED: Final = "read_committed"
ISOLATIONS: Final = (READ_COMMITTED, "read_uncommitted")


class RecreatedFailure(Failure):
    """The topic has another id than the one to which the consumer's positions belong."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"topic {topic} was deleted and recreated before all records of the range were read")


class Extent(NamedTuple):
    """Where the consumer began in a partition, where it will stop, and how far the partition reached at that time."""

    start: int
    end: int
    log_end_offset: int
    undecided_count: int
    """How many offsets the consumer could not read because a transaction was open."""


def _time_spans(topic: str, span: Span) -> TimeSpans | None:
    """Return the spans for a range that ends at a time. Such a range selects records by their timestamps."""
    if span.until is None or span.until.kind != "timestamp":
        return None
    return TimeSpans(topic, span.start.value if span.start.kind == "timestamp" else 0, span.until.value)


class TopicConsumer:
    """Reads one topic without a group."""

    def __init__(
        self, reading: Reading, topic: str, span: Span, *, waits: bool, resumed: Mapping[int, int] | None = None
    ) -> None:
        """Look up where `span` begins and ends in each partition that `reading` has chosen.

        With `waits`, the consumer waits for future records up to the span's end. Otherwise the span's end is capped at
        the records that exist. A caller that stores its positions passes them as `resumed`, even if it has none yet.
        They replace the span's start, and such a consumer never moves back.
        """
        self.topic = topic
        self.skipped = SkippedRecords()
        self._reading = reading
        self._api = reading.client.api
        self._waits = waits
        is_committed = reading.isolation == READ_COMMITTED
        self._isolation: Literal["read_uncommitted"] | None = None if is_committed else "read_uncommitted"
        self._resumed = resumed
        self._begin(span)
        # A wrong address has failed by now. One that has worked is worth waiting for, because a proxy may restart (P1).
        self._api = reading.client.api.using(patient=True)

    def _begin(self, span: Span) -> None:
        """Set all the state that belongs to the topic's present id."""
        topic = self.topic
        partitions = self._reading.partitions
        self._span = span
        self._positions = ReadPositions(_time_spans(topic, span))
        self._positions.topic_id = self._api.get_topic(topic).get("topic_id")
        self._bookmark = Bookmark()
        self._bookmark.offsets = self._positions.offsets
        self._pager = Pager(
            CommandSession(self._reading.client),
            topic,
            self._positions,
            self._bookmark,
            schema=self._reading.decoded is not None,
            isolation=self._isolation,
            on_outage=lambda partition, why: self._tell(partition, f"{why}; retrying"),
        )
        self.outside: dict[int, str] = {}  # partitions without records in the span, and why
        self.extents: dict[int, Extent] = {}  # for each partition whose leader has reported its offsets
        self._has_read: set[int] = set()  # partitions that have returned records
        self._ahead_since_s: dict[int, float] = {}
        listed = self._list_partitions()
        self._first_count = self._partitions_count = len(listed)
        self._count_due_s = time.monotonic() + COUNT_AGE_S
        wrong = [partition for partition in partitions or () if partition not in listed]
        if wrong:
            problem = f"topic {topic} has no partition {wrong[0]}: it has 0 to {len(listed) - 1}"
            raise Failure(problem, ExitCode.NOT_FOUND)
        # The partitions whose first position is not known yet.
        self._without_position = set(listed if partitions is None else partitions)
        self._set_positions(listed)

    @property
    def partitions(self) -> list[int]:
        """The chosen partitions. Those whose leaders have not reported their offsets come last."""
        return [*sorted(self.extents), *sorted(self._without_position)]

    def position(self, partition: int) -> int:
        """Return the offset up to which a partition with an extent is read."""
        spans = self._positions.spans
        if spans is not None and partition in spans.due:
            return spans.due[partition]
        return self._positions.offsets.get(partition, self.extents[partition].end)

    @property
    def unreadable(self) -> dict[int, str]:
        """The partitions that can't be read at the moment, and why."""
        return {partition: outage.reason for partition, outage in self._positions.outages.items()}

    @property
    def is_outside(self) -> bool:
        """Whether the span lies outside all chosen partitions, so that there is nothing to read."""
        begun = self._positions.wanted.keys()
        return bool(self.outside) and self.outside.keys() >= begun and not self._without_position

    @property
    def is_searching(self) -> bool:
        """Whether leaders are working through their logs, in search of more records of a range of time."""
        spans = self._positions.spans
        return spans is not None and bool(spans.due.keys() - self._positions.outages.keys())

    @property
    def is_finished(self) -> bool:
        """Whether all partitions were read to their end."""
        return self._positions.is_finished and not self._without_position

    def pull(self, *, wait_ms: int, max_records: int | None, only: int | None = None) -> Iterator[ConsumedRecords]:
        """Yield the next records of all partitions or of `only`, waiting up to `wait_ms` for the first record.

        `max_records` is the most records that the caller wants. It is only a hint, so the caller may get more. If
        the topic was recreated, a consumer without an end starts again, and any other raises Failure.
        """
        try:
            yield from self._pull(wait_ms, max_records, only)
        except RecreatedFailure:
            if self._span.until is not None:
                raise
            recreated = f"topic {self.topic} was deleted and recreated"
            self._reading.notice(f"kraft: {recreated}; reading the new topic from its start")
            self._begin(Span(START))

    def find_extents(self) -> None:
        """Ask again for the offsets of the partitions that have no extent."""
        self.check_topic_id(self._api.get_topic(self.topic).get("topic_id"))
        self._set_positions(self._list_partitions(), notes_outages=True)

    def check_topic_id(self, topic_id: str | None) -> None:
        """Raise RecreatedFailure if the positions belong to a topic with another id."""
        if not self._positions.is_of_topic(topic_id):
            raise RecreatedFailure(self.topic)

    def _pull(self, wait_ms: int, max_records: int | None, only: int | None) -> Iterator[ConsumedRecords]:
        if self._without_position and (only is None or only in self._without_position):
            self.find_extents()
        if self._reading.partitions is None and self._span.until is None and time.monotonic() >= self._count_due_s:
            self._add_new_partitions()
        behind = self._positions.behind
        # A backlog is read for a round of pages. If other topics come next, nothing is asked for beyond that round.
        for later_count in reversed(range(max(AT_ONCE_MAX, len(behind)))):
            try:
                parts = run(self._pager.next_page(wait_ms, max_records, only))
            except KraftError as error:
                self._on_error(error, only)
                return
            if max_records is not None:
                max_records -= sum(len(part.columns) for part in parts)
            has_more = bool(behind) if only is None else only in behind
            continues = has_more and (max_records is None or max_records > 0)
            if continues:
                pages_max = later_count if len(self._reading.topics) > 1 else AT_ONCE_MAX
                run(self._pager.ask_ahead(pages_max, max_records, only))
            yield from filter(None, map(self._records_of, parts))
            if not continues:
                return

    def _records_of(self, part: Part) -> ConsumedRecords:
        self._ahead_since_s.pop(part.partition, None)
        if part.columns:
            self._has_read.add(part.partition)
        parse = parse_records if self._reading.decoded is None else self._reading.decoded.parse
        records = replace(parse(self.topic, part.partition, part.columns), partitions_count=self._partitions_count)
        return records if part.are_wanted is None else records.select(part.are_wanted)

    def _add_new_partitions(self) -> None:
        """Start to read the partitions that were added to the topic. If the request fails, the poll reports why."""
        try:
            topic = self._api.using(retry=False).get_topic(self.topic)
            self.check_topic_id(topic.get("topic_id"))
            if added := range(self._partitions_count, topic["partitions_count"]):
                self._partitions_count = added.stop
                self._without_position.update(added)
                self._set_positions(self._list_partitions())
        except RecreatedFailure:
            raise
        except Failure:
            pass
        self._count_due_s = time.monotonic() + COUNT_AGE_S

    def _list_partitions(self) -> dict[int, PartitionData]:
        return {entry["partition_id"]: entry for entry in self._api.list_partitions(self.topic)["data"]}

    def _set_positions(self, listed: Mapping[int, PartitionData], *, notes_outages: bool = False) -> None:
        """Set the first position of each partition whose leader has reported its offsets."""
        readable: dict[int, tuple[int, int]] = {}
        # A node that the command has just switched to may not list an added partition yet.
        for partition in sorted(self._without_position & listed.keys()):
            entry = listed[partition]
            earliest = entry["log_start_offset"]
            latest = entry["high_watermark"]
            if self._isolation is None:
                latest = entry.get("last_stable_offset", latest)
            if earliest is None or latest is None:
                if notes_outages:  # at the first attempt the leader may just be busy
                    self._pager.note_outage(partition, _why_without_offsets(entry))
                continue
            readable[partition] = int(earliest), int(latest)
        for (partition, bounds), (start, end) in zip(readable.items(), self._ranges(listed, readable), strict=True):
            entry = listed[partition]
            if start > max(entry["log_end_offset"] or 0, bounds[1]):  # a new leader may still raise its high watermark
                self.outside[partition] = f"{self.topic}-{partition} ends at {bounds[1]}, before offset {start}"
            if end is not None and end < start:
                self.outside.setdefault(partition, f"{self.topic}-{partition}: from {start} to {end}")
            wanted = range(max(bounds[0], start), self._last_end(end, bounds[1]))
            # If `start` is deleted, the first poll is refused, and `_skip_deleted` tells the user.
            position = min(start, bounds[1])
            self._positions.begin(partition, position, wanted, bounds[1])
            self._bookmark.note_epoch(partition, entry["leader_epoch"])
            self.extents[partition] = Extent(
                start=position,
                end=wanted.stop,
                log_end_offset=max(entry["log_end_offset"] or 0, bounds[1]),
                undecided_count=(entry["high_watermark"] or 0) - bounds[1],
            )
            self._without_position.discard(partition)

    def _last_end(self, span_end: int | None, readable_end: int) -> int:
        """Return the offset at which a partition is finished, from the span's end in it and its present end."""
        if self._positions.spans is not None:
            return readable_end
        if span_end is None:
            return NO_END
        return span_end if self._waits else min(span_end, readable_end)

    def _ranges(
        self, listed: Mapping[int, PartitionData], bounds: Mapping[int, tuple[int, int]]
    ) -> Iterator[tuple[int, int | None]]:
        """Yield the offsets at which the span starts and ends in each partition of `bounds`."""
        points = PointOffsets(self._api, self.topic, self._isolation)
        start = self._span.start
        until = None if self._positions.spans is not None else self._span.until

        def find(partition: int) -> tuple[int, int | None]:
            known = listed[partition], bounds[partition]
            first = (self._resumed or {}).get(partition)
            if first is None:
                first = points.offset_of(start if partition < self._first_count else START, *known)
            return first, None if until is None else points.offset_of(until, *known)

        may_ask = any(point.kind == "timestamp" or point.value < 0 for point in (start, until or start))
        return ask_each(self._reading.client, find, bounds) if may_ask else map(find, bounds)

    def _on_error(self, error: KraftError, only: int | None) -> None:
        """Move past the records that the pager can't read, and tell the user. Raise Failure for any other error."""
        if self._pager.is_recreated:
            raise RecreatedFailure(self.topic) from None
        if error.code == DAMAGED and "partition_id" in error.details:
            self._skip_damaged(error.details)
        elif error.code == OFFSET_OUT_OF_RANGE:
            self._skip_deleted(dict(self._positions.offsets_of(only)))
        elif error.code == OTHER_HISTORY:
            self._move_before_loss(error.details["partition_id"], error.details["next_offset"])
        else:
            raise failure_of(error) from None

    def _move_before_loss(self, partition: int, first_lost: int) -> None:
        """Move a position that lies beyond a log loss back, unless the range has an end."""
        loss = f"{self.topic} partition {partition} has lost its records from offset {first_lost} on"
        if self._span.until is not None:
            raise Failure(f"{loss} while it was read: run this again") from None
        self._reading.notice(f"kraft: {loss}, and new records get these offsets; continuing at {first_lost}")
        start = self._positions.wanted[partition].start
        has_begun = self._positions.offsets[partition] >= start
        self._positions.begin(partition, first_lost, range(first_lost if has_begun else start, NO_END))

    def _skip_damaged(self, error: Error) -> None:
        partition = error["partition_id"]
        next_offset = error["next_offset"]
        position = self._positions.offsets[partition]
        assert next_offset > position, error
        self._tell(partition, self.skipped.add(position, error))
        self._positions.move(partition, next_offset)

    def _skip_deleted(self, positions: Mapping[int, int]) -> None:
        """Handle an "out of range" answer by moving each invalid position to the nearest offset that exists.

        A position that retention has deleted moves to the oldest offset. A position beyond the end first gets
        AHEAD_TIMEOUT_S to appear, because a new leader may be behind the previous leader for a moment, and reading
        from its end would print records twice. After an unclean election the offset never appears.
        """
        moved = False
        ask = partial(self._api.list_partition_offsets, self.topic, isolation=self._isolation)
        for (partition, offset), bounds in zip(
            positions.items(), ask_each(self._reading.client, ask, positions), strict=True
        ):
            allowed = max(bounds["earliest_offset"], min(offset, bounds["latest_offset"]))
            if allowed < offset and self._may_still_appear(partition):
                self._pager.note_outage(partition, f"offset {offset} does not exist yet")
                moved = True
            elif allowed < offset and self._resumed is not None:
                raise Failure(f"{self.topic} partition {partition} has lost records while it was read: run this again")
            elif allowed != offset:
                if self._resumed is not None:
                    self.skipped.add_deleted(min(allowed, self.extents[partition].end) - offset)
                self._tell(partition, f"offset {offset} does not exist, continuing at {allowed}")
                self._positions.move(partition, allowed)
                moved = True
        if not moved:
            raise Failure(f"topic {self.topic}: the cluster refuses offsets that it lists; try again")

    def _tell(self, partition: int, news: str) -> None:
        self._reading.notice(f"kraft: {self.topic} partition {partition}: {news}")

    def _may_still_appear(self, partition: int) -> bool:
        since_s = self._ahead_since_s.setdefault(partition, time.monotonic())
        return partition in self._has_read and time.monotonic() - since_s < AHEAD_TIMEOUT_S


def _why_without_offsets(entry: PartitionData) -> str:
    """Return why the cluster does not say up to which offset this partition can be read."""
    if entry["leader_id"] is None:
        return "it has no leader"
    if entry["log_end_offset"] is None:
        return "its leader does not respond"
    if entry.get("is_under_min_isr"):
        present = len(entry["in_sync_replica_ids"])
        needed = entry["min_in_sync_replicas"]
        return f"it waits for in-sync replicas: it has {present}, and min.insync.replicas is {needed}"
    return "its new leader waits for its followers to confirm which records are committed"
