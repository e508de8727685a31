"""The routes, the metrics and the commands show an inbox's parked records and stopped partitions beside its lag."""

import asyncio
import json

import pytest

from api.http.groups import topic_lags
from tests.broker.groups.lag.inbox_marks import mark
from tests.broker.groups.lag.scene import scene
from tests.cli.backups.conftest import kraft

__all__ = ["kraft", "scene"]

pytestmark = pytest.mark.ci
HOUR_MS = 3_600_000


@pytest.fixture
async def site(scene):
    """The inbox `g` has parked records in t-0, and has stopped in t-1. The commit of t-2 is not an inbox's."""
    site = scene.site
    await site.http("PATCH", "/topics/t", json={"partitions_count": 3})
    parked_ms = scene.wall_ms() - 3 * HOUR_MS
    await site.commit("g", 3, metadata=mark(parked_count=5000, failed_count=4000, parked_since_ms=parked_ms))
    stopped = mark(parked_count=1, parked_since_ms=parked_ms + HOUR_MS, stop="lost", stopped_since_ms=parked_ms * 2)
    await site.commit("g", 0, partition=1, metadata=stopped)
    await site.commit("g", 0, partition=2)
    await site.commit("behind", 0, metadata="a consumer's text")
    await scene.after(1)
    return site


def in_hours(inbox):
    return inbox | {"parked_age_ms": inbox["parked_age_ms"] // HOUR_MS}


async def test_the_lag_routes_have_the_figures_only_where_a_commit_has_them(scene, site):
    first, second, third = (await site.http("GET", "/consumer-groups/g/lags"))["data"]
    assert (first["lag"], first["inbox"]["parked_count"], first["inbox"]["stop"]) == (0, 5000, None)
    assert (second["inbox"]["stop"], "inbox" in third) == ("lost", False)
    assert (await site.http("GET", "/consumer-groups/g/lags/t/partitions/0"))["inbox"]["failed_count"] == 4000
    assert "inbox" not in await site.http("GET", "/consumer-groups/behind/lag-summary")
    total = {"parked_count": 5001, "failed_count": 4000, "parked_age_ms": 3, "stopped_count": 1, "stop": "lost"}
    total["stopped_age_ms"] = None  # its time is in the future
    for is_overdue in False, True:
        summary = await site.http("GET", "/consumer-groups/g/lag-summary")
        (most_urgent,) = (await site.http("GET", "/consumer-lags?limit=1"))["data"]
        assert in_hours(summary["inbox"]) == in_hours(most_urgent["inbox"]) == total | {"is_overdue": is_overdue}
        await scene.after(15)


async def test_a_coordinator_adds_no_field_to_the_entries_that_it_sends_another_node(site, monkeypatch):
    """A node that does not know a field of an entry refuses the whole response."""
    sent = []

    async def record(*arguments):
        sent.append(json.loads(topic_lags.json_reply(found := await local_lags(*arguments)).body))
        return found

    local_lags = topic_lags._local_lags
    monkeypatch.setattr(topic_lags, "_local_lags", record)
    assert ["inbox" in entry for entry in (await site.http("GET", "/consumer-lags"))["data"]] == [True, False]
    assert ["inbox" in entry for entry in sent[0]["data"]] == [False, False]


async def test_the_metrics_sum_the_figures_of_a_topic(scene, site):
    await scene.after(15)
    async with site.cluster.client.get(site.cluster.url("/metrics")) as response:
        lines = [line for line in (await response.text()).splitlines() if line.startswith("kraft_consumer_group_inbox")]
    labels = '{consumergroup="g",topic="t"}'
    found = dict(line.removeprefix("kraft_consumer_group_inbox_").split(labels) for line in lines)
    assert float(found.pop("oldest_parked_age_seconds")) // 3600 == 3
    expected = {"parked_records": 5001, "failed_records": 4000, "stopped_partitions": 1, "overdue_partitions": 2}
    assert {name: int(value) for name, value in found.items()} == expected


async def test_the_commands_show_an_inbox_until_its_group_is_deleted(scene, site, kraft):
    described = await kraft(site, "group", "describe", "g")
    rows = [line.split()[5:11] for line in described.out.splitlines()]
    assert rows[0] == ["LAG", "PARKED", "FAILED", "PARKED-FOR", "STOPPED", "OLDEST"]
    assert rows[1:3] == [["0", "5000", "4000", "3", "h", "-"], ["0", "1", "0", "2", "h", "lost"]]
    assert rows[3][:5] == ["0", "-", "-", "-", "-"]
    assert "Inbox 'g' has 5,001 parked records and 1 stopped partition." in described.err
    for arguments in ["behind"], ["g", "--as-kafka"]:
        assert "PARKED" not in (await kraft(site, "group", "describe", *arguments)).out
    assert "g (stopped)" in (await kraft(site, "top", "-n", 1)).out

    assert "inbox" not in (await kraft(site, "status")).out
    await scene.after(15)
    assert "inbox 'g' has 5,001 parked records (4,000 failed)" in " ".join((await kraft(site, "status")).out.split())
    await kraft(site, "group", "delete", "g")
    assert scene.node.health().notices == []


async def test_a_crowd_of_overdue_inboxes_gives_five_notices(scene):
    await asyncio.gather(*(scene.site.commit(f"g{index}", 3, metadata=mark(parked_count=1)) for index in range(6)))
    await scene.after(16)
    *named, last = scene.node.health().notices
    assert (len(named), last.startswith("more inboxes have")) == (4, True)
