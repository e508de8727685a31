"""Keeps the tracebacks of a node's failed jobs until their dead letters are written. Pure, and never stored.

A traceback is too large for a queue's stored state, so a dead letter lacks it if the leader changes before the letter
is written, or if the node has had to forget it.
"""

from typing import Final

from broker.groups.share.state import SharedPartition

KEPT_MAX: Final = 1_000
"""How many tracebacks a node with 2 GiB keeps, of at most 8 KiB each. A further one replaces the oldest."""

Delivery = tuple[str, SharedPartition, int, tuple[int, int]]
"""The group, the partition and the offset of a job, and the epoch and number of its last lock."""


class Tracebacks:
    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._texts: dict[Delivery | None, str] = {}

    def note(self, delivery: Delivery, traceback: str) -> None:
        self._texts[delivery] = traceback
        if len(self._texts) > self._count_max:
            del self._texts[next(iter(self._texts))]

    def get(self, delivery: Delivery | None) -> str | None:
        return self._texts.get(delivery)

    def forget(self, delivery: Delivery | None) -> None:
        self._texts.pop(delivery, None)
