"""A search by time looks at each segment a few times, and lets other requests run, however many segments it passes."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from broker import steps
from broker.replication.replica import ACKS_ALL
from logstore.log_answers import NotCachedError
from logstore.segments.segment import Segment
from tests.broker.nodes import leader_on, ready
from tests.clusters import RealCluster, create
from tests.logstore.harness.cold_files import ColdFiles
from wire.record_batch import build_batch

SEGMENTS = 40


@asynccontextmanager
async def restarted(folder):
    """The leader of a log with one segment for each second, none of which it has read since its start."""
    cluster = RealCluster(folder)
    async with cluster.running() as node:
        topic_id = await create(await ready(node), "history", retention_ms="-1")
        replica = await leader_on(node, topic_id)
        for second in range(SEGMENTS):
            replica.log.roll()
            await replica.append(build_batch([(None, b"v", (), 1000 * second)]), acks=ACKS_ALL, timeout_ms=30_000)
    async with cluster.running() as node:
        yield await leader_on(await ready(node), topic_id)


@pytest.mark.ci
@pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="the cold cache needs /proc to find a file's name")
async def test_a_miss_of_the_page_cache_does_not_restart_the_search(tmp_path, monkeypatch):
    async with restarted(tmp_path) as replica:
        files, calls, real = ColdFiles(monkeypatch, "history"), [], Segment.find_max_timestamp_ms
        monkeypatch.setattr(Segment, "find_max_timestamp_ms", lambda one, **how: calls.append(one) or real(one, **how))
        assert (await replica.find_timestamp(29_001)).offset == 30
        assert not replica.log.segments[31].is_loaded
        assert await replica.newest_timestamp_ms() == 1000 * (SEGMENTS - 1)
        assert await replica.find_timestamp(1000 * SEGMENTS) is None
        files.check_and_drop()
        assert calls.count(replica.log.segments[0]) < SEGMENTS // 2


async def test_a_search_through_cached_files_pauses_too(tmp_path, monkeypatch):
    async with restarted(tmp_path) as replica:
        with pytest.raises(NotCachedError):
            replica.offset_for_timestamp(29_001, cached_only=True)
        monkeypatch.setattr(steps, "STEP_S", 0)
        search, loaded_counts = asyncio.create_task(replica.find_timestamp(29_001)), set()
        while not search.done():
            loaded_counts.add(sum(segment.is_loaded for segment in replica.log.segments))
            await asyncio.sleep(0)
        assert search.result().offset == 30
        assert len(loaded_counts) > 20
