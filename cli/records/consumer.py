"""Reads a range of offsets from a topic's partitions, with one long poll for all of them.

Invariants: only records within the range are returned; a position moves only past records that were returned, or that
the cluster has deleted or lost, which is reported. Positions are not stored, since there is no group.
"""

import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final
from urllib.parse import urlencode

from cli.client.http_client import CLUSTER, HttpClient, RequestFailure, segment
from cli.records.record_format import ConsumedRecord, parse_records
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.offsets import Point, Span

POLL_RECORDS: Final = 20_000
POLL_BYTES: Final = 2 << 20
ATTEMPT_S: Final = 5.0
"""How late a node may answer a long poll before the client tries the next one."""
AHEAD_PATIENCE_S: Final = 10.0
OUT_OF_RANGE: Final = 416
DAMAGED: Final = 50002  # the body's error_code
READ_COMMITTED: Final = "read_committed"
ISOLATIONS: Final = (READ_COMMITTED, "read_uncommitted")
Notice = Callable[[str], None]


class TopicConsumer:
    """Reads one topic; `positions` has the next offset of each unfinished partition."""

    def __init__(
        self,
        client: HttpClient,
        topic: str,
        span: Span,
        partitions: Collection[int] | None,
        *,
        waits: bool,
        isolation: str = READ_COMMITTED,
    ) -> None:
        """`waits`: wait for records up to the span's end; otherwise read only existing records."""
        self.topic = topic
        self.positions: dict[int, int] = {}
        self.unreadable: dict[int, str] = {}  # partitions that can't be read at the moment, and why
        self.lost_records = 0  # skipped because of disk damage
        self.outside: dict[int, str] = {}  # partitions without records in the span, and why
        self._client = client
        self._path = f"{CLUSTER}/topics/{segment(topic)}/partitions"
        self._span = span
        self._waits = waits
        self._isolation = isolation
        self._has_read: set[int] = set()  # partitions that have returned records
        self._ahead_since_s: dict[int, float] = {}
        self._floors: dict[int, int] = {}  # the first offset to return
        self._ends: dict[int, int] = {}
        listed = {entry["partition_id"]: entry for entry in client.get_list(self._path)}
        wrong = [partition for partition in partitions or () if partition not in listed]
        if wrong:
            raise Failure(
                f"topic {topic} has no partition {wrong[0]}: it has 0 to {len(listed) - 1}", ExitCode.NOT_FOUND
            )
        self._without_position = set(
            listed if partitions is None else partitions
        )  # partitions whose first position is not known yet
        self._set_positions(listed)

    @property
    def is_outside(self) -> bool:
        """Whether no partition can have records in the span."""
        return bool(self.outside) and self.outside.keys() >= self._floors.keys() and not self._without_position

    @property
    def is_finished(self) -> bool:
        """Whether all partitions were read to their end."""
        return not self.positions and not self._without_position

    def pull(self, *, wait_ms: int, max_records: int | None, notice: Notice) -> list[ConsumedRecord]:
        """Return the next records, at most `max_records`; waits up to `wait_ms` for the first one."""
        if self._without_position:
            self._set_positions({entry["partition_id"]: entry for entry in self._client.get_list(self._path)}, notice)
        if not self.positions:
            return []
        request = {
            "offsets": [{"partition_id": partition, "offset": offset} for partition, offset in self.positions.items()],
            "max_poll_records": min(POLL_RECORDS, max_records or POLL_RECORDS),
            "fetch_max_bytes": POLL_BYTES,
        }
        path = self._address("-/records:consume", timeout=wait_ms)
        try:
            wait_s = wait_ms / 1000
            answer = self._client.send(
                "POST", path, request, repeatable=True, wait_s=wait_s, attempt_s=wait_s + ATTEMPT_S
            )
        except RequestFailure as failure:
            if failure.error_code == DAMAGED and "partition_id" in failure.document:
                self._skip_damaged(failure.document, notice)
            elif failure.status == OUT_OF_RANGE:
                self._skip_deleted(notice)
            else:
                raise
            return []
        pulled: list[ConsumedRecord] = []
        for part in answer["partition_data_list"]:
            if "records" in part:
                pulled += self._take(part)
            elif part["error_code"] == DAMAGED:
                self._skip_damaged(part, notice)
            else:
                self._mark_unreadable(part["partition_id"], part["message"], notice)
        self._drop_finished()
        return pulled

    def _address(self, resource: str, **query: int | str) -> str:
        if self._isolation != READ_COMMITTED:  # a release without transactions refuses the parameter
            query["isolation"] = self._isolation
        return f"{self._path}/{resource}?{urlencode(query)}".removesuffix("?")

    def _take(self, part: dict[str, Any]) -> list[ConsumedRecord]:
        """The records of one partition in an answer, within its range."""
        partition = part["partition_id"]
        floor, end = self._floors[partition], self._ends.get(partition)
        records = parse_records(self.topic, part["records"])
        self.unreadable.pop(partition, None)
        self._ahead_since_s.pop(partition, None)
        self._has_read.update([partition] if records else [])
        self.positions[partition] = max(self.positions[partition], part["next_offset"])
        if records and (records[0].offset < floor or (end is not None and records[-1].offset >= end)):
            records = [record for record in records if floor <= record.offset and (end is None or record.offset < end)]
        return records

    def _set_positions(self, listed: Mapping[int, Mapping[str, Any]], notice: Notice | None = None) -> None:
        """Set the first position of each partition whose leader has reported its offsets."""
        for partition in sorted(self._without_position):
            entry = listed[partition]
            earliest, latest = entry["log_start_offset"], entry["high_watermark"]
            if self._isolation == READ_COMMITTED:
                latest = entry.get("last_stable_offset", latest)
            if earliest is None or latest is None:
                if notice is not None:  # at the first attempt the leader may just be busy
                    self._mark_unreadable(partition, "its leader does not answer", notice)
                continue
            bounds = (int(earliest), int(latest))
            start = self._offset(self._span.start, entry, bounds)
            self._floors[partition] = max(bounds[0], start)
            self.positions[partition] = min(self._floors[partition], bounds[1])
            if start > max(entry["log_end_offset"] or 0, bounds[1]):  # a new leader may still raise its high watermark
                self.outside[partition] = f"{self.topic}-{partition} ends at {bounds[1]}, before offset {start}"
            if self._span.until is not None:
                end = self._offset(self._span.until, entry, bounds)
                self._ends[partition] = end if self._waits else min(end, bounds[1])
                if end < start:
                    self.outside.setdefault(partition, f"{self.topic}-{partition}: from {start} to {end}")
            self._without_position.discard(partition)
            self.unreadable.pop(partition, None)
        self._drop_finished()

    def _mark_unreadable(self, partition: int, reason: str, notice: Notice) -> None:
        if partition not in self.unreadable:
            notice(f"kraft: {self.topic} partition {partition}: {reason}; trying again")
        self.unreadable[partition] = reason

    def _offset(self, point: Point, entry: Mapping[str, Any], bounds: tuple[int, int]) -> int:
        partition = entry["partition_id"]
        earliest, latest = bounds
        if point.kind == "offset":
            return point.value
        if point.kind == "timestamp":
            return int(self._client.get(self._address(f"{partition}/offset", timestamp=point.value))["offset"])
        if point.kind == "end" and point.value < 0 and entry.get("has_transactions"):
            return self._count_back(partition, bounds, -point.value)
        return max(earliest, min(latest, (earliest if point.kind == "start" else latest) + point.value))

    def _count_back(self, partition: int, bounds: tuple[int, int], count: int) -> int:
        """Return where the last `count` records begin, in a log where markers and aborted records use up offsets."""
        earliest, end = bounds
        window = count
        while end - count > earliest:
            start = max(earliest, end - window)
            offsets = deque(self._record_offsets(partition, start, end), maxlen=count)
            if len(offsets) == count:
                return offsets[0]
            end, count, window = start, count - len(offsets), 2 * window
        return earliest

    def _record_offsets(self, partition: int, start: int, end: int) -> Iterator[int]:
        """Leaves out what is damaged or deleted, which `pull` reports."""
        while start < end:
            limits = {"max_records": min(end - start, POLL_RECORDS), "max_value_bytes": 1}
            try:
                answer = self._client.get(self._address(f"{partition}/records", offset=start, **limits))
            except RequestFailure as failure:
                if failure.error_code != DAMAGED and failure.status != OUT_OF_RANGE:
                    raise
                answer = failure.document
            yield from (record["offset"] for record in answer.get("records", ()) if record["offset"] < end)
            following = answer["next_offset"] if "next_offset" in answer else answer["earliest_offset"]
            start = following if following > start else end

    def _drop_finished(self) -> None:
        for partition, end in self._ends.items():
            if self.positions.get(partition, end) >= end:
                self.positions.pop(partition, None)

    def _skip_damaged(self, part: Mapping[str, Any], notice: Notice) -> None:
        partition, next_offset = part["partition_id"], part["next_offset"]
        assert next_offset > self.positions[partition], part
        lost = f"offsets {self.positions[partition]} to {next_offset - 1}"
        notice(f"kraft: {self.topic} partition {partition}: {lost} are damaged on its disk, going on at {next_offset}")
        self.lost_records += next_offset - self.positions[partition]
        self.positions[partition] = next_offset
        self._drop_finished()

    def _skip_deleted(self, notice: Notice) -> None:
        """Continue at the oldest offset if retention has deleted the next one.

        An offset above the end gets some time to appear: a new leader may be behind the last one for a moment, and
        reading from there would print records twice. After an unclean election it never appears.
        """
        moved = False
        for partition, offset in list(self.positions.items()):
            bounds = self._client.get(self._address(f"{partition}/offset"))
            allowed = max(bounds["earliest_offset"], min(offset, bounds["latest_offset"]))
            if allowed < offset and self._may_still_appear(partition):
                self._mark_unreadable(partition, f"offset {offset} does not exist yet", notice)
                moved = True
            elif allowed != offset:
                notice(
                    f"kraft: {self.topic} partition {partition}: offset {offset} does not exist, going on at {allowed}"
                )
                self.positions[partition] = allowed
                moved = True
        self._drop_finished()
        if not moved:
            raise Failure(f"topic {self.topic}: the cluster refuses offsets that it lists; try again")

    def _may_still_appear(self, partition: int) -> bool:
        since_s = self._ahead_since_s.setdefault(partition, time.monotonic())
        return partition in self._has_read and time.monotonic() - since_s < AHEAD_PATIENCE_S
