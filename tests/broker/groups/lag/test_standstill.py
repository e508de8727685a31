"""When a partition counts as stuck (G8), told minute by minute with the default timeout of 15 minutes."""

from uuid import UUID

import pytest

from broker.groups.lag.standstill import Standstill, Unread, restored

MINUTE_MS = 60_000
DAY = 24 * 60
TOPIC_ID = UUID(int=1)
WALL_MS = 1_800_000_000_000


def found(*, waits=True, timestamp_ms=WALL_MS):
    return Unread(5, waits, 5, timestamp_ms, (0, 0))


def stuck_minutes(minutes, *, waits=lambda _: True, is_attended=lambda _: True, standstill=None):
    standstill = standstill or Standstill(TOPIC_ID, 5, 5)
    stuck = []
    for minute in minutes:
        unread = None if waits(minute) is None else found(waits=waits(minute))
        standstill.observe(
            unread, is_attended=is_attended(minute), timeout_ms=15 * MINUTE_MS, now_ms=minute * MINUTE_MS
        )
        if standstill.is_stuck(15 * MINUTE_MS, minute * MINUTE_MS):
            stuck.append(minute)
    return stuck


def test_a_partition_is_stuck_from_the_fifteenth_minute():
    assert stuck_minutes(range(18)) == [15, 16, 17]


def test_a_record_after_a_quiet_day_has_its_own_fifteen_minutes():
    assert stuck_minutes(range(DAY + 16), waits=lambda minute: minute >= DAY) == [DAY + 15]


def test_a_nightly_job_is_not_stuck_when_it_starts_with_a_backlog():
    assert stuck_minutes(range(DAY + 16), is_attended=lambda minute: minute < 2 or minute >= DAY) == [DAY + 15]


def test_a_consumer_that_was_stopped_is_never_stuck():
    assert stuck_minutes(range(120), is_attended=lambda minute: minute < 2) == []


def test_a_consumer_that_crashes_every_six_minutes_is_stuck_after_the_timeout():
    assert stuck_minutes(range(30), is_attended=lambda minute: minute % 6 == 0) == list(range(15, 30))


def test_a_consumer_that_hangs_and_drops_out_after_five_minutes_is_stuck_for_a_day():
    assert stuck_minutes(range(2 * DAY), is_attended=lambda minute: minute <= 5) == list(range(15, DAY + 6))


def test_two_short_runs_within_four_minutes_are_no_hang():
    assert stuck_minutes(range(120), is_attended=lambda minute: minute in (0, 3)) == []


def test_a_group_with_a_long_timeout_may_be_stopped_long_after_a_commit():
    standstill = Standstill(TOPIC_ID, 5, 5)
    for minute in range(10):
        standstill.observe(found(), is_attended=True, timeout_ms=60 * MINUTE_MS, now_ms=minute * MINUTE_MS)
    assert not standstill.is_stuck(60 * MINUTE_MS, 70 * MINUTE_MS)


def test_a_leader_that_is_silent_for_a_while_neither_restarts_the_time_nor_ends_the_notice():
    assert stuck_minutes(range(19), waits=lambda minute: None if minute in (7, 8, 17) else True) == [15, 16, 17, 18]


def test_a_copy_continues_on_a_broker_with_another_clock():
    first = Standstill(TOPIC_ID, 5, 5)
    assert stuck_minutes(range(11), standstill=first) == []
    second = restored(first.copy(0, 10 * MINUTE_MS), copied_ms=1000 * MINUTE_MS)
    assert stuck_minutes(range(1001, 1007), standstill=second) == [1005, 1006]
    assert second.time_lag(now_ms=1006 * MINUTE_MS, wall_ms=WALL_MS).stalled_ms == 16 * MINUTE_MS


@pytest.mark.parametrize(
    ("timestamp_ms", "wall_ms", "age_ms"),
    [
        (WALL_MS - 10**10, WALL_MS, 10**10),
        (WALL_MS + 5_000, WALL_MS, MINUTE_MS),  # it is at least as old as its wait
        (WALL_MS + 55 * MINUTE_MS, WALL_MS, None),
        (None, WALL_MS, None),
        (WALL_MS, None, None),
    ],
)
def test_a_timestamp_decides_only_the_age(timestamp_ms, wall_ms, age_ms):
    standstill = Standstill(TOPIC_ID, 5, 5)
    for now_ms in (0, MINUTE_MS):
        standstill.observe(found(timestamp_ms=timestamp_ms), is_attended=True, timeout_ms=15 * MINUTE_MS, now_ms=now_ms)
    assert standstill.time_lag(now_ms=MINUTE_MS, wall_ms=wall_ms) == (age_ms, MINUTE_MS)
    assert not standstill.is_stuck(15 * MINUTE_MS, MINUTE_MS)


def test_what_was_not_observed_is_unknown_and_not_zero():
    standstill = Standstill(TOPIC_ID, 5, 5)
    assert standstill.time_lag(now_ms=0, wall_ms=WALL_MS) == (None, None)
    standstill.observe(found(timestamp_ms=WALL_MS - 7), is_attended=True, timeout_ms=15 * MINUTE_MS, now_ms=0)
    assert standstill.time_lag(now_ms=0, wall_ms=WALL_MS) == (7, None)
    standstill.observe(None, is_attended=True, timeout_ms=15 * MINUTE_MS, now_ms=1)
    assert standstill.time_lag(now_ms=1, wall_ms=WALL_MS) == (None, None)
