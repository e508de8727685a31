"""Decides what a follower of a partition fetches, and what it does with the answer.

The module is pure: it changes no log, and uses no clock and no socket. A `PartitionFollower` follows one leader in one
leader epoch. Invariants:

- S2: the follower fetches only from the synced end of its log, because a fetch acknowledges all records below its
  offset. While a sync is outstanding, the follower does not fetch.
- S5: the follower truncates its log only where the leader epochs show a divergence, never at a high watermark.
- S6: the follower appends only records that continue its log. By sending them, the leader has confirmed that the two
  logs agree.
- S11: the follower uses an answer once, and only if no other request, truncation or leader epoch came after the
  answer's request.
- S36: a fetch names only a start that is stored, because the leader counts on it for trims.
"""

from dataclasses import dataclass, field
from typing import Final

from broker.replication.divergence import EpochEnd, ReplicaLog, last_record_epoch, truncation_point
from wire.errors import ErrorCode
from wire.identifiers import NO_OFFSET

BACKOFF_MS: Final = 50
BACKOFF_MAX_MS: Final = 1_000
"""The longest delay before a failed fetch is repeated, as Kafka's `replica.fetch.backoff.ms`.

The first delays are shorter, because most errors end with the next image.
"""

Records = bytes | bytearray | memoryview


# The classes that each round creates for each partition are not frozen, because creating a frozen dataclass takes four
# times as long.


@dataclass(slots=True, eq=False)
class FetchPosition:
    """The position from which one partition is fetched. The object's identity matches an answer to its request."""

    leader_epoch: int
    fetch_offset: int
    last_fetched_epoch: int
    log_start_offset: int


@dataclass(slots=True, kw_only=True)
class FetchAnswer:
    """The leader's answer for one partition (Kafka's PartitionData). It has a log start offset even with an error."""

    error_code: int = ErrorCode.NONE
    high_watermark: int = -1
    log_start_offset: int = -1
    diverging: EpochEnd | None = None
    records: Records = field(default=b"", repr=False)


@dataclass(slots=True)
class Append:
    """A step for the driver: append and sync `records`, and then adopt the leader's high watermark and log start.

    `records` may be empty.
    """

    records: Records = field(repr=False)
    log_start_offset: int


@dataclass(frozen=True, slots=True)
class TruncateTo:
    """Truncate the log to `offset`, then fetch again."""

    offset: int
    committed_lost: int
    """How many records below this replica's high watermark the truncation removes. It is 0 unless an election was
    unclean or the leader's log is damaged (S5)."""
    leader_start_offset: int = NO_OFFSET


@dataclass(frozen=True, slots=True)
class StartAt:
    """A step for the driver: empty the log, because the leader has deleted its records, and restart it at `offset`."""

    offset: int


@dataclass(frozen=True, slots=True)
class BackOff:
    """A step for the driver: fetch again after `delay_ms`. If `error_code` is NONE, no usable answer came."""

    delay_ms: int
    error_code: int


@dataclass(frozen=True, slots=True)
class Fenced:
    """The leader epoch has ended: don't fetch until the image names the next leader (S7)."""


@dataclass(frozen=True, slots=True)
class Stale:
    """The answer is not for the request in flight: do nothing (S11)."""


Step = Append | TruncateTo | StartAt | BackOff | Fenced | Stale


