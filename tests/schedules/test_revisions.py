"""A replacement with `if_revision` changes only the schedule that its client has seen (D3)."""

import asyncio

import pytest

from tests.schedules.sites import HOUR_S, eventually, text

pytestmark = pytest.mark.long

PATH = "/topics/t/schedules"
LATER = "2030-01-02T03:04:05Z"


async def revision(site, schedule_id="task"):
    return (await site.http("GET", f"{PATH}/{schedule_id}"))["revision"]


async def run_now(site, seen, *, status=None, by=None, **fields):
    body = {"id": "task", "delay_s": 0, "value": text("early"), **fields}
    return await site.http("POST", f"{PATH}?if_revision={seen}", json=body, status=status, headers=by)


@pytest.mark.ci
async def test_d3_replacement_with_a_revision_revives_no_cancelled_or_delivered_schedule(site):
    await site.schedule(id="task", at=LATER)
    seen = await revision(site)
    assert await site.cancel("task")
    assert "delivered, cancelled or replaced" in (await run_now(site, seen, status=409))["message"]
    assert await site.delivered() == []

    await site.schedule(id="task", delay_s=HOUR_S)
    seen = await revision(site)
    key = {"Idempotency-Key": "1"}
    first = await run_now(site, seen, by=key)
    assert await site.delivered() == ["early"]
    assert await run_now(site, seen, by=key) == first
    await run_now(site, seen, status=409)
    assert await site.delivered() == ["early"]


async def test_d3_either_the_cancel_or_the_early_run_succeeds(site):
    run_count = 0
    for number in range(20):
        await site.schedule(id="task", delay_s=HOUR_S)
        requests = [run_now(site, await revision(site)), site.cancel("task")]
        order = -1 if number % 2 else 1
        _, is_cancelled = (await asyncio.gather(*requests[::order], return_exceptions=True))[::order]
        assert is_cancelled in (True, False)
        run_count += not is_cancelled
        assert len(await site.delivered()) == run_count


async def test_revision_changes_with_each_part_of_the_record_and_with_the_time(site):
    first = {"id": "task", "at": LATER, "value": "a"}
    changes = (
        {"value": "b"},
        {"key": text("k")},
        {"headers": [{"name": "h", "value": None}]},
        {"partition_id": 0},
        {"at": "2031-01-02T03:04:05Z"},
    )
    for change in changes:
        await site.schedule(**first)
        seen = await revision(site)
        await site.schedule(**first | change)
        await run_now(site, seen, status=409)
    assert await site.delivered(left=1) == []


async def test_revision_of_a_repeating_schedule_outlasts_its_runs(site):
    await site.schedule("tick", id="task", every_s=HOUR_S)
    seen = await revision(site)
    site.move_time(HOUR_S + 1)
    await eventually(site.values)
    assert (await run_now(site, seen))["is_replacement"]


async def test_revision_needs_an_id_and_does_not_go_with_if_absent(site):
    await run_now(site, "", status=400)
    for fields in ({"id": None}, {"if_absent": True}):
        assert "if_revision needs an id" in (await run_now(site, "0", status=400, **fields))["message"]
