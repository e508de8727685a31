"""Whole nodes whose directories were put back from a backup delete no record (S21, S22)."""

import shutil
import struct
from pathlib import Path
from uuid import UUID

import pytest

from logstore.log.damage import mark_damaged
from metadata.requests import ElectLeadersRequest, PartitionName
from tests.broker.nodes import (
    FOLLOWS_FOR_LONG,
    LONG_TIMEOUTS,
    Three,
    leader_on,
    one,
    ready,
    send,
    set_aside,
    three_nodes,
    values,
)
from tests.broker.replication.brokers import values_of
from tests.clusters import RealCluster, create
from tests.waiting import until
from wire.errors import RefusedError
from wire.record_batch import iterate_batches


async def with_older(alone: RealCluster, folder: str):
    """A node that wrote to `pay` before and after a backup, and later to `late`; then `folder` is put back."""
    directory = alone.directories[1]
    async with alone.running() as node:
        topic_id = await create(await ready(node), "pay")
        await send(await leader_on(node, topic_id), b"monday")
    shutil.copytree(directory / folder, directory / "backup")
    async with alone.running() as node:
        await send(await leader_on(await ready(node), topic_id), b"tuesday")
        await send(await leader_on(node, await create(node, "late")), b"late")
    shutil.rmtree(directory / folder)
    (directory / "backup").rename(directory / folder)
    return topic_id


@pytest.mark.ci
async def test_s22_older_metadata_serves_nothing_until_it_is_recovered(tmp_path: Path) -> None:
    alone = RealCluster(tmp_path, 1)
    topic_id = await with_older(alone, "metadata")
    async with alone.running() as node:
        await until(lambda: "kraft quorum recover" in " ".join(node.readiness()))
        assert node.health().reasons == node.readiness()
        report = await node.recovery.recover(lost=None, dry_run=True, timeout_s=30)
        assert ([topic.topic_name for topic in report.unknown_topics], node.broker_epoch) == (["late"], None)
        await node.recovery.recover(lost=None, dry_run=False, timeout_s=30)
        replica = await leader_on(await ready(node), topic_id)
        await send(replica, b"wednesday")
        assert await values(replica) == [b"monday", b"tuesday", b"wednesday"]
        assert set_aside(alone.directories[1] / "data") == [b"late"]
        await until(lambda: "has set aside 1 record (" in " ".join(node.health().notices))
        assert node.health().healthy
        assert node.directory_states()[0].set_aside_bytes > 0
        with pytest.raises(RefusedError, match="nothing to recover"):
            await node.recovery.recover(lost=None, dry_run=False, timeout_s=30)
        shutil.rmtree(alone.directories[1] / "data" / "set-aside")
        await until(lambda: "has set aside" not in " ".join(node.health().notices))


async def test_s21_no_retention_applies_to_a_topic_that_the_metadata_does_not_have_yet(tmp_path: Path) -> None:
    async with RealCluster(tmp_path, 1).running() as node:
        config = (await ready(node))._reconciler.config_of(UUID(int=5), "later")
        assert (config.retention_ms, config.retention_bytes) == (-1, -1)


@pytest.mark.ci
async def test_s22_an_older_log_directory_leads_only_after_an_unclean_election(tmp_path: Path) -> None:
    alone = RealCluster(tmp_path, 1)
    topic_id = await with_older(alone, "data")
    async with alone.running() as node:
        await ready(node)
        assert node.health().leaderless == [("late", 0), ("pay", 0)]
        await node.admin(ElectLeadersRequest(election="UNCLEAN"), timeout_s=30)
        assert await values(await leader_on(node, topic_id)) == [b"monday"]
    async with alone.running() as node:
        assert await values(await leader_on(await ready(node), topic_id)) == [b"monday"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("has_space", "has_lost_redo_log"), [(True, False), (False, False), (False, True)])
