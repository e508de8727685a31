"""Deleted records leave all files of the nodes, of a backup and of remote storage, and no others do (E1)."""

import asyncio
import os
import re
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from msgspec.structs import replace

from archive.checkpoints import encode_checkpoint, read_checkpoint
from archive.folder_store import FolderStore
from archive.store import StoreError
from broker.health.conditions import Condition
from broker.remote.uploads import Uploads
from broker.replication.log_comparison import batch_at
from broker.replication.replica import Replica
from cli.backups.earlier_backups import UNFINISHED
from logstore.files.partition_folder import folder_name
from logstore.log_config import DAY_MS
from logstore.set_aside import tail_folder
from tests.api.kafka.harness.messages import produce
from tests.broker.remote.marks import OFTEN, body, marks_in, put, trim, until_gone
from tests.broker.remote.sites import TIERED, tiered_site
from tests.cli.backups.kept_checkpoints import check_all, numbers_in
from tests.cli.backups.sites import records
from tests.logstore.harness.cleaning_harness import as_map, read_keyed
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.record_batch import build_batch

HOUR_MS = 3_600_000
LAGGING = {"cleanup_policy": "compact", "max_compaction_lag_ms": str(HOUR_MS)}


@pytest.fixture(autouse=True)
def short_ticks(monkeypatch):
    monkeypatch.setattr("broker.disks.log_directories.TICK_S", 0.05)


@pytest.fixture
def backup(tmp_path):
    return tmp_path / "backup"


async def write_in_every_way(site, name):
    """Write records with the key `person`, and return their marks."""
    ways = ("http", "kafka", "atomic", "aborted", "webhook", "schedule")
    value = {way: f"<gone-{name}-{way}>" for way in ways}
    await put(site, "person", value["http"], name)
    batch = build_batch(records(value["kafka"].encode(), key=b"person"))
    await (await site.kafka(name)).ask(ApiKey.PRODUCE, produce(site.node.image.topic_ids[name], records=batch))
    entry = {"topic_name": name, **body("person", value["atomic"])}
    await site.http("POST", "/records:batch", json={"atomic": True, "entries": [entry]})
    await site.write(records(value["aborted"].encode(), key=b"person"), name, producer_id=10**6)
    await site.end(10**6, name, commits=False)
    await site.http("POST", f"/topics/{name}/webhook?key_header=Key", data=value["webhook"], headers={"Key": "person"})
    replica = site.replica(name)
    await until(lambda: replica.log.last_stable_offset == replica.log.log_end_offset)
    end_offset = replica.log.log_end_offset
    await site.http("POST", f"/topics/{name}/schedules", json={"delay_s": 0, **body("person", value["schedule"])})
    await until(lambda: replica.high_watermark > end_offset)
    return {mark.strip("<>") for mark in value.values()}


async def fail_a_job(site, queue, name):
    await site.http("PUT", f"/share-groups/{queue}", json={"topics": [name]})
    await put(site, "person", "job", name)
    wanted = {"topics": [name], "max_records": 1, "timeout": 20_000}
    (job,) = (await site.http("POST", f"/share-groups/{queue}/records:acquire", json=wanted))["records"]
    failure = {"release": [job["receipt"]], "delay_ms": HOUR_MS, "reason": f"<gone-{queue}>"}
    await site.http("POST", f"/share-groups/{queue}/records:acknowledge", json=failure)


def has_topic_state(site, topic_id):
    """Whether the last record of some key with this topic's id is no tombstone, in any replica of an internal topic."""
    logs = [replica.log for node in site.cluster.running_nodes for replica in node.replicas()]
    keys = (key for log in logs if log.topic_name.startswith("__") for key in as_map(read_keyed(log)))
    return any(topic_id.bytes in key for key in keys)


def leave_tail(site, topic_id, mark):
    """Put a file where a truncation of the topic `deleted` would."""
    data = site.cluster.directories[2] / "data"
    tail = data / tail_folder(site.node.clock.wall_ms()) / folder_name(topic_id, "deleted", 0)
    tail.mkdir(parents=True)
    (tail / f"{0:020}.log").write_text(mark)


