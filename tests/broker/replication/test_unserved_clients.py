"""A cluster that has failed a waiting client for a minute is not well, whatever the cause (H2)."""

from contextlib import suppress

import pytest

from broker.errors import OutcomeUnknownError
from broker.replication import unserved_clients
from broker.replication.replica import ACKS_ALL
from broker.replication.unserved_clients import RETRY_GAP_MS, UNSERVED_MS, UnservedClients
from logstore.flusher import Flusher
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import RefusedError
from wire.record_batch import build_batch


def test_refusals_count_once_they_have_gone_on_for_a_minute_and_end_when_they_stop():
    unserved = UnservedClients()
    for now_ms in range(0, UNSERVED_MS + 1, 1_000):
        assert unserved.reasons(now_ms) == []
        unserved.on_refusal("t-0", f"refused at {now_ms}", now_ms=now_ms)
    assert unserved.reasons(UNSERVED_MS + RETRY_GAP_MS) == ["refused at 60000"]
    assert unserved.reasons(UNSERVED_MS + RETRY_GAP_MS + 1) == []


def test_refusals_now_and_then_or_of_different_partitions_do_not_add_up():
    unserved = UnservedClients()
    for step in range(100):
        unserved.on_refusal(f"t-{step % 3}", "refused", now_ms=step * RETRY_GAP_MS // 2)
    assert unserved.reasons(99 * RETRY_GAP_MS // 2) == []


def test_a_stall_counts_from_its_first_waiter_until_the_work_is_done():
    unserved, stalled = UnservedClients(), {1, 2}
    unserved.on_stall("t-0", "first", lambda: 1 in stalled, since_ms=0)
    unserved.on_stall("t-0", "second", lambda: 2 in stalled, since_ms=30_000)
    assert (unserved.reasons(UNSERVED_MS - 1), unserved.reasons(UNSERVED_MS)) == ([], ["first"])
    stalled.clear()
    assert unserved.reasons(UNSERVED_MS) == []


@pytest.fixture
def short_minute(monkeypatch):
    monkeypatch.setattr(unserved_clients, "UNSERVED_MS", 0)


@pytest.mark.ci
async def test_every_node_names_a_partition_whose_disk_never_ends_a_sync(tmp_path, monkeypatch, short_minute):
    async with RealCluster(tmp_path, size=3, settings=["broker.heartbeat.interval.ms=50"]) as cluster:
        topic = await cluster.create("t")
        replica = cluster.leader(topic).node.replica(topic.topic_id, 0)
        held = []
        with monkeypatch.context() as hanging:
            hanging.setattr(Flusher, "request", lambda *arguments: held.append(arguments))
            with suppress(OutcomeUnknownError):
                await replica.append(build_batch([(None, b"v", (), 0)]), acks=ACKS_ALL, timeout_ms=1)
            for member in cluster.nodes:
                await until(lambda member=member: not member.node.health().healthy)
                assert "over a minute: writes to t-0 are not committed" in member.node.health().reasons[0]
        for arguments in held:
            Flusher.request(*arguments)
        await until(lambda: all(member.node.health().healthy for member in cluster.nodes))


@pytest.mark.ci
async def test_groups_whose_topic_cannot_be_created_make_the_cluster_not_well(tmp_path, short_minute):
    async with RealCluster(tmp_path, settings=["offsets.topic.replication.factor=3"]) as cluster:
        node = cluster.nodes[0].node
        assert node.health().healthy
        with pytest.raises(RefusedError):
            await node.groups.make_topic()
        assert "__consumer_offsets cannot be created yet: replication factor 3" in node.health().reasons[0]