async def test_s21_a_damaged_replica_keeps_its_records_until_it_has_copied_them(
    tmp_path: Path, monkeypatch, *, has_space: bool, has_lost_redo_log: bool
) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        written = [b"%d" % n * 1000 for n in range(10)]
        for value in written:
            await three.send(topic_id, value)
        damaged = three.state(topic_id).leader % 3 + 1
        replica, fetchers = await three.replica(damaged, topic_id), three.nodes[damaged]._fetchers
        await until(lambda: replica.log.log_end_offset == 10)
        disk = replica.log.disk
        with monkeypatch.context() as patch:
            patch.setattr(fetchers, "follow", lambda *_, **__: None)  # the leader does not answer
            if not has_space:
                patch.setattr(type(disk.storage), "free_bytes", lambda *_: disk.reserved_bytes + 5000)
            if has_lost_redo_log:
                replica.log.mark_end_missing()
            mark_damaged(replica.log, 10 if has_lost_redo_log else 3)
            await until(lambda: replica.log.damaged_from is None)
            assert set_aside(Path(disk.path)) == (written if has_space else [])
        three.nodes[damaged]._reconciler.reconcile_soon([replica.key])
        await three.all_in_sync(topic_id)
        await until(lambda: not list(Path(disk.path).glob("cut-tails/*/*")))
        assert values_of(replica) == written


@pytest.mark.ci
async def test_s21_a_damaged_replica_keeps_the_records_that_its_next_leader_lacks(tmp_path: Path, monkeypatch) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        leader = three.state(topic_id).leader
        damaged, lagging = (n for n in (1, 2, 3) if n != leader)
        await three.nodes[lagging].hand_over()
        await three.stop(lagging)
        await three.send(topic_id, b"b")
        replica = await three.replica(damaged, topic_id)
        with monkeypatch.context() as patch:
            patch.setattr(three.nodes[damaged]._fetchers, "follow", lambda *_, **__: None)
            mark_damaged(replica.log, 0)
            await until(lambda: replica.log.damaged_from is None)
            mark_damaged((await three.leading(topic_id)).log, 0)
            await until(lambda: three.state(topic_id).leader == -1)
        await three.start(lagging)
        await elect_uncleanly(three, lagging)
        await three.send(topic_id, b"c")
        await three.all_in_sync(topic_id)
        await until(lambda: damaged in three.nodes[damaged].image.partition(topic_id, 0).in_sync_replicas)
        await three.nodes[damaged]._reconciler.wait_until_idle()
        assert (values_of(replica), set_aside(Path(replica.log.disk.path))) == ([b"a", b"c"], [b"a", b"b"])


def forge_last_batch(segment: Path, value: bytes) -> None:
    """Replace it by one of the same size, offset and leader epoch."""
    content, forged = segment.read_bytes(), one(value)
    last = list(iterate_batches(content))[-1]
    struct.pack_into(">q", forged, 0, last.base_offset)
    struct.pack_into(">i", forged, 12, last.partition_leader_epoch)
    segment.write_bytes(content[: -len(forged)] + forged)


@pytest.mark.ci
async def test_s6_s22_followers_compare_by_content_with_an_uncleanly_elected_log_of_another_history(
    tmp_path: Path, monkeypatch
) -> None:
    """Both logs have the same leader epochs at the same offsets, so a fetch finds no divergence."""
    monkeypatch.setattr("metadata.applying.partition_entries.EPOCH_STEP", 0)  # as after a recovery
    async with three_nodes(tmp_path, FOLLOWS_FOR_LONG) as three:
        await until(lambda: three.nodes[1].image.timelines)
        topic_id = await create(three.nodes[1], "pay", replication_factor=2)
        await until(lambda: len(three.state(topic_id).in_sync_replicas) == 2)
        await three.send(topic_id, b"common")
        await three.send(topic_id, b"ours")
        state = three.state(topic_id)
        (other,) = {*state.replicas} - {state.leader}
        log = (await three.replica(other, topic_id)).log
        segment = Path(log.segments[0].file.path)
        await three.nodes[other].hand_over()
        await three.stop(other)
        forge_last_batch(segment, b"else")
        await three.stop(state.leader)
        await three.start(other)
        await until(lambda: three.state(topic_id).leader == -1)
        await elect_uncleanly(three, other)
        await three.start(state.leader)
        await until(lambda: len(three.state(topic_id).in_sync_replicas) == 2)
        follower = await three.replica(state.leader, topic_id)
        assert (values_of(follower), set_aside(Path(follower.log.disk.path))) == ([b"common", b"else"], [b"ours"])


async def elect_uncleanly(three: Three, leader: int) -> None:
    request = ElectLeadersRequest(
        election="UNCLEAN", partitions=(PartitionName(name="pay", partition=0),), leader=leader
    )
    assert (await three.nodes[leader].admin(request, timeout_s=30)).refusals == ()
