"""The clock that a node's parts use: this machine's, or the majority's time while the machine's clock is wrong (S20).

The answer to a heartbeat has the time on which a majority of the nodes agree. The node advances that time with its
monotonic clock, and compares its wall clock with it at every reading. So a jump between two heartbeats is seen at
once, and the comparison goes on while the quorum has no leader. The majority's time is never stored.

A node whose clock is wrong stamps and validates by the majority's time. It deletes nothing by age, because a deletion
can wait and can't be undone. After a start, it deletes nothing by age until a heartbeat's answer has that time again.

Clocks are not compared in a cluster of fewer than three nodes.
"""

import math
from collections.abc import Callable
from typing import Final

from msgspec import UNSET, UnsetType

from broker.clock import Clock
from broker.event_log import logger
from metadata.answers import HeartbeatAnswer
from metadata.broker_reports import WrongClock
from metadata.deciding.clock_comparison import APART_MS_MAX, CLOCKS_MIN
from metadata.image import Image

NOTHING_IS_OLD_MS: Final = 0
"""The time that deletion rules get while the clock can't be trusted: the start of the Unix epoch.

A rule that takes it for the present time finds nothing expired, but still deletes by size.
"""
CONFIRMED_MS: Final = 2_000
"""A clock is certain to be wrong when the answers to heartbeats have shown it as wrong for this long.

A single answer may mislead. After all machines were suspended, for example, the first node that sends a heartbeat seems
to be far ahead of the others.
"""
FIRST_COMPARISON_MS: Final = 2_000
"""How long after its first heartbeat a node waits for the majority's time. If no majority agrees, that never comes."""


class ClockCheck:
    """A `Clock` that compares the machine's `clock` with the majority's time, and gives out times that are safe to use.

    `is_registered` returns whether this process has registered. Until then its image may be long out of date.
    """

    def __init__(
        self, broker_id: int, clock: Clock, *, image: Callable[[], Image], is_registered: Callable[[], bool]
    ) -> None:
        self.is_shared = False
        """Whether all nodes share one clock, as in a test cluster, so that clocks are not compared.

        A test moves the clock in all nodes, but not in the same instant.
        """
        self.is_surely_wrong = False
        """Whether the answers to heartbeats have shown this machine's clock as wrong for `CONFIRMED_MS`."""
        self.is_new = True
        """Whether `is_awaited` may still be true. A write checks this first, because it costs no call."""
        self.monotonic_ms = clock.monotonic_ms
        self._broker_id = broker_id
        self._clock = clock
        self._image = image
        self._is_registered = is_registered
        self._majority_at_zero_ms: float | None = None
        """The time of the majority minus this machine's monotonic time."""
        self._wrong_since_ms: float | None = None
        self._first_answer_ms = math.inf

    def wall_ms(self) -> int:
        """Return the time with which to stamp and validate: the machine's, or the majority's if the machine's is wrong.

        A clock that is behind is replaced at once, because retention would delete the records that it has backdated.
        A clock that is ahead is replaced only when it `is_surely_wrong`. Until then the majority's time may be what is
        behind, because the monotonic clock stands still while a machine is suspended.
        """
        wall_ms = self._clock.wall_ms()
        at_zero_ms = self._majority_at_zero_ms
        if at_zero_ms is None:
            return wall_ms
        ahead_ms = wall_ms - at_zero_ms - self.monotonic_ms()
        is_wrong = ahead_ms < -APART_MS_MAX or (ahead_ms > APART_MS_MAX and self.is_surely_wrong)
        return round(wall_ms - ahead_ms) if is_wrong and self._is_compared() else wall_ms

    def certain_ms(self) -> int | None:
        """Return the present time for an action that must not come too early, or None while that time is not known.

        Unlike `wall_ms`, it never trusts a clock that is far ahead, or that has not been compared since the start.
        """
        trusted_ms = self.deletion_ms()
        return self.majority_ms() if trusted_ms == NOTHING_IS_OLD_MS else trusted_ms

    def is_awaited(self) -> bool:
        """Whether this process has just started and is about to learn the majority's time, so that it must not stamp.

        A machine often starts with a wrong clock, and its first heartbeat comes only when its logs are open.
        """
        has_waited = self.monotonic_ms() - self._first_answer_ms >= FIRST_COMPARISON_MS
        if self._majority_at_zero_ms is not None or has_waited:
            self.is_new = False
        return self.is_new and self._is_compared()

    def reading(self) -> int | UnsetType:
        """Return the wall time to send in the next heartbeat, or UNSET if clocks are not compared."""
        return max(0, self._clock.wall_ms()) if self._is_compared() else UNSET

    def on_answer(self, answer: HeartbeatAnswer) -> None:
        """Learn the majority's time from a heartbeat's answer. If the answer has none, keep the last known time."""
        now_ms = self.monotonic_ms()
        is_first = self._majority_at_zero_ms is None
        self._first_answer_ms = min(self._first_answer_ms, now_ms)
        if answer.majority_ms is not UNSET:
            self._majority_at_zero_ms = answer.majority_ms - now_ms
        wrong = self.wrong_clock()
        if wrong is None:
            if self._wrong_since_ms is not None:
                logger().info("clock agrees with the majority's again")
            self._wrong_since_ms = None
            self.is_surely_wrong = False
            return
        if self._wrong_since_ms is None:
            logger().error("clock far from the majority's: nothing is deleted by time", ahead_ms=wrong.ahead_ms)
            # A process that has just started was not suspended, so it believes the first answer.
            self._wrong_since_ms = -math.inf if is_first else now_ms
        if answer.majority_ms is not UNSET:
            self.is_surely_wrong = now_ms - self._wrong_since_ms >= CONFIRMED_MS

    def deletion_ms(self) -> int:
        """Return the time that rules which delete by age must take as the present.

        That is the wall time if the clock can be trusted, and otherwise `NOTHING_IS_OLD_MS`.
        """
        wall_ms = self._clock.wall_ms()  # read once, so that the time that is used is the one that was checked
        if not self._is_compared():
            return wall_ms if self.is_shared or self._is_registered() else NOTHING_IS_OLD_MS
        majority_ms = self.majority_ms()
        return wall_ms if majority_ms is not None and abs(wall_ms - majority_ms) <= APART_MS_MAX else NOTHING_IS_OLD_MS

    def majority_ms(self) -> int | None:
        """Return the majority's present time, or None if no heartbeat's answer to this process has had it yet."""
        at_zero_ms = self._majority_at_zero_ms
        return None if at_zero_ms is None else int(at_zero_ms + self._clock.monotonic_ms())

    def wrong_clock(self) -> WrongClock | None:
        """Return how far this node's clock is from the majority's, or None unless it is known to be too far."""
        if (majority_ms := self.majority_ms()) is None or not self._is_compared():
            return None
        ahead_ms = self._clock.wall_ms() - majority_ms
        return WrongClock(self._broker_id, ahead_ms) if abs(ahead_ms) > APART_MS_MAX else None

    def _is_compared(self) -> bool:
        return len(self._image().brokers) >= CLOCKS_MIN and not self.is_shared
