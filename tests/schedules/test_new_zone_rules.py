"""When a country changes its time zone rules, each time of a cron line still fires once, and not early (D1, D2)."""

import asyncio
import datetime as dt
from itertools import islice
from unittest.mock import patch
from zoneinfo import ZoneInfo

import pytest

from archive.schedule_pages import unpack_schedules
from archive.schedules import Schedule, Timing
from broker.coordination import host
from broker.schedules import local_times, timing
from broker.schedules.deliveries import Deliveries
from broker.schedules.local_times import by_own_rules, local_time
from broker.schedules.records import due_time_in, encode_value
from tests.schedules.sites import HOUR_S, SchedulingSite, eventually, ms
from tests.waiting import until

ZONE = "Africa/Casablanca"
BERLIN = ZoneInfo("Europe/Berlin")


@pytest.fixture
def install(monkeypatch):
    """Return a function that gives `ZONE` the rules of another zone, or a fixed offset in hours."""

    def install_rules(rules):
        zone = rules if isinstance(rules, ZoneInfo) else dt.timezone(dt.timedelta(hours=rules))
        monkeypatch.setattr(timing, "load_zone", lambda _: zone)
        local_times._nearest_occurrence.cache_clear()

    yield install_rules
    local_times._nearest_occurrence.cache_clear()


def pending(line, due_ms, *, has_local=True):
    rule = Timing(cron=line, timezone=ZONE)
    local = local_time(rule, due_ms) if has_local else None
    return Schedule(schedule_id="a", due_ms=due_ms, timing=rule, owner=("", ""), due_local=local)


@pytest.mark.parametrize("has_local", [True, False])
@pytest.mark.parametrize("line", ["30 2 * * *", "0,30 2,3 * * *", "*/20 1-3 * * *", "0 */2 * * *", "15 * * * *"])
@pytest.mark.parametrize(
    ("zone", "day"),
    [
        (BERLIN, "2027-03-27"),
        (BERLIN, "2027-10-30"),
        *((ZoneInfo("Pacific/Chatham"), f"2027-{day}") for day in ("04-03", "09-25")),
    ],
)
def test_unchanged_rules_move_no_time_even_at_a_change_of_the_clocks(install, zone, day, line, has_local):
    install(zone)
    for due_ms in islice(timing.cron_times(Timing(cron=line, timezone=ZONE), ms(f"{day}T00:00Z")), 30):
        assert due_time_in(encode_value(due_ms, pending(line, due_ms, has_local=has_local))) == due_ms


@pytest.mark.parametrize(
    ("line", "old", "old_time", "new", "exact", "nearest"),
    [
        ("0 3 * * *", 1, "02:00", 0, "03:00", "03:00"),
        ("0 3 * * *", 1, "02:00", 2, "01:00", "01:00"),
        ("0 3,4 * * *", 1, "03:00", 0, "04:00", "03:00"),  # only the local time tells these two occurrences apart
        ("0 3,4 * * *", 1, "02:00", 2, "01:00", "02:00"),
        ("30 2 * * *", BERLIN, "01:00", 1, "01:30", "01:30"),  # summer time is abolished
        ("30 2 * * *", 1, "01:30", BERLIN, "01:00", "01:00"),  # the new summer time skips 2:30
        ("0 * * * *", 1, "02:00", 0, "02:00", "02:00"),
        ("0 * * * *", 1, "02:00", 0.75, "02:15", "02:15"),
    ],
)
def test_new_rules_convert_the_pending_time(install, line, old, old_time, new, exact, nearest):
    install(old)
    schedules = [pending(line, ms(f"2027-03-28T{old_time}Z"), has_local=has_local) for has_local in (True, False)]
    install(new)
    assert [by_own_rules(one).due_ms for one in schedules] == [ms(f"2027-03-28T{time}Z") for time in (exact, nearest)]


@pytest.mark.parametrize("local", [None, dt.datetime.min, dt.datetime.max])  # noqa: DTZ901 - local times have no zone
@pytest.mark.parametrize("zone", ["Asia/Tokyo", "Mars/Olympus"])
def test_a_restored_time_that_no_rules_explain_stays(zone, local):
    rule = Timing(cron="0 3 1 1 *", timezone=zone)
    odd = Schedule(schedule_id="a", due_ms=ms("2027-06-01T00:00Z"), timing=rule, owner=("", ""), due_local=local)
    assert by_own_rules(odd) == odd


