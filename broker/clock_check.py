"""Decides whether this node's wall clock can be trusted for deleting things by their age (S20).

The answer to a heartbeat has the time on which a majority of the nodes agree. The node advances that time with its
monotonic clock, and compares its wall clock with it at every deletion. So a jump between two heartbeats is seen at
once, and a node whose clock is right goes on deleting while the quorum has no leader. The majority's time is never
stored. After a start, the node deletes nothing by age until a heartbeat's answer has that time again.

Clocks are not compared in a cluster of fewer than three nodes. They are not compared before metadata version 5 either,
because some nodes may then not send their time.
"""

from collections.abc import Callable
from typing import Final

from msgspec import UNSET, UnsetType

from broker.clock import Clock
from broker.event_log import logger
from metadata.answers import HeartbeatAnswer
from metadata.broker_reports import WrongClock
from metadata.deciding.clock_comparison import APART_MS_MAX, CLOCKS_MIN
from metadata.image import SAFEGUARDS_METADATA_VERSION, Image

NOTHING_IS_OLD_MS: Final = 0
"""The time that deletion rules get while the clock can't be trusted: the start of the Unix epoch.

A rule that takes it for the present time finds nothing expired, but still deletes by size.
"""


class ClockCheck:
    """Compares this node's wall clock with the majority's time, and gives out the times that are safe to use.

    `is_registered` returns whether this process has registered. Until then its image may be long out of date.
    """

    def __init__(
        self, broker_id: int, clock: Clock, *, image: Callable[[], Image], is_registered: Callable[[], bool]
    ) -> None:
        self.is_shared = False
        """Whether all nodes share one clock, as in a test cluster, so that clocks are not compared.

        A test moves the clock in all nodes, but not in the same instant.
        """
        self._broker_id = broker_id
        self._clock = clock
        self._image = image
        self._is_registered = is_registered
        self._majority_at_zero_ms: float | None = None
        """The time of the majority minus this machine's monotonic time."""
        self._was_wrong = False

    def reading(self) -> int | UnsetType:
        """Return the wall time to send in the next heartbeat, or UNSET if clocks are not compared."""
        return max(0, self._clock.wall_ms()) if self._is_compared() else UNSET

    def on_answer(self, answer: HeartbeatAnswer) -> None:
        """Learn the majority's time from a heartbeat's answer. If the answer has none, keep the last known time."""
        if answer.majority_ms is not UNSET:
            self._majority_at_zero_ms = answer.majority_ms - self._clock.monotonic_ms()
        wrong = self.wrong_clock()
        if wrong is not None and not self._was_wrong:
            logger().error("clock far from the majority's: nothing is deleted by time", ahead_ms=wrong.ahead_ms)
        elif wrong is None and self._was_wrong:
            logger().info("clock agrees with the majority's again")
        self._was_wrong = wrong is not None

    def deletion_ms(self) -> int:
        """Return the time that rules which delete by age must take as the present.

        That is the wall time if the clock can be trusted, and otherwise `NOTHING_IS_OLD_MS`.
        """
        wall_ms = self._clock.wall_ms()  # read once, so that the time that is used is the one that was checked
        if not self._is_compared():
            return wall_ms if self.is_shared or self._is_registered() else NOTHING_IS_OLD_MS
        majority_ms = self.majority_ms()
        return wall_ms if majority_ms is not None and abs(wall_ms - majority_ms) <= APART_MS_MAX else NOTHING_IS_OLD_MS

    def dating_ms(self) -> int:
        """Return the time with which to date something that will expire by its age.

        That is the wall time, or the majority's time if this node's clock is far behind. With a date from such a clock,
        nodes whose clocks are right would take a new thing for an old one.
        """
        wrong = self.wrong_clock()
        return self._clock.wall_ms() - (min(wrong.ahead_ms or 0, 0) if wrong is not None else 0)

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
        image = self._image()
        has_version = image.cluster_metadata_version >= SAFEGUARDS_METADATA_VERSION
        return has_version and len(image.brokers) >= CLOCKS_MIN and not self.is_shared
