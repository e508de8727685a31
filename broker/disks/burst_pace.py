"""Spreads the work on a new topic's partitions over a second or two, so that other topics' writers get their turn.

Creating a replica and writing its first batch take a few milliseconds of CPU time and four fsyncs on each broker. A
hundred of them at once delay every other write for as long as they last. Invariant (L1): no step of a burst waits for
longer than `spread_s + GRACE_S` after the burst began, and none waits on a node that had no other writers.
"""

import math
from collections.abc import Callable
from typing import Final

PACED_PARTITIONS_MIN: Final = 20
"""A topic with fewer partitions is not paced."""
CREATION_S: Final = 1.0
FIRST_WRITES_S: Final = 1.5
"""Longer than `CREATION_S`, so that the followers have their replicas when the records come."""
GAP_S_MAX: Final = 0.04
GRACE_S: Final = 0.5
RESTED_S: Final = 1.0
"""A burst has ended when no step has come for so long."""


class BurstPace:
    """Decides when each step of a burst may run. Times are those of the node's loop."""

    def __init__(self, *, spread_s: float, has_writers: Callable[[str], bool]) -> None:
        """`has_writers` returns whether any topic but the given one is being written on this node."""
        self._spread_s = spread_s
        self._has_writers = has_writers
        self._until_s = -math.inf
        self.last_s = -math.inf
        """The time that the latest step was given."""

    def wait_s(self, now_s: float, topic_name: str, *, steps_count: int) -> float:
        """Return how long the next step must wait, in a burst of about `steps_count` steps."""
        if now_s - self.last_s > RESTED_S:
            self._until_s = now_s + self._spread_s + GRACE_S if self._has_writers(topic_name) else now_s
        gap_s = min(GAP_S_MAX, self._spread_s / max(steps_count, 1))
        self.last_s = max(now_s, min(self.last_s + gap_s, self._until_s))
        return self.last_s - now_s
