"""The reported free space may hide a quota, or count preallocated space as used. Neither stops a directory (S19)."""

import errno
from dataclasses import replace
from random import Random

import pytest

from broker.disks.quota_reserve import QuotaReserve
from logstore.log_config import LogConfig
from logstore.storage import Storage
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, clean, commit, read_keyed
from tests.logstore.harness.owner import TOPIC_ID, Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import RefusedError

RESERVED_BYTES = 40_000
SMALL_SEGMENTS = LogConfig(segment_bytes=3000)


class QuotaStorage(SimulatedStorage):
    """A large disk with a quota that it does not report. Without space it changes no metadata, as Btrfs does."""

    def __init__(self, quota_bytes):
        super().__init__(capacity_bytes=quota_bytes)
        self._allocated = {}
        self.reports_quota = False
        """Makes it a small disk that is really filling."""

    def free_bytes(self, path):
        if path and not self.reports_quota:
            return 1 << 40
        return super().free_bytes(path) - self.allocated_bytes

    @property
    def allocated_bytes(self):
        return sum(self._allocated.values())

    def _need(self, size_bytes):
        if self.free_bytes("") < size_bytes:
            raise OSError(errno.EDQUOT, "Disk quota exceeded")

    def allocate(self, handle, size_bytes):
        self._need(size_bytes)
        self._allocated[handle] = size_bytes

    def close(self, handle):
        super().close(handle)
        self._allocated.pop(handle, None)

    def pwrite(self, handle, data, position):
        self._need(len(data))
        return super().pwrite(handle, data, position)

    def truncate(self, handle, size_bytes):
        self._need(1000)
        super().truncate(handle, size_bytes)

    def rename(self, source, target):
        self._need(1000)
        super().rename(source, target)


def fill(owner, log):
    """Append until the disk refuses, and return the refusal."""
    for _ in range(1000):
        try:
            append(log, [bytes(500)])
        except RefusedError as refused:
            return refused
        owner.settle()
    raise AssertionError("never refused")


def with_reserve(quota_bytes):
    disk = QuotaStorage(quota_bytes)
    reserve = QuotaReserve(disk, "data", reserved_bytes=RESERVED_BYTES)
    owner = Owner(reserve, reserved_bytes=RESERVED_BYTES).open()
    reserve.on_given_up = owner.directory.doubt_free_space
    reserve.refill()
    return disk, reserve, owner


def test_s19_a_quota_refuses_records_while_the_metadata_has_space_and_a_deletion_ends_that():
    disk, reserve, owner = with_reserve(80_000)
    log = owner.directory.create_log(TOPIC_ID, "logs", 0)
    other = owner.directory.create_log(TOPIC_ID, "logs", 1)
    assert "log.dir.reserved.bytes" in fill(owner, log).message
    reserve.refill()
    assert (owner.directory.shortage() is not None, reserve.is_quota_reached) == (True, True)
    assert disk.free_bytes("") > 8000
    owner.directory.delete_log(TOPIC_ID, 0)
    owner.settle()
    reserve.refill()
    append(other, [bytes(500)])
    assert (owner.directory.shortage(), reserve.is_quota_reached) == (None, False)


def test_the_reserve_names_every_call_of_a_storage_and_passes_on_no_other():
    disk, reserve, _ = with_reserve(80_000)
    calls = {name for name in vars(Storage) if not name.startswith("_")}
    assert calls - set(dir(reserve)) == set()
    assert (hasattr(disk, "fail"), hasattr(reserve, "fail")) == (True, False)


def test_s19_asking_for_free_bytes_releases_nothing_and_counts_the_reserve_of_a_filling_disk():
    disk, reserve, owner = with_reserve(80_000)
    disk.reports_quota = True
    assert 79_000 < reserve.free_bytes("data") <= 80_000
    assert 79_000 < owner.directory.free_bytes <= 80_000
    assert disk.allocated_bytes == RESERVED_BYTES


def test_s19_an_idle_disk_that_really_fills_releases_the_reserve_for_a_quota_at_its_next_check():
    disk, reserve, owner = with_reserve(80_000)
    assert owner.directory.shortage() is None
    assert disk.allocated_bytes == RESERVED_BYTES
    disk.reports_quota = True
    assert owner.directory.shortage() is None
    assert disk.allocated_bytes == 0
    assert not reserve.is_refill_due()


def test_l12_records_that_really_fill_a_disk_leave_its_reserve_free_for_the_metadata():
    disk, reserve, owner = with_reserve(80_000)
    disk.reports_quota = True
    assert "log.dir.reserved.bytes" in fill(owner, owner.log()).message
    assert (disk.allocated_bytes, reserve.is_quota_reached) == (0, False)
    assert disk.free_bytes("") == pytest.approx(RESERVED_BYTES, abs=1000)


