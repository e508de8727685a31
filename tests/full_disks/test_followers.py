"""A full follower copies a compacted log again, but only if that is safe and helps (L12, S21)."""

import asyncio
import contextlib
import re

import pytest
from structlog.testing import capture_logs

from broker.repair import full_followers
from broker.replication.short_disks import ShortDisks
from logstore.last_space import Rank
from tests.api.http.harness.queues import run_command
from tests.full_disks.harness.small_disks import MIB, small_disks
from tests.logstore.harness.cleaning_harness import as_map, read_keyed
from tests.metadata.harness.world import World
from tests.schedules.sites import HOUR_S
from tests.waiting import until

KEYS = [b"%d" % number for number in range(12)]
VALUE = bytes(500_000)
SMALL_ID = 3


@contextlib.asynccontextmanager
async def full_follower(tmp_path, monkeypatch, replicas_count=3, reserved_mib=19):
    """Yield a cluster with a follower that has stored only a part of 6 MB of live keys, and that follower's id."""
    monkeypatch.setattr("broker.disks.log_cleaning.CLOSING_PAUSE_MS", 100)
    async with small_disks(tmp_path, monkeypatch, [200] * 3, [f"log.dir.reserved.bytes={reserved_mib * MIB}"]) as disks:
        await disks.create("t", 1, replicas_count, cleanup_policy="compact", min_insync_replicas="1")
        small_id = disks.replica().follower_states()[0].broker_id
        disks.resize(small_id, (reserved_mib + 3) * MIB - disks.free_bytes(small_id))
        for key in KEYS:
            await disks.write([(key, VALUE, (), 0)])
        await until(lambda: not disks.is_in_sync("t", small_id))
        yield disks, small_id


async def delete(disks, keys):
    await disks.write([(key, None, (), 0) for key in keys])
    await until(lambda: disks.replica().log.size_bytes < (len(KEYS) - len(keys) + 0.5) * len(VALUE))


async def pass_rounds(disks, node_id):
    """Return when the node has begun and ended a search for logs to copy."""
    followers = disks.nodes[node_id].repairs.full_followers
    for _ in range(3):
        former = followers._stuck
        await until(lambda former=former: followers._stuck is not former)


@pytest.mark.long
@pytest.mark.parametrize("reserved_mib", [pytest.param(19, marks=pytest.mark.ci), 16])
async def test_l12_a_full_follower_copies_the_log_again_after_its_keys_were_deleted(
    tmp_path, monkeypatch, reserved_mib
):
    async with full_follower(tmp_path, monkeypatch, reserved_mib=reserved_mib) as (disks, small_id):
        log = disks.log("t", small_id)
        await until(lambda: "a new copy would not free enough space" in disks.health())
        assert log.generation == 0
        await delete(disks, KEYS[1:])
        await until(lambda: disks.is_in_sync("t", small_id))
        assert (as_map(read_keyed(log)), log.generation) == ({KEYS[0]: VALUE}, 1)
        await until(lambda: "disk_full" not in disks.health())


@pytest.mark.long
async def test_s21_a_full_follower_keeps_the_second_copy_and_health_names_a_step_that_works(
    tmp_path, monkeypatch, capfd
):
    async with full_follower(tmp_path, monkeypatch, replicas_count=2) as (disks, small_id):
        await delete(disks, KEYS)
        await pass_rounds(disks, small_id)
        assert disks.log("t", small_id).generation == 0
        await until(lambda: "too few other replicas are in sync" in disks.health())
        advice = re.search("`kraft (partition move .*)`", disks.health())
        assert (await run_command(disks, capfd, *advice[1].split()))[0] == 0
        await until(lambda: "disk_full" not in disks.health())
        assert len(disks.node.image.partition(*disks.replica().key).in_sync_replicas) == 2