class PartitionFollower:
    """Follows one partition in one leader epoch. It reads the log; the driver changes it."""

    __slots__ = (
        "_failed_at",
        "_failures",
        "_in_flight",
        "is_fenced",
        "leader_epoch",
        "leader_high_watermark",
        "leader_id",
    )

    def __init__(self, *, leader_id: int, leader_epoch: int) -> None:
        self.leader_id = leader_id
        self.leader_epoch = leader_epoch
        self.is_fenced = False
        self._in_flight: FetchPosition | None = None
        self.leader_high_watermark = -1
        self._failures = 0
        self._failed_at = NO_OFFSET

    def fetch_position(self, log: ReplicaLog) -> FetchPosition | None:
        """Return the position of the next fetch, or None if the follower is fenced or its log is not fully synced.

        The call makes the answer to the previous request stale (S11).
        """
        self._in_flight = None
        if self.is_fenced or log.durable_end_offset < log.log_end_offset:
            return None
        self._in_flight = FetchPosition(
            leader_epoch=self.leader_epoch,
            fetch_offset=log.log_end_offset,
            last_fetched_epoch=last_record_epoch(log),
            log_start_offset=log.stored_start_offset,
        )
        return self._in_flight

    def on_answer(self, asked: FetchPosition, answer: FetchAnswer, log: ReplicaLog) -> Step:
        """Decide what to do with the leader's answer to the fetch from `asked`."""
        if asked is not self._in_flight:
            return Stale()
        self._in_flight = None
        assert asked.fetch_offset == log.log_end_offset, (asked, log.log_end_offset)
        if answer.error_code:
            if answer.error_code == ErrorCode.FENCED_LEADER_EPOCH:
                self.is_fenced = True
                return Fenced()
            if answer.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                return self._restart_or_back_off(answer, log)
            return self._back_off(answer.error_code)
        if answer.diverging is not None:
            return self._truncate(answer.diverging, answer.log_start_offset, log)
        # A good answer does not reset the backoff while its records fail to be appended at the same offset.
        if asked.fetch_offset != self._failed_at:
            self._failures = 0
        self.leader_high_watermark = answer.high_watermark
        return Append(answer.records, answer.log_start_offset)

    def on_high_watermark(self, asked: FetchPosition, high_watermark: int) -> bool:
        """Accept an answer that has only a new high watermark. Return False if the answer is stale.

        The log does not change, so the position stays in flight. The fetch session asks for the same position again
        without naming the partition.
        """
        if asked is not self._in_flight:
            return False
        self.leader_high_watermark = high_watermark
        return True

    def on_failure(self, asked: FetchPosition) -> BackOff | Stale:
        """Return the backoff after the connection has failed or the fetched records could not be appended.

        The delay grows while the same offset keeps failing, as it does for as long as a disk is full. The result is
        `Stale` if a later request is already in flight.
        """
        if self._in_flight not in (asked, None):
            return Stale()
        self._in_flight = None
        self._failed_at = asked.fetch_offset
        return self._back_off(ErrorCode.NONE)

    def high_watermark(self, log: ReplicaLog) -> int:
        """Return the follower's high watermark: the leader's high watermark, but at most the synced end of `log`.

        The leader's value may lie beyond the records that this replica has synced. This replica checkpoints its high
        watermark and may later lead with it, so the value must still be true after a power failure (S2, S12).
        """
        return max(log.high_watermark, min(self.leader_high_watermark, log.durable_end_offset))

    def log_start_offset(self, step: Append, log: ReplicaLog) -> int:
        """Return the follower's new log start offset: the leader's, but at most the follower's high watermark."""
        return max(log.log_start_offset, min(step.log_start_offset, log.high_watermark))

    def _truncate(self, diverging: EpochEnd, leader_start_offset: int, log: ReplicaLog) -> Step:
        offset = truncation_point(log, diverging)
        if not 0 <= offset < log.log_end_offset:
            return self._back_off(ErrorCode.NONE)
        committed_lost = max(0, log.high_watermark - offset)
        return TruncateTo(offset, committed_lost, leader_start_offset)

    def _restart_or_back_off(self, answer: FetchAnswer, log: ReplicaLog) -> Step:
        """Decide what to do after OFFSET_OUT_OF_RANGE: restart the log at the leader's log start, or back off.

        The log restarts if the leader has deleted all records that this replica holds. If the fetch offset is above the
        leader's log end, only an empty log may restart. A log with records is truncated by leader epochs (S5), or not
        at all.
        """
        leader_start = answer.log_start_offset
        is_empty = log.log_start_offset == log.log_end_offset
        is_outlived = not is_empty and leader_start >= log.log_end_offset
        is_misplaced = is_empty and leader_start >= 0 and leader_start != log.log_end_offset
        if is_outlived or is_misplaced:
            return StartAt(leader_start)
        return self._back_off(ErrorCode.OFFSET_OUT_OF_RANGE)

    def _back_off(self, error_code: int) -> BackOff:
        delay_ms = min(BACKOFF_MS << min(self._failures, 10), BACKOFF_MAX_MS)
        self._failures += 1
        return BackOff(delay_ms, error_code)
