"""The console shows an inbox's parked records and stopped partitions, and asks before a seek of its group."""

import re
import time

import pytest
from playwright.async_api import expect

from tests.broker.groups.lag.inbox_marks import mark
from tests.browser.controls import ask, button, figure
from tests.browser.messages_page import address

pytestmark = pytest.mark.asyncio(loop_scope="session")


def commit(cluster, partition, metadata):
    offset = {"topic_name": "charges", "partition_id": partition, "offset": 1 - partition, "metadata": metadata}
    ask(cluster, "POST", "/consumer-groups/charging/offsets:commit", {"offsets": [offset]})


async def test_an_inbox_without_lag_shows_its_parked_records_and_its_stop(tab, cluster):
    ask(cluster, "POST", "/topics", {"topic_name": "charges", "partitions_count": 2})
    ask(cluster, "POST", "/topics/charges/records", {"partition_id": 0, "value": {"type": "STRING", "data": "x"}})
    parked_ms = time.time_ns() // 1_000_000 - 3 * 3_600_000
    commit(cluster, 0, mark(parked_count=5000, failed_count=4000, parked_since_ms=parked_ms))
    commit(cluster, 1, "")
    for page, table, shown in [
        ("groups", "Consumer groups", re.compile("parked.*5,000")),
        ("topics?topic=charges&show=consumers", "Consumers", "parked"),
        ("", "Consumer lag", "parked"),
    ]:
        await tab.goto(f"{address(cluster)}/{page}")
        row = tab.get_by_role("grid", name=table).locator("tbody tr").filter(has_text="charging")
        await expect(row).to_contain_text(shown)
        await tab.screenshot(path=f"/tmp/shown/{table}.png")  # SHOT
    await row.get_by_role("link", name="charging").click()
    await expect(tab.get_by_text("The inbox has 5,000 parked records.")).to_be_visible()
    for title, value in (
        ("Lag", "0"),
        ("Parked", "5,000"),
        ("Failed", "4,000"),
        ("Oldest parked", "3 h"),
        ("Caught up", "no"),
    ):
        await expect(figure(tab, title)).to_contain_text(value)

    commit(cluster, 1, mark(stop="recreated", stopped_since_ms=parked_ms))
    await expect(figure(tab, "State")).to_have_text("stopped")
    await expect(tab.get_by_role("grid", name="Lag by partition")).to_contain_text("recreated 3 h")
    await tab.screenshot(path="/tmp/shown/group.png")  # SHOT

    await button(tab, "Reset offsets").click()
    await tab.get_by_label("Read again from").select_option("earliest")
    await expect(tab.get_by_role("dialog")).to_contain_text("belongs to an inbox, which a seek does not move")
    await tab.screenshot(path="/tmp/shown/seek.png")  # SHOT
    await button(tab.get_by_role("dialog"), "Cancel").click()
    ask(cluster, "DELETE", "/consumer-groups/charging")
