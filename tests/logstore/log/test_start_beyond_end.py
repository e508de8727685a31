"""A deletion of records holds even if a power failure leaves the log shorter than its new start (S28)."""

import contextlib
import errno
from random import Random

import pytest

from logstore.inspection import list_logs
from logstore.log_config import LogConfig
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import Owner, append, read_all
from wire.errors import RefusedError

RELAXED = LogConfig(flush_messages=1000)


def trimmed(config):
    """A log of 20 records, of which at least 10 are synced and 15 are deleted."""
    storage = FragileStorage()
    owner = Owner(storage).open()
    for number in range(20):
        log = owner.log(0, config if number >= 10 else None)
        append(log, [b"deleted" if number < 15 else b"kept"])
        owner.settle()
    log.advance_high_watermark(20)
    log.delete_records_before(15)
    return storage, owner, log


@pytest.mark.ci
def test_a_lost_tail_undoes_no_deletion_even_if_the_write_of_the_start_is_interrupted():
    for changes in range(35):
        storage, _, log = trimmed(RELAXED)
        storage.file(log.segments.active.file.path).pending.clear()
        storage.crash(Random(0))
        assert [found.log_start_offset for found in list_logs(storage, "data")] == [15]
        storage.changes_left = changes
        with contextlib.suppress(PowerFailureError):
            Owner(storage).open()
        storage.changes_left = -1
        storage.crash(Random(changes))
        owner = Owner(storage).open()
        append(owner.log(), [b"new"])
        owner.settle()
        storage.crash(Random(changes))
        assert read_all(Owner(storage).open().log()) == [(15, b"new")]


@pytest.mark.parametrize("config", [RELAXED, None])
def test_a_log_that_lacks_synced_records_stays_damaged_when_it_is_emptied(config):
    storage, _, log = trimmed(config)
    file = storage.file(log.segments.active.file.path)
    del file.live[200:]
    file.sync()
    for _ in range(2):
        storage.crash(Random(0))
        log = Owner(storage).open().log()
        assert (read_all(log), log.log_start_offset, log.damaged_from) == ([], 15, 15)


def test_a_log_that_starts_again_takes_no_record_below_its_stored_start():
    storage, owner, log = trimmed(None)
    storage.fail("pwrite", errno.ENOSPC, path="log-start", times=2)
    with pytest.raises(RefusedError):
        log.truncate_fully_and_start_at(0)
    with pytest.raises(RefusedError):
        append(log, [b"refused"])
    append(log, [b"new"])
    owner.settle()
    storage.crash(Random(0))
    assert read_all(Owner(storage).open().log()) == [(0, b"new")]
