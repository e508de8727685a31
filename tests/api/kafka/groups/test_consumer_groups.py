"""Groups of KIP-848 at a real node: patterns and rights, and how both listeners show such a group."""

import asyncio
from contextlib import closing
from uuid import UUID

import pytest

from broker.transactions.calls import InitProducer
from metadata.access.acls import Operation, ResourceType
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.group_requests import commit, coordinator
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, coordinate, set_acls
from tests.clusters import RealCluster, create
from wire.answer_errors import error_codes
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.describe_groups import DescribeGroupsRequest
from wire.messages.list_groups import ListedGroup, ListGroupsRequest
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

GROUPS = f"{C}/consumer-groups"


async def beat(client, epoch=0, version=1, **fields):
    if epoch == 0:
        fields = {"rebalance_timeout_ms": 9_000, "topic_partitions": []} | fields
    request = ConsumerGroupHeartbeatRequest(**({"group_id": "g", "member_id": "m/1", "member_epoch": epoch} | fields))
    return await client.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, request, version)


async def describe(client, group_id="g"):
    return (await client.ask(ApiKey.CONSUMER_GROUP_DESCRIBE, ConsumerGroupDescribeRequest([group_id]))).groups[0]


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 2)
        with closing(await RawClient.connect(made.cluster.nodes[0].clients.port)) as made.kafka:
            await coordinator(made.kafka)
            yield made


@pytest.mark.ci
async def test_a_member_is_described_with_a_revoked_partition_until_it_has_released_it(api):
    async def held():
        members = {member.member_id: member for member in (await describe(api.kafka)).members}
        return sorted(members["m/1"].assignment.topic_partitions[0].partitions)

    epoch = (await beat(api.kafka, subscribed_topic_names=["t"])).member_epoch
    await beat(api.kafka, member_id="m/2", subscribed_topic_names=["t"])
    async with asyncio.timeout(60):
        while (assignment := (await beat(api.kafka, epoch)).assignment) is None:
            pass
    [kept] = assignment.topic_partitions
    assert len(kept.partitions) == 1
    assert await held() == [0, 1]
    await beat(api.kafka, epoch, topic_partitions=[kept])
    assert await held() == list(kept.partitions)


@pytest.mark.ci
async def test_both_listeners_show_the_group(api):
    async def fields(path, *names):
        body = (await api("GET", f"{GROUPS}{path}")).body
        return [tuple(one[name] for name in names) for one in body.get("data", [body])]

    kafka, epoch = api.kafka, (await beat(api.kafka, subscribed_topic_names=["t"])).member_epoch
    await api.produce("t", 0, "a", "b", "c")
    codes = [
        await commit(kafka, 1, member="m/1", generation=epoch + more, version=v) for more, v in ((0, 9), (1, 9), (1, 8))
    ]
    assert codes == [ErrorCode.NONE, ErrorCode.STALE_MEMBER_EPOCH, ErrorCode.ILLEGAL_GENERATION]
    stale = await kafka.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", "m/1", 9)]))
    assert stale.groups[0].error_code == ErrorCode.STALE_MEMBER_EPOCH
    assert await fields("?state=stable", "type", "state", "partition_assignor") == [("CONSUMER", "STABLE", "uniform")]
    assert await fields("/g/consumers", "consumer_id", "session_timeout_ms", "protocol") == [
        ("m/1", 45_000, "CONSUMER")
    ]
    assert await fields("/g/lags", "consumer_id", "lag") == [("m/1", 2), ("m/1", 0)], "partition 1 is empty"
    assert (await api("DELETE", f"{GROUPS}/g")).status == 409
    assert (
        "stop its members"
        in (await kafka.ask(ApiKey.DELETE_GROUPS, DeleteGroupsRequest(["g"]))).results[0].error_message
    )
    listed = await kafka.ask(ApiKey.LIST_GROUPS, ListGroupsRequest(types_filter=["Consumer"]))
    assert listed.groups == [ListedGroup("g", "consumer", "Stable", "consumer")]
    [member] = (await describe(kafka)).members
    assert [(one.topic_name, one.partitions) for one in member.target_assignment.topic_partitions] == [("t", [0, 1])]
    assert (await describe(kafka, "other")).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    second = await beat(kafka, version=0, member_id="", subscribed_topic_names=["t"])
    [classic] = (await kafka.ask(ApiKey.DESCRIBE_GROUPS, DescribeGroupsRequest(["g"]))).groups
    assert (classic.group_state, classic.members[1].member_id) == ("CompletingRebalance", second.member_id)
    metrics = str((await api("GET", "/metrics")).body)
    assert 'kraft_groups{type="consumer",state="Reconciling"} 1' in metrics
    assert 'kafka_consumergroup_members{consumergroup="g"} 2' in metrics
    partition = api.cluster.running_nodes[0].groups.partition_of("g")
    path = f"{C}/topics/__consumer_offsets/partitions/{partition}/records?offset=0&format=decoded"
    assert "ConsumerGroupCurrentMemberAssignment" in str((await api("GET", path)).body)


