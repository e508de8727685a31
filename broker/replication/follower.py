"""What a follower of a partition fetches, and what it does with the answer (pure: no log, no clock, no socket).

A `PartitionFollower` follows one leader in one leader epoch. Invariants:
- S2: it fetches from its durable end only, since a fetch acknowledges all records below; while a sync is outstanding it
  does not fetch.
- S5: it truncates its log only where the leader's epochs show a divergence, never by a high watermark.
- S6: it appends only records that continue its log: by sending them the leader has confirmed that the logs agree.
- S11: it uses an answer once, and only if no request, truncation or leader epoch came after the request.
"""

from dataclasses import dataclass, field
from typing import Final

from broker.replication.divergence import EpochEnd, ReplicaLog, last_record_epoch, truncation_point
from wire.errors import ErrorCode
from wire.identifiers import NO_OFFSET

BACKOFF_MS: Final = 50
BACKOFF_MAX_MS: Final = 1_000
"""As Kafka's replica.fetch.backoff.ms; the first delays are shorter, since most errors end with the next image."""

Records = bytes | bytearray | memoryview


# What each round makes for each partition is not frozen: that takes four times as long.


@dataclass(slots=True, eq=False)
class FetchPosition:
    """What to fetch of one partition. The answer is matched to the request by this object's identity."""

    leader_epoch: int
    fetch_offset: int
    last_fetched_epoch: int
    log_start_offset: int


@dataclass(slots=True, kw_only=True)
class FetchAnswer:
    """The leader's answer for one partition (PartitionData). Errors carry a log start offset too."""

    error_code: int = ErrorCode.NONE
    high_watermark: int = -1
    log_start_offset: int = -1
    diverging: EpochEnd | None = None
    records: Records = field(default=b"", repr=False)


@dataclass(slots=True)
class Append:
    """Append `records` (maybe none) and sync them; then take over the leader's high watermark and log start."""

    records: Records = field(repr=False)
    log_start_offset: int


@dataclass(frozen=True, slots=True)
class TruncateTo:
    """Truncate the log to `offset`, then fetch again."""

    offset: int
    committed_lost: int
    """How many records below this replica's high watermark the truncation removes. It is 0 unless an election was
    unclean or the leader's log is damaged (S5)."""


@dataclass(frozen=True, slots=True)
class StartAt:
    """Drop the whole log, whose records the leader has deleted, and start at `offset`."""

    offset: int


@dataclass(frozen=True, slots=True)
class BackOff:
    """Fetch again after `delay_ms`; `error_code` NONE: no usable answer came."""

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
        "_leader_high_watermark",
        "is_fenced",
        "leader_epoch",
        "leader_id",
    )

    def __init__(self, *, leader_id: int, leader_epoch: int) -> None:
        self.leader_id = leader_id
        self.leader_epoch = leader_epoch
        self.is_fenced = False
        self._in_flight: FetchPosition | None = None
        self._leader_high_watermark = -1
        self._failures = 0
        self._failed_at = NO_OFFSET

    def fetch_position(self, log: ReplicaLog) -> FetchPosition | None:
        """The next position to fetch from; None if fenced, or if the log end is not durable.

        Makes the answer to the previous request stale.
        """
        self._in_flight = None
        if self.is_fenced or log.durable_end_offset < log.log_end_offset:
            return None
        self._in_flight = FetchPosition(
            leader_epoch=self.leader_epoch,
            fetch_offset=log.log_end_offset,
            last_fetched_epoch=last_record_epoch(log),
            log_start_offset=log.log_start_offset,
        )
        return self._in_flight

    def on_answer(self, asked: FetchPosition, answer: FetchAnswer, log: ReplicaLog) -> Step:
        """Decide what to do with the leader's answer to the fetch from `asked`."""
        if asked is not self._in_flight:
            return Stale()
        self._in_flight = None
        assert asked.fetch_offset == log.log_end_offset, (asked, log.log_end_offset)
        if answer.error_code == ErrorCode.FENCED_LEADER_EPOCH:
            self.is_fenced = True
            return Fenced()
        if answer.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return self._restart_or_back_off(answer, log)
        if answer.error_code != ErrorCode.NONE:
            return self._back_off(answer.error_code)
        if answer.diverging is not None:
            return self._truncate(answer.diverging, log)
        if asked.fetch_offset != self._failed_at:
            self._failures = 0
        self._leader_high_watermark = answer.high_watermark
        return Append(answer.records, answer.log_start_offset)

    def on_high_watermark(self, asked: FetchPosition, high_watermark: int) -> bool:
        """Take an answer that has nothing but a high watermark; returns False if it is stale.

        The log stays as it is, so the position stays in flight: the session asks for it again without naming it.
        """
        if asked is not self._in_flight:
            return False
        self._leader_high_watermark = high_watermark
        return True

    def on_failure(self, asked: FetchPosition) -> BackOff | Stale:
        """The connection failed, or the records could not be appended. The delay grows while the same offset fails, as
        it does for as long as a disk is full.
        """
        if self._in_flight not in (asked, None):
            return Stale()
        self._in_flight = None
        self._failed_at = asked.fetch_offset
        return self._back_off(ErrorCode.NONE)

    def high_watermark(self, log: ReplicaLog) -> int:
        """Return the follower's high watermark: the leader's, but at most the durable end of this log.

        The leader's may be beyond the records that this replica has synced. This replica checkpoints its high watermark
        and may later lead with it, so the value must still hold after a power failure (S2, S12).
        """
        return max(log.high_watermark, min(self._leader_high_watermark, log.durable_end_offset))

    def log_start_offset(self, step: Append, log: ReplicaLog) -> int:
        """The log start to take over from the leader, at most the high watermark."""
        return max(log.log_start_offset, min(step.log_start_offset, log.high_watermark))

    def _truncate(self, diverging: EpochEnd, log: ReplicaLog) -> Step:
        offset = truncation_point(log, diverging)
        if not 0 <= offset < log.log_end_offset:
            return self._back_off(ErrorCode.NONE)
        return TruncateTo(offset, max(0, log.high_watermark - offset))

    def _restart_or_back_off(self, answer: FetchAnswer, log: ReplicaLog) -> Step:
        """Start again at the leader's log start if the leader has deleted all records that this replica holds. Above
        the leader's log end only an empty log may move: one with records is truncated by epochs (S5), or not at all.
        """
        leader_start = answer.log_start_offset
        is_empty = log.log_start_offset == log.log_end_offset
        is_outlived = leader_start > log.log_end_offset or (leader_start == log.log_end_offset and not is_empty)
        if is_outlived or (is_empty and 0 <= leader_start < log.log_end_offset):
            return StartAt(leader_start)
        return self._back_off(ErrorCode.OFFSET_OUT_OF_RANGE)

    def _back_off(self, error_code: int) -> BackOff:
        delay_ms = min(BACKOFF_MS << min(self._failures, 10), BACKOFF_MAX_MS)
        self._failures += 1
        return BackOff(delay_ms, error_code)
