"""Reads a topic from stored positions up to the ends that it had at the start, one partition after another.

This serves `kraft consume --drain` and `--to`, which store the positions. A partition that can't be read does not hold
up the others. Invariant (X1): a position moves only past records that `read` has yielded, that the filters have left
out, or that `lacks` reports. Whenever `read` yields or ends, the positions cover all that it has yielded.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from msgspec import Struct, structs

from cli.client.http_client import RequestFailure
from cli.records.consuming.consumer import TopicConsumer
from cli.records.consuming.point_offsets import is_unreadable_offset
from cli.records.consuming.reading import Reading
from cli.records.outputs.record_format import ConsumedRecords
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.offsets import END, START, Span
from cli.terminal.rendering import count

if TYPE_CHECKING:
    from kraft_log.api_types import TopicData

WAIT_MS: Final = 500
UNREADABLE_PAUSE_S: Final = 0.2
NAMED_PARTITIONS_MAX: Final = 5


class Position(Struct, frozen=True, array_like=True):
    """Where a partition continues. An export stores this."""

    offset: int
    last_record: tuple[int, int] | None = None
    """The offset and timestamp of the last record that was read. Another record there shows a log loss."""
    has_diverged: bool = False
    """Whether a run has seen a log loss. Only the last record, at its offset, then shows that this was a mistake."""


class _UnreadableError(Exception):
    """A partition was given up. The exception's argument is the reason."""


