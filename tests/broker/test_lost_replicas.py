"""Damaged or deleted replicas and failed disks lose no acknowledged record, and replicas recover from their leader."""

import asyncio
import errno
import shutil
import threading
import time
from pathlib import Path

import pytest

from broker.repair.loss_calls import AcceptedLoss, RepairPartition, ask_until_done
from broker.replication.replica import ACKS_ALL, ACKS_LEADER, Replica
from logstore.files.disk import storage_refusal
from logstore.log.damage import mark_damaged
from logstore.log_directory import LogDirectory
from logstore.partition_log import PartitionLog
from tests.broker.nodes import FOLLOWS_FOR_LONG, LONG_TIMEOUTS, one, three_nodes, values
from tests.broker.replication.brokers import flip_a_bit, values_of
from tests.clusters import create
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch


def read_to_the_end(replica: Replica) -> None:
    offset = replica.earliest_offset
    while offset < replica.high_watermark:
        offset = replica.fetch_now(offset, max_bytes=1 << 20).slice.next_offset


@pytest.mark.ci
async def test_s18_a_damaged_leader_repairs_its_file_and_keeps_leading(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        for n in range(10):
            await three.send(topic_id, b"%d" % n * 100)
        state = three.state(topic_id)
        replica = await three.replica(state.leader, topic_id)
        flip_a_bit(replica, at=500)
        with pytest.raises(RefusedError) as refused:
            read_to_the_end(replica)
        assert ErrorCode.REPLICA_NOT_AVAILABLE is refused.value.code
        assert await three.send(topic_id, b"x") == 10
        await until(lambda: replica.log.damaged_from is None)
        assert (values_of(replica), three.state(topic_id)) == ([b"%d" % n * 100 for n in range(10)] + [b"x"], state)


@pytest.mark.ci
async def test_s11_s18_a_damaged_follower_ignores_the_answer_to_an_earlier_fetch(tmp_path: Path) -> None:
    """The answer continues the old log; appended to the truncated one it would stop the node."""
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        for n in range(10):
            await three.send(topic_id, b"%d" % n)
        damaged = next(broker_id for broker_id in three.nodes if broker_id != three.state(topic_id).leader)
        replica = await three.replica(damaged, topic_id)
        await until(lambda: replica.log.log_end_offset == 10)
        mark_damaged(replica.log, 3)
        await until(lambda: replica.log.damaged_from is None)
        await three.send(topic_id, b"x")
        await three.all_in_sync(topic_id)
        assert three.nodes[damaged].failure is None
        assert values_of(replica) == [*(b"%d" % n for n in range(10)), b"x"]


@pytest.mark.ci
@pytest.mark.parametrize("is_asked_for", [False, True])
async def test_l1_a_replica_that_a_full_disk_refused_is_created_once_there_is_space(
    tmp_path: Path, monkeypatch, *, is_asked_for: bool
) -> None:
    """No metadata change triggers the retry, whether or not a client asks for the replica before."""
    monkeypatch.setattr("broker.reconciler.RETRY_S", 0.1)
    create_log, full = LogDirectory.create_log, True

    def create_log_or_refuse(directory, *arguments):
        if full and "node-3" in directory.path:
            raise storage_refusal("no space for the folder")
        return create_log(directory, *arguments)

    monkeypatch.setattr(LogDirectory, "create_log", create_log_or_refuse)
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await until(lambda: 3 not in three.state(topic_id).in_sync_replicas)
        if is_asked_for:
            three.nodes[3]._reconciler._retry_refused()
            with pytest.raises(RefusedError, match="no space"):
                three.nodes[3].replica(topic_id, 0)
        full = False
        await three.all_in_sync(topic_id)


async def test_l1_a_damaged_replica_is_truncated_once_there_is_space(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("broker.reconciler.RETRY_S", 0.1)
    truncate, refusals = PartitionLog.truncate_fully_and_start_at, 3

    def truncate_or_refuse(log, offset, **how):
        nonlocal refusals
        if refusals:
            refusals -= 1
            raise storage_refusal("no space to write the checkpoints")
        return truncate(log, offset, **how)

    monkeypatch.setattr(PartitionLog, "truncate_fully_and_start_at", truncate_or_refuse)
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        damaged = next(broker_id for broker_id in three.nodes if broker_id != three.state(topic_id).leader)
        replica = await three.replica(damaged, topic_id)
        await until(lambda: replica.log.log_end_offset == 1)
        mark_damaged(replica.log, 0)
        await until(lambda: replica.log.damaged_from is None)
        assert refusals == 0
        await three.all_in_sync(topic_id)
        assert values_of(replica) == [b"a"]


@pytest.mark.ci
async def test_s1_s18_a_leader_whose_folder_was_deleted_is_not_elected_with_an_empty_log(tmp_path: Path) -> None:
    """It returns before the other in-sync replica, and knows from its checkpoint that it had synced records."""
    async with three_nodes(tmp_path) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        leader = three.state(topic_id).leader
        behind, heir = (n for n in (1, 2, 3) if n != leader)
        await three.stop(behind)
        await until(lambda: behind not in three.state(topic_id).in_sync_replicas)
        await three.send(topic_id, b"b")
        folder = (await three.replica(leader, topic_id)).log.folder
        await three.stop(heir)
        await three.stop(leader)
        shutil.rmtree(folder)
        await three.start(leader, behind)
        await until(lambda: leader not in three.state(topic_id).in_sync_replicas)
        assert three.state(topic_id).leader in (-1, heir), "the other in-sync replica is still down"
        await three.start(heir)
        await three.send(topic_id, b"c")
        assert await values(await three.leading(topic_id)) == [b"a", b"b", b"c"]
        await three.all_in_sync(topic_id)


@pytest.mark.ci
async def test_l1_an_only_replica_from_a_backup_takes_writes_after_the_step_that_health_names(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=1)
        await three.send(topic_id, b"a")
        leader = three.state(topic_id).leader
        folder = (await three.replica(leader, topic_id)).log.folder
        shutil.copytree(folder, tmp_path / "backup")
        await three.send(topic_id, b"b")
        await three.stop(leader)
        shutil.rmtree(folder)
        shutil.copytree(tmp_path / "backup", folder)
        await three.start(leader)
        node = three.nodes[leader]
        assert "kraft partition repair pay-0" in " ".join(node.health().reasons)
        await three.leading(topic_id)
        survey = await ask_until_done(node.calls, leader, RepairPartition(topic_id, 0))
        assert (survey.kind, survey.loss.offset) == ("end", 1)
        accepted = AcceptedLoss(survey.partition_epoch, survey.loss.offset, survey.loss.next_offset)
        await ask_until_done(node.calls, leader, RepairPartition(topic_id, 0, accepted, "end"))
        assert await three.send(topic_id, b"c") == 1
        assert await values(await three.leading(topic_id)) == [b"a", b"c"]


@pytest.mark.ci
async def test_s1_s3_a_damaged_follower_does_not_rejoin_by_fetches_from_before_the_damage(tmp_path: Path) -> None:
    """Until its broker learns that it left the in-sync replicas, it neither fetches nor truncates its log."""
    async with three_nodes(tmp_path, "replica.fetch.wait.max.ms=100", FOLLOWS_FOR_LONG) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        for n in range(10):
            await three.send(topic_id, b"%d" % n)
        state = three.state(topic_id)
        leader_id = state.leader
        damaged_id = next(broker_id for broker_id in state.replicas if broker_id != leader_id)
        damaged = await three.replica(damaged_id, topic_id)
        await until(lambda: damaged.high_watermark == 10)
        image = three.nodes[damaged_id]._cluster_image
        post, held = image._post, []
        image._post = held.append
        mark_damaged(damaged.log, 3)
        await until(lambda: damaged_id not in three.state(topic_id).in_sync_replicas)
        assert three.state(topic_id).leader_epoch == state.leader_epoch + 1
        for n in range(10, 20):
            await three.send(topic_id, b"%d" % n)
        assert damaged_id not in three.state(topic_id).in_sync_replicas
        assert (damaged.log.damaged_from, damaged.log.log_end_offset) == (3, 10)
        image._post = post
        for task in held:
            post(task)
        await three.all_in_sync(topic_id)
        await three.stop(leader_id)
        await three.send(topic_id, b"20")
        assert await values(await three.leading(topic_id)) == [b"%d" % n for n in range(21)]


def idempotent(sequence: int) -> bytearray:
    records = [(None, b"%d" % sequence, (), time.time_ns() // 1_000_000)]
    return build_batch(records, producer_id=7, producer_epoch=0, base_sequence=sequence)


@pytest.mark.ci
async def test_l1_s18_a_follower_that_finds_damage_while_it_catches_up_recovers(tmp_path: Path) -> None:
    """A damaged batch header, which it reads when the first idempotent batch makes it load the producer state."""
    async with three_nodes(tmp_path, "replica.fetch.max.bytes=1024", FOLLOWS_FOR_LONG) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        leader = await three.leading(topic_id)
        for n in range(10):
            await leader.append(idempotent(n), acks=ACKS_ALL, timeout_ms=20_000)
        state = three.state(topic_id)
        away = next(broker_id for broker_id in state.replicas if broker_id != state.leader)
        replica = await three.replica(away, topic_id)
        await three.stop(away)
        flip_a_bit(replica, at=3 * (replica.log.size_bytes // 10) + 16)
        await until(lambda: away not in three.state(topic_id).in_sync_replicas)
        leader = await three.leading(topic_id)
        for n in range(200):
            await leader.append(one(b"%1000d" % n), acks=ACKS_LEADER, timeout_ms=20_000)
            await asyncio.sleep(0)
        await leader.append(idempotent(10), acks=ACKS_ALL, timeout_ms=60_000)
        await three.start(away)
        await three.all_in_sync(topic_id)
        returned = await three.replica(away, topic_id)
        await until(lambda: returned.log.damaged_from is None)  # it may be in sync before the repair
        assert values_of(returned) == values_of(leader)


@pytest.mark.ci
async def test_l1_damage_found_while_a_sync_runs_does_not_stop_other_partitions(tmp_path: Path) -> None:
    """One fetcher copies all partitions of a leader."""
    async with three_nodes(tmp_path) as three:
        topic_id = await create(
            three.nodes[1], "pay", partitions_count=6, replication_factor=3, min_insync_replicas="2"
        )
        leader_id = three.state(topic_id, 0).leader
        sibling = next(p for p in range(1, 6) if three.state(topic_id, p).leader == leader_id)
        behind = next(b for b in three.state(topic_id, 0).replicas if b != leader_id)
        node = three.nodes[behind]
        replica = await three.replica(behind, topic_id)
        for partition in (0, sibling):
            await three.send(topic_id, b"a", partition)
        storage, may_sync = replica.log.disk.storage, threading.Event()
        sync = storage.fdatasync
        storage.fdatasync = lambda handle: (may_sync.wait(20), sync(handle))
        await three.send(topic_id, b"b")
        await until(lambda: behind not in node.image.partition(topic_id, 0).in_sync_replicas)
        await until(lambda: replica.log.log_end_offset == 2)
        assert replica.log.durable_end_offset == 1, "the sync still runs"
        mark_damaged(replica.log, 0)
        may_sync.set()
        storage.fdatasync = sync
        await three.send(topic_id, b"c", sibling)
        await until(lambda: node.replica(topic_id, sibling).log.log_end_offset == 2)
        await three.all_in_sync(topic_id)


@pytest.mark.ci
async def test_s19_l1_new_partitions_get_leaders_with_a_working_disk(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        before = await create(three.nodes[1], "before", replication_factor=3, min_insync_replicas="2")
        await three.send(before, b"a")
        (directory,) = three.nodes[3]._directories._directories
        directory._disk.fail(OSError(errno.EIO, "Input/output error"))
        await until(lambda: 3 not in three.state(before).in_sync_replicas)
        topic_id = await create(
            three.nodes[1], "pay", partitions_count=3, replication_factor=3, min_insync_replicas="2"
        )
        for partition in range(3):
            assert await three.send(topic_id, b"x", partition) == 0
            assert 3 not in three.state(topic_id, partition).in_sync_replicas


@pytest.mark.ci
async def test_s19_a_broker_without_a_working_log_directory_is_fenced_until_it_restarts_with_one(
    tmp_path: Path,
) -> None:
    """Kafka stops such a broker; here its process goes on, since it may vote in the quorum."""
    two_disks = f"log.dirs={tmp_path / 'disk-a'}-$,{tmp_path / 'disk-b'}-$"
    async with three_nodes(tmp_path, *LONG_TIMEOUTS, two_disks) as three:
        first, second = three.nodes[3]._directories._directories
        first._disk.fail(OSError(errno.EIO, "Input/output error"))
        await create(three.nodes[1], "before", partitions_count=3)
        assert not three.nodes[1].image.brokers[3].fenced, "the other directory works"
        second._disk.fail(OSError(errno.EIO, "Input/output error"))
        await until(lambda: three.nodes[1].image.brokers[3].fenced)
        for number in range(3):
            topic_id = await create(three.nodes[1], f"after-{number}", replication_factor=2)
            assert {*three.state(topic_id).replicas} == {1, 2}
        assert await three.send(topic_id, b"x") == 0
        assert three.nodes[3].can_answer_clients, "clients learn the other brokers from it"
        await three.stop(3)
        await three.start(3)
        await until(lambda: three.nodes[1].image.brokers[3].in_service)
