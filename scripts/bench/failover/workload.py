"""Clients that work all the time, and the pauses that they suffer.

Each row has activities that should continue without a gap, such as the writes of one producer to one partition. The
pause of a row is the longest gap between two successes of any of its activities.
"""

import bisect
import itertools
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from typing import Final, Self

from scripts.bench.peers.pump import fail

PACE_S: Final = 0.04
"""The time between two attempts of an activity, and so the resolution of the figures."""
TIMEOUT_S: Final = 120.0
CLOSE_S: Final = 5.0
"""A client may wait long for a dead node while it closes, and the servers must be stopped all the same."""


class Workload:
    """Runs each client on a thread, until the context ends."""

    def __init__(self) -> None:
        self.rows: dict[str, list[list[float]]] = defaultdict(list)
        """For each activity of a row, the times of its successes."""
        self.survivor = 0
        """The index of a node that the next kill spares, for clients that know only one node."""
        self._stopping = threading.Event()
        self._threads: list[threading.Thread] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        deadline_s = time.monotonic() + CLOSE_S
        for thread in self._threads:
            thread.join(max(0.0, deadline_s - time.monotonic()))

    def add(self, row: str) -> Callable[[], None]:
        """Add an activity, and return the function that notes a success."""
        successes_s: list[float] = []
        self.rows[row].append(successes_s)
        return lambda: successes_s.append(time.perf_counter())

    def start(self, client: Callable[[], None]) -> None:
        self._threads.append(threading.Thread(target=client, daemon=True))
        self._threads[-1].start()

    def goes_on(self, *, after_s: float = PACE_S) -> bool:
        """Wait before a client's next attempt; False if the client must end."""
        return not self._stopping.wait(after_s)

    def wait_until_steady(self, *, for_s: float) -> None:
        """Return when every activity has had a success, and one more `for_s` later."""
        deadline_s = time.perf_counter() + TIMEOUT_S
        for lead_s in (0, for_s):
            since_s = time.perf_counter() + lead_s
            while late := [row for row, series in self.rows.items() if any(times[-1:] < [since_s] for times in series)]:
                if time.perf_counter() > deadline_s:
                    fail(f"no success within {TIMEOUT_S:g} s: {', '.join(late)}")
                time.sleep(0.02)

    def pauses_s(self, *, since_s: float) -> dict[str, float]:
        """Return for each row the longest gap that has ended since then."""
        return {row: max(_longest_gap_s(times, since_s) for times in series) for row, series in self.rows.items()}


def _longest_gap_s(successes_s: list[float], since_s: float) -> float:
    recent_s = successes_s[max(0, bisect.bisect(successes_s, since_s) - 1) :]
    return max((later - earlier for earlier, later in itertools.pairwise(recent_s)), default=0.0)