class Story:
    """A line for two hours in a row, the first of which begins two to three hours from now in UTC."""

    def __init__(self, site):
        self.site = site
        self.first_s = (site.node.clock.wall_ms() // 1000 // HOUR_S + 3) * HOUR_S
        self.line = f"0 {self.first_s // HOUR_S % 24},{(self.first_s // HOUR_S + 1) % 24} * * *"

    async def declare(self):
        return self.hours(ms((await self.site.schedule(id="c", cron=self.line, timezone=ZONE))["due"]))

    def hours(self, time_ms):
        return (time_ms / 1000 - self.first_s) / HOUR_S

    async def fail_over(self):
        """End the coordinator, and wait until its successor has read the log."""
        coordinators = self.site.node.coordinators.schedules
        (shard,) = (one for one in coordinators.loaded_shards() if one.core.count)
        shard.resign()
        await until(lambda: any(one.core.count and one is not shard for one in coordinators.loaded_shards()))

    async def fired_until(self, hours):
        """Move the clock, and return the times of the records once the schedule's next time is in the future."""
        self.site.move_time((hours - self.hours(self.site.node.clock_check._clock.wall_ms())) * HOUR_S)

        async def is_ahead():
            return self.hours(ms((await self.site.pending())[0]["due"])) > hours

        await eventually(is_ahead)
        records = await self.site.records()
        assert not any("__schedule.missed" in record["headers"] for record in records)
        return [self.hours(int(record["headers"]["__schedule.due"])) for record in records]


@pytest.fixture
def story(site, install, monkeypatch):
    monkeypatch.setattr(host, "RESTART_S", 0.01)
    install(0)
    return Story(site)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("old", "new", "failover", "fired_before", "fired"),
    [
        (0, -1, -0.5, [], [1, 2]),  # west, before both times
        (0, -1, 0.5, [0], [0, 2]),  # west, between the old and the new time
        (0, 1, -1.5, [], [-1, 0]),  # east, before both times
        (0, 1, -0.5, [], [-1, 0]),  # east, between the new and the old time
        (1, 0, -0.5, [-1], [-1, 1]),  # back to a node that lacks a move east
    ],
)
async def test_each_time_fires_once_after_a_failover_to_other_rules(
    story, install, old, new, failover, fired_before, fired
):
    install(old)
    assert await story.declare() == -old
    assert await story.fired_until(failover) == fired_before
    install(new)
    await story.fail_over()
    await story.fired_until(failover + 0.1)
    await story.declare()  # as an application does at each start
    for hours in range(int(failover + 0.5), 3):
        assert await story.fired_until(hours + 0.25) == [time for time in fired if time <= hours]


@pytest.mark.ci
async def test_a_successor_with_other_rules_finishes_a_delivery_and_keeps_its_next_local_time(story, install):
    await story.declare()
    with patch.object(Deliveries, "_settle", lambda *_: asyncio.Event().wait()):
        story.site.move_time(-story.hours(story.site.node.clock.wall_ms()) * HOUR_S + 60)
        await eventually(story.site.records)
    install(-1)
    await story.fail_over()
    assert await story.fired_until(1.5) == [0]
    assert await story.fired_until(2.5) == [0, 2]


async def stored_local_times(site):
    shards = site.node.coordinators.schedules.client
    parts = [await shards.export(shard, 0) for shard in range(6)]
    return [one.due_local for part in parts for page in part.pages for one in unpack_schedules(page.packed)]


@pytest.mark.ci
async def test_a_schedule_that_was_stored_without_its_local_time_gets_one(story, install, monkeypatch):
    with monkeypatch.context() as earlier:
        for module in ("changes", "deliveries"):
            earlier.setattr(f"broker.schedules.{module}.local_time", lambda *_: None)
        await story.declare()
        install(-0.25)
        await story.fail_over()
        assert (await story.fired_until(0.1), await story.fired_until(0.5)) == ([], [0.25])
        assert await stored_local_times(story.site) == [None]
    assert await story.fired_until(1.5) == [0.25, 1.25]
    (local,) = await stored_local_times(story.site)
    assert story.hours(local.replace(tzinfo=dt.UTC).timestamp() * 1000) == 24


@pytest.mark.sampled(1)
async def test_the_local_time_survives_a_backup(source, target, kraft, folder, install):
    install(0)
    story, restored = Story(SchedulingSite(source.cluster)), SchedulingSite(target.cluster)
    await story.site.create("t")
    await story.declare()
    await kraft(story.site, "backup", folder)
    install(1)
    await kraft(restored, "restore", folder)
    assert story.hours(ms((await restored.pending())[0]["due"])) == -1
