"""An HTTP consumer starts only at an offset that no successor of its coordinator can have moved (T5)."""

import pytest

from broker.coordination.effects import Call
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.groups.shard import GroupShard
from tests.api.http.harness.instance_client import Client
from tests.api.http.harness.real_groups import group_cluster
from wire.errors import ErrorCode


@pytest.fixture
async def consumer(tmp_path, monkeypatch):
    """Assigned a partition with `a`, `b`, `c` and the offset 1, at a coordinator that may have been replaced."""
    async with group_cluster(tmp_path, size=1) as api:
        await api.ready("t", 1)
        await api.produce("t", 0, "a", "b", "c")
        await api.commit("g", {("t", 0): 1})
        client = await Client(api, nodes=(1,)).make()
        await client("POST", "/assignments", json={"partitions": [{"topic": "t", "partition": 0}]})
        monkeypatch.setattr("broker.replication.replica_role.ReplicaRole.may_be_replaced", True)
        yield client


@pytest.mark.ci
async def test_a_consumer_starts_when_the_replicas_have_confirmed_the_coordinator(consumer, monkeypatch):
    async def refuse(_):
        return ErrorCode.NOT_COORDINATOR

    with monkeypatch.context() as patch:
        patch.setattr(GroupShard, "confirm_leadership", refuse)
        for path in ("/records?timeout=50", "/offsets"):
            answer = await consumer("GET", path)
            assert answer.status == 503
            assert "still coordinates group 'g'" in answer.body["message"]
    log = consumer.api.cluster.running_nodes[0].groups.shard("g").replica.log
    before = log.log_end_offset
    assert await consumer.values(2) == ["b", "c"]
    assert await consumer.poll(10) == []
    assert log.log_end_offset == before + 1, "one write confirms the start, and later polls need none"


async def test_an_offset_that_moves_during_the_confirmation_is_read_again(consumer, monkeypatch):
    confirm = GroupShard.confirm_leadership

    async def move_first(shard):
        commit = OffsetsToCommit("g", "", None, -1, {TopicPartition("t", 0): CommittedOffset(2)})
        shard.ask("g", call := Call(), lambda core, now: core.offsets.commit(call, commit, now))
        monkeypatch.setattr(GroupShard, "confirm_leadership", confirm)
        return await confirm(shard)

    monkeypatch.setattr(GroupShard, "confirm_leadership", move_first)
    assert await consumer.values(1) == ["c"]
