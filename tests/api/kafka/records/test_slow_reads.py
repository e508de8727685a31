"""While a disk is slow to read, only the readers of its old records wait."""

import asyncio
import os
import threading
from pathlib import Path

import pytest

from api.kafka.records.list_offsets import _OffsetFinder
from broker.replication import replica
from logstore.segments import segment
from logstore.storage import PosixStorage
from metadata.requests import DeleteTopicRequest
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic


class SlowDisk:
    """Takes the files of topic `old` out of the page cache. A read of them waits until the test sets `answers`."""

    def __init__(self, monkeypatch):
        self.answers, self.is_read = threading.Event(), threading.Event()
        self.keeps_pages = True
        self.loop_reads = 0
        self._is_loaded = False
        monkeypatch.setattr(segment, "FRESH_MS", -1)
        monkeypatch.setattr(PosixStorage, "is_cached", lambda _, handle, *__: not self._is_missing(handle))
        monkeypatch.setattr(PosixStorage, "pread", staticmethod(self._pread))

    def _is_missing(self, handle):
        file = Path(f"/proc/self/fd/{handle}").readlink()
        return not self._is_loaded and file.suffix == ".log" and file.parent.name.startswith("old-")

    def _pread(self, handle, size_bytes, position):
        if self._is_missing(handle):
            if threading.current_thread() is threading.main_thread():
                self.loop_reads += 1
            else:
                self.is_read.set()
                assert self.answers.wait(60)
                self._is_loaded = self.keeps_pages
        return os.pread(handle, size_bytes, position)


@pytest.fixture
async def old(cluster, client):
    topic = await cluster.create("old")
    await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"of last week"))
    return topic


@pytest.fixture
async def disk(old, monkeypatch):
    yield (slow := SlowDisk(monkeypatch))
    slow.answers.set()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("options", [{"max_wait_ms": 0}, {"max_wait_ms": 20_000, "min_bytes": 0}])
async def test_a_write_is_answered_while_a_consumer_waits_for_the_disk(cluster, client, old, disk, options):
    live = await cluster.create("live")
    client.send(ApiKey.FETCH, fetch(old.topic_id, **options))
    await until(disk.is_read.is_set)
    writer = await RawClient.connect(cluster.nodes[0].listener.port)
    assert produced(await writer.ask(ApiKey.PRODUCE, produce(live.topic_id, b"now"))).base_offset == 0
    assert b"now" in bytes(fetched(await writer.ask(ApiKey.FETCH, fetch(live.topic_id))).records)
    disk.answers.set()
    assert b"of last week" in bytes(fetched(await client.answer()).records)
    assert disk.loop_reads == 0


@pytest.mark.ci
async def test_the_loop_reads_what_a_thread_could_not_load(client, old, disk):
    disk.keeps_pages = False
    disk.answers.set()
    assert b"of last week" in bytes(fetched(await client.ask(ApiKey.FETCH, fetch(old.topic_id))).records)
    assert disk.loop_reads


async def test_a_topic_may_be_deleted_while_a_thread_reads_it(cluster, client, old, disk):
    client.send(ApiKey.FETCH, fetch(old.topic_id, max_wait_ms=20_000))
    await until(disk.is_read.is_set)
    await cluster.nodes[0].node.admin(DeleteTopicRequest(topic_id=old.topic_id), timeout_s=30)
    assert fetched(await client.answer()).error_code != ErrorCode.NONE


async def test_l1_other_reads_wait_for_the_disk_too_but_not_for_ever(cluster, old, disk, monkeypatch):
    """HTTP reads, streams, searches and backups read with `Replica.fetch`."""
    leader = cluster.nodes[0].node.replica(old.topic_id, 0)
    with monkeypatch.context() as patch:
        patch.setattr(replica, "LOAD_WAIT_S", 0.01)
        with pytest.raises(RefusedError, match="has not completed a read"):
            await leader.fetch(0, max_bytes=1000)
    reading = asyncio.ensure_future(leader.fetch(0, max_bytes=1000))
    disk.answers.set()
    assert b"of last week" in bytes((await reading).slice.data)
    assert disk.loop_reads == 0


@pytest.mark.sampled(1)
@pytest.mark.parametrize("timestamp", [0, -3], ids=["a time", "the greatest time"])
async def test_a_search_by_time_lets_a_thread_wait_for_the_disk(client, disk, timestamp):
    topics = [ListOffsetsTopic("old", [ListOffsetsPartition(timestamp=timestamp)])]
    disk.answers.set()
    answer = await client.ask(ApiKey.LIST_OFFSETS, ListOffsetsRequest(replica_id=-1, topics=topics), 9)
    assert (answer.topics[0].partitions[0].offset, disk.loop_reads) == (0, 0)


async def test_s12_a_search_that_ended_before_the_high_watermark_was_known_is_refused(client, disk, monkeypatch):
    """A new leader may learn its high watermark while the request still waits for the search of another partition."""
    search_slowly = _OffsetFinder.search_slowly

    async def search_as_new_leader(finder, led, timestamp):
        with monkeypatch.context() as patch:
            patch.setattr(type(led), "knows_high_watermark", False)
            patch.setattr(type(led.log), "readable_end_offset", lambda *_, **__: 0)
            await search_slowly(finder, led, timestamp)

    monkeypatch.setattr(_OffsetFinder, "search_slowly", search_as_new_leader)
    topics = [ListOffsetsTopic("old", [ListOffsetsPartition(timestamp=0)])]
    disk.answers.set()
    answer = await client.ask(ApiKey.LIST_OFFSETS, ListOffsetsRequest(replica_id=-1, topics=topics), 9)
    assert answer.topics[0].partitions[0].error_code == ErrorCode.OFFSET_NOT_AVAILABLE
