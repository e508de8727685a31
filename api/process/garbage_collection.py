"""Keep the pauses of Python's garbage collector short in a node with many objects.

A full collection visits every object, stops all threads meanwhile, and may begin during any request. So after a slow
collection the surviving objects are frozen (`gc.freeze`), and later collections skip them. A small node never
freezes anything.

A frozen object is still freed with its last reference, but a cycle of frozen objects is not. Only a collection of all
objects frees such cycles, and Python can't divide that into steps. But a heap nearly always grows because the node has
more to keep. So when the heap has grown by a quarter, this module first counts the objects that are still in use, in
short steps. It collects everything only if over a fifth of the frozen objects are garbage. The heap must be that large
at two checks in a row, so that the passing peak of one request does not count.
"""

import asyncio
import gc
import sys
from collections import defaultdict
from time import thread_time
from types import ModuleType
from typing import Final

SLOW_S: Final = 0.01
"""The CPU time above which a collection counts as slow, so that its survivors are frozen.

That holds for a young generation too, whose survivors a full collection would revisit, often in the same iteration.
"""
YOUNG_OBJECTS: Final = 4_000
"""The growth in the number of objects that starts a collection of the youngest generation.

With Python's default of 700, the objects of 64 HTTP requests in flight would start several collections.
"""
YOUNGER_COLLECTIONS: Final = 1
"""The threshold of the two older generations: each is collected after more than so many younger collections.

It is low so that a full collection meets few objects that are not frozen yet.
"""
CHECK_S: Final = 60.0
GROWTH: Final = 1.25
GARBAGE_MIN: Final = 50_000
"""So many frozen objects are not worth a pause, even in a small heap. The imports at a node's start leave fewer."""
STEP_S: Final = 0.002
"""The CPU time of one step of `count_reachable`. A pause of the same length follows each step."""


class GarbageCollection:
    def __init__(self) -> None:
        self._began_s = 0.0
        self._has_frozen = False
        self._blocks_max = 0.0
        """The number of allocated blocks above which the heap may hold too much frozen garbage."""
        self._was_above = False

    async def run(self) -> None:
        """Tune the collector, and freeze objects after slow collections, until the task is cancelled."""
        thresholds = gc.get_threshold()
        gc.set_threshold(YOUNG_OBJECTS, YOUNGER_COLLECTIONS, YOUNGER_COLLECTIONS)
        gc.callbacks.append(self._on_collection)
        try:
            while True:
                await asyncio.sleep(CHECK_S)
                await self.check_heap()
        finally:
            gc.callbacks.remove(self._on_collection)
            gc.set_threshold(*thresholds)

    def _on_collection(self, phase: str, _details: dict[str, int]) -> None:
        if phase == "start":
            self._began_s = thread_time()
        elif thread_time() - self._began_s > SLOW_S:
            gc.freeze()
            self._has_frozen = True

    async def check_heap(self) -> None:
        """Look for frozen garbage if the heap is too large now, and was too large at the previous check too."""
        is_above = self._has_frozen and sys.getallocatedblocks() > self._blocks_max
        if is_above and self._was_above:
            if GROWTH * await count_reachable() + GARBAGE_MIN < gc.get_freeze_count():
                collect_all()
            self._blocks_max = GROWTH * sys.getallocatedblocks()
            is_above = False
        self._was_above = is_above


async def count_reachable() -> int:
    """Return about how many objects of the collector the modules and the loop's tasks can reach.

    The node works between the steps, so the count is not exact. It only decides whether to collect: an object that it
    misses can cause a needless collection, but is never freed because of that.
    """
    waiting: list[object] = [sys.modules, asyncio.get_running_loop(), *asyncio.all_tasks()]
    # One byte for every 16 bytes of memory says whether the object there was counted. A set of ids would take six times
    # as much memory, and would stop the loop whenever it grows.
    marks = defaultdict[int, bytearray](lambda: bytearray(1 << 12))
    count = 0
    step_ends_s = thread_time() + STEP_S
    while waiting:
        for _ in range(min(len(waiting), 500)):
            address = id(found := waiting.pop())
            page = marks[address >> 16]
            index = address >> 4 & 0xFFF
            if not page[index]:
                page[index] = 1
                count += 1
                # In early releases of Python 3.12, the module `_asyncio` lists freed objects among its referents, and a
                # reference to one of them corrupts the heap. So only the globals of a module are followed.
                referents = [vars(found)] if type(found) is ModuleType else gc.get_referents(found)
                waiting += filter(gc.is_tracked, referents)
        if thread_time() > step_ends_s:
            await asyncio.sleep(STEP_S)
            step_ends_s = thread_time() + STEP_S
    return count


def collect_all() -> None:
    """Run a full collection that includes the frozen objects, and freeze the survivors."""
    gc.unfreeze()
    gc.collect()
    gc.freeze()
    # This collection finds nothing. It is needed because Python delays the next full collection in proportion to the
    # survivors of the last one, and this one has none.
    gc.collect()
