"""Replicas of a tiered partition: a new one copies only the local tail, and the store wins against an older log."""

import shutil

import pytest

from api.http.settings import HttpSettings
from broker.replication.replica import ACKS_ALL
from metadata.requests import ElectLeadersRequest, PartitionReassignment, ReassignPartitionsRequest
from tests.broker.nodes import LONG_TIMEOUTS, set_aside, three_nodes
from tests.broker.remote.sites import TIERED, TieredSite, tiered_site
from tests.broker.truncated_replicas import elect_the_first
from tests.cli.backups.sites import records
from tests.clusters import create
from tests.waiting import until
from wire.record_batch import build_batch


@pytest.mark.ci
async def test_s13_a_new_replica_copies_the_local_tail_and_knows_the_producers_before_it(tmp_path, folder):
    async with tiered_site(tmp_path / "site", folder, 3, LONG_TIMEOUTS) as site:
        topic = await site.create(**TIERED)
        other = site.cluster.leader(topic).node.broker_id % 3 + 1
        retried = build_batch(records(b"once"), producer_id=5, producer_epoch=0, base_sequence=0)
        await site.replica().append(bytearray(retried), acks=ACKS_ALL, timeout_ms=60_000)
        await site.fill(30)
        await site.free()
        await site.configure(local_retention_bytes="-2")
        await site.write(records(b"tail"))
        before = await site.read()
        move = PartitionReassignment(name="t", partition=0, replicas=(other,))
        await site.node.admin(ReassignPartitionsRequest(assignments=(move,)), timeout_s=30)
        await until(
            lambda: all(node.image.topic("t").partitions[0].replicas == (other,) for node in site.cluster.running_nodes)
        )
        log = site.replica().log
        assert (log.log_start_offset, log.log_end_offset) == (31, 32)
        again = await site.replica().append(bytearray(retried), acks=ACKS_ALL, timeout_ms=60_000)
        assert (again.is_duplicate, again.base_offset) == (True, 0)
        assert await site.read() == before


async def test_r2_a_leader_whose_log_ends_below_the_store_sets_it_aside(site):
    data = site.cluster.directories[1] / "data"
    await site.create()
    await site.fill(5)
    await site.cluster.members[1].stop()
    shutil.copytree(data, data.with_name("backup"))
    await site.start_again()
    await site.fill(5)
    await site.checkpoint()
    before = await site.read()
    await site.cluster.members[1].stop()
    shutil.rmtree(data)
    data.with_name("backup").rename(data)
    started = await site.cluster.start_node(1)
    await until(lambda: started.is_ready)
    await site.node.admin(ElectLeadersRequest(election="UNCLEAN"), timeout_s=30)
    assert await site.read() == before
    assert len(list(data.glob("set-aside/*/t-0*/*.log"))) == 1
    await site.write(records(b"next"))
    await site.checkpoint()
    assert site.uploaded().end_offset == 11


@pytest.mark.long
@pytest.mark.parametrize("new_count", [pytest.param(2, marks=pytest.mark.ci), 3, 5])
async def test_s21_records_that_a_log_loss_gave_up_are_set_aside_although_their_offsets_are_uploaded(
    tmp_path, folder, new_count
):
    """The new leader has freed its disk up to an offset below, at or beyond the end of the returning log."""
    settings = (f"remote.storage.url={folder}", "auto.leader.rebalance.enable=false")
    (tmp_path / "site").mkdir()
    async with three_nodes(tmp_path / "site", *settings, http=HttpSettings()) as three, three.cluster.client:
        topic_id = await create(three.nodes[1], "t", replication_factor=3)
        await three.send(topic_id, b"first")
        # A leader frees its disk only if every replica has seen the store, also one that is down by then (R1).
        await until(lambda: len(three.nodes[1].image.remote.brokers_with_same_store) == 3)
        await three.stop(1)
        for _ in range(3):
            await three.send(topic_id, b"lost")
        await until(lambda: three.nodes[2].replica(topic_id, 0).log.high_watermark == 4)
        await elect_the_first(three, topic_id)
        site = TieredSite(three.cluster)
        await site.configure(**TIERED)
        await site.fill(new_count)
        await site.free()
        await three.start(2)
        await three.all_in_sync(topic_id)
        data = three.cluster.directories[2] / "data"
        assert sorted(set_aside(data)) == [b"first", b"lost", b"lost", b"lost"]

        await site.configure(local_retention_bytes="-2")
        await site.fill(1)
        await three.stop(2)
        await site.configure(**TIERED)
        await site.fill(2)
        await site.free()
        await three.start(2)
        await three.all_in_sync(topic_id)
        assert len(set_aside(data)) == 4, "a log that has only fallen behind is not set aside"


@pytest.mark.ci
async def test_r1_no_disk_is_freed_while_a_replicas_broker_has_another_folder(tmp_path, folder):
    async with tiered_site(tmp_path / "site", folder, 3, LONG_TIMEOUTS) as site:
        other = site.node.quorum.leader_id % 3 + 1
        await site.cluster.members[other].stop()
        (tmp_path / "own").mkdir()
        started = await site.cluster.start_node(other, f"remote.storage.url={tmp_path / 'own'}")
        await until(lambda: started.is_ready and site.node.quorum.leader_id is not None)
        await site.create(partitions=3, replicas=3, **TIERED)
        for partition in range(3):
            await site.fill(40, partition=partition)
        await until(lambda: any(site.uploaded(partition=partition).has_records for partition in range(3)))
        await until(lambda: "is empty, although the cluster has stored records" in site.reasons())
        written = await site.checkpoint()
        assert len(written["stale_partitions"]) == 1
        assert {one.log.log_start_offset for node in site.cluster.running_nodes for one in node.replicas()} == {0}
