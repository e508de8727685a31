"""A running node compacts the logs that are due, and refuses records without a key in compacted topics."""

import asyncio
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from broker.disks import log_cleaning
from broker.replication.replica import ACKS_ALL
from logstore.log_directory import LogDirectory
from tests.api.http.harness.real_groups import C, group_cluster
from tests.broker.nodes import leader_on, ready
from tests.cli.backups.sites import running_site
from tests.clusters import RealCluster, create
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch, iterate_batches

SOON = ("log.cleaner.backoff.ms=20", "log.flush.offset.checkpoint.interval.ms=100")


async def put(replica, key, value):
    batch = build_batch([(key, value, (), time.time_ns() // 1_000_000)])
    return (await replica.append(batch, acks=ACKS_ALL, timeout_ms=30_000)).base_offset


async def records(replica):
    found, offset = [], replica.earliest_offset
    while offset < replica.high_watermark:
        slice_ = (await replica.fetch(offset, max_bytes=1 << 20)).slice
        assert slice_.next_offset > offset
        found += [(one.offset, one.key, one.value) for batch in iterate_batches(slice_.data) for one in batch.records()]
        offset = slice_.next_offset
    return found


@pytest.mark.ci
async def test_a_node_compacts_a_log_and_reads_it_after_a_restart(tmp_path: Path):
    cluster = RealCluster(tmp_path)
    configs = {"cleanup_policy": "compact", "segment_bytes": "1000", "min_cleanable_dirty_ratio": "0.1"}
    async with cluster.running(1, *SOON) as node:
        topic_id = await create(await ready(node), "latest", **configs)
        replica = await leader_on(node, topic_id)
        for number in range(60):
            await put(replica, b"k%d" % (number % 3), b"v%d" % number)
        await until(lambda: replica.log.compaction.clean_end_offset > 40)
        found = await records(replica)
        assert {key: value for _, key, value in found} == {b"k0": b"v57", b"k1": b"v58", b"k2": b"v59"}
        assert len(found) < 25
        assert all(b"v%d" % offset == value for offset, _, value in found)
        stored = replica.log.read(0, max_bytes=1, upper_offset=60)
        fetched = await replica.fetch(0, max_bytes=1)
        assert [next(iterate_batches(one.data)).record_count for one in (stored, fetched.slice)] == [0, 1]
    async with cluster.running(1, "log.cleaner.enable=false") as node:
        replica = await leader_on(await ready(node), topic_id)
        assert replica.high_watermark == 60
        assert {b"v57", b"v58", b"v59"} <= {value for _, _, value in await records(replica)}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("flush_messages", ["1", "1000000"])
async def test_compaction_does_not_wait_for_a_checkpoint(tmp_path: Path, flush_messages: str):
    """Checkpoints come once a minute; a log is cleaned within `log.cleaner.backoff.ms` after it is due."""
    settings = ("log.cleaner.backoff.ms=20", "log.flush.offset.checkpoint.interval.ms=3600000")
    async with RealCluster(tmp_path).running(1, *settings) as node:
        configs = {"segment_bytes": "1000", "min_cleanable_dirty_ratio": "0.1", "flush_messages": flush_messages}
        replica = await leader_on(await ready(node), await create(node, "latest", cleanup_policy="compact", **configs))
        for _ in range(2):
            for number in range(60):
                await put(replica, b"k%d" % (number % 3), b"v%d" % number)
            last_dirty_offset = replica.log.segments[-2].next_offset
            await until(lambda end=last_dirty_offset: replica.log.compaction.clean_end_offset >= end)
            point = replica.log.compaction.written_point
            assert last_dirty_offset <= point.segment_base_offset <= point.offset


@pytest.mark.ci
async def test_a_lower_backoff_ends_the_pause_that_has_begun(tmp_path: Path):
    async with running_site(tmp_path, settings=["log.cleaner.backoff.ms=86400000"]) as site:
        await site.create(cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")
        await put(site.replica(), b"k", b"v")
        site.replica().log.roll()
        await site.http("PUT", "/broker-configs/log.cleaner.backoff.ms", json={"value": "20"})
        await until(lambda: site.replica().log.compaction.clean_end_offset == 1)


async def test_a_record_without_a_key_is_refused_and_nothing_is_written(tmp_path: Path):
    async with RealCluster(tmp_path).running() as node:
        replica = await leader_on(node, await create(await ready(node), "latest", cleanup_policy="compact,delete"))
        with pytest.raises(RefusedError, match="give every record a key") as caught:
            await put(replica, None, b"v")
        assert caught.value.code == ErrorCode.INVALID_RECORD
        assert await put(replica, b"", b"an empty key is one") == 0


@pytest.mark.ci
async def test_a_log_that_cannot_be_parsed_does_not_stop_the_cleaning_of_others(tmp_path: Path):
    async with RealCluster(tmp_path).running(1, *SOON) as node:
        configs = {"segment_bytes": "1000", "min_cleanable_dirty_ratio": "0.1"}
        await ready(node)
        bad = await leader_on(node, await create(node, "bad", **configs))
        batch = build_batch([(b"k", b"v", (), 1)])
        batch[-3:] = b"\xff\xff\xff"
        _mend_crc(batch)
        await bad.append(batch, acks=ACKS_ALL, timeout_ms=30_000)
        for number in range(20):
            await put(bad, b"k", b"v%d" % number)
        bad.log.config = type(bad.log.config).from_topic_configs({"cleanup.policy": "compact"}, bad.log.config)
        await until(lambda: bad.log.compaction.stopped_by is not None)
        good = await leader_on(node, await create(node, "good", cleanup_policy="compact", **configs))
        for number in range(40):
            await put(good, b"k", b"v%d" % number)
        await until(lambda: good.log.compaction.clean_end_offset > 0)
        assert bad.high_watermark == 21
        assert bad.log.damaged_from is None
        assert bad.log.compaction.clean_end_offset == 0


def _mend_crc(batch):
    from crc32c import crc32c  # noqa: PLC0415 - one test needs it

    batch[17:21] = crc32c(memoryview(batch)[21:]).to_bytes(4, "big")


@pytest.mark.ci
async def test_a_stop_during_a_cleaning_loses_no_record(tmp_path: Path):
    cluster = RealCluster(tmp_path)
    configs = {"cleanup_policy": "compact", "segment_bytes": "100000", "min_cleanable_dirty_ratio": "0.1"}
    slow = ("log.cleaner.io.max.bytes.per.second=100000",)
    async with cluster.running(1, *SOON, *slow) as node:
        replica = await leader_on(await ready(node), await create(node, "latest", **configs))
        topic_id = replica.key[0]
        sends = [put(replica, b"k%d" % (number % 50), bytes(5000) + b"%d" % number) for number in range(150)]
        await asyncio.gather(*sends)
        await until(lambda: list(Path(replica.log.folder).glob("*.cleaned")))
    async with cluster.running(1, "log.cleaner.enable=false") as node:
        replica = await leader_on(await ready(node), topic_id)
        last = {key: value for _, key, value in await records(replica)}
        assert last == {b"k%d" % (number % 50): bytes(5000) + b"%d" % number for number in range(100, 150)}
        await until(lambda: not list(Path(replica.log.folder).glob("*.cleaned")))


@pytest.mark.ci
async def test_a_round_searches_and_checkpoints_the_logs_once_however_many_it_cleans(tmp_path: Path, monkeypatch):
    async with running_site(tmp_path, settings=["log.cleaner.backoff.ms=86400000"]) as site:
        await create(site.node, "latest", 20, cleanup_policy="compact", segment_bytes="1000")
        await until(lambda: len(site.node.replicas()) == 20 and all(one.is_leader for one in site.node.replicas()))
        replicas = list(site.node.replicas())
        for _ in range(2):
            await asyncio.gather(*(put(replica, b"k", bytes(600)) for replica in replicas))
        searches, checkpoints = Mock(wraps=log_cleaning.find_cleanable), []
        monkeypatch.setattr(log_cleaning, "find_cleanable", searches)
        checkpoint = LogDirectory.checkpoint
        monkeypatch.setattr(LogDirectory, "checkpoint", lambda one: checkpoints.append(checkpoint(one)))
        await site.http("PUT", "/broker-configs/log.cleaner.backoff.ms", json={"value": "20"})
        await until(lambda: all(replica.log.compaction.clean_end_offset for replica in replicas))
        assert searches.call_count <= 18 * len(replicas)
        assert len(checkpoints) <= len(log_cleaning.WRITTEN_WITHIN_S)


async def test_a_node_removes_the_due_tombstones_of_a_quiet_log(tmp_path: Path):
    async with running_site(tmp_path, settings=["log.cleaner.backoff.ms=20"]) as site:
        await site.create(cleanup_policy="compact", delete_retention_ms="0")
        replica = site.replica()
        await put(replica, b"gone", None)
        await put(replica, b"kept", b"1")
        replica.log.roll()
        await until(lambda: replica.log.compaction.clean_end_offset and not replica.log.compaction.tombstones_due_ms)
        assert await records(replica) == [(1, b"kept", b"1")]


@pytest.mark.ci
async def test_a_cleaning_at_a_very_low_rate_continues_when_the_rate_is_raised(tmp_path: Path, monkeypatch):
    configs = {"cleanup_policy": "compact", "segment_bytes": "100000", "min_cleanable_dirty_ratio": "0"}
    throttled_sizes, throttle = [], log_cleaning.LogCleaning._throttle
    monkeypatch.setattr(log_cleaning, "THROTTLE_S", 0.02)
    monkeypatch.setattr(
        log_cleaning.LogCleaning, "_throttle", lambda own, size: throttled_sizes.append(size) or throttle(own, size)
    )
    async with group_cluster(tmp_path, size=1, settings=SOON) as api:
        setting = f"{C}/broker-configs/log.cleaner.io.max.bytes.per.second"
        assert (await api("PUT", setting, json={"value": "1"})).status == 204
        node = api.cluster.running_nodes[0]
        replica = await leader_on(node, await create(node, "latest", **configs))
        await asyncio.gather(*(put(replica, b"k", bytes(20_000)) for _ in range(60)))
        await until(lambda: sum(throttled_sizes) > 10_000)  # at this rate, it now waits for hours
        assert (await api("DELETE", setting)).status == 204
        await until(lambda: replica.log.compaction.clean_end_offset > 50)
