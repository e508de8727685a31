"""Share groups over Kafka's protocol: members, sessions, acknowledgements and offsets (Q1, Q3)."""

import asyncio
import re
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace

import pytest
import pytest_asyncio

from broker.fetches.large_batches import Turn
from broker.groups.share import assignor
from broker.health.conditions import Condition
from broker.replication.replica import ACKS_ALL
from broker.shares.admin.dropping_queues import DroppingQueues
from metadata.access.acls import Operation, ResourceType
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.group_requests import joining
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, coordinate, set_acls
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages import alter_share_group_offsets as alter
from wire.messages import delete_share_group_offsets as delete
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest, RequestGroup
from wire.messages.list_groups import ListGroupsRequest
from wire.messages.share_acknowledge import (
    AcknowledgementBatch,
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareAcknowledgeRequest,
)
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_describe import ShareGroupDescribeRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from wire.record_batch import Compression, build_batch, iterate_batches

pytestmark = pytest.mark.asyncio(loop_scope="module")
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
EARLIEST = {"share_auto_offset_reset": "earliest"}
PRESETS = f"{C}/broker-configs/group.share.presets.enable"


@pytest.fixture(autouse=True)
def nothing_left_open():
    """Members close their connections on this module's loop."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("shares"), size=1) as api:
        await coordinate(api.cluster.running_nodes[0])
        assert (await api("PUT", PRESETS, json={"value": False})).status == 204  # most tests expect Kafka's defaults
        api.clients = []
        yield api
        for client in api.clients:
            client.close()


class Member:
    def __init__(self, queue, client, name):
        self.queue, self.client, self.name = queue, client, name
        self.epoch = self.session_epoch = 0
        self.partitions = []

    async def heartbeat(self, epoch=None, topics=None):
        request = ShareGroupHeartbeatRequest(
            self.queue.name, self.name, self.epoch if epoch is None else epoch, None, topics
        )
        answer = await self.client.ask(ApiKey.SHARE_GROUP_HEARTBEAT, request)
        if not answer.error_code:
            self.epoch = answer.member_epoch
        if answer.assignment is not None:
            self.partitions = [index for one in answer.assignment.topic_partitions for index in one.partitions]
        return answer

    async def wait_for(self, count):
        async with asyncio.timeout(60):
            while len(self.partitions) != count:
                assert (await self.heartbeat()).error_code == 0
                await asyncio.sleep(0.005)

    def _fields(self, acknowledged, epoch):
        batches = [AcknowledgementBatch(first, last, types) for first, last, *types in acknowledged]
        is_named = batches or not self.session_epoch
        named = [AcknowledgeTopic(self.queue.topic.topic_id, [AcknowledgePartition(0, batches)])] if is_named else []
        self.session_epoch += epoch is None
        return {
            "group_id": self.queue.name,
            "member_id": self.name,
            "share_session_epoch": self.session_epoch - 1 if epoch is None else epoch,
            "is_renew_ack": any(RENEW in one[2:] for one in acknowledged),
            "topics": named,
        }

    async def ask(self, *acknowledged, count=100, wait_ms=0, epoch=None, **more):
        request = ShareFetchRequest(max_records=count, max_wait_ms=wait_ms, **self._fields(acknowledged, epoch), **more)
        return await self.client.ask(ApiKey.SHARE_FETCH, request)

    async def fetch(self, *acknowledged, **options):
        """Offset and delivery count of each record; the batches have no others."""
        answer = await self.ask(*acknowledged, **options)
        parts = [one for topic in answer.responses for one in topic.partitions]
        assert not any([answer.error_code, *(one.error_code or one.acknowledge_error_code for one in parts)]), answer
        ranges = [some for one in parts for some in one.acquired_records]
        found = {at: one.delivery_count for one in ranges for at in range(one.first_offset, one.last_offset + 1)}
        batches = [batch for one in parts for batch in iterate_batches(one.records)]
        assert [record.offset for batch in batches for record in batch.records()] == [*found]
        return found

    async def acknowledge(self, *acknowledged, epoch=None):
        request = ShareAcknowledgeRequest(**self._fields(acknowledged, epoch))
        answer = await self.client.ask(ApiKey.SHARE_ACKNOWLEDGE, request)
        return ErrorCode(answer.error_code or sum(one.error_code for t in answer.responses for one in t.partitions))


async def join(queue, name="m", *, count=1, client=None):
    client = client or await RawClient.connect(queue.api.cluster.nodes[0].clients.port)
    getattr(queue.api, "clients", []).append(client)
    member = Member(queue, client, name)
    await member.heartbeat(topics=[queue.name])
    await member.wait_for(count)
    return member


async def offsets(member):
    request = DescribeShareGroupOffsetsRequest([RequestGroup(member.queue.name, None)])
    (group,) = (await member.client.ask(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, request)).groups
    return [(one.start_offset, one.lag) for topic in group.topics for one in topic.partitions]


async def test_latest_is_fixed_by_the_first_assignment_and_new_partitions_begin_at_0(node):
    queue = await HttpQueue(node).create("old")
    member = await join(queue)
    await queue.produce("new")
    assert (await node("PATCH", f"{C}/topics/{queue.name}", json={"partitions_count": 2})).status == 200
    await queue.produce("added", partition=1)
    await member.wait_for(2)
    assert await offsets(member) == [(1, 1), (0, 1)]
    assert await member.fetch() == {1: 1}
    assert [(one["value"]["data"], (await queue.described())["presets"]) for one in await queue.acquire()] == [
        ("added", {})
    ]


@pytest.mark.ci
async def test_q8_a_member_gets_no_job_of_a_paused_queue_and_only_as_many_as_the_limit_allows(node):
    queue = await HttpQueue(node).create("a", "b", "c", share_paused="true", share_rate_limit="1/h", **EARLIEST)
    member = await join(queue)
    assert await member.fetch(wait_ms=20) == {}
    waiting = asyncio.ensure_future(member.fetch(wait_ms=30_000))
    await queue.configure(share_paused="false")
    assert await waiting == {0: 1}
    async with asyncio.timeout(10):  # Q7: the response to the verdict does not wait for the next permit
        assert await member.fetch((0, 0, ACCEPT), wait_ms=30_000) == {}
    await queue.configure(share_rate_limit="1000/s")
    async with asyncio.timeout(60):  # a member that never waits gets jobs too
        while not (found := await member.fetch()):
            pass
    assert found[1] == 1


async def test_q9_a_member_gets_one_job_of_each_key_at_a_time(node):
    queue = await HttpQueue(node).create(share_order="key", **EARLIEST)
    await queue.produce_keyed("a1", "a2", "b1", "a3", "-", compression=Compression.GZIP)
    member = await join(queue)
    assert await member.fetch(wait_ms=30_000) == {0: 1, 2: 1, 4: 1}
    assert await member.fetch((0, 0, RELEASE)) == {0: 2}
    assert await member.fetch((0, 0, ACCEPT)) == {1: 1}


@asynccontextmanager
async def default_presets(node):
    assert (await node("DELETE", PRESETS)).status in (200, 204)
    try:
        yield
    finally:
        await node("PUT", PRESETS, json={"value": False})


async def test_a_new_group_gets_earlier_jobs_and_its_first_dead_letter_creates_the_topic(node):
    queue = await HttpQueue(node).create("old")
    async with default_presets(node):
        member = await join(queue)
    assert await member.fetch(wait_ms=30_000) == {0: 1}
    assert await member.fetch((0, 0, RELEASE)) == {0: 2}, "there is no retry delay"
    assert (await queue.described())["settings"]["share.isolation.level"] == "read_committed"
    assert node.cluster.running_nodes[0].image.topic(f"dlq.{queue.name}") is None
    listed = await node("GET", f"{C}/share-groups/{queue.name}/dead-letters")
    assert listed.status == 200, listed.body
    assert await member.acknowledge((0, 0, REJECT)) == ErrorCode.NONE
    await queue.described(dead_count=1)
    assert await node.values(f"dlq.{queue.name}") == ["old"]
    shard = node.cluster.running_nodes[0].groups.shard(queue.name)
    (copy,) = shard.core.shares.groups[queue.name].copies()
    assert (copy.queue.has_presets, copy.queue.has_preset_delays) == (True, False)


async def test_a_restored_group_of_a_kafka_client_gets_no_retry_delays(node):
    queue = await HttpQueue(node).create("old")
    partitions = [{"topic_name": queue.name, "partition_id": 0, "next_offset": 0}]
    body = {"partitions": partitions, "has_presets": True, "has_preset_delays": False}
    assert (await node("POST", f"{C}/share-groups/{queue.name}/offsets:restore", json=body)).status == 204
    settings = (await queue.described())["settings"]
    assert (settings["share.retry.delays.ms"], settings["share.auto.offset.reset"]) == ("", "earliest")


@pytest.mark.parametrize("group_id", ["my group:1", "x" * 249, "grüße"])
async def test_a_group_whose_name_suits_no_topic_gets_a_valid_dead_letter_topic(node, group_id):
    queue = await HttpQueue(node).create("old")
    client = (await join(queue)).client
    async with default_presets(node):
        request = ShareGroupHeartbeatRequest(group_id, "m", 0, None, [queue.name])
        assert (await client.ask(ApiKey.SHARE_GROUP_HEARTBEAT, request)).error_code == ErrorCode.NONE
    group = node.cluster.running_nodes[0].groups.shard(group_id).core.shares.groups[group_id]
    assert re.fullmatch(r"dlq\.[A-Za-z0-9-]{1,245}", group.presets["errors.deadletterqueue.topic.name"])


@pytest.mark.ci
async def test_health_names_a_queue_without_dead_letters_until_somebody_chooses(node):
    broker = node.cluster.running_nodes[0]
    queue = await HttpQueue(node).create()
    await join(queue)
    shard = broker.groups.shard(queue.name)
    groups = {queue.name: shard.core.shares.groups[queue.name]}
    host = SimpleNamespace(
        loaded_shards=lambda: [SimpleNamespace(core=SimpleNamespace(shares=SimpleNamespace(groups=groups)))]
    )
    (finding,) = DroppingQueues(broker, host).findings()
    assert f"queue '{queue.name}' has no dead-letter queue, so it drops" in finding.text
    await until(lambda: Condition.QUEUE_DROPS_JOBS in {found.condition for found in broker.health().findings})
    await queue.configure(errors_deadletterqueue_topic_name="")
    assert DroppingQueues(broker, host).findings() == []


async def test_a_group_may_start_some_time_back(node):
    queue, broker = (
        await HttpQueue(node).create(share_auto_offset_reset="by_duration:PT1H"),
        node.cluster.running_nodes[0],
    )
    batch = build_batch([(None, b"", (), broker.clock.wall_ms() - minutes * 60_000) for minutes in (90, 30, 0)])
    await broker.replica(queue.topic.topic_id, 0).append(batch, acks=ACKS_ALL, timeout_ms=30_000)
    assert await (await join(queue)).fetch() == {1: 1, 2: 1}


async def test_a_member_gets_no_more_of_a_large_batch_than_it_asks_for(node):
    queue = await HttpQueue(node).create(**EARLIEST)
    batch = build_batch([(None, b"x" * 100, (), 1)] * 5000, compression=Compression.LZ4)
    await node.cluster.running_nodes[0].replica(queue.topic.topic_id, 0).append(batch, acks=ACKS_ALL, timeout_ms=30_000)
    one, other = await join(queue, "one"), await join(queue, "other")
    assert await one.fetch(count=10) == dict.fromkeys(range(10), 1)
    assert await other.fetch(max_bytes=0) == {}
    assert await other.fetch(max_bytes=300) == {10: 1, 11: 1}
    assert await one.fetch((0, 3, ACCEPT, RELEASE, REJECT, ACCEPT), (4, 5, RELEASE), count=4) == {
        1: 2,
        4: 2,
        5: 2,
        12: 1,
    }
    assert len(await other.fetch(count=5000)) == 1990
    await queue.described(acquired_count=2000, dropped_count=1, lag=4997)


async def test_the_acknowledgements_of_a_partition_count_all_or_none(node):
    queue = await HttpQueue(node).create(*"abcd", **EARLIEST)
    one, other = await join(queue, "one"), await join(queue, "other")
    assert (await one.fetch(count=2), await other.fetch(count=1)) == ({0: 1, 1: 1}, {2: 1})
    assert await one.acknowledge((0, 0, ACCEPT), (2, 2, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
    assert await one.acknowledge((0, 2**62, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
    twice = ShareAcknowledgeRequest(**one._fields([(0, 0, ACCEPT)], None))
    twice.topics[0].partitions.append(AcknowledgePartition(0, [AcknowledgementBatch(2, 2, [ACCEPT])]))
    assert (await one.client.ask(ApiKey.SHARE_ACKNOWLEDGE, twice)).responses[0].partitions[0].error_code
    for invalid in [(1, 0, ACCEPT)], [(0, 1, 9)], [(0, 1)], [(0, 2, ACCEPT, ACCEPT)], [(1, 1, ACCEPT), (0, 0, ACCEPT)]:
        assert await one.acknowledge(*invalid) == ErrorCode.INVALID_REQUEST
    assert await offsets(one) == [(0, 4)]
    assert await one.fetch((0, 0, ACCEPT), (1, 1, RENEW)) == {}, "a fetch that renews acquires nothing"
    assert await one.acknowledge((0, 1, ACCEPT)) == ErrorCode.NONE, "offsets below the first unfinished one are ignored"
    assert await offsets(one) == [(2, 2)]


async def test_a_closed_session_or_connection_frees_its_records_at_once(node):
    queue = await HttpQueue(node).create(*"ab", share_retry_delays_ms=600_000, **EARLIEST)
    closing, dying, last = [await join(queue, name) for name in ("closing", "dying", "last")]
    assert await closing.fetch() == {0: 1, 1: 1}
    waiting = asyncio.create_task(dying.fetch(wait_ms=60_000))
    await closing.heartbeat(epoch=-1)
    assert await closing.acknowledge((0, 0, ACCEPT), epoch=-1) == ErrorCode.NONE
    assert await waiting == {1: 2}
    dying.client.close()
    assert await last.fetch(wait_ms=60_000) == {1: 3}
    assert await closing.acknowledge() == ErrorCode.SHARE_SESSION_NOT_FOUND
    assert (await last.ask(epoch=7)).error_code == ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert await last.acknowledge(epoch=0) == ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert (await last.ask((1, 1, ACCEPT), epoch=0)).error_code == ErrorCode.INVALID_REQUEST


async def test_members_are_fenced_and_expire_but_the_group_never_does(node):
    queue = await HttpQueue(node).create("a", share_session_timeout_ms=60_000)
    member = await join(queue)
    assert ((quiet := await member.heartbeat()).assignment, quiet.heartbeat_interval_ms) == (None, 5000)
    assert (await member.heartbeat(epoch=member.epoch + 1)).error_code == ErrorCode.FENCED_MEMBER_EPOCH
    (group,) = (await member.client.ask(ApiKey.SHARE_GROUP_DESCRIBE, ShareGroupDescribeRequest([queue.name]))).groups
    assert (group.group_state, [one.partitions for one in group.members[0].assignment.topic_partitions]) == (
        "Stable",
        [[0]],
    )
    listed = await member.client.ask(ApiKey.LIST_GROUPS, ListGroupsRequest(types_filter=["Share"]))
    assert (queue.name, "share") in [(one.group_id, one.protocol_type) for one in listed.groups]
    await queue.configure(share_session_timeout_ms=100)
    await member.heartbeat()
    await queue.described(state="EMPTY")
    assert (await member.heartbeat()).error_code == ErrorCode.UNKNOWN_MEMBER_ID
    shard = node.cluster.running_nodes[0].groups.shard(queue.name)
    shard.execute(lambda core, now: core.offsets.expire([queue.name], now._replace(wall_ms=2**60)))
    assert await offsets(member) == [(1, 0)]


async def test_a_heartbeat_that_could_not_be_stored_is_refused(node):
    queue = await HttpQueue(node).create()
    member = await join(queue)
    request, octets = ShareGroupHeartbeatRequest(queue.name, "?" * 20_000, 0, None, [queue.name]), b"\xff" * 20_000
    answer = await member.client.ask(ApiKey.SHARE_GROUP_HEARTBEAT, request, instead=(b"?" * 20_000, octets))
    assert answer.error_code == ErrorCode.INVALID_REQUEST, "each of these bytes is read as three"
    names = [f"{number:0>30000}" for number in range(100)]
    assert (await member.heartbeat(topics=names)).error_code == ErrorCode.INVALID_REQUEST
    assert (await member.heartbeat()).error_code == 0


async def test_a_large_group_divides_its_partitions_so_that_each_has_a_member(node, monkeypatch):
    monkeypatch.setattr(assignor, "PAIRS_MAX", 6)
    queue = await HttpQueue(node).create(partitions=5)
    members = [await join(queue, name, count=count) for name, count in (("a", 5), ("b", 3), ("c", 2))]
    for member in members:
        await member.wait_for(2)
    assert {index for member in members for index in member.partitions} == {*range(5)}


async def test_one_id_is_one_group_of_one_type(node):
    queue, classic = await HttpQueue(node).create(), await HttpQueue(node).create()
    member = await join(queue)
    await node.commit(classic.name, {(classic.name, 0): 0})
    assert (
        await Member(classic, member.client, "m").heartbeat(topics=["t"])
    ).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    joined = await member.client.ask(ApiKey.JOIN_GROUP, joining(group=queue.name))
    assert joined.error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    await member.heartbeat(epoch=-1)
    beat = ConsumerGroupHeartbeatRequest(
        queue.name, "m", rebalance_timeout_ms=1000, subscribed_topic_names=["t"], topic_partitions=[]
    )
    assert (await member.client.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, beat)).error_code == ErrorCode.GROUP_ID_NOT_FOUND


async def test_offsets_are_altered_and_deleted_only_without_members(node):
    queue = await HttpQueue(node).create(*"abc", **EARLIEST)
    member = await join(queue)
    await member.fetch()

    async def change(offset):
        topics = [alter.RequestTopic(queue.name, [alter.RequestPartition(0, offset)])]
        requests = {
            ApiKey.ALTER_SHARE_GROUP_OFFSETS: alter.AlterShareGroupOffsetsRequest(queue.name, topics),
            ApiKey.DELETE_SHARE_GROUP_OFFSETS: delete.DeleteShareGroupOffsetsRequest(
                queue.name, [delete.RequestTopic(queue.name)]
            ),
        }
        key = ApiKey.DELETE_SHARE_GROUP_OFFSETS if offset is None else ApiKey.ALTER_SHARE_GROUP_OFFSETS
        return (await member.client.ask(key, requests[key])).error_code

    async def delete_group():
        return (await member.client.ask(ApiKey.DELETE_GROUPS, DeleteGroupsRequest([queue.name]))).results[0].error_code

    assert [await change(1), await change(None), await delete_group()] == [ErrorCode.NON_EMPTY_GROUP] * 3
    await member.heartbeat(epoch=-1)
    assert (await change(99), await offsets(member)) == (0, [(3, 0)])
    assert (await change(1), await offsets(member)) == (0, [(1, 2)])
    assert await member.acknowledge((1, 1, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
    assert await member.fetch() == {1: 1, 2: 1}
    assert (await change(None), await offsets(member)) == (0, [])
    (refused,) = (await member.ask(wait_ms=200)).responses[0].partitions
    assert refused.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert [await delete_group(), await delete_group()] == [ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND]


async def test_a_new_coordinator_has_members_and_states_and_forgets_deleted_topics(node):
    queue, broker = await HttpQueue(node).create(*"ab", **EARLIEST), node.cluster.running_nodes[0]
    member = await join(queue)
    await member.fetch()
    former = broker.groups.shard(queue.name)
    former.resign()
    assert await member.acknowledge((0, 0, ACCEPT)) == ErrorCode.NONE
    assert former is not broker.groups.shard(queue.name)
    assert ((answer := await member.heartbeat()).error_code, answer.assignment) == (0, None)
    assert await offsets(member) == [(1, 1)]
    await node("DELETE", f"{C}/topics/{queue.name}")
    await member.wait_for(0)
    await broker.shares.coordinator.watch()
    assert broker.shares.coordinator.group(queue.name).states == {}


async def test_a_session_needs_the_right_to_read_at_every_request(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=CLOSED) as api:
        queue, broker = await HttpQueue(api).create(), api.cluster.running_nodes[0]
        await coordinate(broker)
        reading = [allow("bob", Operation.READ, kind, queue.name) for kind in (ResourceType.GROUP, ResourceType.TOPIC)]
        await set_acls(broker, *reading)
        member = await join(queue, client=await connect_as(api.cluster.nodes[0].listener, "bob"))
        waiting = asyncio.create_task(member.ask(wait_ms=60_000))
        await until(lambda: broker.shares.leader.queue(queue.name, (queue.topic.topic_id, 0)).waiters)
        await set_acls(broker, reading[0])
        batch = build_batch([(None, b"secret", (), 1)])
        await broker.replica(queue.topic.topic_id, 0).append(batch, acks=ACKS_ALL, timeout_ms=30_000)
        for answer in await waiting, await member.ask():
            assert [(one.error_code, one.records) for one in answer.responses[0].partitions] == [
                (ErrorCode.TOPIC_AUTHORIZATION_FAILED, b"")
            ]
        assert await member.acknowledge((0, 0, ACCEPT)) == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        member.client.close()


async def test_a_share_group_shows_a_topic_only_to_who_may_describe_it(tmp_path):
    async def shown(*acls):
        await set_acls(broker, *acls)
        (group,) = (await bob.ask(ApiKey.SHARE_GROUP_DESCRIBE, ShareGroupDescribeRequest([queue.name]))).groups
        of_all_topics = DescribeShareGroupOffsetsRequest([RequestGroup(queue.name, None)])
        (listed,) = (await bob.ask(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, of_all_topics)).groups
        return group.error_code, len(group.members), [topic.topic_name for topic in listed.topics]

    async with group_cluster(tmp_path, size=1, settings=CLOSED) as api:
        queue, broker = await HttpQueue(api).create(), api.cluster.running_nodes[0]
        await coordinate(broker)
        root, bob = [await connect_as(api.cluster.nodes[0].listener, user) for user in ("root", "bob")]
        with closing(root), closing(bob):
            await join(queue, client=root)
            on_group = allow("bob", Operation.DESCRIBE, ResourceType.GROUP, queue.name)
            on_topic = allow("bob", Operation.DESCRIBE, ResourceType.TOPIC, queue.name)
            assert await shown(on_group, on_topic) == (ErrorCode.NONE, 1, [queue.name])
            assert await shown(on_group) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, 0, [])


async def test_a_renewal_gives_the_lock_that_its_answer_names(node):
    queue = await HttpQueue(node).create("a", share_record_lock_duration_ms=30_000, **EARLIEST)
    member = await join(queue)
    assert await member.fetch(wait_ms=60_000) == {0: 1}
    await queue.configure(share_record_lock_duration_ms=60_000)
    assert (await member.ask((0, 0, RENEW), count=0)).acquisition_lock_timeout_ms == 60_000
    opened = node.cluster.running_nodes[0].shares.leader.queue(queue.name, (queue.topic.topic_id, 0))
    opened.skip_time(40_000)
    assert await member.fetch() == {}
    opened.skip_time(20_000)
    assert await member.fetch() == {0: 2}


async def test_partitions_with_jobs_take_equal_turns_in_a_session(node):
    queue = await HttpQueue(node).create(partitions=8, **EARLIEST)
    member = await join(queue, count=8)
    for index in (6, 7):
        await queue.produce(*"abcd", partition=index)
    named = [AcknowledgeTopic(queue.topic.topic_id, [AcknowledgePartition(index, []) for index in range(8)])]
    served = []
    for epoch in range(6):
        request = ShareFetchRequest(queue.name, member.name, epoch, max_records=1, max_wait_ms=60_000, topics=named)
        (topic,) = (await member.client.ask(ApiKey.SHARE_FETCH, request)).responses
        served += [part.partition_index for part in topic.partitions if part.acquired_records]
    assert sorted(served) == [6, 6, 6, 7, 7, 7]


async def test_the_bound_on_scattered_offsets_holds_for_all_partitions_of_a_fetch_together(node, monkeypatch):
    queue = await HttpQueue(node).create(*"a-b-c", partitions=2, share_retry_delays_ms="")
    await queue.produce(*"a-b-c", partition=1)
    jobs = await queue.acquire(timeout=30_000)
    await queue.acknowledge("accept", [job for job in jobs if job["offset"] % 2])
    await queue.acknowledge("release", [job for job in jobs if not job["offset"] % 2])
    member = await join(queue, count=2)
    monkeypatch.setattr("broker.shares.budget.SPANS_MAX", 4)
    named = [AcknowledgeTopic(queue.topic.topic_id, [AcknowledgePartition(index, []) for index in (0, 1)])]
    counts = []
    for epoch in 0, 1:
        request = ShareFetchRequest(
            group_id=queue.name, member_id=member.name, share_session_epoch=epoch, max_records=100, topics=named
        )
        (topic,) = (await member.client.ask(ApiKey.SHARE_FETCH, request)).responses
        counts.append(sum(len(partition.acquired_records) for partition in topic.partitions))
    assert counts == [4, 2]


async def test_a_share_consumer_gets_a_large_job_only_in_its_turn(node, monkeypatch):
    queue = await HttpQueue(node).create("x" * 200_000, **EARLIEST)
    member, memory = await join(queue), node.cluster.context.bytes_in_flight
    monkeypatch.setattr(memory.answers, "bytes_max", 1 << 20)
    other = Turn(memory.large)
    assert other.take(1 << 30)
    fetching = asyncio.create_task(member.fetch(wait_ms=30_000))
    await until(lambda: memory.large.waiting)
    other.close()
    assert await fetching == {0: 1}
    await until(lambda: not memory.held_bytes)
