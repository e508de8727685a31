"""Every kind of reader gets the records that are only in the store, as if they were on the disk."""

import asyncio
import json
import time

import pytest

from archive.folder_store import FolderStore
from broker.clock_check import NOTHING_IS_OLD_MS
from broker.remote import chunks, leaders
from broker.remote.uploads import Uploads
from broker.replication import replica, unserved_clients
from logstore.append_rules import CheckedBatches
from tests.api.http.harness import previews
from tests.api.kafka.harness.messages import fetch
from tests.broker.remote.sites import TIERED, tiered_site
from tests.cli.backups.sites import records
from tests.logstore.harness.cold_files import ColdFiles
from tests.waiting import until
from tests.wire.batch_view import view, with_max_timestamp
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.record_batch import Compression, iterate_batches


async def write_history(site):
    """Plain and compressed batches, and transactions that span several objects."""
    await site.fill(20)
    await site.write(records(b"lost-1", b"lost-2"), producer_id=7)
    await site.write(records(b"kept-1"), producer_id=8)
    await site.fill(40)
    await site.write(records(*(b"%d" % number for number in range(50))), compression=Compression.GZIP)
    await site.write(records(b"lost-3"), producer_id=7)
    await site.end(8, commits=True)
    await site.end(7, commits=False)
    await site.write(records(b"kept-2"), producer_id=7)
    await site.end(7, commits=True)
    await site.fill(30)


@pytest.mark.ci
async def test_readers_get_the_same_records_from_the_store_as_from_the_disk(tmp_path, store_url):
    async with tiered_site(tmp_path / "site", store_url) as site:
        await site.create(segment_bytes="3000")
        await write_history(site)
        before = await site.read(), await site.read(isolation="read_uncommitted"), await site.fetch_all()
        await site.configure(local_retention_bytes="0")
        await site.free()
        assert site.replica().log.size_bytes == 0
        assert (await site.read(), await site.read(isolation="read_uncommitted")) == before[:2]
        assert [bytes(one.buffer) for one in await site.fetch_all()] == [bytes(one.buffer) for one in before[2]]
        aborted = (await site.fetch(50, isolation_level=1)).aborted_transactions
        assert [(one.producer_id, one.first_offset) for one in aborted] == [(7, 20)]
        stream = await site.http(
            "GET", "/topics/t/records:stream?offset=earliest&timeout=0", headers={"Accept": "application/x-ndjson"}
        )
        offsets = [line["offset"] for line in map(json.loads, stream.splitlines()) if "value" in line]
        assert offsets == [record["offset"] for record in before[0][2]]
        limited = await site.http("GET", "/topics/t/partitions/0/records?offset=20&max_records=2")
        assert [record["offset"] for record in limited["records"]] == [22, 23]


@pytest.mark.ci
async def test_offsets_sizes_and_lags_cover_the_store(site, kraft):
    await site.create(**TIERED)
    assert [(await site.offset(timestamp)).offset for timestamp in (-2, -4, -5, -6)] == [0, 0, -1, -1]
    now_ms = time.time_ns() // 1_000_000
    for number in range(60):
        await site.write([(None, b"%0100d" % number, (), now_ms - (0 if number == 33 else 1000 - number))])
    await site.free()
    await site.configure(local_retention_bytes="-2")
    await site.write([(None, b"local", (), now_ms - 500)])
    assert [(await site.offset(one)).offset for one in (-2, -4, -5, -6, -1, -3)] == [0, 60, 59, 60, 61, 33]
    assert [(await site.offset(now_ms - ago)).offset for ago in (2000, 983, 600, -1)] == [0, 17, 33, -1]
    assert (await site.http("GET", f"/topics/t/partitions/0/offset?timestamp={now_ms - 983}"))["offset"] == 17
    assert (await site.http("GET", f"/topics/t/partitions/0/records?timestamp={now_ms - 983}"))["records"][0][
        "offset"
    ] == 17
    await site.commit("g", 5)
    (lag,) = (await site.http("GET", "/consumer-groups/g/lags"))["data"]
    assert (lag["lag"], lag["log_start_offset"]) == (56, 0)
    partition = await site.http("GET", "/topics/t/partitions/0")
    remote = {"size_bytes": 60 * 170, "end_offset": 60, "local_start_offset": 60, "waiting_bytes": 73}
    assert (partition["log_start_offset"], partition["size_bytes"], partition["remote"]) == (0, 73, remote)
    assert "Local: 73 B\tStored: 10.2 kB\tWaiting: 73 B" in (await kraft(site, "topic", "describe", "t")).out
    await until(lambda: site.node.health().bytes_waiting_for_store == 73)
    health = (await site.http("GET", "/health"))["remote_storage"]
    assert (health["size_bytes"], health["waiting_bytes"]) == (60 * 170, 73)
    assert health["checkpoint_age_ms"] >= 0
    async with site.cluster.client.get(site.cluster.url("/metrics")) as answer:
        metrics = await answer.text()
    assert 'kafka_server_brokertopicmetrics_remotelogsizebytes{topic="t"} 10200' in metrics
    assert 'kafka_server_brokertopicmetrics_remotecopylagbytes{topic="t"} 73' in metrics
    assert 'kafka_topic_partition_oldest_offset{topic="t",partition="0"} 0' in metrics


