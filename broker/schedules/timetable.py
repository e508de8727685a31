"""Orders the schedules that one coordinator has of one topic, and knows where their records are in the log (pure).

A schedule takes about 60 bytes here. Its id and its record stay in the log.

A schedule whose record could not be written waits at an *obstacle*, together with all others that have failed for the
same reason. Only a few of them are retried from time to time, so waiting costs the same however many they are. When one
of these succeeds, or the cause may be gone, all are retried. Such a full attempt takes about 80 s of CPU time
for a million records.
"""

import heapq
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from broker.schedules.records import DIGEST_BYTES, TIME_BYTES
from broker.schedules.sorted_rows import SortedRows

OFFSET_BYTES: Final = 6
TIME_AND_OFFSET_BYTES: Final = TIME_BYTES + OFFSET_BYTES
OBSTACLES_MAX: Final = 255
"""The most different reasons that a timetable keeps, because an entry has one byte for the number of its reason."""
WHOLE_TOPIC: Final = -1
PROBE_RECORDS: Final = 5
"""How many schedules are retried to find out whether an obstacle is still there."""
PAUSE_MS_MIN: Final = 100


class Entry(NamedTuple):
    digest: bytes
    time_ms: int
    offset: int
    """The offset of the schedule's latest record in the coordinator's log."""

    @property
    def position(self) -> bytes:
        """The entry's position in the order of times. Entries with the same time are in the order of the log."""
        return self.time_ms.to_bytes(TIME_BYTES) + self.offset.to_bytes(OFFSET_BYTES) + self.digest


class Cause(Enum):
    """The kinds of obstacles, which differ in what removes them."""

    OUTAGE = auto()
    """The partition takes no writes, which may pass by itself."""
    PERMISSION = auto()
    RECORD = auto()
    """The topic refuses the record itself."""


@dataclass(slots=True)
class Obstacle:
    """A reason why some due records are not written."""

    reason: str
    cause: Cause
    probe_ms: int
    """When the next few schedules are retried."""
    pause_ms: int = PAUSE_MS_MIN
    count: int = 0
    """The number of schedules that have this reason: those that wait, and those that are being retried."""
    waiting: SortedRows = field(default_factory=lambda: SortedRows(TIME_AND_OFFSET_BYTES + DIGEST_BYTES))
    last_retried: bytes = b""
    """The position of the schedule that was retried last. Retries go round, so that every schedule gets its turn."""
    urgent_count: int = 0
    """How many schedules are to be retried without a pause."""

    def retry_all(self) -> None:
        self.urgent_count = len(self.waiting)
        self.probe_ms = 0
        self.pause_ms = PAUSE_MS_MIN

    def take_retries(self, now_ms: int, count_max: int, pause_ms_max: int) -> list[bytes]:
        """Remove and return the positions of the waiting schedules whose retry is due."""
        count = min(self.urgent_count, count_max)
        self.urgent_count -= count
        if self.probe_ms <= now_ms and count_max:
            count = max(count, min(PROBE_RECORDS, count_max))
            self.probe_ms = now_ms + self.pause_ms
            self.pause_ms = min(2 * self.pause_ms, pause_ms_max)
        rows = chain(self.waiting.rows_from(self.last_retried + b"\0"), self.waiting.rows_from(b""))
        taken = list(islice(rows, min(count, len(self.waiting))))
        for position in taken:
            self.waiting.remove(position)
            self.last_retried = position
        return taken


class Overdue(NamedTuple):
    schedules_count: int
    due_ms: int
    reason: str | None


