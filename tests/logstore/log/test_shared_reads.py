"""Readers at the end of a log share one checked read, and never get bytes that a read of the file would not give."""

import random

import pytest
from crc32c import crc32c

from logstore.files import checked_slices
from logstore.log_answers import DamagedRangeError, NotCachedError
from logstore.storage import PosixStorage
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, clean, commit
from tests.logstore.harness.damaged_logs import flip
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.record_batch import EPOCH_AT


@pytest.fixture
def owner():
    return Owner(SimulatedStorage()).open()


def read(log, offset=0, **options):
    usual = {"max_bytes": 1 << 20, "upper_offset": log.log_end_offset, "is_shared": True, "skips_empty": True}
    return log.read(offset, **usual | options)


def test_a_batch_is_checked_once_for_all_its_readers(owner, monkeypatch):
    log, checked = owner.log(), []
    append(log, [bytes(1000)] * 100)
    monkeypatch.setattr("logstore.log.log_reader.crc32c", lambda data: checked.append(data) or crc32c(data))
    found = {bytes(read(log, max_bytes=max_bytes).data) for max_bytes in [1 << 20, 1000] * 100}
    assert (len(found), len(checked)) == (1, 1)


@pytest.mark.ci
def test_a_shared_read_returns_what_a_read_of_the_file_returns():
    """S12, T1: whatever the readers' limits and upper offsets are, and across truncations and compactions."""
    chance, owner = random.Random(1), Owner(SimulatedStorage()).open(COMPACT)
    log, shared_count = owner.log(config=COMPACT), 0
    for _ in range(150):
        for _ in range(chance.randint(1, 3)):
            append_keyed(log, [(b"%d" % chance.randrange(5), chance.randbytes(40))] * chance.choice((1, 1, 3)))
        for _ in range(20):
            offset = max(log.log_end_offset - chance.randint(1, 6), 0)
            options = {
                "upper_offset": log.log_end_offset - chance.choice((0, 0, 0, 1, 3)),
                "max_bytes": chance.choice((0, 150, 1 << 20, 1 << 20)),
                "at_least_one": chance.random() < 0.8,
                "max_offsets": chance.choice((1, 100, 100)),
            }
            found = read(log, offset, **options)
            assert found == read(log, offset, **options, is_shared=False)
            shared_count += found is read(log, offset, **options)
        if chance.random() < 0.3:
            log.truncate_to(max(log.log_end_offset - chance.randint(1, 3), log.high_watermark))
        elif chance.random() < 0.3:
            commit(owner, log)
            log.roll()
            commit(owner, log)
            clean(log)
    assert shared_count > 500


def test_a_truncation_drops_the_shared_batches(owner):
    log = owner.log()
    for value in (b"kept", b"lost"):
        append(log, [value])
    assert b"lost" in bytes(read(log).data)
    log.truncate_to(1)
    append(log, [b"next"], epoch=2)
    assert b"next" in bytes(read(log).data)


def test_a_repair_drops_the_shared_batches(owner):
    log = owner.log()
    append(log, [b"value"])
    read(log)
    flip(log.disk.storage, log.segments[0].file.path, EPOCH_AT + 3, bit=2)
    read(log, is_shared=False)
    assert log.disk.checked_slices.size_bytes == 0


def test_s18_unchecked_bytes_are_not_shared(owner):
    log = owner.log()
    append(log, [b"value"])
    flip(log.disk.storage, log.segments[0].file.path, log.size_bytes - 3)
    assert read(log, check_crc=False).data
    with pytest.raises(DamagedRangeError):
        read(log)


def test_s18_shared_batches_hide_damage_only_from_consumers_and_only_until_the_next_tick(owner):
    for log in (logs := [owner.log(partition) for partition in range(2)]):
        append(log, [b"value"])
        intact = read(log)
        flip(log.disk.storage, log.segments[0].file.path, log.size_bytes - 3)
        assert read(log) == intact
    with pytest.raises(DamagedRangeError):
        read(logs[0], is_shared=False)
    owner.directory.tick(1000)
    with pytest.raises(DamagedRangeError):
        read(logs[1])


def test_the_shared_batches_of_all_logs_have_one_limit(owner, monkeypatch):
    monkeypatch.setattr(checked_slices, "KEPT_BYTES_MAX", 10_000)
    for partition in range(20):
        log = owner.log(partition)
        append(log, [bytes(3000)])
        assert read(log) is read(log)
        assert log.disk.checked_slices.size_bytes <= 10_000
    append(log, [bytes(20_000)])
    assert read(log, 1) is not read(log, 1)


class ColdStorage(SimulatedStorage):
    """A disk that has in its cache only the files that a test names, and that notes each read of another file."""

    def __init__(self):
        super().__init__()
        self.cached, self.waits = set(), []

    def is_cached(self, handle, size_bytes, position, /):
        return self._open_file(handle)[1] in self.cached

    def pread(self, handle, size_bytes, position, /):
        if not self.is_cached(handle, size_bytes, position):
            self.waits.append(self._open_file(handle)[1])
        return super().pread(handle, size_bytes, position)


def test_a_read_of_cached_bytes_only_names_what_is_missing_and_never_waits():
    owner = Owner(storage := ColdStorage()).open()
    log = owner.log()
    for _ in range(50):
        append(log, [bytes(1000)])
    assert read(log, 49, cached_only=True).data, "what was just written needs no test"
    commit(owner, log)
    log.disk.uptime_ms += 60_000
    storage.waits.clear()
    for suffix in (".index", ".log"):
        with pytest.raises(NotCachedError) as missing:
            read(log, 25, cached_only=True)
        assert missing.value.path.endswith(suffix)
        storage.cached.add(missing.value.path)
    assert read(log, 25, cached_only=True).base_offset == 25
    assert storage.waits == []


def test_the_first_search_by_time_after_a_start_never_waits():
    owner = Owner(storage := ColdStorage()).open()
    log = owner.log()
    for number in range(50):
        append(log, [bytes(1000)], timestamp_ms=1000 + number)
    commit(owner, log)
    owner.close()
    log = Owner(storage).open().log()
    storage.waits.clear()
    for _file in range(3):
        with pytest.raises(NotCachedError) as missing:
            log.offset_for_timestamp(1025, upper_offset=50, cached_only=True)
        storage.cached.add(missing.value.path)
    assert log.offset_for_timestamp(1025, upper_offset=50, cached_only=True).offset == 25
    assert storage.waits == []


@pytest.mark.parametrize(("error", "is_cached"), [(BlockingIOError(), False), (OSError(95, "not supported"), True)])
def test_a_file_system_that_cannot_test_its_cache_is_read_directly(monkeypatch, error, is_cached):
    def preadv(_handle, _buffers, position, _flags):
        if position == 1 << 19:
            raise error

    monkeypatch.setattr("logstore.storage.preadv2", preadv)
    assert PosixStorage().is_cached(0, 1 << 20, 0) == is_cached
