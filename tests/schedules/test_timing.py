"""The times of schedules: intervals, cron lines, summer time, outages, and what is refused (D1)."""

import datetime as dt
import shutil
import zoneinfo
from zoneinfo import ZoneInfo

import pytest
import tzdata

from archive.schedules import Schedule, Timing
from broker.schedules.time_zones import load_zone
from broker.schedules.timing import (
    AHEAD_MS_MAX,
    COUNTED_MAX,
    check_id,
    check_timing,
    declared_time,
    first_time,
    occurrence,
)
from tests.schedules.sites import ms
from wire.errors import RefusedError


def times(line, start, count, zone="Europe/Berlin"):
    """The local times at which a line fires, if each record is delivered a moment late."""
    timing, found = Timing(cron=line, timezone=zone), []
    due_ms = first_time(timing, ms(start))
    while len(found) < count:
        when = occurrence(timing, due_ms, due_ms + 40)
        assert when[:2] == (due_ms, 0)
        found.append(dt.datetime.fromtimestamp(due_ms / 1000, ZoneInfo(zone)).strftime("%d %H:%M%z"))
        due_ms = when.next_ms
    return found


def test_a_local_time_that_summer_time_skips_fires_once():
    assert times("30 2 * * *", "2027-03-27T00:00Z", 3) == ["27 02:30+0100", "28 03:00+0200", "29 02:30+0200"]


def test_a_local_time_that_summer_time_repeats_fires_once():
    assert times("30 2 * * *", "2027-10-30T00:00Z", 3) == ["30 02:30+0200", "31 02:30+0200", "01 02:30+0100"]


def test_a_line_that_is_declared_in_the_repeated_hour_does_not_fire_in_the_past():
    assert times("30 2 * * *", "2027-10-31T02:10+01:00", 1) == ["01 02:30+0100"]


def test_a_delivery_in_the_repeated_hour_does_not_repeat_its_time():
    timing, due_ms = Timing(cron="30 2 * * *", timezone="Europe/Berlin"), ms("2027-10-31T02:30+02:00")
    assert occurrence(timing, due_ms, ms("2027-10-31T02:10+01:00")) == (due_ms, 0, ms("2027-11-01T02:30+01:00"))


def test_an_hourly_line_follows_the_real_time():
    assert times("0 * * * *", "2027-10-31T01:30+02:00", 3) == ["31 02:00+0200", "31 02:00+0100", "31 03:00+0100"]


