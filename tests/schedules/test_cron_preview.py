"""The next times of a cron line, before a schedule is stored."""

import pytest

pytestmark = pytest.mark.long
PATH = "/topics/t/schedule-preview"


async def test_a_preview_has_the_times_in_the_zone_and_stores_nothing(site):
    preview = await site.http("GET", f"{PATH}?cron=@yearly&timezone=Asia/Tokyo")
    assert [time[4:19] for time in preview["next_times"]] == ["-12-31T15:00:00"] * 3
    assert len(set(preview["next_times"])) == 3
    assert not await site.pending()


async def test_a_preview_refuses_what_a_schedule_would(site):
    for query in ("cron=0+3+30+2+*&timezone=UTC", "cron=0+3+*+*+*&timezone=Nowhere", "cron=often", "cron="):
        await site.http("GET", f"{PATH}?{query}", status=400)
