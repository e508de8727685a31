"""A queue whose jobs are only in the store, and one in a cluster that has taken the store over."""

import asyncio

import pytest

from tests.broker.remote.sites import TIERED, tiered_site
from tests.cli.backups.queues import Q, acknowledge, acquire
from tests.cli.backups.sites import records


async def drain(site, count):
    """The offsets of so many jobs, which are accepted."""
    offsets = []
    while len(offsets) < count:
        jobs = await acquire(site, timeout=60_000, max_records=min(17, count - len(offsets)))
        offsets += [offset for offset, _ in jobs]
        await acknowledge(site, accept=list(jobs.values()))
    return offsets


@pytest.mark.ci
async def test_jobs_retries_and_dead_letters_come_from_the_store(site):
    await site.create(**TIERED)
    await site.write(records(b"aborted"), producer_id=7)
    await site.fill(60)
    await site.end(7, commits=False)
    await site.free()
    (again,), (bad,) = [(await acquire(site, timeout=60_000, max_records=1)).values() for _ in range(2)]
    assert await drain(site, 58) == [*range(3, 61)]
    site.node.shares.leader.queue("q", (site.node.image.topic_ids["t"], 0))._log.forget()
    await acknowledge(site, release=[again], reject=[bad], delay_ms=0)
    assert await drain(site, 1) == [1]
    async with asyncio.timeout(60):
        while (shown := await site.http("GET", Q))["lag"]:
            await site.read("dlq.q")
    assert (shown["dead_count"], shown["dropped_count"], shown["expired_count"]) == (1, 0, 0)
    assert (await site.http("POST", f"{Q}/dead-letters:retry", json={}))["cleared_count"] == 1
    assert await drain(site, 1) == [2]


async def test_a_group_may_start_at_a_time_that_only_the_store_has(site):
    await site.create(**TIERED)
    await site.write(records(b"old", age_ms=7_200_000))
    await site.write(records(b"recent"))
    await site.free()
    start = {"name": "share.auto.offset.reset", "value": "by_duration:PT1H"}
    await site.http("POST", "/groups/q/configs:alter", json={"data": [start]})
    assert await drain(site, 1) == [1]


@pytest.mark.ci
async def test_a_queue_goes_on_after_a_take_over(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await lost.create(**TIERED)
        await lost.fill(30)
        await acquire(lost, max_records=1, timeout=60_000)
        await drain(lost, 20)
        await lost.free()
    async with tiered_site(tmp_path / "new", folder) as site:
        await kraft(site, "restore", folder, "--take-over", "-y")
        assert await drain(site, 10) == [0, *range(21, 30)]
        assert tuple(map((await site.http("GET", Q)).get, ("lag", "expired_count"))) == (0, 0)
