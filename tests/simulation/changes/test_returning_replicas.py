"""A replica that returns, or that has copied a partition, changes nothing for clients when it is elected (S36)."""

from contextlib import nullcontext
from unittest.mock import patch

import pytest

from broker.replication.leader import PartitionLeader
from metadata.requests import ElectLeadersRequest, PartitionName
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.damage.orders import VALUES, Orders, scenario
from tests.simulation.harness.clients.clients import Client
from wire.messages import ApiKey
from wire.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)

ELECTION = ElectLeadersRequest(election="DESIGNATED", partitions=(PartitionName(name="orders", partition=0),), leader=3)


async def trim_without_node_3(orders: Orders, *, changes_leader: bool) -> None:
    """Node 3 returns, can't store the new start for a while, and is elected as soon as it is in sync."""
    cluster = orders.cluster
    cluster.kill(3)
    await orders.until(lambda: 3 not in orders.state.in_sync_replicas, "node 3 out of sync")
    await orders.run("topic trim orders -p 0 -o 20")
    if changes_leader:
        await orders.run("partition transfer-leader orders-0 --to 2 --keep")
    with patch("broker.replication.fetcher.LeaderFetcher._adopt_starts"):
        cluster.start(3)
        await orders.until(cluster.is_ready, "all nodes ready")
        await cluster.run_for(3.0)
        cluster.ask(1, ELECTION)
        await cluster.run_for(1.0)
        assert await orders.read() == VALUES[20:]
    await orders.write("later")
    await orders.until(lambda: 3 in orders.state.in_sync_replicas, "node 3 in sync")
    await orders.run("partition transfer-leader orders-0 --to 3 --keep")
    assert await orders.read() == [*VALUES[20:], "later"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("changes_leader", [False, True])
@pytest.mark.parametrize("has_guard", [True, False], ids=["guarded", "the checker finds it without the guard"])
def test_s36_a_replica_that_has_missed_a_trim_is_in_sync_only_with_the_new_start(changes_leader, has_guard):
    is_welcome = PartitionLeader._is_welcome

    def welcomes_any_start(leader, follower):
        leader._required_start_offset = 0
        return is_welcome(leader, follower)

    with (
        patch.object(PartitionLeader, "_is_welcome", is_welcome if has_guard else welcomes_any_start),
        nullcontext() if has_guard else pytest.raises(ViolationError, match="S36"),
    ):
        scenario()(lambda orders: trim_without_node_3(orders, changes_leader=changes_leader))()


@pytest.mark.ci
@scenario(options="-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.01")
async def test_a_compacted_partition_that_has_moved_reports_no_truncation(orders):
    """A consumer has read the first 30 offsets, which the next epoch replaces and compaction removes."""
    consumers_epoch = orders.state.leader_epoch
    await orders.run("partition move orders:0 -r 1 --to 2")
    await orders.write(*VALUES, *(f"filler-{number}" for number in range(30)))
    await orders.until(lambda: orders.replica(2).log.compaction.clean_end_offset >= 60, "the first records removed")
    await orders.run("partition move orders:0 -r 1 --to 3")
    assert orders.replica(3).end_offset_for_epoch(consumers_epoch).end_offset < 30, "the stored epochs stay"

    client = Client(orders.cluster, 0)
    asked = OffsetForLeaderTopic("orders", [OffsetForLeaderPartition(0, -1, consumers_epoch)])
    asking = client.ask(3, ApiKey.OFFSET_FOR_LEADER_EPOCH, 4, OffsetForLeaderEpochRequest(-1, [asked]))
    (end,) = (await client.run(asking, "consumer")).topics[0].partitions
    assert (end.error_code, end.end_offset) == (0, 30)