@pytest.mark.long
@pytest.mark.parametrize("obstacle", ["controller", "leader's damage", "another history"])
async def test_s21_a_full_follower_keeps_its_log_without_all_evidence(tmp_path, monkeypatch, obstacle):
    async with full_follower(tmp_path, monkeypatch) as (disks, small_id):
        leader = disks.cluster.leader(disks.node.image.topic("t"), 0).node
        with monkeypatch.context() as patch:
            if obstacle == "controller":  # as if the follower's image were out of date
                patch.setattr("metadata.deciding.lost_replicas.can_drop_copy", lambda *_: False)
            elif obstacle == "leader's damage":
                patch.setattr(leader.repairs.scrubber, "is_intact", lambda _: asyncio.sleep(0, result=False))
            elif obstacle == "another history":
                patch.setattr(disks.nodes[small_id]._reconciler, "is_doubted", lambda _: True)
            await delete(disks, KEYS)
            await pass_rounds(disks, small_id)
            assert disks.log("t", small_id).generation == 0
        await until(lambda: disks.is_in_sync("t", small_id))


@pytest.mark.long
async def test_l12_a_copy_that_has_not_helped_is_repeated_only_for_a_much_smaller_log(tmp_path, monkeypatch):
    monkeypatch.setattr(full_followers, "SMALL_COPY_BYTES", 0)
    async with full_follower(tmp_path, monkeypatch) as (disks, small_id):
        monkeypatch.setattr("broker.replication.leader.PartitionLeader._is_welcome", lambda *_: False)
        log = disks.log("t", small_id)
        with capture_logs() as events:
            await delete(disks, KEYS[3:])
            await until(lambda: log.generation == 1)
            for key in KEYS[3:]:  # they fill its disk again
                await disks.write([(key, VALUE, (), 0)])
            await until(lambda: small_id in disks.node.short_disks.full_ids and log.size_bytes > 3 * MIB)
            await delete(disks, KEYS[3:])
            await pass_rounds(disks, small_id)
            assert log.generation == 1
            await delete(disks, KEYS[1:])
            await until(lambda: log.generation == 2)
        assert sum("starts empty" in event["event"] for event in events) == 2


@pytest.mark.parametrize(
    ("in_sync", "full_ids", "rank"),
    [
        ((1, 2, 3), {3}, Rank.DRAINING),
        ((1, 2), {1, 3}, Rank.DRAINING),
        ((1, 2, 3), {2, 3}, Rank.COORDINATION),
        ((1, 2, 3), {1, 3}, Rank.COORDINATION),
        ((1, 3), {3}, Rank.COORDINATION),
        ((1,), {3}, Rank.COORDINATION),
    ],
)
def test_l12_a_follower_of_schedules_takes_the_coordinators_space_only_to_let_them_drain(in_sync, full_ids, rank):
    world = World(brokers=3)
    world.create("t", (1, 2, 3))
    world.in_sync("t", *in_sync)
    disks = ShortDisks()
    disks.full_ids = full_ids
    assert disks.schedules_rank(3, world.partition("t"), 2) == rank


@pytest.mark.long
async def test_l12_schedules_leave_a_small_follower_the_space_of_groups_and_can_be_cancelled_on_full_disks(
    tmp_path, monkeypatch
):
    settings = ["default.replication.factor=3", "offsets.topic.replication.factor=3", "min.insync.replicas=2"]
    async with small_disks(tmp_path, monkeypatch, [200] * 3, settings) as disks:
        await disks.create("t", 1, 3)
        await disks.schedule(id="first", delay_s=HOUR_S)
        await disks.commit("group", 0)
        await disks.leave_free(49, SMALL_ID)
        await until(lambda: not any(replica.is_leader for replica in disks.nodes[SMALL_ID].replicas()))
        for _ in range(6):
            await disks.schedule("x" * 500_000, delay_s=HOUR_S)
        assert disks.free_mib(SMALL_ID) > 47.9
        await disks.commit("group", 0)
        assert disks.is_in_sync("__consumer_offsets", SMALL_ID)
        await disks.leave_free(40, 1, 2)
        assert await disks.cancel("first")