@pytest.mark.ci
async def test_offsets_of_a_transaction_are_fenced_by_the_epoch_of_their_member(api):
    async def send(version, epoch, topic_id=None):
        topic = TxnOffsetCommitRequestTopic(
            "t", topic_id or node.image.topic_ids["t"], [TxnOffsetCommitRequestPartition(1, 7)]
        )
        request = TxnOffsetCommitRequest("id", "g", *producer, epoch, "m/1", None, [topic])
        return error_codes(await api.kafka.ask(ApiKey.TXN_OFFSET_COMMIT, request, version))

    node = api.cluster.running_nodes[0]
    await coordinate(node, transactions=True)
    await node.transactions.init_producer(InitProducer("id", 60_000))
    producer = node.transactions.describe("id").producer
    epoch = (await beat(api.kafka, subscribed_topic_names=["t"])).member_epoch
    assert await send(5, epoch - 1) + await send(6, epoch - 1) == [
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.STALE_MEMBER_EPOCH,
    ]
    assert await send(6, epoch, UUID(int=7)) == [ErrorCode.UNKNOWN_TOPIC_ID]
    assert await send(6, epoch) == []
    assert [*node.groups.shard("g").offsets.unstable_partitions("g")] == [("t", 1)]


async def test_a_pattern_matches_whole_names_that_the_member_may_describe(tmp_path):
    def sees(*names):
        topics = (allow("bob", Operation.DESCRIBE, ResourceType.TOPIC, name) for name in names)
        return set_acls(node, allow("bob", Operation.READ, ResourceType.GROUP, "g"), *topics)

    async def assigned():
        nonlocal answer
        owned = answer.assignment.topic_partitions
        full = {"rebalance_timeout_ms": 9_000, "subscribed_topic_names": [], "topic_partitions": owned}
        answer = await beat(bob, answer.member_epoch, **full)
        return {node.image.topics[one.topic_id].name for one in answer.assignment.topic_partitions}

    async with RealCluster(tmp_path, 1, [*CLOSED, "offsets.topic.num.partitions=1"]) as cluster:
        (node,) = cluster.running_nodes
        await coordinate(node)
        for name in ("a1", "a2", "xa1"):
            await create(node, name)
        await sees("a1", "a3", "xa1")
        with closing(await connect_as(cluster.nodes[0].clients, "bob")) as bob:
            assert (await beat(bob, subscribed_topic_regex="(?=a)")).error_code == ErrorCode.INVALID_REGULAR_EXPRESSION
            assert (await beat(bob, subscribed_topic_names=["a2"])).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            answer = await beat(bob, subscribed_topic_regex=r"a\d")
            assert await assigned() == {"a1"}
            await create(node, "a3")
            assert await assigned() == {"a1", "a3"}
            await sees("a2", "a3")
            assert (await describe(bob)).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            assert [await assigned(), await assigned()] == [{"a3"}, {"a2", "a3"}]
