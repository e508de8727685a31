"""A new kind of group needs only to be a `Group`: both listeners then list, describe and delete it."""

from contextlib import closing
from enum import StrEnum

import pytest

from broker.coordination.effects import LogRecord
from broker.groups.group import Deadline, Event, Group, GroupMember, GroupState
from broker.groups.offsets import TopicPartition
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.group_requests import commit, joining
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.describe_groups import DescribedGroupMember, DescribeGroupsRequest
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.list_groups import ListedGroup, ListGroupsRequest
from wire.record_batch import iterate_batches

GROUPS = f"{C}/consumer-groups"
KEY = b"\x7f\x00a key of its own"
WORKER = GroupMember(
    member_id="w", instance_id=None, client_id="c", client_host="/h", session_timeout_ms=1, rebalance_timeout_ms=1
)


class Workers(list):
    def get(self, member_id):
        return next((one for one in self if one.member_id == member_id), None)


class Queue(Group):
    """One worker reads partition 0 of `t`, until a deadline passes."""

    type = StrEnum("Type", "QUEUE").QUEUE
    assignor = "simple"

    def __init__(self, group_id):
        super().__init__(group_id, wall_ms=0)
        self.members, self.state, self.protocol_type = Workers([WORKER]), GroupState.STABLE, "consumer"
        self.stored_count = 1

    def assignment_of(self, _):
        return [TopicPartition("t", 0)]

    def encode_member(self, _):
        return b"wants", b"has"

    def topics_in_use(self):
        return {"t"}

    def commit_error(self, commit, **_):
        return ErrorCode.NONE if self.members.get(commit.member_id) else ErrorCode.ILLEGAL_GENERATION

    def renew_session(self, *_):
        pass

    def on_deadline(self, *_):
        self.members, self.state = Workers(), GroupState.EMPTY

    def tombstones(self):
        return [LogRecord(KEY, None)]


@pytest.fixture
async def api(tmp_path, monkeypatch):
    """The queue `g` has read one of three records, beside the classic group `old`."""
    # GroupType lacks this kind.
    monkeypatch.setattr("tests.api.http.harness.declared_answers.difference", lambda *_: None)
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 1)
        await made.produce("t", 0, "a", "b", "c")
        await made.commit("old", {("t", 0): 0})
        with closing(await RawClient.connect(made.cluster.nodes[0].clients.port)) as made.kafka:
            await made("GET", GROUPS)  # waits until all shards are loaded
            made.shard = made.cluster.running_nodes[0].groups.shard("g")
            made.shard.core.groups["g"] = Queue("g")
            assert await commit(made.kafka, 1, member="w", generation=0) == ErrorCode.NONE
            yield made


async def end_session(api):
    api.shard.execute(lambda core, now: core.effects.deadlines.set(Deadline(Event.SESSION, "g"), now.monotonic_ms))
    await until(lambda: not api.shard.groups["g"].members)


def is_deleted(api):
    """Also in the log, by the tombstones of its own kind."""
    *_, last = iterate_batches(api.shard.replica.fetch_now(0, max_bytes=1 << 20).slice.data)
    return "g" not in api.shard.groups and (KEY, None) in [(one.key, one.value) for one in last.records()]


@pytest.mark.ci
async def test_over_http(api):
    async def fields(path, *names):
        body = (await api("GET", f"{GROUPS}{path}")).body
        return [tuple(one[name] for name in names) for one in body.get("data", [body])]

    assert await fields("", "consumer_group_id", "type") == [("g", "QUEUE"), ("old", "CLASSIC")]
    assert await fields("/g", "state", "partition_assignor", "members_count") == [("STABLE", "simple", 1)]
    assert await fields("/g/consumers", "consumer_id", "client_id") == [("w", "c")]
    assert await fields("/g/consumers/w/assignments", "topic_name", "partition_id") == [("t", 0)]
    assert await fields("/g/lags", "consumer_id", "lag") == [("w", 2)]
    in_use = {"partitions": [{"topic_name": "t", "partition_id": 0}]}
    assert (await api("POST", f"{GROUPS}/g/offsets:delete", json=in_use)).status == 409
    assert (await api("DELETE", f"{GROUPS}/g")).status == 409
    await end_session(api)
    assert (await api("DELETE", f"{GROUPS}/g")).status == 204
    assert is_deleted(api)


@pytest.mark.ci
async def test_over_kafka(api):
    async def listed(*types):
        return (await api.kafka.ask(ApiKey.LIST_GROUPS, ListGroupsRequest(types_filter=list(types)))).groups

    async def delete():
        return (await api.kafka.ask(ApiKey.DELETE_GROUPS, DeleteGroupsRequest(["g"]))).results[0].error_code

    assert {one.group_id for one in await listed()} == {"g", "old"}
    assert await listed("Queue") == [ListedGroup("g", "consumer", "Stable", "queue")]
    [group] = (await api.kafka.ask(ApiKey.DESCRIBE_GROUPS, DescribeGroupsRequest(["g"]))).groups
    assert (group.group_state, group.protocol_data) == ("Stable", "simple")
    assert group.members == [DescribedGroupMember("w", None, "c", "/h", b"wants", b"has")]
    assert await commit(api.kafka, 2, member="former", generation=0) == ErrorCode.ILLEGAL_GENERATION
    assert await delete() == ErrorCode.NON_EMPTY_GROUP
    await end_session(api)
    assert await delete() == ErrorCode.NONE
    assert is_deleted(api)


async def test_members_of_other_kinds_cannot_take_part(api):
    request = ConsumerGroupHeartbeatRequest("g", "m", 1)
    assert (await api.kafka.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, request)).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert (await api.kafka.ask(ApiKey.JOIN_GROUP, joining())).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    beat = await api.kafka.ask(ApiKey.HEARTBEAT, HeartbeatRequest("g", 0, "w"))
    assert beat.error_code == ErrorCode.UNKNOWN_MEMBER_ID
