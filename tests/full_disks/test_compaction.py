"""Compaction frees a full disk, and takes no more of it than it must (L12)."""

from dataclasses import replace
from random import Random

import pytest
from structlog.testing import capture_logs

from logstore.compaction.cleaned_file import CleanedSegment
from tests.full_disks.harness.small_disks import MIB, small_disks
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, begin, clean, commit, read_batches
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.waiting import until
from wire.errors import RefusedError
from wire.markers import Marker

COMPACTED = {"cleanup_policy": "compact"}


def log_with(*segments):
    """Return a log with a closed segment for each list of keys. Each record has 100 kB."""
    config = replace(COMPACT, segment_bytes=1 << 30)
    owner = Owner(SimulatedStorage()).open(config)
    log = owner.log(config=config)
    for keys in segments:
        for key in keys:
            append_keyed(log, [(b"%d" % key, bytes(100_000))])
        log.roll()
    commit(owner, log)
    return log


def leave_free(log, free_bytes):
    storage = log.disk.storage
    storage.capacity_bytes += free_bytes - storage.free_bytes("")


def test_l12_a_copy_needs_only_the_space_that_it_writes_and_an_unchanged_segment_needs_none():
    log = log_with(range(100, 120), [0, 1] * 15)
    leave_free(log, 32 * MIB + 250_000)
    cleaning = clean(log)
    assert [segment.size_bytes // 100_000 for segment in log.segments] == [20, 2, 0]
    assert cleaning.totals.removed_records == 28


def test_l12_a_copy_that_does_not_fit_writes_nothing():
    log = log_with([*range(20), 0])
    leave_free(log, 33 * MIB)
    cleaning = begin(log)
    while cleaning.step():
        assert log.disk.storage.free_bytes("") == 33 * MIB
    assert f"must leave {32 * MIB}" in cleaning.shortage.message


def test_l12_a_copy_stops_when_others_take_its_space():
    log = log_with([*range(30), 0])
    cleaning = begin(log)
    while not (cleaning._file and cleaning._file.size_bytes):
        cleaning.step()
    leave_free(log, 32 * MIB)
    with pytest.raises(RefusedError, match="must leave"):  # noqa: PT012 - any step
        while not isinstance(cleaning.step(), CleanedSegment):
            pass


@pytest.mark.parametrize("seed", range(8))
def test_l12_measuring_first_changes_nothing_for_tombstones_and_transactions(seed):
    results = []
    for free_mib in (1000, 40):
        random = Random(seed)
        config = replace(COMPACT, segment_bytes=1 << 20, delete_retention_ms=10)
        owner = Owner(SimulatedStorage()).open(config)
        log = owner.log(config=config)
        for producer_id in range(12):
            stamp = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": 0, "is_transactional": True}
            key = b"%d" % random.randrange(8)
            append_keyed(log, [(key, random.choice([None, b"value"]))], **stamp)
            if random.random() < 0.4:  # the marker is in the next segment
                log.roll()
            log.append_marker(Marker(producer_id, 0, random.random() < 0.6, 0), leader_epoch=1, now_ms=0)
        log.roll()
        commit(owner, log)
        leave_free(log, free_mib * MIB)
        for now_ms in (0, 100, 200):
            totals = clean(log, now_ms=now_ms).totals
            records = [
                (record.offset, record.key, record.value)
                for batch in read_batches(log)
                if not batch.is_control
                for record in batch.records()
            ]
            results.append((records, totals.removed_records))
    assert results[:3] == results[3:]


async def fill(disks, name, keys):
    """Write records of 100 kB with these keys until the topic refuses one."""
    for key in keys:
        disks.nodes[1]._directories.space.check()  # or a fast machine would fill the disk before a share is measured
        status, _ = await disks.send(name, 100_000, key=str(key))
        if status != 200:
            return
    raise AssertionError("never refused")


@pytest.mark.parametrize("shared_percent", [0, 10])
async def test_l12_a_refused_topic_is_cleaned_whatever_its_dirty_ratio_is(tmp_path, monkeypatch, shared_percent):
    if shared_percent:
        monkeypatch.setattr("logstore.files.disk.SPACE_CHECK_BYTES", 1)  # or this small disk would be nearly full
    async with small_disks(tmp_path, monkeypatch, settings=[f"log.dir.shared.percent={shared_percent}"]) as disks:
        await disks.create("other")
        await disks.create("prices", **COMPACTED, min_cleanable_dirty_ratio="1")
        with monkeypatch.context() as patch:  # or the cleaner would keep up
            patch.setattr("broker.disks.log_cleaning.WORTHWHILE_BYTES", 1 << 40)
            await disks.leave_free(67)
            await fill(disks, "prices", [0, 1] * 100)
        await until(lambda: disks.log("prices").size_bytes < 500_000)


async def test_l12_a_log_without_space_holds_up_no_other_and_closes_its_segment_once(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch) as disks:
        for name, keys in (("large", [0, 0, *range(20)]), ("small", [0] * 4)):
            await disks.create(name, **COMPACTED)
            for key in keys:
                await disks.send(name, 100_000, key=str(key))
        with capture_logs() as events:
            await disks.leave_free(33)
            await until(lambda: disks.log("small").size_bytes < 150_000)
            await until(lambda: sum(event["event"] == "compaction postponed" for event in events) >= 3)
        assert [segment.size_bytes // 100_000 for segment in disks.log("large").segments] == [22, 0]


async def test_l12_a_log_that_is_written_on_a_full_disk_is_not_closed_in_every_round(tmp_path, monkeypatch):
    monkeypatch.setattr("broker.disks.log_cleaning.CLOSING_PAUSE_MS", 600_000)
    async with small_disks(tmp_path, monkeypatch) as disks:
        await disks.create("t", **COMPACTED)
        for _ in range(3):
            await disks.send("t", 100_000, key="k")
        await disks.leave_free(60)
        await until(lambda: disks.log("t").size_bytes < 150_000)
        await disks.leave_free(100)
        for _ in range(3):
            await disks.send("t", 100_000, key="k")
        await disks.create("witness", **COMPACTED)
        for _ in range(3):
            await disks.send("witness", 100_000, key="k")
        await disks.leave_free(60)
        await until(lambda: disks.log("witness").size_bytes < 150_000)
        assert disks.log("t").segments.active.size_bytes > 300_000


async def test_l12_a_segment_is_not_closed_while_its_records_are_too_young_to_be_cleaned(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch) as disks:
        for name, lag_ms in (("young", 3_600_000), ("witness", 0)):
            await disks.create(name, **COMPACTED, min_compaction_lag_ms=str(lag_ms))
            for _ in range(3):
                await disks.send(name, 100_000, key="k")
        await disks.leave_free(60)
        await until(lambda: disks.log("witness").size_bytes < 150_000)
        assert len(disks.log("young").segments) == 1


@pytest.mark.ci
async def test_l12_a_follower_that_has_stored_all_it_may_compacts_and_returns(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch, [200] * 3) as disks:
        await disks.create("t", 1, 3, **COMPACTED)
        small_id = disks.replica().follower_states()[0].broker_id
        with monkeypatch.context() as patch:
            patch.setattr("broker.disks.log_cleaning.WORTHWHILE_BYTES", 1 << 40)
            await disks.leave_free(52, small_id)
            for number in range(60):
                assert (await disks.send("t", 100_000, key=str(number % 10)))[0] == 200
            assert disks.log("t", small_id).log_end_offset < 60
        await until(lambda: disks.log("t", small_id).log_end_offset == 60)


async def test_l12_a_disk_that_stops_just_above_its_reserve_is_compacted_too(tmp_path, monkeypatch):
    """That is the disk of each follower whose leader has refused a write, and any full disk after a restart."""
    async with small_disks(tmp_path, monkeypatch) as disks:
        await disks.create("t", **COMPACTED)
        for _ in range(3):
            await disks.send("t", 100_000, key="k")
        await disks.leave_free(65)
        await until(lambda: disks.log("t").size_bytes < 150_000)
