"""Judges from the times of its syncs whether one log directory is slow, and when it is well again (pure, L4).

Each second gives one sample: the time of its longest sync, which may be a sync that has not returned yet. A disk is
slow when its samples have been over `SLOW_MS` for `WINDOW_S` seconds, so a single long sync or a paused process is not
enough. A comparison with the other brokers decides whether a slow disk makes any leadership move
(`metadata/deciding/disk_speeds.py`).

A disk without writes has no syncs. So after a slow sync the disk gets *probes*, which are small test syncs, until it
has shown whether it is slow. An idle disk that is not in doubt gets no probes.
"""

import math
from collections import deque
from statistics import median_high
from typing import Final

SLOW_MS: Final = 500
"""A sync counts as slow above this time.

The limit is absolute, because a healthy hard disk is many times slower than the fast disks beside it.
"""
WINDOW_S: Final = 10
OUTLIERS_MAX: Final = 2
"""How many samples of the window may disagree with the others.

Some are allowed because a slow disk has fast seconds, and a good disk has slow seconds.
"""
SAMPLES_MIN: Final = 3
"""The fewest samples from which a disk reports a time for comparisons with other disks."""
LATE_TICK_S_MAX: Final = 4
"""The most samples that one late tick adds. A tick may be late because the node's loop waits for the slow disk."""
FIRST_WAIT_MS: Final = 10_000
"""How long a slow disk must be well before it counts as fast again. The time doubles at each relapse."""
WAIT_MS_MAX: Final = 1_800_000
FORGIVEN_AFTER_MS: Final = 3_600_000


class SyncTimes:
    """Keeps the recent sync times of one log directory, and judges whether it is slow. `now_ms` is monotonic time."""

    def __init__(self) -> None:
        self.is_slow = False
        """Whether the disk counts as slow. Once true, it stays true until the disk has been well for the whole wait."""
        self.well_in_ms = 0
        """How much longer the disk must stay well before it counts as fast again. It is 0 while the syncs are slow."""
        self._samples_ms = deque[float](maxlen=WINDOW_S)
        self._longest_ms = -1.0
        """The time of the longest sync that has ended since the last tick, or a negative number if none has."""
        self._slow_ms = 0.0
        self._wait_ms = 0
        self._ticked_ms: float | None = None
        self._unwell_ms = -math.inf

    @property
    def sync_ms(self) -> int | None:
        """The median time of a sync, or None if it is not known. While `is_slow` is true, it keeps its slow value."""
        if self.is_slow:
            return math.ceil(self._slow_ms)
        return math.ceil(median_high(self._samples_ms)) if len(self._samples_ms) >= SAMPLES_MIN else None

    def on_synced(self, took_ms: float) -> None:
        if took_ms > self._longest_ms:  # noqa: PLR1730 - it runs for every sync, and `max` takes longer
            self._longest_ms = took_ms

    def tick(self, now_ms: float, *, unfinished_ms: float | None, is_compared: bool) -> bool:
        """Take the sample of the last second, and return whether the disk needs a probe now.

        `unfinished_ms` is the age of the oldest sync that has not returned. `is_compared` says that another disk is
        slow and is being compared with this disk.
        """
        samples_ms = self._samples_ms
        longest_ms, self._longest_ms = self._longest_ms, -1.0
        seconds = 1 if self._ticked_ms is None else round((now_ms - self._ticked_ms) / 1000)
        self._ticked_ms = now_ms
        if longest_ms < 0 and unfinished_ms is None and not (is_compared or self._is_in_doubt()):
            samples_ms.clear()  # old samples must not vouch for a disk that has since become slow
            return False
        if longest_ms < 0 and samples_ms:
            longest_ms = samples_ms[-1]  # no sync has ended, so nothing shows that the disk has become better
        if longest_ms >= 0 or unfinished_ms is not None:
            samples_ms.extend([max(longest_ms, unfinished_ms or 0)] * min(max(seconds, 1), LATE_TICK_S_MAX))
            self._judge(now_ms)
        return unfinished_ms is None and (is_compared or self._is_in_doubt())

    def _is_in_doubt(self) -> bool:
        return self.is_slow or max(self._samples_ms, default=0) > SLOW_MS

    def _judge(self, now_ms: float) -> None:
        samples_ms = self._samples_ms
        slow_count = sum(sample_ms > SLOW_MS for sample_ms in samples_ms)
        spans_window = len(samples_ms) == WINDOW_S and min(samples_ms[0], samples_ms[-1]) > SLOW_MS
        if spans_window and slow_count >= WINDOW_S - OUTLIERS_MAX:
            if not self.is_slow:
                is_relapse = now_ms - self._unwell_ms < FORGIVEN_AFTER_MS
                self._wait_ms = min(2 * self._wait_ms, WAIT_MS_MAX) if is_relapse else FIRST_WAIT_MS
            self.is_slow = True
            self.well_in_ms = 0
            self._slow_ms = median_high(samples_ms)
            self._unwell_ms = now_ms
        elif self.is_slow:
            if slow_count > OUTLIERS_MAX:
                self._unwell_ms = now_ms
            self.well_in_ms = max(0, math.ceil(self._unwell_ms + self._wait_ms - now_ms))
            self.is_slow = self.well_in_ms > 0
