"""Whole nodes that all lose their power or their disks at once: who leads afterwards, and what is said (S29, S30)."""

import copy
import errno
from random import Random

import pytest

from broker.replication.replica import ACKS_LEADER
from metadata.requests import ElectLeadersRequest
from tests.logstore.harness.owner import batch
from tests.simulation.harness.campaign import checked
from tests.simulation.harness.faults.outages import (
    fail_all_disks,
    fail_power_and_damage,
    has_no_complete_replica,
    uses_redo_logs,
)
from tests.simulation.harness.kinds import OUTAGES, SOLE_REPLICAS
from tests.simulation.harness.one_partition import Partition, scenario
from tests.simulation.harness.series import few, many
from wire.record_batch import stamp

WRITTEN = 33


async def damage_first(partition: Partition) -> None:
    """Fail the power of all nodes, so that the first replica loses the last acknowledged record."""
    cluster = partition.cluster
    await cluster.until(lambda: uses_redo_logs(cluster), "redo logs", 5)
    await partition.write(3)
    fail_power_and_damage(cluster, partition.first, Random(1))


def notices(partition: Partition) -> str:
    return " ".join(partition.cluster.processes[partition.first].node.health().notices)


def allow_losses(partition: Partition) -> None:
    partition.cluster.watch.check = lambda *_, **__: None
    partition.cluster.watch.of(partition.key).committed.clear()


@pytest.mark.ci
@scenario
async def test_the_best_running_log_leads_although_its_node_was_the_first_to_return(partition):
    await damage_first(partition)
    cluster = partition.cluster
    cluster.machines[partition.first].sync_s = (0.3, 0.3)
    for node_id in (partition.second, partition.first):
        cluster.start(node_id)
    await cluster.until(lambda: partition.state.leader == -1, "no leader", 5)
    await partition.led_by(partition.second, 5)
    assert partition.replica(partition.second).log.log_end_offset == WRITTEN
    cluster.heal()
    await cluster.until(cluster.is_settled, "all in sync", 10)
    assert notices(partition) == ""
    assert not any(one.crash for one in cluster.watch.image.brokers.values())


@pytest.mark.ci
@scenario
async def test_records_that_a_doubtful_leader_lacks_are_reported_if_it_was_elected_alone(partition):
    cluster = partition.cluster
    cluster.kill(partition.third)
    await cluster.until(lambda: len(partition.state.in_sync_replicas) == 2, "two in sync", 5)
    await damage_first(partition)
    allow_losses(partition)
    cluster.start(partition.first)
    await cluster.run_for(0.5)
    cluster.kill(partition.first)  # its redo log is empty now, and it has not registered
    for node_id in (partition.first, partition.third):
        cluster.start(node_id)
    await cluster.until(lambda: partition.state.leader == -1, "no leader", 5)
    await partition.led_by(partition.first, 5)
    assert notices(partition) == ""
    assert cluster.topic.loss_epochs_of(0)
    cluster.start(partition.second)
    await cluster.until(lambda: f"node {partition.second} has set aside 1 record" in notices(partition), "a notice", 5)


async def lose_all_disks(partition: Partition) -> int:
    """Let all disks fail, kill all nodes, and return the node that had the last complete replica."""
    cluster = partition.cluster
    fail_all_disks(cluster)
    await cluster.until(lambda: has_no_complete_replica(cluster), "all replicas offline", 5)
    await cluster.run_for(0.2)
    last = cluster.topic.offline_end(0).broker_id
    assert f"on a disk of node {last} that has failed" in partition.reasons(last)
    for node_id in cluster.node_ids:
        cluster.kill(node_id)
    return last


@scenario
async def test_the_last_replica_leads_again_after_an_error_of_all_disks(partition):
    last = await lose_all_disks(partition)
    partition.cluster.heal()
    await partition.led_by(last, 5)
    assert (partition.replica(last).log.log_end_offset, partition.cluster.watch.image.losses) == (30, ())


@pytest.mark.ci
@scenario
async def test_a_snapshot_with_a_current_proof_and_valid_crcs_does_not_lead(partition):
    cluster = partition.cluster
    snapshots = {node_id: copy.deepcopy(machine.disk.root) for node_id, machine in cluster.machines.items()}
    await partition.write(3)
    last = await lose_all_disks(partition)
    allow_losses(partition)
    cluster.machines[last].disk.root = snapshots[last]
    cluster.heal()
    await cluster.run_for(4)
    assert (partition.state.leader, partition.replica(last).log.log_end_offset) == (-1, 30)
    cluster.ask(last, ElectLeadersRequest(election="UNCLEAN", leader=None))
    await cluster.until(lambda: cluster.topic.offline_end(0) is None, "another leader ends the wait", 5)


async def fail_other_disks(partition: Partition, last: int) -> None:
    cluster = partition.cluster
    for node_id in sorted({*partition.state.replicas} - {last}):
        directory = cluster.processes[node_id].node._directories._opened[0]
        cluster.act_as(node_id, lambda directory=directory: directory._disk.fail(OSError(errno.EIO, "failed")))
    await cluster.until(lambda: partition.state.in_sync_replicas == (last,), "one in sync", 5)