@pytest.mark.parametrize(
    ("zone", "day"),
    [
        (zone, day)
        for zone, days in {
            "Europe/Berlin": ("2027-03-27", "2027-10-30"),
            "Australia/Lord_Howe": ("2027-04-03", "2027-10-02"),  # the clocks move by half an hour
            "Pacific/Chatham": ("2027-04-03", "2027-09-25"),  # the clocks move at 2:45 and 3:45
        }.items()
        for day in days
    ],
)
@pytest.mark.parametrize(
    ("line", "minutes", "hours"),
    [("*/15 3 * * *", (0, 15, 30, 45), (3,)), ("45 */2 * * *", (45,), range(0, 24, 2)), ("0 * * * *", (0,), range(24))],
)
def test_a_line_with_a_star_fires_whenever_the_clocks_show_its_time(zone, day, line, minutes, hours):
    start = f"{day}T00:01Z"
    quarters = (ms(f"{day}T00:15Z") // 1000 + at * 900 for at in range(2 * 96))
    shown = (dt.datetime.fromtimestamp(second, ZoneInfo(zone)) for second in quarters)
    expected = [local.strftime("%d %H:%M%z") for local in shown if local.minute in minutes and local.hour in hours]
    assert times(line, start, len(expected), zone) == expected


def test_after_an_outage_the_latest_time_is_written_and_the_others_are_counted():
    assert occurrence(Timing(every_ms=10_000), 1_000, 40_999) == (31_000, 3, 41_000)
    daily = Timing(cron="0 3 * * *", timezone="UTC")
    expected = (ms("2027-01-04T03:00Z"), 3, ms("2027-01-05T03:00Z"))
    assert occurrence(daily, ms("2027-01-01T03:00Z"), ms("2027-01-04T03:00Z")) == expected


def test_the_latest_time_of_a_line_is_found_after_years():
    working_hours = Timing(cron="* 9-16 * * MON-FRI", timezone="UTC")
    expected = (ms("2030-01-04T16:59Z"), COUNTED_MAX, ms("2030-01-07T09:00Z"))
    assert occurrence(working_hours, ms("2027-01-04T09:00Z"), ms("2030-01-06T12:00Z")) == expected


@pytest.mark.parametrize(
    ("timing", "due_ms"),
    [
        (Timing(delay_ms=0), 50_000),
        (Timing(at_ms=1), 50_000),
        (Timing(at_ms=70_000), 70_000),
        (Timing(every_ms=7_000), 57_000),
        (Timing(every_ms=7_000, delay_ms=0), 50_000),
        (Timing(every_ms=7_000, at_ms=0), 56_000),
        (Timing(cron="*/5 * * * *"), 300_000),
    ],
)
def test_the_first_time(timing, due_ms):
    check_timing(timing, 50_000)
    assert first_time(timing, 50_000) == due_ms


@pytest.mark.parametrize(
    ("timing", "words"),
    [
        (Timing(), "has no time"),
        (Timing(delay_ms=1, at_ms=1), "not both"),
        (Timing(cron="* * * * *", every_ms=5_000), "leave out"),
        (Timing(delay_ms=1, timezone="UTC"), "only with cron"),
        (Timing(every_ms=999), "from 1 second"),
        (Timing(delay_ms=AHEAD_MS_MAX + 1), "3,660 days ahead"),
        (Timing(cron="0 3 * * *"), "needs a timezone"),
        (Timing(cron="0 0 30 2 *", timezone="UTC"), "day-of-month .* never comes"),
        (Timing(cron="0 0 */30 2 MON#3", timezone="UTC"), "never fires"),
        (Timing(cron="* 2 * 3 0L", timezone="Europe/Berlin"), "never fires"),
        (Timing(cron="0 3 * * *", timezone="__init__/x"), "is not known"),
        (Timing(cron="61 * * * *"), "the minute"),
        (Timing(cron="* * * * * *"), "five fields"),
        (Timing(cron="1," * 300 + "1 * * * *"), "at most 500"),
        *((Timing(cron="0 3 * * *", timezone=name), "is not known") for name in ("Mars/Olympus", "Europe", "", "../x")),
    ],
)
def test_a_useless_timing_is_refused_with_advice(timing, words):
    with pytest.raises(RefusedError, match=words):
        check_timing(timing, ms("2027-01-01T00:00Z"))


@pytest.mark.parametrize("schedule_id", ["", "x" * 201, "..", "a\nb"])
def test_an_id_that_no_url_or_list_could_show_is_refused(schedule_id):
    with pytest.raises(RefusedError):
        check_id(schedule_id)


@pytest.mark.parametrize(
    ("at_ms", "pending_every_ms", "due_ms"),
    [
        (49_990, None, 49_990),
        (50_001, None, 50_001),
        (45_001, None, 45_001),
        (45_000, None, 105_000),
        (49_990, 60_000, 70_000),
        (50_001, 60_000, 70_000),
        (49_990, 30_000, 109_990),
        (80_000, 60_000, 80_000),
    ],
)
def test_an_interval_that_begins_now_fires_only_for_a_new_id_and_postpones_nothing(at_ms, pending_every_ms, due_ms):
    before = Timing(every_ms=pending_every_ms, at_ms=10_000)
    pending = pending_every_ms and Schedule(schedule_id="a", due_ms=70_000, timing=before, owner=("", ""))
    assert declared_time(Timing(every_ms=60_000, at_ms=at_ms), pending, 50_000) == due_ms


@pytest.mark.parametrize(("version", "hours"), [("2016a", 3), ("unknown", 3), ("2999a", 2)])
def test_the_newer_rules_of_a_time_zone_count(tmp_path, version, hours):
    shutil.copy(f"{tzdata.__path__[0]}/zoneinfo/Etc/GMT-2", tmp_path / "Turkey")
    (tmp_path / "tzdata.zi").write_text(f"# version {version}\n")
    zoneinfo.reset_tzpath([tmp_path])
    try:
        assert dt.datetime(2027, 1, 1, tzinfo=load_zone.__wrapped__("Turkey")).utcoffset() == dt.timedelta(hours=hours)
    finally:
        zoneinfo.reset_tzpath()
        ZoneInfo.clear_cache(only_keys=["Turkey"])
