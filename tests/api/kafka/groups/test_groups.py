"""The group APIs, byte by byte of our own codec: every advertised version does what its predecessors did."""

import asyncio
import uuid
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from api.kafka.settings import KafkaSettings
from metadata.requests import DeleteTopicRequest
from tests.api.kafka.harness.group_requests import SUBSCRIBED_TO_T, commit, coordinator, joining, stable, syncing
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.messages import API, ApiKey
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.describe_groups import DescribeGroupsRequest
from wire.messages.find_coordinator import SHARE, FindCoordinatorRequest
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from wire.messages.list_groups import ListGroupsRequest
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.offset_delete import OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic
from wire.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
)
from wire.messages.sync_group import SyncGroupRequest
from wire.schema import NO_UUID


@pytest.fixture
async def cluster(tmp_path: Path, settings: KafkaSettings) -> AsyncIterator[RealCluster]:
    groups = ["offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0"]
    async with RealCluster(tmp_path, size=1, kafka=settings, settings=groups) as made:
        yield made


def versions(key: ApiKey) -> range:
    return API[key].versions


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.FIND_COORDINATOR))
async def test_the_first_question_makes_the_topic_and_names_the_coordinator(cluster, client, version):
    many = version >= 4
    request = FindCoordinatorRequest("g", coordinator_keys=["g", "other"] if many else [])
    answer = await client.ask(ApiKey.FIND_COORDINATOR, request, version)
    found = answer.coordinators[0] if many else answer
    assert (
        found.error_code, found.node_id, found.host, found.port,
    ) == (0, 1, "127.0.0.1", cluster.nodes[0].listener.port)  # fmt: skip
    topic = cluster.nodes[0].node.image.topic("__consumer_offsets")
    assert topic is not None
    assert len(topic.partitions) == 3


@pytest.mark.parametrize(
    ("cause", "code", "pause_s"),
    [
        (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.COORDINATOR_NOT_AVAILABLE, 0.05),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_COORDINATOR, 3600),
    ],
)
async def test_an_unstored_assignment_is_refused_after_a_pause_unless_the_coordinator_has_moved(
    client, monkeypatch, cause, code, pause_s
):
    def refuse(*_, **__):
        raise RefusedError(cause, "nothing was written")

    await coordinator(client)
    joined = await client.ask(ApiKey.JOIN_GROUP, joining(), 3)
    monkeypatch.setattr("api.kafka.groups.sync_group.UNSTORED_PAUSE_S", pause_s)
    monkeypatch.setattr("broker.replication.replica.Replica.append_now", refuse)
    began_s = asyncio.get_running_loop().time()
    assert (await client.ask(ApiKey.SYNC_GROUP, syncing(joined), 3)).error_code == code
    has_paused = asyncio.get_running_loop().time() - began_s > 0.9 * pause_s
    assert has_paused == (cause is ErrorCode.NOT_ENOUGH_REPLICAS)


async def test_coordinators_of_other_kinds_are_not_promised(client):
    answer = await client.ask(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest(key_type=SHARE, coordinator_keys=["x"]))
    assert answer.coordinators[0].error_code == ErrorCode.INVALID_REQUEST


async def test_too_few_brokers_for_the_copies_that_were_asked_for(tmp_path, settings):
    async with RealCluster(tmp_path, size=1, kafka=settings, settings=["offsets.topic.replication.factor=3"]) as made:
        client = await RawClient.connect(made.nodes[0].listener.port)
        answer = await client.ask(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest(coordinator_keys=["g"]))
        (found,) = answer.coordinators
        assert found.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert "replication factor 3" in found.error_message
        assert None is made.nodes[0].node.image.topic("__consumer_offsets"), "never fewer copies"
        client.close()


@pytest.mark.sampled(3)
@pytest.mark.parametrize("version", versions(ApiKey.JOIN_GROUP))
async def test_join(cluster, client, version):
    joined = await stable(client, version)
    assert (joined.generation_id, joined.protocol_name, joined.leader) == (1, "range", joined.member_id)
    assert [member.metadata for member in joined.members] == [SUBSCRIBED_TO_T]
    assert joined.member_id.startswith("raw-")
    assert joined.protocol_type == ("consumer" if version >= 7 else None)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.SYNC_GROUP))
async def test_sync(cluster, client, version):
    joined = await stable(client)
    answer = await client.ask(ApiKey.SYNC_GROUP, syncing(joined), version)
    assert (answer.error_code, answer.assignment) == (0, b"all")