@pytest.mark.ci
@pytest.mark.timeout(240)
async def test_no_file_has_deleted_data_after_two_days(tmp_path, folder, backup, kraft, monkeypatch, move_time):
    # Sessions would end if the monotonic clock jumped, so the redo log's intervals are short instead.
    monkeypatch.setattr("logstore.redo_keeper.FIRST_WIPE_MS", 0)
    monkeypatch.setattr("logstore.redo_keeper.WIPE_INTERVAL_MS", 2000)
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    expiring = {"retention_ms": str(30 * HOUR_MS), "segment_ms": str(HOUR_MS)}
    topics = {
        "tombstoned": LAGGING,
        "replaced": LAGGING,
        "expired": expiring,
        "merged": {**expiring, **LAGGING, "cleanup_policy": "compact,delete"},
        "trimmed": {},
        "deleted": {},
    }
    async with tiered_site(tmp_path / "site", folder, 3, (*OFTEN, f"log.redo.bytes={2 << 20}")) as site:
        marks = {"gone-pending", "gone-tail", "gone-queue", "gone-queue-topic"}
        for name, configs in topics.items():
            await site.create(name, replicas=3, **configs)
            marks |= await write_in_every_way(site, name)
        await fail_a_job(site, "queue", "trimmed")
        await fail_a_job(site, "queue-topic", "deleted")
        pending = {"delay_s": 10**6, **body("person", "<gone-pending>")}
        await site.http("POST", "/topics/deleted/schedules", json=pending)
        deleted_id = site.node.image.topic_ids["deleted"]
        leave_tail(site, deleted_id, "<gone-tail>")
        leave_tail(site, uuid4(), "<kept-tail>")
        await put(site, "person", None, "tombstoned")
        for name in ("tombstoned", "replaced", "trimmed"):
            # The large value keeps the copy from being replaced only because the log has become much smaller.
            await put(site, "person" if name == "replaced" else "other", f"<kept-{name}>" + "x" * 1000, name)
        await site.checkpoint()
        await kraft(site, "backup", backup)
        assert marks <= marks_in(tmp_path / "site").keys()
        for copy in (folder, backup):
            assert marks - marks_in(copy).keys() == {"gone-tail", "gone-queue", "gone-queue-topic"}

        await trim(site, site.replica("trimmed").high_watermark - 1, "trimmed")
        await site.http("DELETE", "/topics/deleted")
        await site.http("DELETE", "/share-groups/queue")
        await until(lambda: not has_topic_state(site, deleted_id), "the coordinators have written their tombstones")
        move_time(20 * HOUR_MS)
        await until(lambda: all(node.clock_check.deletion_ms() for node in site.cluster.running_nodes))
        await put(site, "other", "<kept-merged>", "merged")
        move_time(2 * HOUR_MS)
        merged = site.replica("merged").log
        await until(lambda: merged.compaction.clean_end_offset == merged.log_end_offset)
        assert len((await site.read("merged"))[2]) == 2, "nothing expires early"
        move_time(26 * HOUR_MS)

        await until_gone(tmp_path / "site")
        await until_gone(folder, site.checkpoint)
        await kraft(site, "backup", backup)
        await check_all(kraft, backup)
        await kraft(site, "backup", backup, "--keep", 1)
        staying = ("tombstoned", "replaced", "trimmed", "merged")
        kept = {f"kept-{name}" for name in staying}
        assert marks_in(backup).keys() == marks_in(folder).keys() == kept
        for node_id in (1, 2, 3):
            assert kept <= marks_in(site.cluster.directories[node_id]).keys()
        assert "kept-tail" in marks_in(tmp_path / "site")
        await kraft(site, "restore", backup, "--topics", "replaced|trimmed", "--prefix", "back-")
        for name in ("replaced", "trimmed"):
            assert await site.read(f"back-{name}") == await site.read(name)
        await kraft(site, "log", "verify", "--replicas")
        logs = [replica.log for node in site.cluster.running_nodes for replica in node.replicas()]
        last_batches = {((log.key, log.log_end_offset), batch_at(log, log.log_end_offset - 1)) for log in logs}
        assert len(last_batches) == len(dict(last_batches)), "replicas are compared by their last batch (S6)"