def test_s19_a_disk_that_really_fills_is_no_longer_reported_as_a_used_up_quota():
    disk, reserve, owner = with_reserve(RESERVED_BYTES // 10)
    assert (disk.allocated_bytes, reserve.is_quota_reached) == (0, True)
    disk.reports_quota = True
    assert owner.directory.shortage() is not None
    assert reserve.is_quota_reached is False


def test_s19_a_start_without_space_does_not_keep_a_file_system_without_fallocate_full(monkeypatch):
    disk, reserve, _ = with_reserve(RESERVED_BYTES // 2)
    assert reserve.free_bytes("data") < RESERVED_BYTES

    def refuse(*_):
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.setattr(disk, "allocate", refuse)
    reserve.refill()
    assert reserve.free_bytes("data") == 1 << 40


def test_l12_the_cleaner_passes_over_a_segment_without_using_up_the_quota():
    disk, reserve, owner = with_reserve(90_000)
    log = owner.log(config=replace(COMPACT, segment_bytes=1 << 20))
    for keys in ([0, *range(30)], [0] * 10):
        for key in keys:
            append_keyed(log, [(b"%d" % key, bytes(900))])
        log.roll()
    commit(owner, log)
    assert 5000 < disk.free_bytes("") < 20_000
    assert "quota" in clean(log).shortage.message
    assert (log.segments[1].size_bytes < 2000, reserve.is_quota_reached) == (True, False)


def test_s19_an_fsync_of_a_logs_index_without_space_stops_only_that_log():
    disk = SimulatedStorage()
    owner = Owner(disk).open(SMALL_SEGMENTS)
    log = owner.log(config=SMALL_SEGMENTS)
    append(log, [b"synced"])
    owner.settle()
    log.roll()
    disk.fail("fdatasync", errno.EDQUOT, path="index")
    append(log, [b"lost"])
    owner.settle()
    assert (log.durable_end_offset, log.is_usable, owner.directory.failure) == (1, False, None)
    disk.calls.clear()
    with pytest.raises(RefusedError, match="no space to fsync"):
        log.roll()
    assert "fdatasync" not in dict(disk.calls)


@pytest.mark.parametrize("step", ["deletion", "retention"])
def test_s19_a_step_that_frees_space_needs_none(step):
    disk = QuotaStorage(20_000)
    owner = Owner(disk, reserved_bytes=0).open(SMALL_SEGMENTS)
    log = owner.log(config=SMALL_SEGMENTS)
    fill(owner, log)
    disk.capacity_bytes -= disk.free_bytes("")
    if step == "deletion":
        owner.directory.delete_log(*log.key)
    else:
        log.advance_high_watermark(log.log_end_offset)
        log.config = LogConfig(segment_bytes=3000, retention_bytes=1)
        owner.directory.run_retention(0)
    owner.settle()
    assert (owner.directory.failure, disk.free_bytes("") > 10_000) == (None, True)


def test_s19_a_swap_without_space_leaves_the_log_as_it_was():
    disk = SimulatedStorage()
    owner = Owner(disk).open(COMPACT)
    log = owner.log(config=COMPACT)
    for _ in range(2):
        append_keyed(log, [(b"key", b"value")])
    log.roll()
    commit(owner, log)
    disk.fail("rename", errno.EDQUOT, path=".cleaned")
    with pytest.raises(RefusedError, match="no space"):
        clean(log)
    assert (owner.directory.failure, len(read_keyed(log))) == (None, 2)


@pytest.mark.parametrize("is_roll", [False, True])
def test_s19_an_fsync_without_space_stops_only_its_log_and_is_not_retried(is_roll):
    disk = SimulatedStorage()
    owner = Owner(disk).open()
    log, other = (owner.directory.create_log(TOPIC_ID, "logs", partition) for partition in (0, 1))
    append(log, [b"synced"])
    owner.settle()
    disk.fail("fdatasync", errno.EDQUOT, path=log.folder)
    append(log, [b"lost"])
    if is_roll:
        with pytest.raises(RefusedError, match="no space to fsync"):
            log.roll()
    owner.settle()
    disk.calls.clear()
    log.sync_again()
    append(other, [b"other"])
    owner.settle()
    with pytest.raises(RefusedError, match="free space, then restart"):
        append(log, [b"later"])
    assert (log.durable_end_offset, other.durable_end_offset, owner.directory.failure) == (1, 1, None)
    owner.directory.close()
    assert ("fdatasync", log.segments.active.file.path) not in disk.calls

    owner = Owner(disk).open()  # the page cache still has the record, but the disk does not
    owner.settle()
    log = owner.directory.logs[log.key]
    end_offset = log.durable_end_offset
    disk.crash(Random(0))
    log = Owner(disk).open().directory.logs[log.key]
    assert (log.log_end_offset, end_offset, log.damaged_from) == (1, 1, None)


def test_s19_preallocated_space_is_given_back_before_a_write_is_refused():
    disk = SimulatedStorage(capacity_bytes=30_000)
    owner = Owner(disk, reserved_bytes=10_000).open(SMALL_SEGMENTS)
    log = owner.log(config=SMALL_SEGMENTS)
    for _ in range(8):
        append(log, [bytes(500)])
    for segment in log.segments:
        disk.file(segment.file.path).preallocated_bytes = 7000
    assert owner.directory.shortage() is None
    append(log, [bytes(500)])
    disk.file(log.segments.active.file.path).preallocated_bytes = 14_000
    log.admit_append(10_000, now_ms=60_000)
    assert disk.free_bytes("") > 24_000
