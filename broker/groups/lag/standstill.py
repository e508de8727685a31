"""Measures how long a group's commit has stood still in one partition while records waited. Pure.

There are two times. The *stalled* time runs whenever readable records wait. The *attended* time runs only while a
consumer has the partition too, and decides whether the partition is stuck. So a nightly job is not stuck when it starts
with a day's backlog. Members that crash and rejoin are away most of the time, so an absence of up to `ABSENCE_MS`
counts as attended once a consumer is back. A consumer that hangs in one record drops out of its group after
`max.poll.interval.ms`, and never comes back. So the time runs on without a consumer once it has reached `HUNG_MS`.

Without a commit, only an HTTP consumer tells its coordinator where it begins. For any other consumer, only the records
that have come after its assignment are known to wait.

Invariant (G8): both times are differences of the monotonic clock between observations. No timestamp of a record or a
commit enters them, so neither do old records, a commit that repeats its offset, or a wrong wall clock.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple
from uuid import UUID

from msgspec import Struct

from broker.groups.offsets import OffsetLag

ABSENCE_MS: Final = 600_000
"""How long a partition may have no consumer and still be stuck. Kubernetes restarts a crashed pod within 5 minutes."""
HUNG_MS: Final = 240_000
"""A little less than the default `max.poll.interval.ms` of Kafka's clients, which is 5 minutes."""
HUNG_SHARE: Final = 4 / 15
"""The part of a longer timeout that takes the place of `HUNG_MS`."""
HUNG_ABSENCE_MS: Final = 86_400_000
"""How long a partition stays stuck after its consumer has hung and left."""
AHEAD_MS_MAX: Final = 60_000
"""How far a record's timestamp may be in the future and still tell its age."""


class Unread(Struct, frozen=True, array_like=True, gc=False):
    """What a leader has found from a group's position on."""

    position: int
    """The offset of the question, or the high watermark if the question had none."""
    waits: bool | None
    """Whether a readable record waits, or None if the leader can't say yet."""
    offset: int
    """The offset of that record. Without one, the offset at which the next search continues."""
    timestamp_ms: int | None
    log_version: tuple[int, int]
    """Changes whenever the log may have lost a record in its middle or at its end."""
    is_told: bool = False
    """It is never read, and only keeps its place in the array."""
    is_at_start: bool = False
    """Whether the log has no record before `position`."""
    searched_offset: int = 0
    """If `offset` is in remote storage: the local log has no readable record before this offset."""
    high_watermark: int = 0


def total_lag(lags: Iterable[OffsetLag | None]) -> OffsetLag | None:
    """Return the sum, or None if a partition has None because its leader has not responded.

    The sum over no partition is unknown, because the group may have read topics of which nothing is left to tell.
    """
    total = None
    for lag in lags:
        if lag is None:
            return None
        former = total or OffsetLag()
        total = OffsetLag(former.known_count + lag.known_count, former.is_lower_bound or lag.is_lower_bound)
    return total or OffsetLag(is_lower_bound=True)


class TimeLag(NamedTuple):
    """A group's lag in time. A figure is 0 if no record waits, and None if it is unknown.

    Both figures are only minimums wherever the lag in records is one.
    """

    oldest_age_ms: int | None = None
    stalled_ms: int | None = None


class StandstillCopy(Struct, frozen=True, array_like=True, gc=False):
    """A `Standstill` with durations instead of times, which mean the same on another broker."""

    topic_id: UUID
    partition: int
    committed: int | None
    position: int
    stalled_ms: int
    seen_ms: int
    absent_ms: int | None
    present_ms: int
    """It is never read, and only keeps its place in the array, as does `returns_count`."""
    has_hung: bool
    returns_count: int = 0


