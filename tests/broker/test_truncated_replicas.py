"""After an unclean election, no replica lacks records that it had removed on account of the lost records (S25)."""

import uuid
from pathlib import Path

import pytest

from logstore.log.compaction_basis import extend_basis
from logstore.log.compaction_state import Basis
from metadata.requests import ElectLeadersRequest, PartitionName
from tests.broker.nodes import Three, set_aside, three_nodes
from tests.broker.replication.brokers import brokers, state_of
from tests.broker.truncated_replicas import CLEANS_SOON, COMPACTED, elect_the_first, put
from tests.clusters import create
from tests.logstore.harness.cleaning_harness import as_map, read_keyed
from tests.waiting import until
from wire.errors import RefusedError


async def records_of_all(three: Three, topic_id: uuid.UUID) -> list[list[tuple]]:
    await three.all_in_sync(topic_id)
    return [read_keyed(three.nodes[node_id].replica(topic_id, 0).log) for node_id in (1, 2, 3)]


@pytest.mark.long
@pytest.mark.parametrize("has_tail", [True, False])
async def test_s25_a_compacted_log_is_copied_again(tmp_path: Path, *, has_tail: bool) -> None:
    """Without a tail, node 2 is like a replica that has copied only the start of a compacted log."""
    async with three_nodes(tmp_path, *CLEANS_SOON) as three:
        topic_id = await create(three.nodes[1], "t", replication_factor=3, **COMPACTED)
        for key in (b"a", b"b", b"c"):
            await put(await three.leading(topic_id), key, b"old")
        await three.stop(1)
        await until(lambda: three.state(topic_id).leader in (2, 3))
        for key in (b"a", b"x", b"x"):
            await put(await three.leading(topic_id), key, b"new")
        log = three.nodes[2].replica(topic_id, 0).log
        await until(lambda: (0, b"a", b"old") not in read_keyed(log))
        if not has_tail:
            if three.state(topic_id).leader == 2:
                await three.nodes[2].admin(ElectLeadersRequest(**to_node(3)), timeout_s=30)
            await until(lambda: three.nodes[3].replica(topic_id, 0).is_leader)
            three.nodes[2]._fetchers.unfollow(log.key)
            log.truncate_to(3)
        await elect_the_first(three, topic_id)
        await three.start(2)
        expected = dict.fromkeys((b"a", b"b", b"c"), b"old")
        assert [as_map(records) for records in await records_of_all(three, topic_id)] == [expected] * 3
        assert set_aside(three.cluster.directories[2] / "data")[:4] == [b"old"] * 2 + [b"new"] * 2 * has_tail


def to_node(node_id: int) -> dict:
    return {"election": "DESIGNATED", "partitions": (PartitionName(name="t", partition=0),), "leader": node_id}


@pytest.mark.long
@pytest.mark.parametrize("left_count", [0, 1])
async def test_s25_a_log_truncated_below_its_start_is_copied_again(tmp_path: Path, left_count: int) -> None:
    """The new leader writes beyond the old log's end, so an empty log would fit without a truncation."""
    async with three_nodes(tmp_path, *CLEANS_SOON) as three:
        topic_id = await create(three.nodes[1], "t", replication_factor=3)
        await three.send(topic_id, b"first")
        await three.stop(1)
        for _ in range(3):
            await three.send(topic_id, b"lost")
        log = three.nodes[2].replica(topic_id, 0).log
        await until(lambda: log.high_watermark == 4)
        log.delete_records_before(4 - left_count)
        await elect_the_first(three, topic_id)
        for _ in range(5):
            await three.send(topic_id, b"new")
        await three.start(2)
        found = [[value for _, _, value in records] for records in await records_of_all(three, topic_id)]
        assert found == [[b"first"] + [b"new"] * 5] * 3


@pytest.mark.parametrize("basis_end_offset", [2, 3])
async def test_s25_a_follower_recopies_only_if_truncated_below_its_basis(tmp_path: Path, basis_end_offset) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        for broker, values in ((one, (b"a", b"b")), (two, (b"a", b"b", b"lost"))):
            replica = broker.lead(state_of((broker.broker_id,)), min_in_sync_replicas=1)
            for value in values:
                await put(replica, b"key", value)
        extend_basis(replica.log, Basis(basis_end_offset, -1), syncs=True)
        state = state_of((1, 2), leader_epoch=2, in_sync_replicas=(1,))
        await put(one.lead(state, min_in_sync_replicas=1), b"key", b"c")
        log = two.follow(one, state).log
        await until(lambda: [value for _, _, value in read_keyed(log)] == [b"a", b"b", b"c"])
        assert set_aside(tmp_path / "broker-2") == [b"a", b"b", b"lost"][0 if basis_end_offset == 3 else 2 :]


@pytest.mark.ci
async def test_s3_s25_an_in_sync_replica_is_emptied_only_after_it_has_left_the_in_sync_replicas(tmp_path, monkeypatch):
    async with three_nodes(tmp_path, *CLEANS_SOON) as three:
        topic_id = await create(three.nodes[1], "t", replication_factor=3)
        await three.send(topic_id, b"first")
        node_id = next(one for one in three.nodes if one != three.state(topic_id).leader)
        replica, states = await three.replica(node_id, topic_id), []
        empty = type(replica.log).truncate_fully_and_start_at

        def note_and_empty(log, *arguments, **options):
            states.append(three.state(topic_id))
            return empty(log, *arguments, **options)

        monkeypatch.setattr(type(replica.log), "truncate_fully_and_start_at", note_and_empty)
        with pytest.raises(RefusedError, match="copied from its leader again"):
            replica.copy_again()
        await until(lambda: states)
        assert node_id not in (*states[0].in_sync_replicas, *states[0].eligible_leader_replicas)
        await three.send(topic_id, b"second")
        assert await records_of_all(three, topic_id) == [[(0, None, b"first"), (1, None, b"second")]] * 3
        assert set_aside(three.cluster.directories[node_id] / "data") == [b"first"]