@pytest.mark.ci
async def test_s20_a_clock_that_may_be_wrong_expires_nothing_in_the_store(site, monkeypatch):
    await site.create(**TIERED)
    await site.write(records(*[b"old" * 1000] * 3, age_ms=60_000))
    await site.checkpoint()
    await site.fill(60)
    await site.free()
    monkeypatch.setattr(site.node.clock_check, "deletion_ms", lambda: NOTHING_IS_OLD_MS)
    await site.configure(retention_ms="30000")
    site.node.apply_retention()
    await site.fill(1)
    await site.checkpoint()
    assert site.replica().earliest_offset == 0
    monkeypatch.setattr(site.node.clock_check, "deletion_ms", site.node.clock.wall_ms)
    site.node.apply_retention()
    await site.fill(1)
    await site.checkpoint()
    assert site.replica().earliest_offset == 3


@pytest.mark.ci
async def test_e2_an_object_with_an_untimed_batch_expires_by_the_time_of_its_upload(site, move_time, monkeypatch):
    monkeypatch.setattr("broker.remote.uploads.OBJECTS_A_MANIFEST", 1)
    await site.create(**TIERED)
    for _ in range(2):
        await site.write(records(b"old", age_ms=7_200_000))
        await site.checkpoint()
    await site.write(records(b"old", age_ms=7_200_000))
    untimed = with_max_timestamp([site.node.clock.wall_ms()], -1)
    unchecked = CheckedBatches([view(untimed)], None)  # as 0.11.0 has appended it
    await site.replica().append(untimed, acks=-1, timeout_ms=20_000, checked=unchecked)
    await site.free()
    await site.configure(retention_ms="3600000")
    site.node.apply_retention()
    (led,) = site.node.remote.service.leaders.partitions.values()
    await until(lambda: site.replica().earliest_offset >= 2 and not led.is_retention_due)
    await site.fill(1)
    await site.checkpoint()
    assert site.replica().earliest_offset == 2
    move_time(3_600_001)
    await until(lambda: site.node.clock_check.deletion_ms() != NOTHING_IS_OLD_MS)
    site.node.apply_retention()
    await until(lambda: site.replica().earliest_offset >= 4)


@pytest.mark.ci
async def test_a_trim_and_retention_move_the_start_in_the_store(site):
    await site.create(**TIERED)
    await site.write(records(*[b"old" * 1000] * 3, age_ms=60_000))
    await site.checkpoint()
    await site.fill(60)
    await site.checkpoint()
    await site.fill(40)
    await site.free()
    await site.configure(retention_ms="30000")
    site.node.apply_retention()
    await until(lambda: site.replica().earliest_offset == 3)
    trimmed = await site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": 10})
    refused = await site.fetch(9)
    assert (trimmed["log_start_offset"], refused.error_code, refused.log_start_offset) == (
        10,
        ErrorCode.OFFSET_OUT_OF_RANGE,
        10,
    )
    assert [record["offset"] for record in (await site.read())[2]] == list(range(10, 103))
    await site.configure(retention_bytes="5000")
    site.node.apply_retention()
    await until(lambda: site.replica().earliest_offset > 10)
    start, end, found = await site.read()
    assert 5000 <= site.uploaded().size_bytes < 7500
    assert [record["offset"] for record in found] == list(range(start, end))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("fault", ["missing", "damaged", "gone"])
