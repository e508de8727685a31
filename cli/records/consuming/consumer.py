"""Reads a range of offsets from a topic's partitions, with one long poll for all of them.

A partition with a backlog is fetched by itself instead, so that several fetches can be on their way from a far cluster.
If such a fetch fails, the error is ignored, because the next poll meets and reports it.

Invariants: only records within the range are returned. A position moves only past records that were returned, or past
records that the cluster has deleted or lost, which is reported. The consumer does not store its positions.
They belong to the topic's id, and never apply to a recreated topic or beyond a log loss (S17). A consumer of all
partitions whose range has no end also reads the partitions that are added later, from their start.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from cli.client.concurrent_requests import ConcurrentRequests, ask_each
from cli.client.http_client import HttpClient, NoAnswer, RequestFailure
from cli.records.consuming.point_offsets import PointOffsets
from cli.records.consuming.skipped_records import SkippedRecords
from cli.records.outputs.record_format import ConsumedRecords, parse_records
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.offsets import START, Span
from kraft_log.core.consuming.bookmark import LOSS_MARK, Bookmark
from kraft_log.core.consuming.columns import COLUMNS, PartitionColumns, partition_in, partitions_in
from kraft_log.core.consuming.read_positions import MAY_BE_RECREATED, NO_END, TOPIC_ID, ReadPositions
from kraft_log.core.consuming.time_spans import TimeSpans
from kraft_log.core.links.sizes import TransferSize
from kraft_log.core.protocol.error_codes import DAMAGED, OTHER_HISTORY
from kraft_log.core.requests.session import CALLS

if TYPE_CHECKING:
    from cli.records.consuming.decoded_records import DecodedRecords
    from kraft_log.api_types import (
        ConsumeRequest,
        Error,
        PartitionData,
        TimeSpanData,
    )
    from kraft_log.core.protocol.calls import Answer

POLL_RECORDS: Final = 20_000
POLL_BYTES: Final = 2 << 20
BACKLOG_RECORDS_MIN: Final = 250
"""A partition with this many unread records has a backlog."""
BACKLOGS_RECORDS_MIN: Final = 10_000
"""Backlogs are fetched by themselves only once they add up to this many records. One poll can carry fewer."""
BACKLOG_BYTES: Final = 1 << 20
FAR_BACKLOG_BYTES: Final = 2 << 20
"""The largest fetch from a far cluster. It is the most that a node returns of one partition."""
FAR_FETCHES_MAX: Final = 16
ATTEMPT_S: Final = 5.0
"""How long the client waits beyond a long poll's own timeout before it tries the next node."""
AHEAD_TIMEOUT_S: Final = 10.0
COUNT_AGE_S: Final = 2.0
"""After this time, the consumer asks again how many partitions the topic has, between two polls."""
OUT_OF_RANGE: Final = 416
SERVER_ERROR: Final = 500
READ_COMMITTED: Final = "read_committed"
ISOLATIONS: Final = (READ_COMMITTED, "read_uncommitted")
Notice = Callable[[str], None]


