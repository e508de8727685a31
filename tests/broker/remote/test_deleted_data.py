"""Deleted records leave all files of the nodes, of a backup and of remote storage, and no others do (E1)."""

import asyncio
import re
from uuid import uuid4

import pytest
from msgspec.structs import replace

from archive.checkpoints import encode_checkpoint, read_checkpoint
from archive.folder_store import FolderStore
from archive.store import StoreError
from broker.clock import SystemClock
from broker.health.conditions import Condition
from broker.remote.uploads import Uploads
from broker.replication.log_comparison import batch_at
from cli.copying.earlier_backups import UNFINISHED
from logstore.files.partition_folder import folder_name
from logstore.log_config import DAY_MS
from logstore.set_aside import tail_folder
from tests.api.kafka.messages import produce
from tests.broker.remote.sites import TIERED, tiered_site
from tests.cli.copying.kept_checkpoints import check_all, numbers_in
from tests.cli.copying.sites import records
from tests.logstore.cleaning_harness import as_map, read_keyed
from tests.waiting import until
from wire.messages import ApiKey
from wire.record_batch import build_batch

HOUR_MS = 3_600_000
OFTEN = ("log.retention.check.interval.ms=100", "log.cleaner.backoff.ms=50")
LAGGING = {"cleanup_policy": "compact", "max_compaction_lag_ms": str(HOUR_MS)}


@pytest.fixture(autouse=True)
def short_ticks(monkeypatch):
    monkeypatch.setattr("broker.disks.log_directories.TICK_S", 0.05)


@pytest.fixture
def move_time(monkeypatch):
    """Move the wall clock of all nodes forward."""

    def move(by_ms):
        wall_ms = SystemClock.wall_ms
        monkeypatch.setattr(SystemClock, "wall_ms", lambda clock: wall_ms(clock) + by_ms)

    return move


@pytest.fixture
def backup(tmp_path):
    return tmp_path / "backup"


def marks_in(folder):
    """The files that have each mark, such as `<gone-trimmed>`."""
    while True:
        found = {}
        try:
            for path in folder.rglob("*"):
                for mark in () if path.is_dir() else re.findall(rb"<((?:gone|kept)-[a-z-]+)>", path.read_bytes()):
                    found.setdefault(mark.decode(), set()).add(str(path.relative_to(folder)))
        except FileNotFoundError:
            continue  # a file may have been renamed, so the search must not just skip it
        return found


async def until_gone(folder, meanwhile=lambda: asyncio.sleep(0.5), timeout_s=40):
    deadline_s = asyncio.get_running_loop().time() + timeout_s
    while left := {mark: files for mark, files in marks_in(folder).items() if mark.startswith("gone")}:
        assert asyncio.get_running_loop().time() < deadline_s, f"still there: {left}"
        await meanwhile()


def body(key, value):
    return {"key": {"type": "STRING", "data": key}, "value": value and {"type": "STRING", "data": value}}


async def put(site, key, value, name="t"):
    await site.http("POST", f"/topics/{name}/partitions/0/records", json=body(key, value))


async def trim(site, offset, name="t"):
    await site.http("POST", f"/topics/{name}/partitions/0/records:trim", json={"before_offset": offset})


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


@pytest.mark.long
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
            assert {"gone-tail", "gone-queue", "gone-queue-topic"} == marks - marks_in(copy).keys()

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
        assert 2 == len((await site.read("merged"))[2]), "nothing expires early"
        move_time(26 * HOUR_MS)

        await until_gone(tmp_path / "site")
        await until_gone(folder, site.checkpoint)
        await kraft(site, "backup", backup)
        await check_all(kraft, backup)
        await kraft(site, "backup", backup, "--keep", 1)
        staying = ("tombstoned", "replaced", "trimmed", "merged")
        kept = {f"kept-{name}" for name in staying}
        assert kept == marks_in(backup).keys() == marks_in(folder).keys()
        for node_id in (1, 2, 3):
            assert kept <= marks_in(site.cluster.directories[node_id]).keys()
        assert "kept-tail" in marks_in(tmp_path / "site")
        await kraft(site, "restore", backup, "--topics", "replaced|trimmed", "--prefix", "back-")
        for name in ("replaced", "trimmed"):
            assert await site.read(name) == await site.read(f"back-{name}")
        await kraft(site, "log", "verify", "--replicas")
        logs = [replica.log for node in site.cluster.running_nodes for replica in node.replicas()]
        last_batches = {((log.key, log.log_end_offset), batch_at(log, log.log_end_offset - 1)) for log in logs}
        assert len(dict(last_batches)) == len(last_batches), "replicas are compared by their last batch (S6)"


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
    assert {"gone-second"} == marks_in(backup).keys()
    move_time(DAY_MS)
    await kraft(site, "backup", backup, "--keep", 1)
    assert {} == marks_in(backup)
    assert 1 == len(set(backup.rglob("*.batches")) - objects)
    await kraft(site, "restore", backup, "--prefix", "back-")
    assert (await site.read())[2] == (await site.read("back-t"))[2]


