"""The committed schedules of one partition of the internal topic, and which of them are due (pure).

The state changes only with committed records, in the order of the log, so a new coordinator that reads the log gets the
same state. A change or a delivery *holds* its schedules from its decision until that decision is committed. So each
decision is made on the schedule's latest state, and a cancel never overtakes a delivery (D3).
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final
from uuid import UUID

from broker.coordination.deadlines import Deadlines
from broker.coordination.effects import Call, Effects, LogRecord, Now, Write
from broker.schedules.records import ENTRY, NAME_AT, RECEIPTS, due_time_in, is_task_schedule, last_run_in
from broker.schedules.stretches import OffsetCensus
from broker.schedules.timetable import Entry, Timetable
from wire.errors import ErrorCode

SCHEDULES_MAX: Final = 1_000_000
"""The most pending schedules in one partition of the internal topic, on a node with 2 GiB or more."""


class ScheduleCore:
    """The core that `ScheduleShard` drives: a timetable for each topic, and one for the receipts of requests."""

    def __init__(self) -> None:
        self.effects = Effects[str]()
        self.timetables: dict[UUID, Timetable] = {}
        self.wake_times = Deadlines[UUID]()
        """For each topic, a wall time that is not later than its next schedule that is not held."""
        self.count = 0
        """The number of pending schedules."""
        self.census = OffsetCensus()
        self.last_runs: dict[UUID, Timetable] = {}
        """For each topic, its repeating schedules in the order of their last runs."""
        self.latest_run_ms = 0
        """No last run is later than this time."""
        self.task_schedules: dict[UUID, Timetable] = {}
        """For each topic, its periodic tasks. Each worker lists them at its start, however many jobs are delayed."""

    def expire(self, now: Now) -> None:
        """Do nothing, because `Deliveries` watches `wake_times` by the majority's clock."""

    def timetable(self, topic_id: UUID) -> Timetable:
        """Return the topic's timetable. It stays the same object for as long as it has a schedule or holds one."""
        if (found := self.timetables.get(topic_id)) is None:
            found = self.timetables[topic_id] = Timetable()
        return found

    def entry(self, topic_id: UUID, digest: bytes) -> Entry | None:
        found = self.timetables.get(topic_id)
        return None if found is None else found.get(digest)

    def apply(self, key: bytes, value: bytes | None, offset: int) -> None:
        """Apply a committed record of a schedule or a receipt. Raises DecodeError if the record is invalid."""
        topic_id = UUID(bytes=key[1:NAME_AT])
        digest = key[NAME_AT:]
        timetable = self.timetable(topic_id)
        entry = None if value is None else Entry(digest, due_time_in(value), offset)
        former = timetable.remove(digest) if entry is None else timetable.put(entry)
        if topic_id == RECEIPTS:
            return
        if former is not None:
            self.count -= 1
            self.census.remove(former.offset)
        if value is not None:
            self.count += 1
            self.census.add(offset)
        if value is not None and (run_ms := last_run_in(value)) is not None:
            self.last_runs.setdefault(topic_id, Timetable()).put(Entry(digest, run_ms, offset))
            self.latest_run_ms = max(self.latest_run_ms, run_ms)
        elif (runs := self.last_runs.get(topic_id)) is not None and runs.remove(digest) and not runs:
            del self.last_runs[topic_id]
        if entry is not None and value is not None and is_task_schedule(value):
            self.task_schedules.setdefault(topic_id, Timetable()).put(entry)
        elif (tasks := self.task_schedules.get(topic_id)) is not None and tasks.remove(digest) and not tasks:
            del self.task_schedules[topic_id]

    def runs_after(self, time_ms: int) -> Iterator[tuple[UUID, Iterator[Entry]]]:
        """Yield topics, each with its schedules whose last run is after `time_ms`, which may be none."""
        if self.latest_run_ms > time_ms:  # every heartbeat asks
            for topic_id, runs in self.last_runs.items():
                yield topic_id, runs.entries_after(Entry(b"", time_ms + 1, 0).position)

    def write(self, call: Call[ErrorCode], records: list[LogRecord], end_offset: Callable[[], int]) -> None:
        """Write the records as one batch. Answer NONE when they are committed, or an error if the log refuses them.

        Records that are in the log get no answer before they are committed, because their schedules must stay held.
        """
        base_offset = -1

        def appended() -> None:
            nonlocal base_offset
            base_offset = end_offset() - len(records)

        def committed(_: Now) -> None:
            for offset, (key, value) in enumerate(records, base_offset):
                if key.startswith(ENTRY):
                    self.apply(key, value, offset)
            self.effects.answer(call, ErrorCode.NONE)

        def failed(code: ErrorCode, _: Now) -> None:
            if base_offset < 0:
                self.effects.answer(call, code)

        self.effects.writes.append(Write(records, committed, failed, appended))

    def is_any_held(self, topic_id: UUID, digests: Iterable[bytes]) -> bool:
        found = self.timetables.get(topic_id)
        return found is not None and not found.held.isdisjoint(digests)

    def hold(self, topic_id: UUID, digests: list[bytes]) -> None:
        assert not self.is_any_held(topic_id, digests), "D3"
        self.timetable(topic_id).held.update(digests)

    def release(self, topic_id: UUID, digests: Iterable[bytes]) -> None:
        self.timetable(topic_id).held.difference_update(digests)
        self.plan(topic_id)

    def plan(self, topic_id: UUID) -> None:
        """Set the topic's wake time to its next schedule, and forget a timetable that is not needed any more."""
        timetable = self.timetable(topic_id)
        if (time_ms := timetable.next_time()) is not None:
            self.wake_times.set_if_earlier(topic_id, time_ms)
        elif not timetable.held:
            del self.timetables[topic_id]