@pytest.mark.ci
@scenario
async def test_a_copy_from_before_the_last_start_does_not_lead_although_it_reaches_the_synced_end(partition):
    cluster, last = partition.cluster, partition.second
    backup, epoch = copy.deepcopy(cluster.machines[last].disk.root), cluster.watch.image.brokers[last].epoch
    cluster.kill(last)
    cluster.start(last)
    await cluster.until(lambda: cluster.watch.image.brokers[last].epoch > epoch, "registered again", 5)
    await cluster.run_for(0.5)
    await cluster.until(cluster.is_fully_replicated, "in sync again", 5)
    await fail_other_disks(partition, last)
    assert await lose_all_disks(partition) == last
    allow_losses(partition)
    cluster.machines[last].disk.root = backup
    cluster.heal()
    await cluster.run_for(4)
    assert (partition.state.leader, partition.replica(last).log.log_end_offset) == (-1, 30)
    cluster.ask(last, ElectLeadersRequest(election="UNCLEAN", leader=None))


async def fail_a_read(partition: Partition, *, is_damaged: bool) -> None:
    """Let a read of the last complete replica fail with EIO. With `is_damaged`, its log is known to be damaged too."""
    cluster, last = partition.cluster, partition.first
    await fail_other_disks(partition, last)
    log = partition.replica(last).log
    cluster.watch.unreadable.add(last)
    cluster.machines[last].disk.fail("pread", errno.EIO, path=".log")
    if is_damaged:
        cluster.act_as(last, lambda: log.mark_damaged(5))
    cluster.act_as(last, log.forget_reads)
    cluster.act_as(last, lambda: log.read(0, max_bytes=1_000, upper_offset=30))
    await cluster.until(lambda: partition.state.leader == -1, "no leader", 5)


@pytest.mark.ci
@scenario
async def test_the_last_replica_leads_again_after_a_failed_read_and_a_restart(partition):
    cluster, last = partition.cluster, partition.first
    await fail_a_read(partition, is_damaged=False)
    await cluster.run_for(2)
    assert partition.state.leader == -1
    assert "so that replica refuses writes: repair the disk, then restart the node" in partition.reasons(last)
    for node_id in cluster.node_ids:
        cluster.kill(node_id)
    cluster.heal()
    await partition.led_by(last, 5)
    assert (partition.replica(last).log.log_end_offset, cluster.watch.image.losses) == (30, ())


@pytest.mark.ci
@scenario
async def test_a_failed_read_does_not_make_a_damaged_replica_count_as_complete(partition):
    cluster = partition.cluster
    await fail_a_read(partition, is_damaged=True)
    allow_losses(partition)
    for node_id in cluster.node_ids:
        cluster.kill(node_id)
    cluster.heal()
    await cluster.run_for(4)
    assert (partition.state.leader, cluster.topic.offline_end(0)) == (-1, None)
    cluster.ask(partition.first, ElectLeadersRequest(election="UNCLEAN", leader=None))


@pytest.mark.ci
@scenario
async def test_a_hole_that_the_page_cache_hides_beyond_the_synced_end_is_truncated(partition):
    cluster, last = partition.cluster, partition.first
    await fail_other_disks(partition, last)
    log, disk = partition.replica(last).log, cluster.machines[last].disk
    disk.fail("pwrite", errno.EIO, path="redo-log")
    disk.fail("fdatasync", errno.EIO, path=".log")
    file, synced_bytes = disk.file(log.segments.active.file.path), log.size_bytes
    await partition.write(2, acks=ACKS_LEADER)
    assert await lose_all_disks(partition) == last
    file.sync()
    file.durable[synced_bytes : synced_bytes + 40] = bytes(40)
    cluster.heal()
    await partition.led_by(last, 5)
    assert (partition.replica(last).log.log_end_offset, partition.replica(last).log.damaged_from) == (30, None)


@pytest.mark.ci
@scenario
async def test_a_replica_with_a_hole_is_copied_again_and_costs_no_log_loss_if_it_has_other_replicas(partition):
    cluster, victim = partition.cluster, partition.first
    disk, path = cluster.machines[victim].disk, partition.replica(victim).log.segments.active.file.path
    disk.file(path).sync()
    for node_id in cluster.node_ids:
        cluster.fail_power(node_id)
    stamp(overtaking := batch([b"0"]), 0, base_offset=40, leader_epoch=partition.state.leader_epoch)
    disk.file(path).live += bytes(1024) + overtaking
    disk.file(path).sync()
    cluster.watch.of(partition.key).torn.add(victim)
    cluster.heal()
    await cluster.until(cluster.is_settled, "all in sync", 20)
    assert cluster.processes[victim].node._directories.torn_logs() == {partition.key: 30}
    assert (partition.replica(victim).log.log_end_offset, cluster.topic.loss_epochs_of(0)) == (30, ())
    assert not [path for path in disk.paths() if "set-aside" in path]


@pytest.mark.parametrize("seed", [*few(range(2), ci=1), *many(range(2, 30))])
def test_no_record_is_lost_when_all_nodes_fail_at_once(seed):
    checked(seed, OUTAGES)


@pytest.mark.parametrize("seed", [*few(range(3), ci=3), *many(range(3, 60))])
def test_a_sole_replica_accepts_writes_after_any_power_failure(seed):
    checked(seed, SOLE_REPLICAS)
