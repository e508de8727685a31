"""An operator finds schedules in the console, sees why one is overdue, cancels one, and makes one."""

import re

import pytest
from playwright.async_api import expect

from broker.schedules import views
from tests.browser.controls import confirm
from tests.schedules.sites import HOUR_S, scheduling_site

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]
NAME = "cart/<b>{1}</b>?%2F"


@pytest.mark.regression
async def test_schedules_are_found_cancelled_and_made(tab, tmp_path, monkeypatch):
    monkeypatch.setattr(views, "OVERDUE_MS", 0)
    async with scheduling_site(tmp_path) as site:
        await tab.goto(site.cluster.url("/console/schedules"))
        await expect(tab.get_by_role("heading", name="No pending schedule")).to_be_visible()
        await site.create("carts")
        await site.create("copy", mirror_source="other:x")
        await site.schedule("2 items are waiting", "carts", id=NAME, delay_s=2 * HOUR_S)
        await site.schedule("report", "carts", id="daily", cron="0 3 * * *", timezone="Europe/Berlin")
        await site.schedule("waits", "copy", delay_s=0)
        await expect(tab.get_by_text("copy: the topic is a read-only copy")).to_be_visible()

        await tab.get_by_role("link", name="carts").click()
        await expect(tab.get_by_role("row", name="daily")).to_contain_text("0 3 * * * Europe/Berlin")
        await expect(tab.get_by_role("row", name="daily")).to_contain_text(":00:00 UTC")
        await tab.get_by_role("link", name="Topic", exact=True).click()
        await tab.get_by_role("link", name="2 pending schedules").click()
        for wanted in ("missing", NAME):
            await tab.get_by_label("Find by id").fill(wanted)
            await tab.get_by_label("Find by id").press("Enter")
        await expect(tab.get_by_text("has no pending schedule 'missing'")).to_be_visible()
        await expect(tab.get_by_role("dialog")).to_contain_text("2 items are waiting")
        await tab.get_by_role("button", name="Cancel the schedule…").click()
        await confirm(tab.get_by_role("dialog").last, "Cancel it", "carts")
        await expect(tab.get_by_text("is cancelled.")).to_be_visible()

        await tab.get_by_role("button", name="Schedule a record…").click()
        await tab.get_by_role("textbox", name="Delay").fill("0s")
        await tab.get_by_role("textbox", name="Value", exact=True).fill("from the console")
        await tab.get_by_role("button", name="Schedule", exact=True).click()
        await expect(tab.get_by_role("dialog")).to_have_count(0)
        assert await site.delivered("carts", left=1) == ["from the console"]

        await site.schedule("tick", "carts", id="hourly", every_s=HOUR_S, delay_s=0)
        last_run = tab.get_by_role("row", name="hourly").locator("td").nth(3)
        await expect(last_run).to_have_text(re.compile("now|s ago"))