@dataclass(slots=True, eq=False)
class Standstill:
    """The state of one partition of a group, for as long as the committed offset stays the same."""

    topic_id: UUID
    committed: int | None
    position: int | None
    """The committed offset. Without a commit, the partition's end at the first response after the assignment."""
    reader: str | None = None
    """Without a commit: the consumer that has last had the partition."""
    is_start_chosen: bool = False
    """Whether `position` is instead where this coordinator has let that consumer begin."""
    has_history: bool = False
    """Whether the partition was observed before the last observation. Otherwise records may have waited for long."""
    commit_timestamp_ms: int | None = None
    """It is only compared with the next one, to notice a consumer that commits without being a member."""
    recommitted_ms: float | None = None
    """When the same offset was last seen to be committed again."""
    unread: Unread | None = None
    is_known: bool = False
    """Whether the last question got a response that says if records wait."""
    observed_ms: float = 0.0
    waiting_since_ms: float | None = None
    attended_since_ms: float = 0.0
    attended_at_ms: float | None = None
    """When a consumer was last seen while records waited."""
    has_hung: bool = False
    high_watermark: int | None = None
    """None if the last question got no response."""

    def observe(self, unread: Unread | None, *, is_attended: bool, timeout_ms: int, now_ms: float) -> None:
        """Take a leader's response, or None if it has not responded. The times outlast a missing response."""
        self.is_known = unread is not None and unread.waits is not None
        self.high_watermark = None if unread is None else unread.high_watermark
        if unread is None:
            return
        self.has_history = self.has_history or self.unread is not None
        self.unread = unread
        self.observed_ms = now_ms
        self.position = unread.position
        if unread.waits is False:
            self.waiting_since_ms = None
            self.attended_at_ms = None
        if not unread.waits:
            return
        if self.waiting_since_ms is None:
            self.waiting_since_ms = now_ms
        if is_attended:
            self._attend(timeout_ms, now_ms)

    def _attend(self, timeout_ms: int, now_ms: float) -> None:
        if not self.was_attended(now_ms):
            self.attended_since_ms = now_ms
        self.attended_at_ms = now_ms
        self.has_hung = self._seen_ms >= max(HUNG_MS, HUNG_SHARE * timeout_ms)

    def note_commit(self, commit_timestamp_ms: int, now_ms: float) -> bool:
        """Return whether a consumer keeps committing this offset. A single repetition may be an operator's seek."""
        is_repeated = self.commit_timestamp_ms not in (None, commit_timestamp_ms)
        self.commit_timestamp_ms = commit_timestamp_ms
        if not is_repeated:
            return False
        earlier_ms = self.recommitted_ms
        self.recommitted_ms = now_ms
        return earlier_ms is not None and now_ms - earlier_ms <= ABSENCE_MS

    @property
    def may_wait(self) -> bool:
        """Whether records wait, or the leader has not said so."""
        return not self.is_known or self.waiting_since_ms is not None

    @property
    def may_wait_uncommitted(self) -> bool:
        """Whether the group has no commit here, and records wait or may have waited before the consumer came."""
        return self.committed is None and (self.may_wait or self.start_offset is None)

    @property
    def may_lack_offset(self) -> bool:
        """Whether the group has no commit here, and the partition may be empty (G9)."""
        unread = self.unread
        return self.committed is None and unread is not None and unread.is_at_start and unread.waits is False

    @property
    def start_offset(self) -> int | None:
        """The offset from which the group reads, or None if it has no commit and the partition has records."""
        if self.committed is not None:
            return self.committed
        return self.position if self.is_start_chosen or self.may_lack_offset else None

    @property
    def stalled_ms(self) -> int:
        """How long records had waited at the last response."""
        return 0 if self.waiting_since_ms is None else max(0, round(self.observed_ms - self.waiting_since_ms))

    @property
    def offset_lag(self) -> OffsetLag | None:
        """The lag as of the last question, or None if that got no response."""
        return None if self.high_watermark is None else offset_lag(self.committed, self.high_watermark, self)

    @property
    def unread_offset(self) -> int | None:
        """The offset of the first record that waits, as far as it is known."""
        return self.position if self.unread is None else self.unread.offset

    def was_attended(self, now_ms: float) -> bool:
        if self.attended_at_ms is None:
            return False
        return now_ms - self.attended_at_ms <= (HUNG_ABSENCE_MS if self.has_hung else ABSENCE_MS)

    @property
    def _seen_ms(self) -> int:
        """The time from the first to the last sight of a consumer while records waited."""
        return 0 if self.attended_at_ms is None else round(self.attended_at_ms - self.attended_since_ms)

    def attended_ms(self, now_ms: float) -> int:
        """Return how long records have waited for a consumer that had the partition."""
        if not self.was_attended(now_ms):
            return 0
        return round(now_ms - self.attended_since_ms) if self.has_hung else self._seen_ms

    def is_stuck(self, timeout_ms: int, now_ms: float) -> bool:
        """Whether records have waited for a consumer for `timeout_ms`. A timeout of -1 turns the check off."""
        return 0 < timeout_ms <= self.attended_ms(now_ms)

    def time_lag(self, *, now_ms: float, wall_ms: int | None) -> TimeLag:
        """Return the figures as of the last response. `wall_ms` is None if the time of day is not known."""
        unread = self.unread
        if unread is None or not self.is_known:
            return TimeLag()
        if self.waiting_since_ms is None:
            return TimeLag() if self.start_offset is None else TimeLag(0, 0)
        stalled_ms = self.stalled_ms
        age_ms = None
        if wall_ms is not None and unread.timestamp_ms is not None and unread.timestamp_ms <= wall_ms + AHEAD_MS_MAX:
            age_ms = max(wall_ms - round(now_ms - self.observed_ms) - unread.timestamp_ms, stalled_ms)
        return TimeLag(age_ms, stalled_ms if self.has_history else None)

    def copy(self, partition: int, now_ms: float) -> StandstillCopy | None:
        """Return what the next coordinator needs, or None if no record waits."""
        if self.waiting_since_ms is None or self.position is None:
            return None
        return StandstillCopy(
            topic_id=self.topic_id,
            partition=partition,
            committed=self.committed,
            position=self.position,
            stalled_ms=round(now_ms - self.waiting_since_ms),
            seen_ms=self._seen_ms,
            absent_ms=None if self.attended_at_ms is None else round(now_ms - self.attended_at_ms),
            present_ms=0,
            has_hung=self.has_hung,
        )