class RecreatedFailure(Failure):
    """The topic has another id than the one to which the consumer's positions belong."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"topic {topic} was deleted and recreated before all records of the range were read")


class _LogLossError(Exception):
    """A response shows a log loss that is new to the consumer. The exception's argument is the topic's loss mark."""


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
        self,
        client: HttpClient,
        topic: str,
        span: Span,
        partitions: Collection[int] | None,
        *,
        waits: bool,
        isolation: str = READ_COMMITTED,
        decoded: DecodedRecords | None = None,
        resumed: Mapping[int, int] | None = None,
    ) -> None:
        """Look up where `span` begins and ends in each partition. `partitions` None means all partitions.

        With `waits`, the consumer waits for future records up to the span's end. Otherwise the span's end is capped at
        the records that exist. A caller that stores its positions passes them as `resumed`, even if it has none yet.
        They replace the span's start, and such a consumer never moves back.
        """
        self.topic = topic
        self.skipped = SkippedRecords()
        self._client = client
        self._api = client.api
        self._partitions = partitions
        self._waits = waits
        self._isolation: Literal["read_uncommitted"] | None = (
            None if isolation == READ_COMMITTED else "read_uncommitted"
        )
        self._format: Literal["schema"] | None = None if decoded is None else "schema"
        self._parse = parse_records if decoded is None else decoded.parse
        self._resumed = resumed
        self._fetches = ConcurrentRequests(client, first=1, most=FAR_FETCHES_MAX)
        self._fetch_size = TransferSize(least=BACKLOG_BYTES // 4, first=BACKLOG_BYTES, most=FAR_BACKLOG_BYTES)
        self._begin(span)
        # A wrong address has failed by now. One that has worked is worth waiting for, because a proxy may restart (P1).
        self._api = client.api.using(patient=True)

    def _begin(self, span: Span) -> None:
        """Set all the state that belongs to the topic's present id."""
        topic = self.topic
        partitions = self._partitions
        self._span = span
        self._positions = ReadPositions(_time_spans(topic, span))
        self._positions.topic_id = self._api.get_topic(topic).get("topic_id")
        self._bookmark = Bookmark()
        self._bookmark.offsets = self._positions.offsets
        self.outside: dict[int, str] = {}  # partitions without records in the span, and why
        self.extents: dict[int, Extent] = {}  # for each partition whose leader has reported its offsets
        self._has_read: set[int] = set()  # partitions that have returned records
        self._ahead_since_s: dict[int, float] = {}
        self._readable_ends: dict[int, int] = {}  # as the last answer had them; none after a failed fetch
        self._fetches_backlogs = False
        listed = self._list_partitions()
        self._first_count = self._partitions_count = len(listed)
        self._count_due_s = time.monotonic() + COUNT_AGE_S
        wrong = [partition for partition in partitions or () if partition not in listed]
        if wrong:
            raise Failure(
                f"topic {topic} has no partition {wrong[0]}: it has 0 to {len(listed) - 1}", ExitCode.NOT_FOUND
            )
        # The partitions whose first position is not known yet.
        self._without_position = set(listed if partitions is None else partitions)
        self._set_positions(listed)

    @property
    def topic_id(self) -> str | None:
        return self._positions.topic_id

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

    def pull(
        self, *, wait_ms: int, max_records: int | None, notice: Notice, only: int | None = None
    ) -> Iterator[ConsumedRecords]:
        """Yield the next records of all partitions or of `only`, waiting up to `wait_ms` for the first record.

        `max_records` is the most records that the caller wants. It is only a hint, so the caller may get more. If
        the topic was recreated, a consumer without an end starts again, and any other raises Failure.
        """
        try:
            yield from self._pull(wait_ms, max_records, notice, only)
        except RecreatedFailure:
            if self._span.until is not None:
                raise
            notice(f"kraft: topic {self.topic} was deleted and recreated; reading the new topic from its start")
            self._begin(Span(START))
        except _LogLossError as loss:
            self._check_positions(loss.args[0], notice)

    def _check_answer(self, answer: Answer) -> None:
        self._check_topic_id(answer.headers.get(TOPIC_ID))
        if (loss_mark := int(answer.headers.get(LOSS_MARK, 0))) > self._bookmark.loss_mark:
            raise _LogLossError(loss_mark)

    def _check_positions(self, loss_mark: int, notice: Notice) -> None:
        """Have a node check the positions. One that lies beyond a loss moves back, unless the range has an end."""
        call = CALLS.check_position(self.topic, self._bookmark.check_request(loss_mark))
        try:
            self._bookmark.on_checked(self._client.ask(call._replace(is_write=False), patient=True))
        except RequestFailure as failure:
            if failure.error_code != OTHER_HISTORY:
                raise
            partition = failure.document["partition_id"]
            first_lost = failure.document["next_offset"]
            loss = f"{self.topic} partition {partition} has lost its records from offset {first_lost} on"
            if self._span.until is not None:
                raise Failure(f"{loss} while it was read: run this again") from None
            notice(f"kraft: {loss}, and new records get these offsets; continuing at {first_lost}")
            start = self._positions.wanted[partition].start
            has_begun = self._positions.offsets[partition] >= start
            self._positions.begin(partition, first_lost, range(first_lost if has_begun else start, NO_END))

    def _check_topic_id(self, topic_id: str | None) -> None:
        if not self._positions.is_of_topic(topic_id):
            raise RecreatedFailure(self.topic)

    def find_extents(self, notice: Notice) -> None:
        """Ask again for the offsets of the partitions that have no extent."""
        self._check_topic_id(self._api.get_topic(self.topic).get("topic_id"))
        self._set_positions(self._list_partitions(), notice)

    def _pull(
        self, wait_ms: int, max_records: int | None, notice: Notice, only: int | None
    ) -> Iterator[ConsumedRecords]:
        if _chosen(self._without_position, only):
            self.find_extents(notice)
        if self._partitions is None and self._span.until is None and time.monotonic() >= self._count_due_s:
            self._add_new_partitions()
        if self._positions.spans is not None:
            self._find_spans(self._positions.spans, notice, only)
        offsets = self._positions.offsets
        has_moved = set[int]()
        behind = self._with_backlog(max_records, only)
        for partition, answer in zip(behind, self._fetches.map(self._fetch_backlog, behind), strict=True):
            position = offsets[partition]
            yield from filter(None, self._take_backlog(partition, answer))
            if offsets.get(partition) == position:
                # The partition's leader may be gone. Leave the rest to the poll, which waits for all partitions of that
                # leader at once instead of one after another.
                break
            has_moved.add(partition)
        if others := [partition for partition in _chosen(offsets, only) if partition not in has_moved]:
            yield from filter(None, self._poll(others, None if has_moved else wait_ms, max_records, notice))

    def _find_spans(self, spans: TimeSpans, notice: Notice, only: int | None) -> None:
        """Move each partition that has finished a span to its next one. A failure is retried at the next pull."""

        def find(partition: int) -> TimeSpanData | RequestFailure:
            try:
                span: TimeSpanData = self._client.request(spans.call(partition), patient=True).document()
            except RequestFailure as failure:
                return failure
            return span

        due = _chosen(spans.due, only)
        for partition, found in zip(due, ask_each(self._client, find, due), strict=True):
            if isinstance(found, RequestFailure):
                if found.status < SERVER_ERROR:
                    raise found
                self._mark_unreadable(partition, found.message, notice)
            else:
                self._positions.take_span(partition, found)

    def _add_new_partitions(self) -> None:
        """Start to read the partitions that were added to the topic. If the request fails, the poll reports why."""
        try:
            topic = self._api.using(retry=False, attempt_s=ATTEMPT_S).get_topic(self.topic)
            self._check_topic_id(topic.get("topic_id"))
            if added := range(self._partitions_count, topic["partitions_count"]):
                self._partitions_count = added.stop
                self._without_position.update(added)
                self._set_positions(self._list_partitions())
        except RecreatedFailure:
            raise
        except Failure:
            pass
        self._count_due_s = time.monotonic() + COUNT_AGE_S

    def _with_backlog(self, max_records: int | None, only: int | None) -> list[int]:
        """Return the partitions that have so many unread records that each gets a request of its own."""
        backlogs: dict[int, int] = {}
        for partition in _chosen(self._positions.offsets, only):
            position = self._positions.offsets[partition]
            readable_count = self._readable_ends.get(partition, position) - position
            unread = min(readable_count, self._positions.left_count(partition), max_records or readable_count)
            if unread >= BACKLOG_RECORDS_MIN and partition not in self._positions.outages:
                backlogs[partition] = unread
        total = sum(backlogs.values())
        # One partition does not show how much all of them have, and to ask them all each time would be quadratic.
        self._fetches_backlogs |= only is not None or min(total, max_records or total) >= BACKLOGS_RECORDS_MIN
        return list(backlogs) if self._fetches_backlogs else []

    def _fetch_backlog(self, partition: int) -> Answer | None:
        """Fetch one partition's next records, in any thread. Leave refusals to the next poll."""
        call = CALLS.fetch_records(
            self.topic,
            partition,
            offset=str(self._positions.offsets[partition]),
            max_bytes=self._fetch_size.bytes if self._client.is_far else BACKLOG_BYTES,
            format=self._format,
            isolation=self._isolation,
        )
        try:
            call = call._replace(accept=COLUMNS)
            return self._client.request(call, retry=False, patient=True, attempt_s=ATTEMPT_S)
        except (RequestFailure, NoAnswer):
            return None

    def _take_backlog(self, partition: int, answer: Answer | None) -> Iterator[ConsumedRecords]:
        """Yield the records that `_fetch_backlog` has got, and move the partition's position."""
        # Only a successful answer sets the end again. So after a failure the partition has no backlog, and is polled.
        del self._readable_ends[partition]
        if answer is None:
            return
        self._check_answer(answer)
        self._fetch_size.note(len(answer.body), answer.download_s)
        part = partition_in(answer)
        self._note_end(partition, part.high_watermark, part.last_stable_offset)
        yield self._take(self._parse(self.topic, partition, part.records), part.next_offset)

    def _note_end(self, partition: int, high_watermark: int, last_stable_offset: int) -> None:
        """Remember up to which offset the partition can be read at the consumer's isolation level."""
        self._readable_ends[partition] = last_stable_offset if self._isolation is None else high_watermark

    def _list_partitions(self) -> dict[int, PartitionData]:
        return {entry["partition_id"]: entry for entry in self._api.list_partitions(self.topic)["data"]}

    def _handle_refusal(self, failure: RequestFailure, partitions: list[int], notice: Notice, *, retry: bool) -> bool:
        """Skip the records or the partition for which a poll was refused. Return False if it had another reason."""
        if failure.error_code in MAY_BE_RECREATED:
            self._check_topic_id(self._api.get_topic(self.topic).get("topic_id"))
        if failure.error_code == DAMAGED and "partition_id" in failure.document:
            self._skip_damaged(failure.document, notice)
        elif failure.status == OUT_OF_RANGE:
            self._skip_deleted(partitions, notice)
        elif not retry and failure.status >= SERVER_ERROR and "partition_id" in failure.document:
            self._mark_unreadable(failure.document["partition_id"], failure.message, notice)
        else:
            return False
        return True

    def _poll(
        self, partitions: list[int], wait_ms: int | None, max_records: int | None, notice: Notice
    ) -> list[ConsumedRecords]:
        """Read the partitions with one request, and return their records.

        `wait_ms` is None if other partitions have a backlog. The request then neither waits nor is retried, so that it
        does not delay them.
        """
        offsets = self._positions.offsets
        request: ConsumeRequest = {
            "offsets": [{"partition_id": partition, "offset": offsets[partition]} for partition in partitions],
            "max_poll_records": min(POLL_RECORDS, max_records or POLL_RECORDS),
            "fetch_max_bytes": self._fetch_size.bytes if self._client.is_far else POLL_BYTES,
        }
        retry = wait_ms is not None
        call = CALLS.consume_records(
            self.topic,
            "-",
            request,
            timeout=wait_ms or 0,
            format=self._format,
            isolation=self._isolation,
        )._replace(accept=COLUMNS)
        try:
            answer = self._client.request(call, retry=retry, patient=True, attempt_s=ATTEMPT_S)
        except (RequestFailure, NoAnswer) as failure:
            is_handled = isinstance(failure, RequestFailure) and self._handle_refusal(
                failure, partitions, notice, retry=retry
            )
            if retry and not is_handled:
                raise
            return []
        self._check_answer(answer)
        self._fetch_size.note(len(answer.body), answer.download_s)
        pulled: list[ConsumedRecords] = []
        for part in partitions_in(answer):
            if part.error_code is None:
                pulled.append(self._take(self._parse(self.topic, part.partition_id, part.records), part.next_offset))
                self._note_end(part.partition_id, part.high_watermark, part.last_stable_offset)
            elif part.error_code == DAMAGED:
                self._skip_damaged(_error_of(part), notice)
            else:
                self._mark_unreadable(part.partition_id, part.message, notice)
        return pulled

    def _take(self, records: ConsumedRecords, next_offset: int) -> ConsumedRecords:
        """Advance the partition's position to `next_offset`, and return the new records that lie in the range."""
        partition = records.partition
        offsets = records.offsets
        wanted = self._positions.advance(partition, next_offset)
        self._ahead_since_s.pop(partition, None)
        self._has_read.update([partition] if records else [])
        records = records[bisect_left(offsets, wanted.start) : bisect_left(offsets, wanted.stop)]
        records = replace(records, partitions_count=self._partitions_count)
        spans = self._positions.spans
        return records if spans is None else records.within(spans.times)

    def _set_positions(self, listed: Mapping[int, PartitionData], notice: Notice | None = None) -> None:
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
                if notice is not None:  # at the first attempt the leader may just be busy
                    self._mark_unreadable(partition, _why_without_offsets(entry), notice)
                continue
            readable[partition] = int(earliest), int(latest)
        for (partition, bounds), (start, end) in zip(readable.items(), self._ranges(listed, readable), strict=True):
            entry = listed[partition]
            self._readable_ends[partition] = bounds[1]
            if start > max(entry["log_end_offset"] or 0, bounds[1]):  # a new leader may still raise its high watermark
                self.outside[partition] = f"{self.topic}-{partition} ends at {bounds[1]}, before offset {start}"
            if end is not None and end < start:
                self.outside.setdefault(partition, f"{self.topic}-{partition}: from {start} to {end}")
            wanted = range(max(bounds[0], start), self._last_end(end, bounds[1]))
            # If `start` is deleted, the first poll is refused, and `_skip_deleted` tells the user.
            position = min(start, bounds[1])
            self._positions.begin(partition, position, wanted)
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
        return ask_each(self._client, find, bounds) if may_ask else map(find, bounds)

    def _mark_unreadable(self, partition: int, reason: str, notice: Notice) -> None:
        if partition not in self._positions.outages:
            notice(f"kraft: {self.topic} partition {partition}: {reason}; retrying")
        if self._positions.note_outage(partition, reason, time.monotonic()):
            self._client.next_server()

    def _skip_damaged(self, part: Error, notice: Notice) -> None:
        partition = part["partition_id"]
        next_offset = part["next_offset"]
        position = self._positions.offsets[partition]
        assert next_offset > position, part
        notice(f"kraft: {self.topic} partition {partition}: {self.skipped.add(position, part)}")
        self._positions.move(partition, next_offset)

    def _skip_deleted(self, partitions: list[int], notice: Notice) -> None:
        """Handle an "out of range" answer by moving each invalid position to the nearest offset that exists.

        A position that retention has deleted moves to the oldest offset. A position beyond the end first gets
        AHEAD_TIMEOUT_S to appear, because a new leader may be behind the previous leader for a moment, and reading
        from its end would print records twice. After an unclean election the offset never appears.
        """
        moved = False
        positions = {partition: self._positions.offsets[partition] for partition in partitions}
        ask = partial(self._api.list_partition_offsets, self.topic, isolation=self._isolation)
        for (partition, offset), bounds in zip(positions.items(), ask_each(self._client, ask, positions), strict=True):
            allowed = max(bounds["earliest_offset"], min(offset, bounds["latest_offset"]))
            if allowed < offset and self._may_still_appear(partition):
                self._mark_unreadable(partition, f"offset {offset} does not exist yet", notice)
                moved = True
            elif allowed < offset and self._resumed is not None:
                raise Failure(f"{self.topic} partition {partition} has lost records while it was read: run this again")
            elif allowed != offset:
                if self._resumed is not None:
                    self.skipped.add_deleted(min(allowed, self.extents[partition].end) - offset)
                notice(
                    f"kraft: {self.topic} partition {partition}: offset {offset} does not exist, continuing at "
                    f"{allowed}"
                )
                self._positions.move(partition, allowed)
                moved = True
        if not moved:
            raise Failure(f"topic {self.topic}: the cluster refuses offsets that it lists; try again")

    def _may_still_appear(self, partition: int) -> bool:
        since_s = self._ahead_since_s.setdefault(partition, time.monotonic())
        return partition in self._has_read and time.monotonic() - since_s < AHEAD_TIMEOUT_S


def _chosen(partitions: Collection[int], only: int | None) -> list[int]:
    if only is None:
        return list(partitions)
    return [only] if only in partitions else []


def _error_of(part: PartitionColumns) -> Error:
    error: Error = {"error_code": DAMAGED, "message": part.message}
    error |= {"partition_id": part.partition_id, "next_offset": part.next_offset}
    if part.cause is not None:
        error["cause"] = part.cause
    return error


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