@pytest.mark.long
@pytest.mark.ci
async def test_a_damaged_first_object_stops_neither_backups_nor_uploads(site, folder, backup, kraft):
    await site.create()
    await site.fill(3)
    await site.checkpoint()
    await kraft(site, "backup", backup)
    for path in (*backup.rglob("*.batches"), *folder.rglob("*.batches")):
        path.write_bytes(path.read_bytes()[:-1] + b"?")
    await trim(site, 1)
    assert "copying t-0 again" in (await kraft(site, "backup", backup, "--keep", 1)).err
    await check_all(kraft, backup)
    await site.fill(1)
    await site.checkpoint()
    assert 4 == site.uploaded().end_offset


@pytest.mark.long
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
        assert manifest == site.uploaded().manifest
        before = await site.read()
        # Another owner rewrites the only object, and this cluster must still know it as its own.
        await site.checkpoint()
        await site.cluster.members[1].stop()
        async with tiered_site(tmp_path / "rehearsal", folder, settings=OFTEN) as rehearsal:
            await kraft(rehearsal, "restore", folder, "--take-over", "-y")
            await until(lambda: manifest != rehearsal.uploaded().manifest)
            for _ in range(3):
                await rehearsal.checkpoint()
        assert {"kept-last"} == marks_in(folder).keys()
        await site.start_again()
        await kraft(site, "restore", folder, "--take-over", "--after-rehearsal", "-y")
        assert before == await site.read()


@pytest.mark.long
@pytest.mark.ci
async def test_a_compacted_copy_begins_again_once_for_each_lag(tmp_path, folder, backup, kraft, move_time, monkeypatch):
    async def objects():
        await site.checkpoint()
        await until(lambda: all(led.upload is None for led in site.node.remote.service.leaders.partitions.values()))
        await kraft(site, "backup", backup, "--keep", 1)
        return site.uploaded().manifest, set(backup.rglob("*.batches"))

    async def fail(*_, **__):
        raise StoreError("the store is down")

    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await site.create(cleanup_policy="compact")
        for value in ("<gone-value>", "x" * 500):
            await put(site, "key", value)
        first = await objects()
        move_time(8 * DAY_MS)
        await until_gone(tmp_path / "site")
        assert first == await objects(), "without a maximum lag"
        with monkeypatch.context() as patch:
            patch.setattr(Uploads, "_build", fail)
            await site.http("PUT", "/broker-configs/log.cleaner.max.compaction.lag.ms", json={"value": str(HOUR_MS)})
            assert [] == (await site.checkpoint())["stale_partitions"]
            assert first[0] == site.uploaded().manifest, "the old copy stays in use"
        await until_gone(folder, site.checkpoint)
        second = await objects()
        assert {} == marks_in(backup)
        site.replica().log.compaction.cleanings_count += 1
        assert second == await objects(), "within the lag"
        site.replica().log.compaction.cleanings_count -= 1
        move_time(DAY_MS)
        third = await objects()
        assert second[0] == third[0], "without a cleaning"
        move_time(DAY_MS)
        last = await read_checkpoint(FolderStore(str(backup)), numbers_in(backup)[-1])
        (backup / UNFINISHED).write_bytes(encode_checkpoint(replace(last, number=last.number + 1)))
        assert third == await objects(), "after an interruption"


@pytest.mark.long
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
        assert [2] == numbers_in(backup)


@pytest.mark.long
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
        assert {HOUR_MS} == {log.config.max_compaction_lag_ms for log in logs}

        async def let_an_hour_pass():
            move_time(HOUR_MS)
            await asyncio.sleep(0.02)

        await until_gone(tmp_path / "site", let_an_hour_pass)
        await site.cluster.members[1].stop()
        await site.start_again()
        await write_in_every_way(site, "t")
        await site.commit("group", 1)


async def test_health_reports_a_vanished_log_directory_until_it_is_back(site):
    def is_reported():
        return any(finding.condition is Condition.DISK_MISSING for finding in site.node.health().findings)

    data = site.cluster.directories[1] / "data"
    assert not is_reported()
    away = data.rename(data.with_name("away"))
    await until(is_reported)
    away.rename(data)
    await until(lambda: not is_reported())