async def test_sync_names_the_protocol_from_version_5_on(cluster, client):
    joined = await stable(client)
    request = SyncGroupRequest("g", joined.generation_id, joined.member_id)
    assert (await client.ask(ApiKey.SYNC_GROUP, request, 5)).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    assert (await client.ask(ApiKey.SYNC_GROUP, request, 4)).error_code == ErrorCode.NONE


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.HEARTBEAT))
async def test_heartbeat(cluster, client, version):
    joined = await stable(client)
    for generation, code in ((joined.generation_id, ErrorCode.NONE), (7, ErrorCode.ILLEGAL_GENERATION)):
        request = HeartbeatRequest("g", generation, joined.member_id)
        assert (await client.ask(ApiKey.HEARTBEAT, request, version)).error_code == code


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.LEAVE_GROUP))
async def test_leave(cluster, client, version):
    joined = await stable(client)
    many = version >= 3
    request = LeaveGroupRequest("g", "" if many else joined.member_id, [MemberIdentity(joined.member_id)] * many)
    for code in (ErrorCode.NONE, ErrorCode.UNKNOWN_MEMBER_ID):
        answer = await client.ask(ApiKey.LEAVE_GROUP, request, version)
        assert (answer.members[0].error_code if many else answer.error_code) == code


@pytest.mark.sampled(3)
@pytest.mark.parametrize("version", versions(ApiKey.OFFSET_COMMIT))
async def test_commit(cluster, client, version):
    topic = await cluster.create("t")
    joined = await stable(client)
    ids = {"topic_id": topic.topic_id if version >= 10 else None, "version": version}
    who = {"member": joined.member_id, "generation": joined.generation_id}
    assert ErrorCode.NONE is await commit(client, 5, **ids, **who)
    assert ErrorCode.UNKNOWN_MEMBER_ID is await commit(client, 6, **ids, generation=1, member="unknown")
    found = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest("g", None), 7)
    (one,) = found.topics[0].partitions
    assert (
        found.topics[0].name, one.committed_offset, one.metadata, one.committed_leader_epoch,
    ) == ("t", 5, "note", 5 if version >= 6 else -1)  # fmt: skip


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("version", "code"), [(8, ErrorCode.ILLEGAL_GENERATION), (9, ErrorCode.GROUP_ID_NOT_FOUND)])
async def test_a_commit_for_an_unknown_group(cluster, client, version, code):
    await cluster.create("t")
    await coordinator(client)
    assert code is await commit(client, 5, version=version, generation=3, member="m")


async def test_a_commit_for_what_does_not_exist(cluster, client):
    await coordinator(client)
    assert ErrorCode.UNKNOWN_TOPIC_OR_PARTITION is await commit(client, 5, topic="none")
    assert ErrorCode.UNKNOWN_TOPIC_ID is await commit(client, 5, topic_id=uuid.uuid4(), version=10)


@pytest.mark.sampled(5)
@pytest.mark.parametrize("version", versions(ApiKey.OFFSET_FETCH))
@pytest.mark.parametrize("asks_for_all", [False, True])
async def test_fetch(cluster, client, version, asks_for_all):
    topic = await cluster.create("t")
    await coordinator(client)
    await commit(client, 5)
    if version < 8:
        if asks_for_all and version < 2:
            pytest.skip("not applicable: null topics since version 2")
        topics = None if asks_for_all else [OffsetFetchRequestTopic("t", [0, 9])]
        found = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest("g", topics), version)
    else:
        by_id = version >= 10
        asked = [OffsetFetchRequestTopics("" if by_id else "t", topic.topic_id if by_id else NO_UUID, [0, 9])]
        groups = [OffsetFetchRequestGroup("g", None, -1, None if asks_for_all else asked)]
        answer = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest(groups=groups), version)
        (found,) = answer.groups
    assert found.error_code == ErrorCode.NONE
    (answers,) = found.topics
    assert (answers.topic_id == topic.topic_id) if version >= 10 else (answers.name == "t")
    offsets = [(one.partition_index, one.committed_offset, one.metadata) for one in answers.partitions]
    assert offsets == [(0, 5, "note")] + [(9, -1, "")] * (not asks_for_all)