class TopicDrain:
    """One run over one topic."""

    def __init__(
        self,
        reading: Reading,
        described: "TopicData",
        stored: Mapping[int, Position],
        *,
        first_added: int | None,
        advice: str,
    ) -> None:
        """Look up the partitions' ends.

        `first_added` is None for the first run, to which alone the start of `-o` applies. Otherwise the partitions from
        that number on are newer than the first run, so all their records are due, also those that are deleted by now.
        `advice` says what to do if a position does not fit its partition's log.
        """
        self.topic = topic = described["topic_name"]
        self._has_begun = first_added is not None
        added = () if first_added is None else range(first_added, described["partitions_count"])
        chosen = (partition for partition in added if reading.partitions is None or partition in reading.partitions)
        self.positions = dict.fromkeys(chosen, Position(0)) | dict(stored)
        self.reached: dict[int, int] = {}
        """The offsets of the positions that this run has checked against their partitions, and so may commit."""
        self.earlier_losses: Sequence[str] = ()
        """The `losses` of a run that has ended before it could report them."""
        self._reading = reading
        self._advice = advice
        self._unreadable: dict[int, str] = {}
        self._diverged: dict[int, str] = {}
        self._patience_s = reading.client.timeout_s
        """How much longer the run may wait for partitions that can't be read, for all of them together."""
        span = reading.span or Span(START)
        selects_by_time = span.until is not None and span.until.kind == "timestamp"
        # A partition that was added since the first run has only new records.
        start = START if self._has_begun and not selects_by_time else span.start
        resumed = {partition: position.offset for partition, position in self.positions.items()}
        self._consumer = TopicConsumer(reading, topic, Span(start, span.until or END), waits=False, resumed=resumed)
        self._consumer.check_topic_id(described["topic_id"])
        self.partitions = self._consumer.partitions
        if start != START and not selects_by_time:
            self._await_all_starts()
        for partition in self._consumer.extents:
            self._begin(partition)

    def _begin(self, partition: int) -> None:
        """Give a partition with an extent its first position, unless it has one."""
        if partition in self.positions:
            return
        start = self._consumer.extents[partition].start
        self.positions[partition] = Position(start)
        if self._has_begun and start:
            # It was offline or not chosen, so nobody knows which of these records the first run would have got.
            self._reading.notice(
                f"kraft: no earlier run has read {self.topic} partition {partition}, which now begins at offset {start}"
            )

    def _await_all_starts(self) -> None:
        """Raise Failure unless every start is found. A later run would read a partition without a position whole."""
        for partition in self.partitions:
            try:
                self._await_extent(partition)
            except _UnreadableError as error:
                problem = f"the first run needs the start of -o in {self.topic} partition {partition} ({error})"
                raise Failure(f"{problem}; nothing was read", ExitCode.UNAVAILABLE) from None

    def partitions_beyond_end(self) -> list[int]:
        """Return the partitions that are known to end before their positions."""
        extents = self._consumer.extents.items()
        return [partition for partition, extent in extents if self.positions[partition].offset > extent.log_end_offset]

    def read(self, partition: int, max_records: int | None = None) -> Iterator[ConsumedRecords]:
        """Yield the partition's wanted records up to its end, or as far as it can be read. No result is empty."""
        if partition in self._unreadable:
            return
        try:
            self._await_extent(partition)
            if self._is_same_log(partition):
                yield from self._read_to_end(partition, max_records)
        except _UnreadableError as error:
            self._unreadable[partition] = str(error)
        except Failure as failure:
            if failure.exit_code is not ExitCode.UNAVAILABLE:
                raise
            self._unreadable[partition] = failure.problem
            self._give_up_offline()

    def _give_up_offline(self) -> None:
        """After a request has timed out, give up all offline partitions, instead of waiting for each in turn."""
        self._patience_s = 0
        try:
            listed = self._reading.client.api.list_partitions(self.topic)["data"]
            offline = {entry["partition_id"] for entry in listed if entry["high_watermark"] is None}
        except Failure:
            offline = set(self.partitions)
        for partition in offline.intersection(self.partitions):
            extent = self._consumer.extents.get(partition)
            if extent is None or self._consumer.position(partition) < extent.end:
                self._unreadable.setdefault(partition, "it is offline")

    def _await_extent(self, partition: int) -> None:
        consumer = self._consumer
        while partition not in consumer.extents:
            began_s = time.monotonic()
            # Once the patience is used up, the last attempt speaks for all partitions.
            if self._patience_s > 0 or partition not in consumer.unreadable:
                consumer.find_extents()
            if partition not in consumer.extents:
                self._pause(partition, began_s)

    def _is_same_log(self, partition: int) -> bool:
        """Return False if the partition has lost records before its position, so that new records get their offsets."""
        extent = self._consumer.extents[partition]
        self._begin(partition)
        position = self.positions[partition]
        if position.offset == extent.log_end_offset and not position.has_diverged:
            return True  # there is nothing to read, so an idle partition costs no request
        if position.offset > extent.log_end_offset:
            self._diverged[partition] = f"it ends at offset {extent.log_end_offset}, before offset {position.offset}"
        else:
            is_there = None if position.last_record is None else self._has_record(partition, *position.last_record)
            if is_there is False or (is_there is None and position.has_diverged):
                self._diverged[partition] = "it has lost records before that offset"
        self.positions[partition] = structs.replace(position, has_diverged=partition in self._diverged)
        return partition not in self._diverged

    def _has_record(self, partition: int, offset: int, timestamp_ms: int) -> bool | None:
        """Return whether the record at this offset has this timestamp, or None if no record is there any more."""
        try:
            page = self._reading.client.api.using(patient=True).fetch_records(
                self.topic,
                partition,
                offset=str(offset),
                max_records=1,
                max_value_bytes=1,
                isolation="read_uncommitted",
            )
        except RequestFailure as failure:
            if not is_unreadable_offset(failure):
                raise
            return None
        found = (record for record in page["records"] if record["offset"] == offset)
        return next((record["timestamp"] == timestamp_ms for record in found), None)

    def _read_to_end(self, partition: int, max_records: int | None) -> Iterator[ConsumedRecords]:
        consumer = self._consumer
        end = consumer.extents[partition].end
        left = max_records
        while (before := consumer.position(partition)) < end:
            began_s = time.monotonic()
            for pulled in consumer.pull(wait_ms=WAIT_MS, max_records=None, only=partition):
                wanted = self._reading.select(pulled)[:left]
                is_last = len(wanted) == left
                covered = wanted if is_last else pulled
                last_record = covered.offsets[-1], covered.timestamps_ms[-1]
                self._move(partition, Position(covered.offsets[-1] + 1, last_record))
                if wanted:
                    yield wanted
                if is_last:
                    return
                left = None if left is None else left - len(wanted)
            if consumer.position(partition) == before:
                self._pause(partition, began_s)
        position = self.positions[partition]
        self._move(partition, structs.replace(position, offset=max(position.offset, end)))

    def _move(self, partition: int, position: Position) -> None:
        self.positions[partition] = position
        self.reached[partition] = position.offset

    def _pause(self, partition: int, began_s: float) -> None:
        """Wait after an attempt that began at `began_s` and got nowhere, or give the partition up."""
        if self._patience_s <= 0:
            raise _UnreadableError(self._consumer.unreadable.get(partition, "its records do not arrive"))
        time.sleep(UNREADABLE_PAUSE_S)
        self._patience_s -= time.monotonic() - began_s

    def losses(self) -> list[str]:
        """Return a clause for each kind of record that the positions have passed for good, without a test or a read."""
        clauses = [*self.earlier_losses, *self._consumer.skipped.summaries(self.topic)]
        search = self._reading.search
        if search is not None and (untested_count := search.untested_counts[self.topic]):
            clauses.append(
                f"the filters left out {count(untested_count, 'record')} of {self.topic} that did not decode"
            )
        return clauses

    def lacks(self) -> list[str]:
        """Return a clause for each thing that this run has left out."""
        clauses = self.losses()
        if self._diverged:
            clauses.append(f"left out {self._partitions_text(self._diverged)}: {self._advice}")
        if self._unreadable:
            clauses.append(f"the next run must read {self._partitions_text(self._unreadable)}")
        return clauses

    def _partitions_text(self, reasons: Mapping[int, str]) -> str:
        """Name each partition with the offset from which it is missing, and give the reason of the first."""
        names = [
            f"{partition} from offset {self.positions[partition].offset}"
            if partition in self.positions
            else str(partition)
            for partition in reasons
        ]
        if len(names) > NAMED_PARTITIONS_MAX:
            names[NAMED_PARTITIONS_MAX:] = [f"and {len(names) - NAMED_PARTITIONS_MAX} more"]
        noun = "partition" if len(reasons) == 1 else "partitions"
        return f"{self.topic} {noun} {', '.join(names)} ({next(iter(reasons.values()))})"

    @property
    def has_outage(self) -> bool:
        return bool(self._unreadable)

    @property
    def undecided_count(self) -> int:
        """How many offsets lay behind the start of an open transaction, and so are left for a later run."""
        return sum(extent.undecided_count for extent in self._consumer.extents.values())


def first_added_after(positions: Mapping[int, Position]) -> int | None:
    """Return the `first_added` of a drain that knows only the positions of earlier runs, as from a group."""
    return max(positions) + 1 if positions else None


def report_lacks(drains: Sequence[TopicDrain], notice: Callable[[str], None], *, rest: str) -> None:
    """Raise Failure if the drains have left something out. `rest` says what has become of the other records."""
    for drain in drains:
        if drain.undecided_count:
            offsets = count(drain.undecided_count, "offset")
            notice(f"kraft: an open transaction holds back {offsets} of {drain.topic} until a later run")
    if lacks := [clause for drain in drains for clause in drain.lacks()]:
        exit_code = ExitCode.UNAVAILABLE if any(drain.has_outage for drain in drains) else ExitCode.FAILURE
        raise Failure(f"{'; '.join(lacks)}; the rest was {rest}", exit_code)