class Timetable:
    """The committed schedules of one topic in one partition of the internal topic, by the digests of their ids."""

    def __init__(self) -> None:
        self._by_time = SortedRows(TIME_AND_OFFSET_BYTES + DIGEST_BYTES)
        """The positions of the schedules that do not wait at an obstacle."""
        self._by_digest = SortedRows(DIGEST_BYTES + TIME_AND_OFFSET_BYTES + 1)
        """Each row ends with the number of the schedule's obstacle, which is 0 if it has none."""
        self._obstacles: dict[int, Obstacle] = {}
        self.held: set[bytes] = set()
        """The schedules that are being changed or delivered. Nothing else may begin with them meanwhile (D3)."""
        self.stalls: dict[int, str] = {}
        """Why the delivery to a partition, or to the `WHOLE_TOPIC`, does not go on."""

    def __len__(self) -> int:
        return len(self._by_digest)

    def get(self, digest: bytes) -> Entry | None:
        row = self._by_digest.find(digest)
        return None if row is None else _entry(row[DIGEST_BYTES:-1], digest)

    def put(self, entry: Entry, obstacle_number: int = 0) -> Entry | None:
        """Add a schedule, and return the schedule with the same digest that it replaces, or None."""
        former = self.remove(entry.digest)
        position = entry.position
        (self._obstacles[obstacle_number].waiting if obstacle_number else self._by_time).add(position)
        self._by_digest.add(entry.digest + position[:TIME_AND_OFFSET_BYTES] + obstacle_number.to_bytes())
        return former

    def remove(self, digest: bytes) -> Entry | None:
        """Remove and return the schedule with this digest, or return None if there is none."""
        if (row := self._by_digest.find(digest)) is None:
            return None
        self._by_digest.remove(row)
        position = row[DIGEST_BYTES:-1] + digest
        obstacle = self._obstacles.get(row[-1])
        (obstacle.waiting if obstacle and obstacle.waiting.find(position) else self._by_time).remove(position)
        if obstacle is not None:
            obstacle.count -= 1
            if not obstacle.count:
                del self._obstacles[row[-1]]
        return _entry_at(position)

    def entries_after(self, position: bytes = b"") -> Iterator[Entry]:
        """Yield the entries after `position` in the order of their times. The timetable must not change meanwhile."""
        parts = (self._by_time, *(obstacle.waiting for obstacle in self._obstacles.values()))
        return map(_entry_at, heapq.merge(*(rows.rows_from(position + b"\0") for rows in parts)))

    def _unhindered(self) -> Iterator[Entry]:
        """Yield the schedules that are neither held nor waiting at an obstacle, in the order of their times."""
        return (entry for entry in map(_entry_at, self._by_time.rows_from(b"")) if entry.digest not in self.held)

    def next_time(self) -> int | None:
        """Return the earliest time of a retry or of a schedule that is not held, or None if there is neither."""
        times = [
            0 if obstacle.urgent_count else obstacle.probe_ms
            for obstacle in self._obstacles.values()
            if obstacle.waiting
        ]
        return min([*times, *(entry.time_ms for entry in islice(self._unhindered(), 1))], default=None)

    def due(self, now_ms: int, count_max: int) -> list[Entry]:
        """Return the first schedules whose time has come, and that are neither held nor waiting at an obstacle (D1)."""
        return list(islice(takewhile(lambda entry: entry.time_ms <= now_ms, self._unhindered()), count_max))

    # ---- records that could not be written

    def postpone(self, digest: bytes, reason: str, cause: Cause, now_ms: int) -> None:
        """Let a due schedule wait at an obstacle, so that it holds up no other schedule."""
        entry = self.get(digest)
        assert entry is not None, "only a held schedule is postponed"
        number = next((number for number, known in self._obstacles.items() if known.reason == reason), None)
        if number is None:
            free = (number for number in range(1, OBSTACLES_MAX) if number not in self._obstacles)
            number = next(free, OBSTACLES_MAX)
            reason = reason if number < OBSTACLES_MAX else "the record is refused: see the reasons of other schedules"
            self._obstacles.setdefault(number, Obstacle(reason, cause, now_ms + PAUSE_MS_MIN))
        self._obstacles[number].count += 1
        self.put(entry, number)

    def begin_retries(self, now_ms: int, count_max: int, pause_ms_max: Callable[[Cause], int]) -> None:
        """Make the waiting schedules due whose retry has come, until `count_max` schedules are due."""
        count_max -= len(self.due(now_ms, count_max)) if self._obstacles else 0
        for obstacle in self._obstacles.values():
            for position in obstacle.take_retries(now_ms, count_max, pause_ms_max(obstacle.cause)):
                self._by_time.add(position)
                count_max -= 1

    def retry_all(self, causes: Collection[Cause] = tuple(Cause)) -> None:
        """Retry all schedules that wait for one of these causes, because it may be gone."""
        for number, obstacle in self._obstacles.items():
            if obstacle.cause in causes or number == OBSTACLES_MAX:  # the last obstacle has any causes
                obstacle.retry_all()

    def on_written(self, digests: Iterable[bytes]) -> None:
        """Retry all schedules that have met the same obstacle as one of these, whose records are written now."""
        for obstacle in filter(None, map(self._obstacle_of, digests if self._obstacles else ())):
            obstacle.retry_all()

    def obstacle_of(self, digest: bytes) -> str | None:
        """Return why the last attempt to write the schedule's record has failed, or None if none has failed."""
        return None if (obstacle := self._obstacle_of(digest)) is None else obstacle.reason

    def _obstacle_of(self, digest: bytes) -> Obstacle | None:
        row = self._by_digest.find(digest)
        return None if row is None else self._obstacles.get(row[-1])

    @property
    def obstacles_count(self) -> int:
        return len(self._obstacles)

    @property
    def stall(self) -> str | None:
        return next(iter(self.stalls.values()), None)

    def has_deliverable(self, until_ms: int) -> bool:
        """Whether a record that is due by `until_ms` is still to be written, and the topic has not refused it."""
        if WHOLE_TOPIC in self.stalls:
            return False
        passing = (
            obstacle.waiting
            for obstacle in self._obstacles.values()
            if obstacle.cause is Cause.OUTAGE or obstacle.urgent_count
        )
        return any(_entry_at(rows.first).time_ms <= until_ms for rows in (self._by_time, *passing) if rows)

    def overdue(self, before_ms: int) -> Overdue | None:
        """Describe the schedules that were due before `before_ms`, or return None if there are none."""
        if not self._obstacles and int.from_bytes(self._by_time.first[:TIME_BYTES]) >= before_ms:
            return None  # every heartbeat asks this of every topic
        parts = [rows for rows in (self._by_time, *(obstacle.waiting for obstacle in self._obstacles.values())) if rows]
        if not (count := sum(rows.count_below(max(before_ms, 0).to_bytes(TIME_BYTES)) for rows in parts)):
            return None
        oldest = _entry_at(min(rows.first for rows in parts))
        return Overdue(count, oldest.time_ms, self.obstacle_of(oldest.digest) or self.stall)


def _entry_at(position: bytes) -> Entry:
    return _entry(position, position[TIME_AND_OFFSET_BYTES:])


def _entry(row: bytes, digest: bytes) -> Entry:
    return Entry(digest, int.from_bytes(row[:TIME_BYTES]), int.from_bytes(row[TIME_BYTES:TIME_AND_OFFSET_BYTES]))