@pytest.mark.ci
async def test_group_ids_that_are_no_utf8_are_one_group_where_their_text_is_the_same(cluster, client):
    """As in Kafka, which reads U+FFFD; what was committed as metadata comes back in the same way."""
    await cluster.create("t")
    await coordinator(client, "g\ufffd")
    topics = [OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(0, 5, -1, "g?")])]
    request = OffsetCommitRequest("g?", topics=topics)
    for octets in (b"g\xff", b"g\xfe"):
        answer = await client.ask(ApiKey.OFFSET_COMMIT, request, 9, instead=(b"g?", octets))
        assert answer.topics[0].partitions[0].error_code == 0
    assert [one.group_id for one in (await client.ask(ApiKey.LIST_GROUPS, ListGroupsRequest())).groups] == ["g\ufffd"]
    groups = [OffsetFetchRequestGroup("g?", None, -1, None)]
    answer = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest(groups=groups), 9, instead=(b"g?", b"g\xfd"))
    (found,) = answer.groups[0].topics[0].partitions
    assert (found.committed_offset, found.metadata) == (5, "g\ufffd")


@pytest.mark.ci
async def test_an_empty_group_id_has_offsets_too(cluster, client):
    """Old clients without a group commit to it; members need a name."""
    await cluster.create("t")
    await coordinator(client, "")
    assert ErrorCode.NONE is await commit(client, 7, group="")
    groups = [OffsetFetchRequestGroup("", None, -1, None)]
    (found,) = (await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest(groups=groups), 9)).groups
    assert [one.committed_offset for one in found.topics[0].partitions] == [7]
    assert [one.group_id for one in (await client.ask(ApiKey.LIST_GROUPS, ListGroupsRequest())).groups] == [""]
    assert (await client.ask(ApiKey.JOIN_GROUP, joining(group=""))).error_code == ErrorCode.INVALID_GROUP_ID
    (gone,) = (await client.ask(ApiKey.DELETE_GROUPS, DeleteGroupsRequest([""]))).results
    assert gone.error_code == ErrorCode.NONE


async def test_a_deleted_topics_offsets_are_gone_with_it(cluster, client):
    old = await cluster.create("t")
    await coordinator(client)
    await commit(client, 5)
    await cluster.nodes[0].node.admin(DeleteTopicRequest(name="t"), timeout_s=30)
    new = await cluster.create("t")
    asked = [OffsetFetchRequestTopics("", one.topic_id, [0]) for one in (old, new)]
    async with asyncio.timeout(30):
        while True:
            groups = [OffsetFetchRequestGroup("g", None, -1, asked)]
            answer = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest(groups=groups), 10)
            answers = [one.partitions[0] for one in answer.groups[0].topics]
            if answers[1].committed_offset == -1:
                break
            await asyncio.sleep(0.01)  # sleeps: its tombstone is being written
    assert [one.error_code for one in answers] == [ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.NONE]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.DESCRIBE_GROUPS))
async def test_describe(cluster, client, version):
    joined = await stable(client)
    request = DescribeGroupsRequest(["g", "none"], include_authorized_operations=version >= 3)
    known, unknown = (await client.ask(ApiKey.DESCRIBE_GROUPS, request, version)).groups
    assert (known.group_state, known.protocol_type, known.protocol_data) == ("Stable", "consumer", "range")
    (member,) = known.members
    assert (
        member.member_id, member.client_id, member.client_host, member.member_metadata, member.member_assignment,
    ) == (joined.member_id, "raw", "/127.0.0.1", SUBSCRIBED_TO_T, b"all")  # fmt: skip
    assert (unknown.group_state, unknown.error_code) == ("Dead", ErrorCode.GROUP_ID_NOT_FOUND if version >= 6 else 0)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.LIST_GROUPS))
async def test_list(cluster, client, version):
    await stable(client)
    (listed,) = (await client.ask(ApiKey.LIST_GROUPS, ListGroupsRequest(), version)).groups
    assert (listed.group_id, listed.protocol_type) == ("g", "consumer")
    assert (
        listed.group_state, listed.group_type,
    ) == ("Stable" if version >= 4 else "", "classic" if version >= 5 else "")  # fmt: skip
    if version >= 4:
        for states, count in ((["stable"], 1), (["Empty"], 0)):
            request = ListGroupsRequest(states_filter=states)
            assert len((await client.ask(ApiKey.LIST_GROUPS, request, version)).groups) == count
    if version >= 5:
        request = ListGroupsRequest(types_filter=["consumer"])
        assert (await client.ask(ApiKey.LIST_GROUPS, request, version)).groups == []


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", versions(ApiKey.DELETE_GROUPS))
async def test_delete(cluster, client, version):
    await cluster.create("t")
    joined = await stable(client)
    request = DeleteGroupsRequest(["g", "none"])

    async def delete() -> list[int]:
        return [one.error_code for one in (await client.ask(ApiKey.DELETE_GROUPS, request, version)).results]

    assert await delete() == [ErrorCode.NON_EMPTY_GROUP, ErrorCode.GROUP_ID_NOT_FOUND]
    await client.ask(ApiKey.LEAVE_GROUP, LeaveGroupRequest("g", members=[MemberIdentity(joined.member_id)]))
    assert await delete() == [ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND]
    assert (await client.ask(ApiKey.LIST_GROUPS, ListGroupsRequest())).groups == []