@pytest.mark.parametrize("later_count", [1, pytest.param(60, marks=pytest.mark.long)], ids=["object", "page"])
async def test_a_backup_rewrites_only_its_first_object_and_once_a_day(site, backup, kraft, move_time, later_count):
    await site.create(remote_storage_enable="false")
    for value in (b"<gone-first>", b"<gone-second>", b"aborted"):
        await site.write(records(value), producer_id=7)
    await site.end(7, commits=False)
    await site.fill(later_count)
    await kraft(site, "backup", backup)
    objects = set(backup.rglob("*.batches"))
    await trim(site, 1)
    await kraft(site, "backup", backup)
    await check_all(kraft, backup)
    await trim(site, 2)
    await kraft(site, "backup", backup, "--keep", 1)
    assert marks_in(backup).keys() == {"gone-second"}
    move_time(DAY_MS)
    await kraft(site, "backup", backup, "--keep", 1)
    assert marks_in(backup) == {}
    assert len(set(backup.rglob("*.batches")) - objects) == 1
    await kraft(site, "restore", backup, "--prefix", "back-")
    assert (await site.read("back-t"))[2] == (await site.read())[2]


@pytest.mark.ci
async def test_a_damaged_first_object_stops_neither_backups_nor_uploads(site, folder, backup, kraft):
    await site.create()
    await site.fill(3)
    await site.checkpoint()
    await kraft(site, "backup", backup)
    for path in (*backup.rglob("*.batches"), *folder.rglob("*.batches")):
        path.write_bytes(path.read_bytes()[:-1] + b"?")
    await trim(site, 1)
    assert "copying t-0 again" in (await kraft(site, "backup", backup, "--keep", 1, "--no-verify")).err
    await check_all(kraft, backup)
    await site.fill(1)
    await site.checkpoint()
    assert site.uploaded().end_offset == 4


