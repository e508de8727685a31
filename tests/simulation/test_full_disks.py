"""Whole nodes with full disks: who leads, which writes go on, what is freed, and what health says (S19)."""

import pytest

from broker.replication.replica import ACKS_LEADER
from tests.simulation.harness.one_partition import Partition, scenario
from wire.errors import RefusedError


@scenario
async def test_a_full_leader_hands_over_to_the_replica_with_space_and_leads_again_when_it_has_some(one: Partition):
    one.fill(one.second)
    await one.cluster.run_for(1)
    await one.write(acks=ACKS_LEADER)
    one.fill(one.first)
    await one.led_by(one.third)
    one.fill(one.second, free=None)
    await one.cluster.until(lambda: one.second in one.state.in_sync_replicas, "in sync", 5)
    await one.write()
    assert one.replica(one.third).high_watermark == 32
    epoch = one.state.leader_epoch
    await one.cluster.run_for(12)  # two rounds of the balance of leaders
    assert one.state.leader_epoch == epoch
    for node_id in one.cluster.node_ids:
        assert f"the disk of node {one.first} is full: log directory " in one.reasons(node_id)
        assert "catching up" not in one.reasons(node_id)
    one.fill(one.first, free=None)
    await one.led_by(one.first, 12)
    assert "disk" not in one.reasons(one.third)


@pytest.mark.ci
@scenario
async def test_the_leader_stays_if_all_disks_are_full_and_a_full_replica_succeeds_it(one: Partition):
    one.fill(*one.cluster.node_ids)
    await one.cluster.run_for(1)
    leader, epoch = one.state.leader, one.state.leader_epoch
    await one.cluster.run_for(7)
    assert (one.state.leader, one.state.leader_epoch) == (leader, epoch)
    with pytest.raises(RefusedError, match="reads still work"):
        await one.write()
    one.cluster.kill(leader)
    await one.cluster.until(lambda: one.state.leader not in (leader, -1), "another leader", 5)
    await one.led_by(one.state.leader)
    assert one.replica(one.state.leader).fetch_now(0, max_bytes=1 << 20).slice.next_offset == 30


@pytest.mark.ci
@scenario
async def test_a_full_node_that_restarts_and_has_refused_nothing_yet_gets_no_leadership(one: Partition):
    """Writes stop just above the reserve, and only a refused write shows that such a disk is full."""
    one.fill(one.first, one.second)
    one.fill(one.third, free=one.replica(one.third).log.disk.reserved_bytes + 100_000)
    one.cluster.kill(one.third)
    await one.cluster.run_for(1)
    one.cluster.start(one.third)
    await one.cluster.until(one.cluster.is_fully_replicated, "in sync", 10)
    await one.cluster.run_for(7)
    assert one.third not in {state.leader for state in one.cluster.states()}
    assert one.cluster.processes[one.first].node.reporter.full_broker_ids == {*one.cluster.node_ids}
    one.fill(one.third, free=None)
    await one.led_by(one.third)


@pytest.mark.ci
@scenario
async def test_full_replicas_free_what_was_trimmed_and_health_names_what_does_not_fit(one: Partition):
    size_bytes = one.replica(one.first).log.size_bytes
    one.trim(10)  # this uses up the daily erasure (E1), so only a full disk frees the next trim
    logs = [one.replica(node_id).log for node_id in one.state.replicas]
    await one.cluster.until(lambda: all(log.segments[0].base_offset == 10 for log in logs), "erased", 15)
    one.trim(20)
    await one.cluster.until(lambda: all(log.log_start_offset == 20 for log in logs), "trimmed", 15)
    one.fill(one.second)
    one.fill(one.third, free=1 << 20)
    await one.cluster.run_for(3)
    assert [one.replica(node_id).log.segments[0].base_offset for node_id in one.state.replicas] == [10, 20, 10]
    assert one.replica(one.second).log.size_bytes < size_bytes / 2
    assert f"node {one.third} can't free 0.0 MiB of " in one.reasons(one.first)
    assert f"node {one.second} can't free" not in one.reasons(one.first)
    one.fill(one.third)
    await one.cluster.until(lambda: "can't free" not in one.reasons(one.first), "freed", 3)
    assert one.replica(one.third).log.segments[0].base_offset == 20
    one.cluster.fail_power(one.third)


@pytest.mark.ci
@scenario
async def test_a_leader_without_inodes_hands_over_and_health_says_what_is_lacking(one: Partition):
    disk = one.cluster.machines[one.first].disk
    disk.lacks_inodes = lambda _: True
    await one.led_by(one.second, 8)
    await one.write()
    assert "free but no free inodes" in one.reasons(one.third)
    del disk.lacks_inodes
    await one.led_by(one.first, 12)
    assert "inodes" not in one.reasons(one.third)
