"""The messages page shows committed records only (T1)."""

import pytest
from playwright.async_api import expect

from tests.api.http.harness.transactional import entry, transaction_cluster

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.mark.long
async def test_the_newest_records_are_found_behind_pages_of_aborted_ones_and_an_open_transaction(tab, tmp_path):
    async with transaction_cluster(tmp_path, size=1) as api:
        await api.ready("t", 1)
        await api.atomic(entry("t", "first"))
        await api.abort("t", *["aborted"] * 700)
        undecided = await api.open("t", "second")
        await tab.goto(api.cluster.url("/console/topics?topic=t"))
        await expect(tab.get_by_text("An open transaction hides the newest records of 1 partition")).to_be_visible()
        await tab.goto(api.cluster.url("/console/topics?topic=t&live=1"))
        rows = tab.get_by_role("grid", name="Records").locator("tbody tr[aria-rowindex]")
        await expect(rows).to_contain_text(["first"])
        await expect(rows).to_have_count(1)
        await undecided.end(commits=True)
        await expect(rows).to_contain_text(["second", "first"])
        await tab.goto("about:blank")
