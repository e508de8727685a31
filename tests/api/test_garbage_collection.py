"""A full collection does not visit again what a slow one has visited, and frozen cycles do not stay for ever."""

import asyncio
import gc
import subprocess
import sys
import weakref
from pathlib import Path

import pytest

from api.process import garbage_collection
from api.process.garbage_collection import GarbageCollection


class Cycle:
    def __init__(self):
        self.itself = self


@pytest.fixture
async def collection():
    gc.freeze()  # else each collection would visit what earlier tests have left
    made = GarbageCollection()
    running = asyncio.create_task(made.run())
    await asyncio.sleep(0)
    yield made
    running.cancel()
    await asyncio.wait([running])


def dropped_survivor():
    """A weak reference to a cycle that became garbage between two full collections."""
    cycle = Cycle()
    reference = weakref.ref(cycle)
    gc.collect()
    del cycle
    gc.collect()
    return reference


async def check_heap_with(collection, monkeypatch, *sizes):
    for blocks in sizes:
        monkeypatch.setattr(sys, "getallocatedblocks", lambda blocks=blocks: blocks)
        await collection.check_heap()


async def test_a_node_with_quick_collections_freezes_nothing(collection, monkeypatch):
    monkeypatch.setattr(garbage_collection, "SLOW_S", 60.0)
    monkeypatch.setattr(garbage_collection, "collect_all", pytest.fail)
    assert dropped_survivor()() is None
    await check_heap_with(collection, monkeypatch, 1000, 2000, 3000)


@pytest.mark.ci
async def test_frozen_cycles_are_freed_when_the_heap_has_grown_and_stays_large(collection, monkeypatch):
    async def count_nothing():
        return 0

    monkeypatch.setattr(garbage_collection, "SLOW_S", -1.0)
    monkeypatch.setattr(garbage_collection, "count_reachable", count_nothing)
    monkeypatch.setattr(garbage_collection, "GARBAGE_MIN", 0)
    await check_heap_with(collection, monkeypatch, 1000)
    first = dropped_survivor()
    assert first() is not None, "later collections skip it"
    await check_heap_with(collection, monkeypatch, 1000, 1000)
    assert first() is None
    second = dropped_survivor()
    await check_heap_with(collection, monkeypatch, 1200, 1200, 5000, 1200, 1300)
    assert second() is not None, "one large request causes no pause"
    await check_heap_with(collection, monkeypatch, 1300)
    assert second() is None


async def grow_and_drop():
    """Run in a process of its own, whose heap has no garbage of other tests."""
    collection, collections, iterations = GarbageCollection(), [], []

    async def note_iterations():
        while True:
            iterations.append(await asyncio.sleep(0.001))

    tasks = [asyncio.create_task(collection.run()), asyncio.create_task(note_iterations())]
    await asyncio.sleep(0)
    collect_all, garbage_collection.SLOW_S = garbage_collection.collect_all, -1.0
    garbage_collection.collect_all = lambda: collections.append(collect_all())
    collection.kept = [Cycle() for _ in range(100_000)]
    for _ in range(2):
        await collection.check_heap()
    assert not collections, "the objects are in use"
    assert len(iterations) > 2, "the count lets other tasks run"
    dropped = [Cycle() for _ in range(200_000)]
    first = weakref.ref(dropped[0])
    del dropped
    for _ in range(2):
        await collection.check_heap()
    assert (len(collections), first()) == (1, None)
    for task in tasks:
        task.cancel()


@pytest.mark.ci
def test_a_grown_heap_is_collected_only_if_much_of_it_is_garbage():
    program = "import asyncio, tests.api.test_garbage_collection as test; asyncio.run(test.grow_and_drop())"
    subprocess.run([sys.executable, "-c", program], cwd=Path(__file__).parents[2], check=True, timeout=100)
