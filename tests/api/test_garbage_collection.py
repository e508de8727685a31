"""A full collection does not visit again what a slow one has visited, and frozen cycles do not stay for ever."""

import asyncio
import gc
import sys
import weakref

import pytest

from api import garbage_collection
from api.garbage_collection import GarbageCollection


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


def check_heap_with(collection, monkeypatch, *sizes):
    for blocks in sizes:
        monkeypatch.setattr(sys, "getallocatedblocks", lambda blocks=blocks: blocks)
        collection.check_heap()


async def test_a_node_with_quick_collections_freezes_nothing(collection, monkeypatch):
    monkeypatch.setattr(garbage_collection, "SLOW_S", 60.0)
    monkeypatch.setattr(garbage_collection, "collect_all", pytest.fail)
    assert dropped_survivor()() is None
    check_heap_with(collection, monkeypatch, 1000, 2000, 3000)


@pytest.mark.long
@pytest.mark.ci
async def test_frozen_cycles_are_freed_when_the_heap_has_grown_and_stays_large(collection, monkeypatch):
    monkeypatch.setattr(garbage_collection, "SLOW_S", -1.0)
    check_heap_with(collection, monkeypatch, 1000)
    first = dropped_survivor()
    assert first() is not None, "later collections skip it"
    check_heap_with(collection, monkeypatch, 1000, 1000)
    assert first() is None
    second = dropped_survivor()
    check_heap_with(collection, monkeypatch, 1200, 1200, 5000, 1200, 1300)
    assert second() is not None, "one large request causes no pause"
    check_heap_with(collection, monkeypatch, 1300)
    assert second() is None
