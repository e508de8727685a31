"""Which record counts as a group's oldest unread one, and what it costs to find it (G8), on a real node."""

import asyncio
import time
from collections import Counter

import pytest

from broker.calls.broker_calls import BrokerCalls
from broker.clock import SystemClock
from broker.groups.lag import unread_records, watch
from logstore.partition_log import PartitionLog
from tests.broker.remote.sites import TIERED, tiered_site
from tests.cli.backups.sites import running_site
from tests.waiting import until
from wire.compression import Compression

HOUR_MS = 3_600_000


def aged(*hours, key=None):
    return [(key, b"x", [], time.time_ns() // 1_000_000 - age * HOUR_MS) for age in hours]


async def lag_of(site, group="g"):
    """Return the lag, and the age of the oldest unread record in hours."""
    row = await site.http("GET", f"/consumer-groups/{group}/lags/t/partitions/0")
    return row["lag"], None if row["oldest_age_ms"] is None else row["oldest_age_ms"] // HOUR_MS


async def metrics_of(site):
    async with site.cluster.client.get(site.cluster.url("/metrics")) as response:
        return await response.text()


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """No result depends on the machine's speed."""
    monkeypatch.setattr(watch, "REFRESH_S", 60)
    monkeypatch.setattr(unread_records, "READING_S", 60)


@pytest.fixture
async def site(tmp_path):
    async with running_site(tmp_path / "site") as running:
        await running.create(retention_ms="-1")
        yield running


@pytest.fixture
def counts(monkeypatch):
    """Count the reads of topics' logs, and the calls between brokers by their names."""
    counted = Counter()
    read, call = PartitionLog.read, BrokerCalls.call

    def counting_read(log, *arguments, **options):
        found = read(log, *arguments, **options)  # it raises, and is repeated, if the page cache lacks the bytes
        counted["reads"] += not log.name.startswith("__")
        return found

    def counting_call(calls, broker_id, message, **options):
        counted[type(message).__name__] += 1
        return call(calls, broker_id, message, **options)

    monkeypatch.setattr(PartitionLog, "read", counting_read)
    monkeypatch.setattr(BrokerCalls, "call", counting_call)
    return counted


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.GZIP])
async def test_the_age_is_that_of_the_record_at_the_commit_also_inside_a_batch(site, compression):
    await site.write(aged(9, 3, 7), compression=compression)
    for offset, expected in enumerate([(3, 9), (2, 3), (1, 7), (0, 0), (0, 0)]):
        await site.commit("g", offset)
        assert await lag_of(site) == expected


async def test_markers_and_aborted_and_open_transactions_do_not_wait(site):
    await site.write(aged(9), producer_id=1)
    await site.end(1, commits=True)
    await site.commit("g", 1)
    assert await lag_of(site) == (0, 0)
    await site.write(aged(8, 8), producer_id=2)
    assert await lag_of(site) == (3, 0)  # the transaction may still be committed
    await site.end(2, commits=False)
    assert await lag_of(site) == (0, 0)
    await site.write(aged(6), producer_id=3)
    await site.write(aged(5))
    assert await lag_of(site) == (6, 0)
    await site.end(3, commits=True)
    assert await lag_of(site) == (7, 6)


async def test_a_trim_moves_the_oldest_record(site):
    await site.write(aged(9, 8, 7))
    await site.commit("g", 0)
    assert await lag_of(site) == (3, 9)
    for before, expected in [(2, (3, 7)), (3, (0, 0))]:
        await site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": before})
        assert await lag_of(site) == expected


@pytest.mark.ci
async def test_compaction_moves_the_oldest_record(tmp_path):
    async with running_site(tmp_path / "site", settings=["log.cleaner.backoff.ms=20"]) as site:
        await site.create(cleanup_policy="compact", segment_ms="100", min_cleanable_dirty_ratio="0")
        await site.write(aged(9, key=b"k"))
        await site.commit("g", 0)
        assert await lag_of(site) == (1, 9)
        await site.write(aged(4, key=b"k"))
        await site.write(aged(0, key=b"other"))
        await until(lambda: site.replica().log.compaction.removals_count)
        assert await lag_of(site) == (3, 4)


@pytest.mark.ci
async def test_records_in_remote_storage_wait_and_are_not_downloaded(tmp_path, monkeypatch):
    async with tiered_site(tmp_path / "site", tmp_path / "store") as site:
        await site.create(retention_ms="-1")
        await site.write(aged(9, 8, 7))
        await site.commit("early", 0)
        await site.node.coordinators.lag_watch.take_round()
        await site.configure(**TIERED)
        await site.free()
        monkeypatch.setattr(type(site.replica().store), "read", None)
        await site.commit("g", 1)
        assert await lag_of(site, "early") == (3, 9)
        assert await lag_of(site) == (2, None)
        assert (await site.http("GET", "/consumer-groups/g/lag-summary"))["stalled_ms"] is not None


async def test_a_jump_of_the_wall_clock_stalls_nothing(site, monkeypatch):
    await site.write(aged(0))
    await site.commit("g", 0)
    await site.node.coordinators.lag_watch.take_round()
    wall_ms = SystemClock.wall_ms
    monkeypatch.setattr(SystemClock, "wall_ms", lambda clock: wall_ms(clock) + 5 * HOUR_MS)
    assert (await site.http("GET", "/consumer-groups/g/lag-summary"))["stalled_ms"] < HOUR_MS


@pytest.mark.parametrize("partitions", [3, pytest.param(1_200, marks=pytest.mark.long)])
async def test_only_a_new_first_record_costs_a_read_and_a_scrape_costs_nothing(
    tmp_path, counts, monkeypatch, partitions
):
    monkeypatch.setattr(watch.LagWatch, "run", lambda _: asyncio.Event().wait())  # the test takes the rounds
    async with running_site(tmp_path / "site") as site:
        await site.create(partitions=partitions)
        replicas = [site.replica(partition=index) for index in range(partitions)]
        await asyncio.gather(*(site.write(aged(2, 1), partition=index) for index in range(partitions)))
        offsets = [{"topic_name": "t", "partition_id": index, "offset": 0} for index in range(partitions)]
        await site.http("POST", "/consumer-groups/g/offsets:commit", json={"offsets": offsets})
        await until(lambda: all(replica.high_watermark == 2 for replica in replicas))

        async def cost_of(work):
            counts.clear()
            await work()
            return counts["reads"], counts["FindUnread"]

        take_round = site.node.coordinators.lag_watch.take_round
        calls = -(-partitions // 500)
        reads, _ = await cost_of(take_round)
        assert reads == partitions
        await site.write(aged(0))
        assert await cost_of(take_round) == (0, calls)
        await site.commit("g", 1)
        assert await cost_of(take_round) == (1, calls)
        assert await cost_of(lambda: metrics_of(site)) == (0, 0)
        assert (await metrics_of(site)).count("\nkraft_consumer_group_oldest_unread_age_seconds{") == partitions
