"""Orders the schedules that one coordinator has of one topic, and knows where their records are in the log (pure).

A schedule takes about 60 bytes here. Its id and its record stay in the log.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Final, NamedTuple

from broker.schedules.records import DIGEST_BYTES, TIME_BYTES
from broker.schedules.sorted_rows import SortedRows

OFFSET_BYTES: Final = 6
PLACE_BYTES: Final = TIME_BYTES + OFFSET_BYTES
OBSTACLES_MAX: Final = 255
"""The most different reasons that a timetable keeps, because an entry has one byte for the number of its reason."""
WHOLE_TOPIC: Final = -1


class Entry(NamedTuple):
    digest: bytes
    time_ms: int
    """When the schedule is due, or when it is tried again if its record could not be written."""
    offset: int
    """The offset of the schedule's latest record in the coordinator's log."""

    @property
    def position(self) -> bytes:
        """The entry's place in the order of times. Entries with the same time are in the order of the log."""
        return self.time_ms.to_bytes(TIME_BYTES) + self.offset.to_bytes(OFFSET_BYTES) + self.digest


@dataclass(slots=True)
class Obstacle:
    """A reason why some due records are not written."""

    reason: str
    due_ms: int
    """The earliest due time of the schedules that have met this obstacle."""
    is_outage: bool
    """Whether the obstacle may pass by itself. Otherwise the topic refuses the records."""
    count: int = 0


class Overdue(NamedTuple):
    schedules_count: int
    due_ms: int
    reason: str | None


class Timetable:
    """The committed schedules of one topic in one partition of the internal topic, by the digests of their ids."""

    def __init__(self) -> None:
        self._by_time = SortedRows(PLACE_BYTES + DIGEST_BYTES)
        self._by_digest = SortedRows(DIGEST_BYTES + PLACE_BYTES + 1)
        """Each row ends with the number of the schedule's obstacle, which is 0 if it has none."""
        self._obstacles: dict[int, Obstacle] = {}
        self.held: set[bytes] = set()
        """The schedules that are being changed or delivered. Nothing else may begin with them meanwhile (D3)."""
        self.stalls: dict[int, str] = {}
        """Why the delivery to a partition, or to the `WHOLE_TOPIC`, does not go on."""

    def __len__(self) -> int:
        return len(self._by_time)

    def get(self, digest: bytes) -> Entry | None:
        row = self._by_digest.find(digest)
        return None if row is None else _entry(row[DIGEST_BYTES:-1], digest)

    def put(self, entry: Entry, obstacle_number: int = 0) -> None:
        """Add a schedule, or replace the schedule with the same digest."""
        self.remove(entry.digest)
        position = entry.position
        self._by_time.add(position)
        self._by_digest.add(entry.digest + position[:PLACE_BYTES] + obstacle_number.to_bytes())

    def remove(self, digest: bytes) -> None:
        if (row := self._by_digest.find(digest)) is None:
            return
        self._by_digest.remove(row)
        self._by_time.remove(row[DIGEST_BYTES:-1] + digest)
        if (obstacle := self._obstacles.get(row[-1])) is not None:
            obstacle.count -= 1
            if not obstacle.count:
                del self._obstacles[row[-1]]

    def entries_after(self, position: bytes = b"") -> Iterator[Entry]:
        """Yield the entries after `position` in the order of their times. The timetable must not change meanwhile."""
        return (_entry(row, row[PLACE_BYTES:]) for row in self._by_time.rows_from(position + b"\0"))

    def next_time(self) -> int | None:
        """Return the earliest time of a schedule that is not held, or None if there is no such schedule."""
        return next((entry.time_ms for entry in self.entries_after() if entry.digest not in self.held), None)

    def due(self, now_ms: int, count_max: int) -> list[Entry]:
        """Return the first schedules whose time has come and that are not held (D1)."""
        due = takewhile(lambda entry: entry.time_ms <= now_ms, self.entries_after())
        return list(islice((entry for entry in due if entry.digest not in self.held), count_max))

    # ---- records that could not be written

    def postpone(self, digest: bytes, reason: str, *, due_ms: int, until_ms: int, is_outage: bool = False) -> None:
        """Move a due schedule back, so that it holds up no other schedule. The log keeps its real time."""
        entry = self.get(digest)
        assert entry is not None, "only a held schedule is postponed"
        number = next((number for number, known in self._obstacles.items() if known.reason == reason), None)
        if number is None:
            free = (number for number in range(1, OBSTACLES_MAX) if number not in self._obstacles)
            number = next(free, OBSTACLES_MAX)
            reason = reason if number < OBSTACLES_MAX else "the record is refused: see the reasons of other schedules"
        obstacle = self._obstacles.setdefault(number, Obstacle(reason, due_ms, is_outage))
        obstacle.due_ms = min(obstacle.due_ms, due_ms)
        obstacle.count += 1
        self.put(entry._replace(time_ms=until_ms), number)

    def obstacle_of(self, digest: bytes) -> str | None:
        """Return why the last attempt to write the schedule's record has failed, or None if none has failed."""
        row = self._by_digest.find(digest)
        return None if row is None or not row[-1] else self._obstacles[row[-1]].reason

    @property
    def stall(self) -> str | None:
        return next(iter(self.stalls.values()), None)

    def has_deliverable(self, until_ms: int) -> bool:
        """Whether a record that is due by `until_ms` is still to be written, and the topic has not refused it."""
        if not self or WHOLE_TOPIC in self.stalls:
            return False
        is_postponed = any(one.is_outage and one.due_ms <= until_ms for one in self._obstacles.values())
        return is_postponed or next(self.entries_after()).time_ms <= until_ms

    def overdue(self, before_ms: int) -> Overdue | None:
        """Describe the schedules that were due before `before_ms`, or return None if there are none."""
        if not self._obstacles and int.from_bytes(self._by_time.first[:TIME_BYTES]) >= before_ms:
            return None  # every heartbeat asks this of every topic
        parts = [Overdue(one.count, one.due_ms, one.reason) for one in self._obstacles.values()]
        parts = [part for part in parts if part.due_ms < before_ms]
        if count := self._by_time.count_below(max(before_ms, 0).to_bytes(TIME_BYTES)):
            parts.append(Overdue(count, next(self.entries_after()).time_ms, self.stall))
        if not parts:
            return None
        # A postponed schedule is in two parts while its next attempt is late too.
        count = min(len(self), sum(part.schedules_count for part in parts))
        return min(parts, key=lambda part: part.due_ms)._replace(schedules_count=count)


def _entry(place: bytes, digest: bytes) -> Entry:
    return Entry(digest, int.from_bytes(place[:TIME_BYTES]), int.from_bytes(place[TIME_BYTES:PLACE_BYTES]))
