"""Whichever listener changes a group's offsets from outside, the log says who did what; consumers do not flood it."""

from contextlib import closing

import pytest
from structlog.testing import capture_logs

from broker.groups.offset_audit import LINES_MAX
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.group_requests import commit, coordinator, stable
from tests.api.kafka.harness.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.offset_delete import OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic

G = f"{C}/consumer-groups/g"


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=["group.initial.rebalance.delay.ms=0"]) as made:
        await made.ready("t", 1)
        yield made


async def connect(api) -> closing[RawClient]:
    client = await RawClient.connect(api.cluster.nodes[0].clients.port)
    await coordinator(client)
    return closing(client)


def changes(events) -> list[tuple]:
    found = [one for one in events if one["event"] == "administrative change"]
    assert all((one["principal"], one["host"], one["name"]) == ("User:ANONYMOUS", "127.0.0.1", "g") for one in found)
    return [(one["change"], one.get("offsets") or one.get("partitions"), one["outcome"]) for one in found]


async def test_every_change_is_logged_once_over_both_protocols(api):
    await api.produce("t", 0, "a", "b")
    deletion = OffsetDeleteRequest("g", [OffsetDeleteRequestTopic("t", [OffsetDeleteRequestPartition(0)])])
    with await connect(api) as client, capture_logs() as events:
        await api.commit("g", {("t", 0): 1})
        await api("POST", f"{G}/offsets:reset", json={"to": "earliest", "dry_run": True})
        await api("POST", f"{G}/offsets:reset", json={"to": "latest"})
        await api("POST", f"{G}/offsets:delete", json={"partitions": [{"topic_name": "t", "partition_id": 0}]})
        await commit(client, 0)
        await client.ask(ApiKey.OFFSET_DELETE, deletion)
        await commit(client, 1)
        await api("DELETE", G)
        member = await stable(client)
        assert await commit(client, 2, member=member.member_id, generation=member.generation_id) == ErrorCode.NONE
        await commit(client, 0)
    assert changes(events) == [
        ("set offsets", {"t-0": 1}, "done"),
        ("set offsets", {"t-0": 2}, "done"),
        ("delete offsets", ["t-0"], "done"),
        ("set offsets", {"t-0": 0}, "done"),
        ("delete offsets", ["t-0"], "done"),
        ("set offsets", {"t-0": 1}, "done"),
        ("delete group", None, "done"),
        ("set offsets", {"t-0": 0}, "UNKNOWN_MEMBER_ID"),
    ]


@pytest.mark.ci
async def test_a_consumer_without_membership_neither_floods_the_log_nor_hides_an_administrator(api):
    with await connect(api) as consumer, await connect(api) as administrator, capture_logs() as events:
        for offset in (*range(100), 50):
            await commit(consumer, offset)
        await commit(administrator, 500)
        api.cluster.running_nodes[0].groups.audit.end_period()
        await commit(consumer, 501)
    assert [offsets["t-0"] for _, offsets, _ in changes(events)] == [*range(LINES_MAX), 50, 500, 99, 501]
    assert [one["repeated"] for one in events if "repeated" in one] == [100 - LINES_MAX]
