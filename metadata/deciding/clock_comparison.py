"""Compares the wall clocks that brokers send with their heartbeats, in order to find wrong clocks (pure, S20).

The controller's own wall clock counts like that of any other broker. Readings arrive at different moments, so each is
advanced by the monotonic time that has passed since its arrival before the readings are compared.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from metadata.broker_reports import NAMED_MAX, WrongClock

APART_MS_MAX: Final = 120_000
"""A clock that is further than this from the majority's time is wrong.

The limit is far above the travel time of a heartbeat, and small compared with any usual retention.
"""
READING_LASTS_MS: Final = 15_000
CLOCKS_MIN: Final = 3
"""The fewest brokers whose clocks are compared, because two clocks that differ do not show which is wrong."""


class Comparison(NamedTuple):
    majority_ms: int | None
    """The wall time on which a majority agrees. None if no majority agrees, or too few brokers have sent a time."""
    wrong_clocks: tuple[WrongClock, ...]


class ClockComparison:
    """Keeps the latest reading of each broker's wall clock, and finds the time of the majority."""

    def __init__(self) -> None:
        self._readings: dict[int, tuple[int, int]] = {}
        """By broker id: the wall time that the broker sent, and the monotonic time at which it arrived."""

    def note(self, broker_id: int, *, wall_ms: int, now_ms: int) -> None:
        self._readings[broker_id] = (wall_ms, now_ms)

    def compare(self, unfenced: Iterable[int], now_ms: int) -> Comparison:
        """Return the time on which a majority of the running brokers agrees, and the brokers whose clocks differ.

        A broker counts as running if it has a recent reading or is in `unfenced`. Unfenced brokers count even without a
        reading, because otherwise the first two brokers that reach a new controller would be a majority.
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
        # No majority agrees. If all readings are in, any clock may be wrong. Otherwise a majority may still come.
        suspects = sorted(times_ms)[:NAMED_MAX] if len(times_ms) == running_count else []
        return Comparison(None, tuple(WrongClock(broker_id, None) for broker_id in suspects))