async def test_offset_delete(cluster, client):
    await cluster.create("t")
    await cluster.create("u")
    joined = await stable(client)
    for topic in "tu":
        await commit(client, 5, topic=topic, member=joined.member_id, generation=1)
    one = [OffsetDeleteRequestPartition(0)]
    request = OffsetDeleteRequest("g", [OffsetDeleteRequestTopic(topic, one) for topic in ("t", "u", "none")])
    answer = await client.ask(ApiKey.OFFSET_DELETE, request)
    assert [topic.partitions[0].error_code for topic in answer.topics] == [
        ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
        ErrorCode.NONE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]
    found = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest("g", None), 7)
    assert [topic.name for topic in found.topics] == ["t"]


async def test_members_on_one_connection_each_and_one_that_hangs_up(cluster, client):
    """Its membership is not kept for the rebalance timeout when its connection is gone."""
    joined = await stable(client, 3)
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    other.send(ApiKey.JOIN_GROUP, joining(), 3)
    async with asyncio.timeout(30):
        while True:
            request = HeartbeatRequest("g", joined.generation_id, joined.member_id)
            if (await client.ask(ApiKey.HEARTBEAT, request)).error_code == ErrorCode.REBALANCE_IN_PROGRESS:
                break
            await asyncio.sleep(0.01)  # sleeps: the other's request is on its way
    other.close()
    again = await client.ask(ApiKey.JOIN_GROUP, joining(joined.member_id), 3)
    assert again.generation_id == 2
    assert 1 <= len(again.members) <= 2  # the end of a connection may be seen later than the next join


async def test_a_restarted_coordinator_knows_its_groups_from_the_log(tmp_path, settings):
    async with RealCluster(tmp_path, size=1, kafka=settings, settings=["offsets.topic.num.partitions=3"]) as made:
        client = await RawClient.connect(made.nodes[0].listener.port)
        await made.create("t")
        joined = await stable(client)
        await commit(client, 5, member=joined.member_id, generation=1)
        client.close()
        node = made.nodes[0].node
        shard = node.groups.shard("g")
        shard.resign()
        client = await RawClient.connect(made.nodes[0].listener.port)
        async with asyncio.timeout(30):
            answers = []
            while not answers or answers[-1]:
                answers.append((await client.ask(ApiKey.SYNC_GROUP, syncing(joined))).error_code)
                await asyncio.sleep(0.001)  # sleeps: the pause of a client that retries
        assert answers[:-1], "while it reads, it does not answer from memory"
        assert set(answers[:-1]) <= {ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR}
        found = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest("g", None), 7)
        assert found.topics[0].partitions[0].committed_offset == 5
        client.close()


async def test_a_coordinator_that_loads_accepts_heartbeats_but_no_commit(cluster, client, monkeypatch):
    monkeypatch.setattr("broker.groups.held_commits.HOLD_S", 0.01)
    await cluster.create("t")
    joined = await stable(client)
    stale = HeartbeatRequest("g", joined.generation_id + 1, joined.member_id)
    with monkeypatch.context() as patch:
        patch.setattr(cluster.nodes[0].node.groups.shard("g"), "is_loaded", False)
        assert (await client.ask(ApiKey.HEARTBEAT, stale)).error_code == ErrorCode.NONE
        assert await commit(client, 5, member=joined.member_id, generation=1) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert (await client.ask(ApiKey.HEARTBEAT, stale)).error_code == ErrorCode.ILLEGAL_GENERATION


@pytest.mark.ci
async def test_a_node_that_stops_answers_waiting_members(cluster, client):
    """A join may wait for minutes, but not beyond the end of its coordinator."""
    await stable(client, 3)
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    other.send(ApiKey.JOIN_GROUP, joining(), 3)
    groups = cluster.nodes[0].node.groups
    await until(lambda: groups.shard("g").core.groups["g"].members.joining_count)
    await cluster.nodes[0].node.hand_over()
    assert (await other.answer()).error_code == ErrorCode.NOT_COORDINATOR
    answer = await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest("g", None), 7)
    assert answer.error_code == ErrorCode.NOT_COORDINATOR
    other.close()
