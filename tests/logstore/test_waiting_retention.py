"""The default retention deletes a segment only when it has been stored that long, and no queue needs it (S37)."""

from dataclasses import replace

import pytest

from logstore.log_config import DAY_MS, LogConfig
from logstore.shortening import Shortening, find_shortening_point, is_retained
from logstore.stored_times import adopt_stored_ms, prepare_copy, stored_ms_of
from tests.logstore.harness.cleaning_harness import commit
from tests.logstore.harness.owner import Owner, append, copied, expire
from tests.logstore.harness.simulated_storage import SimulatedStorage

BEGAN_MS = 1_700_000_000_000
LONG_AGO_MS = 1_000
WAITING = LogConfig(retention_waits=True)


def day(number: float) -> int:
    return BEGAN_MS + int(number * DAY_MS)


@pytest.fixture
def owner():
    return Owner(SimulatedStorage()).open()


def write(log, on_day, *, timestamp_ms=None, value=b"job", rolls=False):
    log.disk.storage.now_ms = day(on_day)
    append(log, [value], timestamp_ms=timestamp_ms or day(on_day), now_ms=day(on_day))
    if rolls:
        log.roll()


def start_after_check(owner, log, on_day):
    commit(owner, log)
    log.disk.storage.now_ms = day(on_day)
    for _ in owner.directory.prepare_retention(day(on_day)):
        pass
    expire(log, day(on_day))
    return log.log_start_offset


@pytest.mark.parametrize(
    ("timestamp_ms", "last_kept_day"), [(LONG_AGO_MS, 7), (day(0), 7), (day(0.04), 7.04)], ids=["old", "now", "ahead"]
)
def test_a_records_age_counts_from_its_write_or_its_later_timestamp(owner, timestamp_ms, last_kept_day):
    log = owner.log(config=WAITING)
    write(log, 0, timestamp_ms=timestamp_ms)
    log.needed_offset = 1
    assert start_after_check(owner, log, last_kept_day) == 0
    assert start_after_check(owner, log, last_kept_day + 0.01) == 1


def test_a_file_time_in_the_past_deletes_no_record_that_its_timestamp_keeps(owner):
    log = owner.log(config=WAITING)
    write(log, -400, timestamp_ms=day(0))
    log.needed_offset = 1
    assert start_after_check(owner, log, 6) == 0


def test_the_segment_with_the_first_needed_record_stays_and_counts_as_held(owner):
    log = owner.log(config=WAITING)
    for _ in range(3):
        write(log, 0, rolls=True)
    write(log, 29)
    assert start_after_check(owner, log, 30) == 0, "nothing is known of the queues yet"
    log.needed_offset = 1
    assert start_after_check(owner, log, 30) == 1
    assert len(list(log.held_sizes(day(30)))) == 2
    assert is_retained(log, 1, day(30))
    log.needed_offset = 4
    assert not is_retained(log, 1, day(30))
    assert list(log.held_sizes(day(30))) == []
    assert start_after_check(owner, log, 30) == 3


@pytest.mark.parametrize("config", [LogConfig(), replace(WAITING, retention_bytes=0)], ids=["own age", "size"])
def test_a_topics_own_age_and_any_size_limit_delete_regardless(owner, config):
    log = owner.log(config=config)
    write(log, 0, timestamp_ms=LONG_AGO_MS)
    assert start_after_check(owner, log, 0) == 1


def test_a_mirror_applies_no_retention(owner):
    log = owner.log(config=LogConfig(retention_ms=1, retention_bytes=0, mirror_source="elsewhere"))
    write(log, 0, rolls=True)
    assert start_after_check(owner, log, 30) == 0
    assert find_shortening_point(log, day(30)) is None


def test_records_whose_timestamps_stand_still_expire_although_their_producer_continues(owner):
    log = owner.log(config=WAITING)
    starts = []
    for today in range(30):
        write(log, today, timestamp_ms=LONG_AGO_MS)
        log.needed_offset = log.log_end_offset
        starts.append(start_after_check(owner, log, today))
    assert all(today - 16 <= start <= max(0, today - 7) for today, start in enumerate(starts)), starts
    assert len(log.segments) <= 3


def test_a_busy_log_keeps_about_eight_days(owner):
    log = owner.log(config=WAITING)
    for step in range(24):
        write(log, step / 2, value=bytes(600_000))
    log.needed_offset = log.log_end_offset
    assert 6 <= start_after_check(owner, log, 11.5) <= 9


def test_a_full_disk_frees_only_the_unneeded_beginning_of_a_segment_whose_file_is_old(owner):
    log = owner.log(config=WAITING)
    write(log, 0, timestamp_ms=day(-6))  # imported, and followed by a current record
    for _ in range(3):
        write(log, 0)
    commit(owner, log)
    log.needed_offset = log.needed_offset_max = 2
    assert find_shortening_point(log, day(2)) is None
    point = find_shortening_point(log, day(8))
    assert point.offset == 2
    shortening = Shortening(log, point)
    assert shortening.is_current
    log.keep_from(1)  # a queue retries that job
    assert not shortening.is_current
    shortening.discard()


def copy(log, offsets, stored_ms):
    stored_ms = prepare_copy(log, stored_ms)
    log.append_replicated(copied(offsets), now_ms=day(10))
    adopt_stored_ms(log, stored_ms)


def test_a_copy_takes_the_leaders_times_but_never_ages_what_the_follower_has_stored(owner):
    log = owner.log(config=WAITING)
    log.disk.storage.now_ms = day(10)
    copy(log, range(2), day(1))
    copy(log, range(2, 4), day(5))
    copy(log, range(4, 6), day(-400))
    assert [stored_ms_of(log, offset) for offset in (0, 2, 4)] == [day(1), day(5), day(5)]
