"""A schedule stores its last run, so that a clock that has gone back does not silence it (D2)."""

import asyncio
from unittest.mock import patch

import pytest

from broker.coordination import host
from broker.health.conditions import Condition
from broker.schedules.deliveries import Deliveries
from tests.schedules.sites import HOUR_S, SchedulingSite, eventually, ms
from tests.waiting import until


async def declare(site):
    return await site.schedule(id="report", every_s=HOUR_S)


async def run_ahead(site, seconds):
    """Move the clock ahead, and return the schedule once it has run."""
    (before,) = await site.pending()
    site.move_time(seconds)

    async def moved():
        return [row for row in await site.pending() if row["due"] != before["due"]]

    return (await eventually(moved))[0]


def named(site):
    return [one.text for one in site.node.health().findings if one.condition is Condition.SCHEDULES_AHEAD]


@pytest.mark.ci
async def test_d2_schedule_whose_last_run_is_in_the_future_is_named_and_starts_again(site, kraft):
    first = await declare(site)
    assert [row["last_run"] for row in await site.pending()] == [None]
    ahead = await run_ahead(site, 5 * HOUR_S)
    assert [record["timestamp"] for record in await site.records()] == [ms(ahead["last_run"])]
    assert (await declare(site))["due"] == ahead["due"]
    assert (await site.pending(), named(site)) == ([ahead], [])
    assert f"Last run:  {ahead['last_run'][:19]}" in (await kraft(site, "schedule", "describe", "t", "report")).out
    assert ahead["last_run"][:19] in (await kraft(site, "schedule", "list", "t")).out

    site.move_time(-5 * HOUR_S)
    await until(lambda: named(site))
    assert "topic t have their last run in the future, because a clock has gone back ('report')" in named(site)[0]
    again = await declare(site)
    assert 0 <= ms(again["due"]) - ms(first["due"]) < 60_000
    assert again["missed_count"] == 0
    await until(lambda: not named(site))
    assert not any(core.last_runs for core in site.cores())
    await run_ahead(site, HOUR_S + 1)
    assert len(await site.records()) == 2


@pytest.mark.long
async def test_d2_small_step_back_repeats_no_run(site):
    await site.schedule(id="report", cron="0 * * * *")
    ahead = await run_ahead(site, HOUR_S)
    site.move_time(-115)
    await site.schedule(id="report", cron="0 * * * *")
    assert (await site.pending(), named(site)) == ([ahead], [])


@pytest.mark.long
async def test_last_run_is_the_time_of_the_batch_even_if_a_later_coordinator_settles_it(site, monkeypatch):
    monkeypatch.setattr(host, "RESTART_S", 0.01)
    await declare(site)
    with patch.object(Deliveries, "_settle", lambda *_: asyncio.Event().wait()):
        site.move_time(HOUR_S + 1)
        (record,) = await eventually(site.records)
    site.move_time(-HOUR_S)
    for shard in list(site.node.coordinators.schedules.loaded_shards()):
        shard.resign()
    await until(lambda: named(site))
    assert [ms(row["last_run"]) for row in await site.pending()] == [record["timestamp"]]
    await site.http("DELETE", "/topics/t")
    await until(lambda: not named(site) and not any(core.last_runs for core in site.cores()))


@pytest.mark.long
async def test_last_run_is_restored(source, target, kraft, folder):
    original, restored = SchedulingSite(source.cluster), SchedulingSite(target.cluster)
    await original.create("t")
    await declare(original)
    ahead = await run_ahead(original, HOUR_S + 1)
    await kraft(original, "backup", folder)
    await kraft(restored, "restore", folder)
    assert [row["last_run"] for row in await restored.pending()] == [ahead["last_run"]]
