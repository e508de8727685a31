"""Trimmed records leave the disk at the next retention check, but with at most one copy a day for each log (E1)."""

import asyncio
import errno
from dataclasses import replace
from types import SimpleNamespace

import pytest

from broker.disks.disk_space import ERASING_RETRY_MS, DiskSpace
from broker.machine import Machine
from logstore.compaction.cleaner import find_cleanable
from logstore.log_config import DAY_MS
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, clean, commit, read_keyed
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.waiting import until


@pytest.fixture
def owner():
    return Owner(SimulatedStorage()).open()


@pytest.fixture
async def check(owner):
    """`await check(now_ms)` runs a retention check, and returns the bytes of all files afterwards."""
    clock, storage = SimpleNamespace(monotonic_ms=lambda: clock.now_ms), owner.directory.storage
    space = DiskSpace(
        1, [owner.directory], machine=Machine(clock=clock), run_retention=None, deletion_ms=lambda: clock.now_ms
    )

    async def run(now_ms):
        clock.now_ms = now_ms
        space.erase_trimmed_soon()
        await until(lambda: not space._trimmed)
        owner.settle()
        return b"".join(storage.file(path).live for path in storage.paths())

    task = asyncio.create_task(space.run())
    yield run
    task.cancel()
    await asyncio.wait([task])
    space.close()


@pytest.fixture
def log(owner):
    log = owner.log()
    for values in ([b"first", b"second"], [b"third"], [b"fourth", b"fifth"]):
        append(log, values)
    commit(owner, log)
    return log


async def test_a_log_is_copied_at_most_once_a_day_and_not_without_a_new_trim(log, check):
    log.delete_records_before(1)
    assert b"first" in await check(0), "a batch stays whole"
    log.delete_records_before(2)
    assert b"first" not in await check(1)
    log.delete_records_before(4)
    assert b"third" in await check(DAY_MS)
    assert b"third" not in await check(DAY_MS + 1)
    log.disk.storage.calls.clear()
    assert b"fifth" in await check(3 * DAY_MS)
    assert not log.disk.storage.calls


async def test_a_copy_that_would_make_the_disk_full_waits_for_space(log, check):
    log.delete_records_before(2)
    log.disk.storage.capacity_bytes = log.disk.reserved_bytes
    assert b"first" in await check(0)
    log.disk.storage.capacity_bytes *= 2
    assert b"first" not in await check(1)


async def test_a_trim_into_the_hole_at_the_end_of_a_segment_is_left_to_one_cleaning(owner, check):
    log = owner.log(config=replace(COMPACT, cleanup_policy="compact,delete", segment_bytes=160))
    for key in (b"secret", b"a", b"a", b"b", b"c"):
        append_keyed(log, [(key, b"v")])
    commit(owner, log)
    clean(log)
    log.delete_records_before(1)
    assert b"secret" in await check(0)
    assert find_cleanable(log, 0, drops_tombstones=True).is_due
    clean(log)
    assert b"secret" not in await check(1)
    assert not find_cleanable(log, 0, drops_tombstones=True).is_due
    assert [offset for offset, _, _ in read_keyed(log)] == [2, 3, 4]


async def test_a_failed_read_in_the_search_for_the_start_stops_only_the_log(log, check):
    log.delete_records_before(2)
    log.disk.storage.fail("pread", errno.EIO, path=".log")
    await check(0)
    assert log.disk.failure is None
    assert log.is_only_unreadable


@pytest.mark.parametrize("after", [1, 2])
async def test_a_failed_read_of_the_copy_leaves_the_directory_online_and_is_retried_later(log, check, after):
    log.delete_records_before(2)
    log.disk.storage.fail("pread", errno.EIO, path=".log", after=after)
    await check(0)
    assert log.disk.failure is None
    assert b"first" in await check(1)
    assert b"first" not in await check(ERASING_RETRY_MS)


@pytest.mark.parametrize(("span_ms", "is_copied"), [(DAY_MS // 4, False), (DAY_MS, True)])
async def test_a_segment_that_retention_deletes_soon_is_not_copied(owner, log, check, span_ms, is_copied):
    append(log, [b"newest"], timestamp_ms=span_ms, now_ms=span_ms)
    log.roll()
    commit(owner, log)
    log.delete_records_before(2)
    assert (b"first" not in await check(log.config.retention_ms + 2000)) == is_copied


@pytest.mark.parametrize(
    ("start_offset", "day", "is_copied"),
    [(2, 6, True), (2, 8, False), (5, 8, False), (6, 8, True), (2, 16, True)],
    ids=["not expired", "expired", "all that expired", "trimmed beyond the expired", "expired for too long"],
)
async def test_a_tiered_log_is_not_copied_for_expired_records(owner, log, check, start_offset, day, is_copied):
    log.config = replace(log.config, remote_storage_enable=True)
    for _ in range(2):
        append(log, [b"newer"], timestamp_ms=5 * DAY_MS, now_ms=5 * DAY_MS)
    commit(owner, log)
    log.delete_records_before(start_offset)
    assert (b"first" not in await check(day * DAY_MS)) == is_copied


async def test_a_swap_does_not_block_the_loop_for_a_running_checkpoint(owner, log, check, monkeypatch):
    log.delete_records_before(2)
    busy = [False, True, True]
    monkeypatch.setattr("logstore.log_directory.LogDirectory.is_checkpointing", property(lambda _: busy.pop()))
    write, polls_left = log.disk.checkpoint, []
    monkeypatch.setattr(log.disk, "checkpoint", lambda: polls_left.append(len(busy)) or write())
    assert b"first" not in await check(0)
    assert polls_left == [0]


async def test_e1_a_follower_does_not_wait_for_its_leaders_next_segment_to_expire(owner, log, check):
    log.is_follower = True
    log.roll()
    commit(owner, log)
    log.delete_records_before(2)
    assert b"first" in await check(log.config.retention_ms + 2000)
    content = await check(log.config.retention_ms + DAY_MS // 2)
    assert b"first" not in content
    assert b"third" in content
