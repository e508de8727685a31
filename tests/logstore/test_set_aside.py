"""Records that leave a log are kept where they can be listed, whenever the power fails (S21); and the proof (S22)."""

import contextlib
import errno
from random import Random

import pytest

from logstore.inspection import iterate_folder, list_logs
from logstore.log_config import LogConfig
from logstore.set_aside import TAILS_KEPT_MS, count_records, list_destinations, permanent_folder, tail_folder
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, batch, read_all
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import end, send
from wire.errors import RefusedError

CONFIG = LogConfig(segment_bytes=3 * len(batch([b"record-00"])), retention_ms=-1)
NOW_MS = 1_800_000_000_000
RECORDS = [(offset, b"record-%02d" % offset) for offset in range(8)]


def a_log():
    storage = SimulatedStorage()
    owner = Owner(storage).open(CONFIG)
    log = owner.log(config=CONFIG)
    for _, value in RECORDS:
        append(log, [value])
    owner.settle()
    owner.directory.checkpoint()
    owner.settle()
    return storage, owner, log


def kept(storage):
    return [
        (record.offset, record.value)
        for destination in list_destinations(storage, "data")
        for log in list_logs(storage, destination)
        for found in iterate_folder(storage, log.folder)
        if found.batch is not None
        for record in found.batch.records()
    ]


@pytest.mark.parametrize("offset", range(8))
def test_s21_a_truncation_keeps_exactly_the_records_that_leave_the_log(offset):
    storage, _, log = a_log()
    log.truncate_to(offset, destination=permanent_folder("cut", NOW_MS))
    storage.crash(Random(offset))
    log = Owner(storage).open(CONFIG).directory.logs[TOPIC_ID, 0]
    assert (read_all(log), kept(storage)) == (RECORDS[:offset], RECORDS[offset:])
    assert list_destinations(storage, "data") == ["data/set-aside/20270115T0800Z-cut"]


def test_set_aside_records_are_counted_without_markers_and_without_a_torn_end(monkeypatch):
    monkeypatch.setattr("logstore.set_aside.COUNTED_AT_ONCE", 2)
    storage, owner, log = a_log()
    send(log, 7, b"a", b"b")
    end(log, 7, commits=True)
    append(log, [b"torn"])
    log.truncate_to(1, destination=permanent_folder("cut", NOW_MS))
    *files, last = sorted(owner.directory.measure_set_aside()[1])
    files.append(last._replace(size_bytes=last.size_bytes - 1))
    assert sum(sum(count_records(storage, file)) for file in files) == 7 + 2


@pytest.mark.sampled(2)
@pytest.mark.parametrize("operation", ["pwrite", "fsync", "fsync_directory", "rename", "make_directory", "truncate"])
@pytest.mark.parametrize("offset", [0, 1])
def test_s21_no_interruption_of_a_truncation_loses_a_record(operation, offset):
    for after in range(8):
        storage, _, log = a_log()
        storage.fail(operation, errno.EIO, after=after)
        with contextlib.suppress(OSError):
            log.truncate_to(offset, destination=permanent_folder("cut", NOW_MS))
        storage.crash(Random(after))
        log = Owner(storage).open(CONFIG).directory.logs[TOPIC_ID, 0]
        assert {*read_all(log), *kept(storage)} == set(RECORDS)


def test_s21_a_tail_that_does_not_fit_is_not_truncated():
    storage, owner, log = a_log()
    storage.capacity_bytes = 1 << 20
    with pytest.raises(RefusedError, match="no space to keep"):
        log.truncate_to(4, destination=tail_folder(NOW_MS))
    assert (read_all(log), owner.directory.is_offline) == (RECORDS, False)


def test_s21_retention_deletes_old_tails_and_nothing_that_is_set_aside():
    storage, owner, log = a_log()
    log.truncate_to(7, destination=tail_folder(NOW_MS))
    log.truncate_to(6, destination=tail_folder(NOW_MS))
    owner.directory.set_log_aside(TOPIC_ID, 0, permanent_folder("unknown", NOW_MS))
    for later_ms, left in ((TAILS_KEPT_MS, RECORDS), (TAILS_KEPT_MS + 60_000, RECORDS[:6])):
        owner.expire(NOW_MS + later_ms)
        owner.settle()
        assert sorted(kept(storage)) == left
    assert [path.startswith("data/set-aside/") for path in list_destinations(storage, "data")] == [True]
    assert owner.directory.measure_set_aside()[0] > 6 * len(batch([b"record-00"]))


@pytest.mark.parametrize("seed", range(10))
def test_s22_a_power_failure_leaves_the_proof_under_which_the_last_record_was_synced_or_a_later_one(seed):
    storage, owner, log = a_log()
    assert owner.directory.open_proof() is None
    owner.directory.store_proof(b"1", syncs=True)
    owner.directory.store_proof(b"2", syncs=False)
    append(log, [b"under the second proof"])
    owner.settle()
    for later in (b"3", b"4"):
        owner.directory.store_proof(later, syncs=False)
    storage.crash(Random(seed))
    assert Owner(storage).open(CONFIG).directory.open_proof() in (b"2", b"3", b"4")
