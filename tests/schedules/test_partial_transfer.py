"""A transfer of schedules that fails halfway does not claim that nothing has changed (S15)."""

import pytest

from broker.schedules.client import ScheduleClient
from wire.errors import ErrorCode, RefusedError


@pytest.mark.parametrize(("pages_count", "outcome"), [(0, None), (1, "unknown")])
async def test_a_refusal_after_the_first_transferred_page_is_an_unknown_outcome(
    site, monkeypatch, pages_count, outcome
):
    await site.create("u")
    for topic in "tu":
        await site.schedule(name=topic, delay_s=3_600)
    transfer, pages = ScheduleClient.transfer, []

    async def transfer_until_the_disk_is_full(*arguments):
        if len(pages) == pages_count:
            raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is full")
        pages.append(await transfer(*arguments))
        return pages[-1]

    monkeypatch.setattr(ScheduleClient, "transfer", transfer_until_the_disk_is_full)
    url = site.cluster.url("/v3/clusters/-/schedules:transfer", node=site.node.broker_id)
    async with site.cluster.client.post(url, json={"owner": "User:ANONYMOUS", "new_owner": "User:shop"}) as response:
        body = await response.json()
    assert body.get("outcome") == outcome
    assert "the disk is full" in body["message"]
    owners = (await site.http("GET", "/schedule-owners"))["data"]
    assert sum(row["pending_count"] for row in owners if row["owner"] == "User:shop") == pages_count
