"""The controller's comparison of the wall clocks that brokers send with their heartbeats (pure, S20).

The controller's own wall clock counts like any other. Each reading is kept as its distance from the controller's
monotonic clock, so that readings of different moments can be compared.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from metadata.broker_reports import NAMED_MAX, WrongClock

APART_MS_MAX: Final = 120_000
"""Far more than a heartbeat is under way, and little beside any usual retention."""
READING_LASTS_MS: Final = 15_000
CLOCKS_MIN: Final = 3
"""Two clocks that differ do not show which of them is wrong."""


class Comparison(NamedTuple):
    majority_ms: int | None
    """The wall time on which a majority agrees; None if there is none, or too few brokers have sent theirs."""
    wrong_clocks: tuple[WrongClock, ...]


class ClockComparison:
    """The latest reading of each broker's clock."""

    def __init__(self) -> None:
        self._readings: dict[int, tuple[int, int]] = {}
        """By broker: the wall time that it sent, and the monotonic time at which that arrived."""

    def note(self, broker_id: int, *, wall_ms: int, now_ms: int) -> None:
        self._readings[broker_id] = (wall_ms, now_ms)

    def compare(self, unfenced: Iterable[int], now_ms: int) -> Comparison:
        """Find the time of the majority of the running brokers, those with a recent reading and the `unfenced`.

        The unfenced count without a reading, or the first two brokers that reach a new controller would decide.
        """
        times_ms = {
            broker_id: wall_ms + now_ms - arrived_ms
            for broker_id, (wall_ms, arrived_ms) in self._readings.items()
            if now_ms - arrived_ms < READING_LASTS_MS
        }
        if len(times_ms) <= 1:
            return Comparison(None, ())
        running_count = len({*unfenced, *times_ms})
        median_ms = sorted(times_ms.values())[len(times_ms) // 2]
        apart = sorted(broker_id for broker_id, time_ms in times_ms.items() if abs(time_ms - median_ms) > APART_MS_MAX)
        if 2 * (len(times_ms) - len(apart)) > running_count:
            wrong = (WrongClock(broker_id, times_ms[broker_id] - median_ms) for broker_id in apart[:NAMED_MAX])
            return Comparison(median_ms, tuple(wrong))
        suspects = sorted(times_ms)[:NAMED_MAX] if len(times_ms) == running_count else []
        return Comparison(None, tuple(WrongClock(broker_id, None) for broker_id in suspects))