def offset_lag(committed: int | None, high_watermark: int, standstill: Standstill | None) -> OffsetLag:
    """Return the number of offsets behind a commit, or 0 if `standstill` shows that they have no readable record.

    Without a commit they count from the first unread record, the same whose age is shown.
    """
    unread = None if standstill is None or standstill.committed != committed else standstill.unread
    if committed is not None:
        has_read_all = unread is not None and unread.waits is False and unread.offset >= high_watermark
        return OffsetLag(0 if has_read_all else max(0, high_watermark - committed))
    if standstill is None or unread is None:
        return OffsetLag(is_lower_bound=True)
    is_exact = standstill.is_start_chosen or (standstill.may_lack_offset and high_watermark <= unread.offset)
    return OffsetLag(max(0, high_watermark - unread.offset), is_lower_bound=not is_exact)


def restored(copy: StandstillCopy, copied_ms: float) -> Standstill:
    """Return the state of which `copy` was taken at the time `copied_ms` of this broker's clock."""
    standstill = Standstill(copy.topic_id, copy.committed, copy.position, has_history=True)
    standstill.waiting_since_ms = copied_ms - copy.stalled_ms
    if copy.absent_ms is not None:
        standstill.attended_at_ms = copied_ms - copy.absent_ms
        standstill.attended_since_ms = standstill.attended_at_ms - copy.seen_ms
        standstill.has_hung = copy.has_hung
    return standstill