@pytest.mark.ci
async def test_records_that_only_the_store_has_are_rewritten_once_a_day(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await site.create(**TIERED)
        for value in ("<gone-first>", "<kept-for-a-day>", "<kept-last>"):
            await put(site, "key", value)
        await site.free()
        await trim(site, 1)
        await until_gone(folder, site.checkpoint)
        await trim(site, 2)
        (led,), manifest = site.node.remote.service.leaders.partitions.values(), site.uploaded().manifest
        led.is_retention_due = True
        await until(lambda: not led.is_retention_due and led.upload is None)
        assert site.uploaded().manifest == manifest
        before = await site.read()
        # Another owner rewrites the only object, and this cluster must still know it as its own.
        await site.checkpoint()
        await site.cluster.members[1].stop()
        async with tiered_site(tmp_path / "rehearsal", folder, settings=OFTEN) as rehearsal:
            await kraft(rehearsal, "restore", folder, "--take-over", "-y")
            await until(lambda: manifest != rehearsal.uploaded().manifest)
            for _ in range(3):
                await rehearsal.checkpoint()
        assert marks_in(folder).keys() == {"kept-last"}
        await site.start_again()
        await kraft(site, "restore", folder, "--take-over", "--after-rehearsal", "-y")
        assert await site.read() == before


@pytest.mark.ci
async def test_a_compacted_copy_begins_again_once_for_each_lag(tmp_path, folder, backup, kraft, move_time, monkeypatch):
    async def objects():
        await site.checkpoint()
        await until(lambda: all(led.upload is None for led in site.node.remote.service.leaders.partitions.values()))
        await kraft(site, "backup", backup, "--keep", 1)
        return site.uploaded().manifest, set(backup.rglob("*.batches"))

    async def fail(*_, **__):
        raise StoreError("the store is down")

    settings = (*OFTEN, f"log.cleaner.max.compaction.lag.ms={2**63 - 1}")
    async with tiered_site(tmp_path / "site", folder, settings=settings) as site:
        await site.create(cleanup_policy="compact")
        for value in ("<gone-value>", "x" * 500):
            await put(site, "key", value)
        first = await objects()
        move_time(8 * DAY_MS)
        await until_gone(tmp_path / "site")
        assert await objects() == first, "without a maximum lag"
        with monkeypatch.context() as patch:
            patch.setattr(Uploads, "_build", fail)
            await site.http("PUT", "/broker-configs/log.cleaner.max.compaction.lag.ms", json={"value": str(HOUR_MS)})
            assert (await site.checkpoint())["stale_partitions"] == []
            assert site.uploaded().manifest == first[0], "the old copy stays in use"
        await until_gone(folder, site.checkpoint)
        second, manifests = await objects(), set(backup.rglob("*.manifest"))
        assert marks_in(backup) == {}
        site.replica().log.compaction.removals_count += 1
        assert await objects() == second, "within the lag"
        assert set(backup.rglob("*.manifest")) == manifests, "a renewal would reuse the objects, but not the manifest"
        site.replica().log.compaction.removals_count -= 1
        move_time(DAY_MS)
        third = await objects()
        assert third == second, "without a cleaning"
        move_time(DAY_MS)
        last = await read_checkpoint(FolderStore(str(backup)), numbers_in(backup)[-1])
        (backup / UNFINISHED).write_bytes(encode_checkpoint(replace(last, number=last.number + 1)))
        manifests = set(backup.rglob("*.manifest"))
        assert await objects() == third
        assert set() < manifests == set(backup.rglob("*.manifest")), "no renewal after an interruption"


@pytest.mark.ci
async def test_a_last_tombstone_with_a_new_delete_horizon_is_no_other_history(tmp_path, backup, kraft, move_time):
    async with tiered_site(tmp_path / "site", tmp_path / "store", settings=OFTEN) as site:
        await site.create(**LAGGING)
        await put(site, "unknown", None)
        await kraft(site, "backup", backup)
        await put(site, "other", "value")
        move_time(2 * HOUR_MS)
        await until(lambda: site.replica().log.compaction.clean_end_offset)
        await kraft(site, "backup", backup, "--keep", 1)
        assert numbers_in(backup) == [2]


@pytest.mark.ci
async def test_internal_topics_follow_a_shorter_default_and_load_when_wholly_compacted(tmp_path, folder, move_time):
    settings = (*OFTEN, f"log.cleaner.max.compaction.lag.ms={HOUR_MS}")
    async with tiered_site(tmp_path / "site", folder, settings=settings) as site:
        await site.create()
        await write_in_every_way(site, "t")
        await site.commit("group", 1)
        await site.http("DELETE", "/consumer-groups/group")
        await trim(site, site.replica().high_watermark)
        logs = [replica.log for replica in site.node.replicas() if replica.log.config.compacts]
        assert {log.config.max_compaction_lag_ms for log in logs} == {HOUR_MS}

        async def let_an_hour_pass():
            move_time(HOUR_MS)
            await asyncio.sleep(0.02)

        await until_gone(tmp_path / "site", let_an_hour_pass)
        await site.cluster.members[1].stop()
        await site.start_again()
        await write_in_every_way(site, "t")
        await site.commit("group", 1)


@pytest.mark.ci
async def test_the_guides_recipe_erases_a_key_in_all_its_partitions(tmp_path, folder, move_time):
    guide = (Path(__file__).parents[3] / "docs/guides/deleting-data.md").read_text()
    recipe, check = re.search(r"(?s)customer-17:Alice[^\n]*\n(.*?)```.*?```sh\n(.*?)```", guide).groups()

    async def run(block):
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        options = {"env": {**os.environ, "PATH": path, "KRAFT_BOOTSTRAP_SERVER": site.servers}, "cwd": tmp_path}
        return await asyncio.to_thread(subprocess.check_output, ["bash", "-ec", block], text=True, **options)

    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await site.create("customers", partitions=4, **LAGGING)
        for partition in (0, 3):
            await site.write(records(b"<gone-address>", key=b"customer-17"), "customers", partition)
        await site.write(records(b"<kept-address>", key=b"customer-170"), "customers", 1)
        await run(recipe)
        assert [site.replica("customers", partition).high_watermark for partition in range(4)] == [2, 1, 0, 2]
        assert await run(check) == "values left: 2\n"
        move_time(2 * HOUR_MS)
        await until_gone(tmp_path / "site")
        assert await run(check) == "values left: 0\n"
        assert marks_in(tmp_path / "site").keys() == {"kept-address"}


@pytest.mark.ci
async def test_a_restarted_leader_renews_a_copy_whose_log_was_cleaned_before(tmp_path, folder, move_time, monkeypatch):
    monkeypatch.setattr("archive.manifests.LARGE_COPY_BYTES", 500)
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await site.create(**LAGGING)
        for value in ("<gone-value>", "x" * 500):
            await put(site, "key", value)
        await site.checkpoint()
        move_time(2 * HOUR_MS)
        await until_gone(tmp_path / "site")
        for _ in range(4):
            await site.checkpoint()
        assert "gone-value" in marks_in(folder), "a large copy waits for a day"
        await site.cluster.members[1].stop()
        move_time(22 * HOUR_MS)
        await site.start_again()
        await until_gone(folder, site.checkpoint)


@pytest.mark.ci
async def test_a_renewed_backup_reuses_only_intact_and_equal_objects(tmp_path, folder, backup, kraft, move_time):
    async def renew():
        move_time(DAY_MS)
        await until(lambda: log.compaction.clean_end_offset == log.log_end_offset)
        before = set(backup.rglob("*.batches"))
        await kraft(site, "backup", backup, "--keep", 1)
        await check_all(kraft, backup)
        return before - set(backup.rglob("*.batches"))

    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await site.create(**LAGGING)
        log = site.replica().log
        for day in range(5):  # the objects' borders differ from those of a copy that is made at once
            for key in "ab":
                await put(site, f"{key}{day}", ("<gone-value>" if (key, day) == ("a", 3) else "") + "x" * 300)
            assert await renew() == set()
        first = min(backup.rglob("*.batches"))
        await put(site, "a3", None)
        assert first not in await renew()
        assert marks_in(backup) == {}
        assert await renew() == set()
        first.write_bytes(first.read_bytes()[:-1] + b"?")
        assert first in await renew()
        await kraft(site, "restore", backup, "--prefix", "back-")
        assert await site.read("back-t") == await site.read()


@pytest.mark.ci
@pytest.mark.parametrize("refused_append", [None, 2])
async def test_restored_records_expire_on_time(tmp_path, folder, backup, kraft, move_time, monkeypatch, refused_append):
    append, offsets = Replica.append_copied, []

    async def append_or_refuse(*given, expected_offset, **more):
        offsets.append(expected_offset)
        if len(offsets) == refused_append:
            raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is full")
        return await append(*given, expected_offset=expected_offset, **more)

    monkeypatch.setattr(Replica, "append_copied", append_or_refuse)
    monkeypatch.setattr("cli.backups.archived_records.BLOCK_BYTES", 1 << 20)
    async with tiered_site(tmp_path / "site", folder, 3, OFTEN) as site:
        await site.create(replicas=3, retention_ms=str(40 * DAY_MS), remote_storage_enable="false")
        for day in range(35):
            await site.write(records(b"<gone-day>" if day < 7 else b"value", age_ms=(35 - day) * (DAY_MS + 1000)))
        await kraft(site, "backup", backup)
        await kraft(site, "restore", backup, "--prefix", "back-")
        assert await site.read("back-t") == await site.read()
        for node in site.cluster.running_nodes:
            log = node.replica(node.image.topic_ids["back-t"], 0).log
            assert [segment.base_offset for segment in log.segments] == [0, 7, 14, 21, 28]
        move_time(12 * DAY_MS)
        await until_gone(tmp_path / "site")
        assert (await site.read("back-t"))[0] == 7


@pytest.mark.ci
async def test_schedules_leave_remote_storage_after_the_last_tiered_topic(site, folder):
    await site.create()
    await site.create("plain", remote_storage_enable="false")
    await site.http("POST", "/topics/plain/schedules", json={"delay_s": 10**6, **body("person", "<gone-pending>")})
    await site.checkpoint()
    assert marks_in(folder).keys() == {"gone-pending"}
    await site.http("DELETE", "/topics/t")
    checkpoints = site.node.remote.service.checkpoints
    for _ in range(2):  # as the next two intervals would
        await checkpoints.write_now()
    await until(lambda: site.node.image.remote.is_swept)
    assert marks_in(folder) == {}


@pytest.mark.ci
async def test_consume_warns_only_if_the_offset_that_it_was_given_is_deleted(site, kraft):
    await site.create()
    await site.fill(6)
    await trim(site, 4)
    warning = "kraft: t partition 0: offset 1 does not exist, continuing at 4\n"
    for span, offsets in {"1:3": "", "1:5": "4", "1": "45", "4": "45", "start": "45", "-9": "45", "@-1h": "45"}.items():
        ended = await kraft(site, "consume", "t", "-o", span, "-f", "%o")
        assert (ended.out, ended.err) == (offsets, warning if span.startswith("1") else ""), span


async def test_health_reports_a_vanished_log_directory_until_it_is_back(site):
    def is_reported():
        return any(finding.condition is Condition.DISK_MISSING for finding in site.node.health().findings)

    data = site.cluster.directories[1] / "data"
    assert not is_reported()
    away = data.rename(data.with_name("away"))
    await until(is_reported)
    away.rename(data)
    await until(lambda: not is_reported())
