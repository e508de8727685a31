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
        for page, table in [
            ("groups", "Consumer groups"),
            ("topics?topic=stalls&show=consumers", "Consumers"),
            ("", "Consumer lag"),
        ]:
            await tab.goto(f"{origin}/console/{page}")
            row = tab.get_by_role("grid", name=table).locator("tbody tr").filter(has_text="stalling")
            await expect(row).to_contain_text("stuck", timeout=60_000)
            await expect(row).to_contain_text("3 h")
        await tab.get_by_role("link", name="Open the group").click()
        link = tab.get_by_role("link", name="stalls-1 at offset 1")
        await expect(link).to_be_visible(timeout=60_000)
        rows = tab.get_by_role("grid", name="Lag by partition").locator("tbody tr")
        await expect(rows.filter(has_text="3 h")).to_have_count(1)
        await link.click()
        await expect(tab.get_by_text("poison").first).to_be_visible()
    finally:
        await tab.request.delete(f"{origin}/consumers/stalling/instances/i", headers=headers)
        ask(cluster, "DELETE", "/consumer-groups/stalling")


async def test_reset_moves_only_the_chosen_partition(tab, cluster):
    ask(cluster, "POST", "/topics", {"topic_name": "halves", "partitions_count": 2})
    entries = [{"id": str(index), "partition_id": index, "value": {"type": "STRING", "data": "x"}} for index in (0, 1)]
    assert ask(cluster, "POST", "/topics/halves/records:batch", {"entries": entries})["failures"] == []
    ask(cluster, "POST", "/consumer-groups/halving/offsets:reset", {"topics": ["halves"], "to": "earliest"})
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console/groups?group=halving")
    await expect(tab.get_by_role("grid", name="Lag by partition").locator("tbody tr")).to_have_count(2)
    await tab.get_by_role("button", name="Reset offsets").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_role("combobox").first.select_option("halves")
    await dialog.get_by_role("spinbutton").first.fill("1")
    await dialog.get_by_label("Read again from").select_option("latest")
    await expect(dialog).to_contain_text("1 of 1 partition would change")
    await dialog.get_by_role("textbox").last.fill("halving")
    await dialog.get_by_role("button", name="Reset offsets").click()
    await expect(dialog).to_have_count(0)
    assert [row["offset"] for row in ask(cluster, "GET", "/consumer-groups/halving/offsets")["data"]] == [0, 1]
    ask(cluster, "DELETE", "/consumer-groups/halving")
