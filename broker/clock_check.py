"""Whether this node may delete by its wall clock (S20).

The answer to a heartbeat has the time of the majority. The node carries that time on with its monotonic clock, and
compares its wall clock with it at every deletion. So a jump between two heartbeats is seen at once, and a node whose
clock is right goes on deleting while the quorum has no leader. The time of the majority is never stored: after a start
the node deletes nothing by time until an answer has that time again.

Clocks are not compared with fewer than three nodes, nor before metadata version 5, when some nodes may send none.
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
"""The start of the epoch. A rule that gets it as the present time finds nothing expired, and still goes by size."""


class ClockCheck:
    """`is_registered`: whether this process was registered. Before that, its image may be of long ago."""

    def __init__(
        self, broker_id: int, clock: Clock, *, image: Callable[[], Image], is_registered: Callable[[], bool]
    ) -> None:
        self.is_shared = False
        """Set in a test cluster, whose nodes share one clock. A test moves it in all, but not in the same instant."""
        self._broker_id = broker_id
        self._clock = clock
        self._image = image
        self._is_registered = is_registered
        self._majority_at_zero_ms: float | None = None
        """The time of the majority minus this machine's monotonic time."""
        self._was_wrong = False

    def reading(self) -> int | UnsetType:
        """The wall time for the next heartbeat."""
        return max(0, self._clock.wall_ms()) if self._is_compared() else UNSET

    def on_answer(self, answer: HeartbeatAnswer) -> None:
        """Learn the time of the majority. An answer without one leaves the last in force."""
        if answer.majority_ms is not UNSET:
            self._majority_at_zero_ms = answer.majority_ms - self._clock.monotonic_ms()
        wrong = self.wrong_clock()
        if wrong is not None and not self._was_wrong:
            logger().error("clock far from the majority's: nothing is deleted by time", ahead_ms=wrong.ahead_ms)
        elif wrong is None and self._was_wrong:
            logger().info("clock agrees with the majority's again")
        self._was_wrong = wrong is not None

    def deletion_ms(self) -> int:
        """The present time for every rule that deletes by age: the wall time if it is right, or `NOTHING_IS_OLD_MS`."""
        wall_ms = self._clock.wall_ms()  # read once, so that the time that is used is the one that was checked
        if not self._is_compared():
            return wall_ms if self.is_shared or self._is_registered() else NOTHING_IS_OLD_MS
        majority_ms = self.majority_ms()
        return wall_ms if majority_ms is not None and abs(wall_ms - majority_ms) <= APART_MS_MAX else NOTHING_IS_OLD_MS

    def dating_ms(self) -> int:
        """The date for what expires by age: the wall time, or the majority's if this node's clock is far behind.

        A date from a clock that is behind would make every right clock take a new thing for an old one.
        """
        wrong = self.wrong_clock()
        return self._clock.wall_ms() - (min(wrong.ahead_ms or 0, 0) if wrong is not None else 0)

    def majority_ms(self) -> int | None:
        """The present time of the majority; None if no answer to this process has had it yet."""
        at_zero_ms = self._majority_at_zero_ms
        return None if at_zero_ms is None else int(at_zero_ms + self._clock.monotonic_ms())

    def wrong_clock(self) -> WrongClock | None:
        """How wrong this node's clock is, if it is known to be."""
        if (majority_ms := self.majority_ms()) is None or not self._is_compared():
            return None
        ahead_ms = self._clock.wall_ms() - majority_ms
        return WrongClock(self._broker_id, ahead_ms) if abs(ahead_ms) > APART_MS_MAX else None

    def _is_compared(self) -> bool:
        image = self._image()
        has_version = image.cluster_metadata_version >= SAFEGUARDS_METADATA_VERSION
        return has_version and len(image.brokers) >= CLOCKS_MIN and not self.is_shared
