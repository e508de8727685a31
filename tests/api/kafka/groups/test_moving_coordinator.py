"""The last commit and the leave of a closing consumer take effect although its coordinator moves (G6)."""

import asyncio
from contextlib import closing

import pytest

from broker.groups import leaves
from tests.api.kafka.harness.group_requests import commit, coordinator, joining, stable
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

GROUPS = ["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"]


async def beat(client: RawClient, group: str, member_id: str, epoch: int) -> int:
    if group == "share":
        shared = ShareGroupHeartbeatRequest(group, member_id, epoch, subscribed_topic_names=["t"])
        return (await client.ask(ApiKey.SHARE_GROUP_HEARTBEAT, shared)).error_code
    request = ConsumerGroupHeartbeatRequest(
        group, member_id, epoch, instance_id="i" if group == "static" else None, rebalance_timeout_ms=60_000,
        subscribed_topic_names=["t"], topic_partitions=[],
    )  # fmt: skip
    return (await client.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, request)).error_code


async def leave(client: RawClient, member_id: str, instance_id: str | None = None) -> int:
    request = LeaveGroupRequest("g", members=[MemberIdentity(member_id, instance_id)])
    answer = await client.ask(ApiKey.LEAVE_GROUP, request)
    return answer.error_code or answer.members[0].error_code


@pytest.mark.ci
async def test_a_stopping_coordinator_passes_leaves_on(tmp_path, monkeypatch):
    monkeypatch.setattr(leaves, "PASSING_S", 60)
    async with RealCluster(tmp_path, size=3, settings=[*GROUPS, "offsets.topic.replication.factor=3"]) as cluster:
        await cluster.create("t", replicas=3)
        groups = cluster.nodes[0].node.groups
        await groups.make_topic()
        old = cluster.members[groups.coordinator_of("g").broker_id]
        with closing(await RawClient.connect(old.listener.port)) as client:
            await coordinator(client)
            assert [await beat(client, group, "m", 0) for group in ("new", "share", "static")] == [0, 0, 0]
            classic = await stable(client)
            await old.node.hand_over()
            assert await leave(client, classic.member_id) == 0
            assert [await beat(client, group, "m", -1) for group in ("new", "share")] == [0, 0]
            assert await beat(client, "static", "m", -2) == 0
            new = cluster.members[old.node.groups.coordinator_of("g").broker_id]

            def sizes() -> list[int]:
                return [len(new.node.groups.group(name).members) for name in ("g", "new", "share", "static")]

            assert sizes() == [0, 0, 0, 1]
            with closing(await RawClient.connect(new.listener.port)) as restarted:
                assert await beat(restarted, "static", "next", 0) == 0
                assert (await restarted.ask(ApiKey.JOIN_GROUP, joining(instance="i"))).error_code == 0
                assert await beat(client, "static", "m", -1) == ErrorCode.NOT_COORDINATOR
                assert await leave(client, "", "i") == ErrorCode.NOT_COORDINATOR
                assert await leave(client, "former", "i") == ErrorCode.FENCED_INSTANCE_ID
                assert sizes() == [1, 0, 0, 1], "a late leave removes no static member that has restarted"


async def test_commits_and_a_leave_wait_in_order_for_a_coordinator_that_loads(tmp_path):
    async with RealCluster(tmp_path, size=1, settings=GROUPS) as cluster:
        await cluster.create("t")
        node = cluster.nodes[0].node
        with closing(await RawClient.connect(cluster.nodes[0].listener.port)) as client:
            member_id = (await stable(client)).member_id
            async with node.groups._loading:
                node.groups.shard("g").resign()
                for offset in (7, 5):
                    topics = [OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(0, offset)])]
                    client.send(ApiKey.OFFSET_COMMIT, OffsetCommitRequest("g", 1, member_id, topics=topics), 9)
                client.send(ApiKey.LEAVE_GROUP, LeaveGroupRequest("g", member_id), 1)
                await until(lambda: node.coordinators.leaves._passing_count)
            assert [(await client.answer()).topics[0].partitions[0].error_code for _ in range(2)] == [0, 0]
            assert (await client.answer()).error_code == 0
            group = node.groups.group("g")
            assert (len(group.members), [committed.offset for _, committed in group.offsets]) == (0, [5])

            async with node.groups._loading:
                node.groups.shard("g").resign()
                held = asyncio.ensure_future(commit(client, 9))
                await until(lambda: node.groups._held)
                node.groups.resign()
                assert await held == ErrorCode.NOT_COORDINATOR