async def test_r4_a_failing_store_is_a_retriable_error_while_writes_and_local_reads_go_on(site, folder, fault):
    await site.create(**TIERED)
    await site.fill(40)
    await site.free()
    await site.configure(local_retention_bytes="-2")
    first = min(folder.rglob("*.batches"), key=lambda path: b"%0100d" % 0 not in path.read_bytes())
    intact = first.read_bytes()
    if fault == "gone":
        folder.rename(folder.with_name("elsewhere"))
    elif fault == "missing":
        first.unlink()
    else:
        first.write_bytes(intact.replace(b"%0100d" % 0, b"%0100d" % 9))
    cause = {"gone": "does not exist", "missing": "is missing", "damaged": "is damaged"}[fault]
    assert (await site.fetch(0)).error_code == (await site.offset(0)).error_code == ErrorCode.KAFKA_STORAGE_ERROR
    assert cause in (await site.http("GET", "/topics/t/partitions/0/records?offset=0", status=503))["message"]
    assert cause in site.reasons()
    await site.write(records(b"new", age_ms=-5000))
    assert ((await site.fetch(40)).error_code, (await site.offset(time.time_ns() // 1_000_000 + 100)).offset) == (0, 40)
    if fault == "gone":
        folder.with_name("elsewhere").rename(folder)
    first.write_bytes(intact)
    await until(lambda: not site.node.remote.service.reads._downloads)
    assert len((await site.read())[2]) == 41


@pytest.mark.ci
async def test_a_download_outlives_the_fetches_that_wait_for_it(site, monkeypatch):
    topic = await site.create(**TIERED)
    await site.fill(5)
    await site.free()
    read, may_answer = FolderStore.read, asyncio.Event()

    async def read_slowly(store, key, *limits):
        await may_answer.wait()
        return await read(store, key, *limits)

    monkeypatch.setattr(FolderStore, "read", read_slowly)
    monkeypatch.setattr(replica, "STORE_WAIT_MS", 20)
    monkeypatch.setattr(replica, "STORE_POLL_S", 0.01)
    empty = await (await site.kafka()).ask(ApiKey.FETCH, fetch(topic.topic_id, 0, max_wait_ms=10, min_bytes=1))
    assert (empty.responses[0].partitions[0].error_code, bytes(empty.responses[0].partitions[0].records)) == (0, b"")
    assert "slow" in (await site.http("GET", "/topics/t/partitions/0/records?offset=0", status=503))["message"]
    monkeypatch.setattr(unserved_clients, "UNSERVED_MS", 0)
    assert any("does not deliver the older records of t-0" in reason for reason in site.node.health().reasons), "H2"
    may_answer.set()
    await until(lambda: not site.node.remote.service.reads._downloads)
    assert site.replica().fetch_now(0, max_bytes=1).slice.data
    assert site.node.unserved.reasons(site.node.clock.monotonic_ms()) == []


async def test_h2_uploads_that_neither_end_nor_fail_make_the_cluster_not_well(site, monkeypatch):
    await site.create(**TIERED)
    next_manifest, may_answer = Uploads.next_manifest, asyncio.Event()

    async def upload_slowly(*arguments):
        await may_answer.wait()
        return await next_manifest(*arguments)

    def is_reported():
        return any("no upload has finished" in reason for reason in site.node.remote.service.report().troubles)

    monkeypatch.setattr(Uploads, "next_manifest", upload_slowly)
    monkeypatch.setattr(leaders, "UNSERVED_MS", 0)
    await site.fill(20)
    await until(is_reported)
    may_answer.set()
    await until(lambda: not is_reported())


@pytest.mark.ci
async def test_more_partitions_than_the_cache_holds_all_served(tmp_path, folder, monkeypatch):
    monkeypatch.setattr(chunks, "UNREAD_BYTES", 3 * chunks.OVERHEAD_BYTES)
    monkeypatch.setattr(chunks, "CACHE_BYTES", 4 * chunks.OVERHEAD_BYTES)
    async with tiered_site(tmp_path / "site", folder) as site:
        topic = await site.create(partitions=12, **TIERED)
        for partition in range(12):
            await site.fill(6, partition=partition)
        await site.checkpoint()
        await until(lambda: not any(replica.log.size_bytes for replica in site.node.replicas() if replica.log))
        client, offsets, cache = await site.kafka(), dict.fromkeys(range(12), 0), site.node.remote.service.reads.cache
        while min(offsets.values()) < 6:
            wanted = [
                FetchPartition(partition=at, fetch_offset=one, partition_max_bytes=1000) for at, one in offsets.items()
            ]
            topics = [FetchTopic(topic_id=topic.topic_id, partitions=wanted)]
            answer = await client.ask(
                ApiKey.FETCH, FetchRequest(max_wait_ms=20_000, min_bytes=1, max_bytes=9999, topics=topics)
            )
            for data in answer.responses[0].partitions:
                for batch in iterate_batches(data.records):
                    assert batch.base_offset == offsets[data.partition_index]
                    offsets[data.partition_index] += 1
            assert sum(map(len, cache._by_source.values())) <= 5


@pytest.mark.ci
async def test_r5_a_backup_has_the_records_that_are_only_in_the_store(site, kraft, tmp_path):
    await site.create(**TIERED)
    for commits in (False, True):
        await site.write(records(b"first"), producer_id=7)
        await site.fill(30)
        await site.write(records(b"last"), producer_id=7)
        await site.end(7, commits=commits)
        await site.free()
        await site.fill(2)
        ended = await kraft(site, "backup", tmp_path / "backup", "--format", "json")
    facts = json.loads(ended.out)
    assert facts["size_bytes"] == 2 * facts["new_bytes"], "the second backup has continued the first"
    await kraft(site, "restore", tmp_path / "backup", "--prefix", "x")
    assert await site.read("xt") == await site.read()


@pytest.mark.ci
async def test_an_upload_lets_a_thread_wait_for_the_disk(tmp_path, monkeypatch):
    async with tiered_site(tmp_path / "site", (tmp_path / "store").as_uri()) as site:
        await site.create()
        files = ColdFiles(monkeypatch, "t")
        await site.fill(5)
        await site.checkpoint()
        assert site.uploaded().has_records
        files.check_and_drop()


@pytest.mark.ci
async def test_readers_that_need_a_turn_for_each_batch_get_the_same_records(tmp_path, store_url, monkeypatch):
    async def read_committed():
        found, offset = [], 0
        while offset < site.replica("t").high_watermark:
            page = await site.http("GET", f"/topics/t/partitions/0/records?offset={offset}&isolation=read_committed")
            assert page["next_offset"] > offset
            found, offset = found + page["records"], page["next_offset"]
        return found

    async with tiered_site(tmp_path / "site", store_url) as site:
        await site.create(segment_bytes="3000")
        await write_history(site)
        expected = await read_committed()
        monkeypatch.setattr("api.http.reads.leader_reads.PARTITION_BYTES_MAX", 62)
        assert await read_committed() == expected
        await site.configure(local_retention_bytes="0")
        await site.free()
        assert await read_committed() == expected
        whole = (await site.replica("t").fetch(0, max_bytes=1)).slice
        withheld = (await site.replica("t").fetch(0, max_bytes=1, batch_bytes_max=62)).slice
        assert (withheld.data, withheld.withheld_bytes) == (b"", len(whole.data))


@pytest.mark.ci
async def test_q10_finished_jobs_leave_the_store_and_waiting_jobs_are_still_read_from_it(site):
    await site.create(**TIERED, retention_queue="q")
    await site.fill(60)
    await site.free()
    await site.http("POST", "/share-groups/q/offsets:reset", json={"topics": ["t"], "offset": 45})
    await site.node.shares.leader.finished_jobs.trim_all(is_check=True)
    assert (site.replica().earliest_offset, site.uploaded().start_offset) == (45, 45)
    body = {"topics": ["t"], "max_records": 1, "timeout": 30_000}
    (job,) = (await site.http("POST", "/share-groups/q/records:acquire", json=body))["records"]
    assert job["offset"] == 45


async def test_a_preview_of_retention_counts_the_records_that_are_only_in_the_store(site):
    await site.create(**TIERED)
    for count, days in ((5, 3), (3, 0)):
        await site.write(records(*[b"x" * 500] * count, age_ms=days * 86_400_000))
    await site.free()
    found = []
    for values in (
        {"retention_ms": 400000000},
        {"retention_ms": 86400000},
        {"retention_ms": 30},
        {"retention_bytes": 0},
    ):
        preview = await site.http("POST", "/changes:preview", json=previews.new_settings("t", **values))
        found.append(previews.count(preview, "expiring_records"))
    assert found == [0, 5, 8, 8]
