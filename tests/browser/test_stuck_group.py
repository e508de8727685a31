"""The page of a consumer group shows the lag in time, and leads to the record at which the group is stuck."""

import time

import pytest
from playwright.async_api import expect

from tests.browser.controls import ask

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_the_page_of_a_stuck_group_links_to_the_record(tab, cluster):
    ask(cluster, "POST", "/topics", {"topic_name": "stalls", "partitions_count": 3})
    with_time = {"timestamp": time.time_ns() // 1_000_000 - 3 * 3_600_000, "partition_id": 1}
    entries = [{"id": text, "value": {"type": "STRING", "data": text}, **with_time} for text in ("good", "poison")]
    assert ask(cluster, "POST", "/topics/stalls/records:batch", {"entries": entries})["failures"] == []
    offsets = [{"topic_name": "stalls", "partition_id": index, "offset": index % 2} for index in range(3)]
    ask(cluster, "POST", "/consumer-groups/stalling/offsets:commit", {"offsets": offsets})
    ask(cluster, "PUT", "/groups/stalling/configs/consumer.stuck.timeout.ms", {"value": "1000"})
    origin = f"http://127.0.0.1:{cluster[1].port}"
    headers = {"Content-Type": "application/vnd.kafka.v2+json"}
    assignment = {"partitions": [{"topic": "stalls", "partition": 1}]}
    for path, body in [("", {"name": "i"}), ("/instances/i/assignments", assignment)]:
        assert (await tab.request.post(f"{origin}/consumers/stalling{path}", data=body, headers=headers)).ok
    try:
        await tab.goto(f"{origin}/console/groups?group=stalling")
        link = tab.get_by_role("link", name="stalls-1 at offset 1")
        await expect(link).to_be_visible(timeout=60_000)
        rows = tab.get_by_role("grid", name="Lag by partition").locator("tbody tr")
        await expect(rows.filter(has_text="3 h")).to_have_count(1)
        await link.click()
        await expect(tab.get_by_text("poison").first).to_be_visible()
    finally:
        await tab.request.delete(f"{origin}/consumers/stalling/instances/i", headers=headers)
        ask(cluster, "DELETE", "/consumer-groups/stalling")
