"""What a leader knows about one follower in one leader epoch. The module is pure.

As in Kafka, a follower is caught up when it fetches from the leader's log end. Under load a follower may never do so.
So if a fetch reaches the log end that the leader had at the previous fetch, the follower counts as caught up at the
time of that previous fetch. Nothing is kept from earlier leader epochs.
"""

from typing import Final

UNKNOWN: Final = -1


class FollowerProgress:
    """What a follower's last fetch has shown. The high watermark and the in-sync replicas are derived from it."""

    __slots__ = (
        "broker_epoch",
        "broker_id",
        "fetches_count",
        "is_blocked",
        "is_disconnected",
        "is_held_back",
        "joined_ms",
        "last_caught_up_ms",
        "left_ms",
        "log_end_offset",
        "log_start_offset",
        "previous_fetch_ms",
        "previous_leader_end_offset",
        "round_ms",
        "takes_records",
    )

    def __init__(self, broker_id: int, *, caught_up_ms: float | None) -> None:
        """`caught_up_ms` is the time of the election if the follower is in sync, and None if it is not."""
        self.broker_id = broker_id
        self.broker_epoch = UNKNOWN
        self.log_end_offset = UNKNOWN
        """The follower has synced all records below this offset, and they equal the leader's."""
        self.log_start_offset = UNKNOWN
        """The follower has deleted all records below this offset (KIP-107)."""
        self.last_caught_up_ms = caught_up_ms
        self.fetches_count = 0
        self.joined_ms: float | None = None
        """When the leader last asked that the follower join the in-sync replicas, or None if it has not asked."""
        self.previous_fetch_ms: float | None = None
        self.previous_leader_end_offset = UNKNOWN
        self.round_ms = 0.0
        """The latest time between two fetches that had neither a long poll nor an absence of the follower in it."""
        self.left_ms: float | None = None
        """The time at which the follower stopped fetching this partition, or None while it fetches."""
        self.is_disconnected = False
        """Whether the follower's connection has ended since its last fetch."""
        self.is_blocked = False
        """Whether the follower has reported that it gets no records, and no fetch has disproved that since (L7)."""
        self.is_held_back = False
        """Whether the follower had to wait at its last fetch before it may be in sync again (`rejoin_waits.py`)."""
        self.takes_records = True
        """Whether the follower's disk had free space at its last fetch."""

    @property
    def has_fetched(self) -> bool:
        """Whether the follower has fetched in this leader epoch."""
        return self.broker_epoch != UNKNOWN

    def on_left(self, now_ms: float, *, is_disconnected: bool) -> None:
        """Note that the follower has stopped fetching this partition. A repeated call keeps the earlier time."""
        self.left_ms = now_ms if self.left_ms is None else self.left_ms
        self.is_disconnected = self.is_disconnected or is_disconnected

    def has_left_for(self, at_least_ms: int, *, now_ms: float) -> bool:
        return self.left_ms is not None and now_ms - self.left_ms >= at_least_ms

    def is_silent(self, *, now_ms: float, for_ms: int) -> bool:
        """Whether the follower has not fetched for `for_ms`. Before its first fetch, time counts from the election."""
        fetched_ms = self.last_caught_up_ms if self.previous_fetch_ms is None else self.previous_fetch_ms
        return fetched_ms is None or now_ms - fetched_ms >= for_ms

    def on_fetch(self, *, broker_epoch: int, fetch_offset: int, leader_end_offset: int, now_ms: float) -> None:
        """Record a fetch, which acknowledges all records below `fetch_offset`. That offset may be lower than before."""
        assert broker_epoch >= self.broker_epoch, (broker_epoch, self.broker_epoch)
        assert fetch_offset <= leader_end_offset, (fetch_offset, leader_end_offset)
        if fetch_offset >= leader_end_offset:
            self.last_caught_up_ms = now_ms
        elif self.previous_fetch_ms is not None and fetch_offset >= self.previous_leader_end_offset:
            self.last_caught_up_ms = self.previous_fetch_ms
        had_records = self.log_end_offset < self.previous_leader_end_offset  # so the previous fetch has not waited
        if had_records and self.previous_fetch_ms is not None and self.left_ms is None:
            self.round_ms = now_ms - self.previous_fetch_ms
        self.broker_epoch = broker_epoch
        self.fetches_count += 1
        # A follower whose answers vanish reconnects and asks for the same records again, which is no return.
        if not (self.is_blocked and self.log_end_offset == fetch_offset < leader_end_offset):
            self.left_ms = None
            self.is_disconnected = False
            self.is_blocked = False
        self.log_end_offset = fetch_offset
        self.previous_fetch_ms = now_ms
        self.previous_leader_end_offset = leader_end_offset

    def is_caught_up(self, *, leader_end_offset: int, now_ms: float, lag_time_max_ms: int) -> bool:
        """Whether the follower is at the leader's log end, or was caught up within the last `lag_time_max_ms`.

        That limit is usually `replica.lag.time.max.ms`.
        """
        if self.log_end_offset >= leader_end_offset:
            return True
        return self.last_caught_up_ms is not None and now_ms - self.last_caught_up_ms <= lag_time_max_ms

    def is_stuck(self, *, leader_end_offset: int) -> bool:
        """Whether the follower lacks records and can't fetch them, because its disk is full (S19)."""
        return not self.takes_records and self.log_end_offset < leader_end_offset
