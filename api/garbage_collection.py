"""Keeps the pauses of Python's garbage collector short in a node with many objects.

A full collection visits every object, stops all threads meanwhile, and may begin in any request. So the survivors of a
slow one are frozen: later collections skip them. A frozen object is still freed with its last reference, but a cycle
of frozen objects is not. These cycles are collected by Python's own rule, when the heap has grown by a quarter, but
only if it stays that large, as it does not after a request. A small node never freezes anything.
"""

import asyncio
import gc
import sys
from time import thread_time
from typing import Final

OLDEST: Final = 2
"""The generation of a full collection."""
SLOW_S: Final = 0.01
YOUNG_OBJECTS: Final = 4_000
"""So many more objects start a collection. With Python's 700, those of 64 HTTP requests in flight start several."""
YOUNGER_COLLECTIONS: Final = 1
"""More than these precede a collection of the next generation, so that a full one meets few new objects."""
CHECK_S: Final = 60.0
GROWTH: Final = 1.25


class GarbageCollection:
    def __init__(self) -> None:
        self._began_s = 0.0
        self._has_frozen = False
        self._blocks_max = 0.0
        """The size of the heap above which it may hold too much frozen garbage."""
        self._was_above = False

    async def run(self) -> None:
        """Watch the collections of this process until the task is cancelled."""
        thresholds = gc.get_threshold()
        gc.set_threshold(YOUNG_OBJECTS, YOUNGER_COLLECTIONS, YOUNGER_COLLECTIONS)
        gc.callbacks.append(self._on_collection)
        try:
            while True:
                await asyncio.sleep(CHECK_S)
                self.check_heap()
        finally:
            gc.callbacks.remove(self._on_collection)
            gc.set_threshold(*thresholds)

    def _on_collection(self, phase: str, details: dict[str, int]) -> None:
        if details["generation"] != OLDEST:
            return
        if phase == "start":
            self._began_s = thread_time()
        elif thread_time() - self._began_s > SLOW_S:
            gc.freeze()
            self._has_frozen = True

    def check_heap(self) -> None:
        """Collect the frozen objects too, if the heap is too large now and was at the last check."""
        is_above = self._has_frozen and sys.getallocatedblocks() > self._blocks_max
        if is_above and self._was_above:
            collect_all()
            self._blocks_max, is_above = GROWTH * sys.getallocatedblocks(), False
        self._was_above = is_above


def collect_all() -> None:
    """Collect the frozen objects too, and freeze the survivors."""
    gc.unfreeze()
    gc.collect()
    gc.freeze()
    gc.collect()  # finds nothing; Python delays the next one in proportion to the survivors of the last
