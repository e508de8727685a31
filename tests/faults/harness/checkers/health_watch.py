"""Checks that no node says "All well" while a partition takes no writes (H2).

The limit is the time within which clients must go on (L6), because no fault of a campaign lasts for the minute of H2.
"""

import contextlib
import random
import time
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.history import Operation, Outcome, Send
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import Node
from tests.progress_checks.standstills import PROGRESS_WITHIN_S

PAUSE_S: Final = 1.0
RETRIED_WITHIN_S: Final = 5.0
"""After a fault, health may be good a moment before the writers have tried again."""


class HealthWatch(ClientThreads):
    """Asks every node for the cluster's health, each in a thread of its own because a node may hang."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        super().__init__(random.Random(0))
        self._nodes = list(nodes)
        self._well: list[tuple[float, int]] = []

    def start(self) -> None:
        self._begin(self._watch, len(self._nodes))

    def judge(self, history: Iterable[Operation]) -> list[Violation]:
        """Call this before the writers stop."""
        return silent_stalls(list(history), list(self._well), until_s=time.monotonic())

    def _watch(self, *_: object) -> None:
        node = self._nodes.pop()
        while not self._stopping.wait(PAUSE_S):
            with contextlib.suppress(AssertionError, NotSentError, DoubtfulError):
                if node.ask("/v3/clusters/-/health", timeout_s=2)["healthy"]:
                    self._well.append((time.monotonic(), node.node_id))


def silent_stalls(history: Iterable[Operation], well: list[tuple[float, int]], *, until_s: float) -> list[Violation]:
    """Return at most one violation a partition. `well` has the time and the node of each answer "All well"."""
    acknowledged: defaultdict[str, list[float]] = defaultdict(list)
    for send in history:
        if isinstance(send, Send) and send.outcome is Outcome.ACKNOWLEDGED:
            acknowledged[send.partition].append(send.ended_s)
    found = []
    for partition, unsorted in acknowledged.items():
        times = sorted([*unsorted, until_s])
        for at_s, node_id in well:
            after = bisect_left(times, at_s)
            stalled_s = at_s - times[after - 1] if after else 0
            if stalled_s > PROGRESS_WITHIN_S and times[after] - at_s > RETRIED_WITHIN_S:
                what = f'node {node_id} said "All well" {stalled_s:.0f} s after the last acknowledged write (H2)'
                found.append(Violation("silent-stall", partition, what))
                break
    return found
