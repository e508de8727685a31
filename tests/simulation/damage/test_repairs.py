"""Whole nodes repair damaged batches from each other, and say what they wait for (S3, S18)."""

from unittest.mock import patch

import pytest

from broker.schedules.deliveries import Deliveries
from tests.simulation.damage.course import fast_scrub
from tests.simulation.damage.orders import VALUES, scenario, truncate
from tests.simulation.harness.campaign import checked
from tests.simulation.harness.kinds import DAMAGE, DIVERGED_DONOR
from tests.simulation.harness.series import few, many

COMPACTED = "-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.01"


@scenario()
async def test_s18_overlapping_gaps_in_all_replicas_are_repaired_without_an_election(orders):
    intact, state = orders.content(1), orders.state
    orders.damage(1, 3, 4, 5)
    orders.damage(2, 2, 3, 4)
    orders.damage(3, 5, 6)
    assert await orders.read() == VALUES
    await orders.run("log verify orders --replicas")
    assert [orders.content(one) for one in (1, 2, 3)] == [intact] * 3
    assert orders.state == state
    assert "check the disk of data" in await orders.shows("log_repaired", 3)
    await orders.is_healthy_soon()


@pytest.mark.ci
@scenario()
async def test_readers_wait_for_the_node_with_the_last_copy_while_writes_continue(orders):
    orders.cluster.kill(3)
    orders.damage(1, 7)
    orders.damage(2, 7)
    assert await orders.read(fails=True) == VALUES[:7]
    assert "waits for node 3" in await orders.shows("repair_waits", 2)
    assert "batch_lost" not in orders.findings(1)
    await orders.write("later")
    refused = await orders.run("partition repair orders-0 --accept-loss", fails=True)
    assert "If it is gone for good, add --lost 3" in refused.stderr
    await orders.checkpoint()
    await orders.restart(1, 2, 3)
    assert await orders.read() == [*VALUES, "later"]
    await orders.is_healthy_soon()


@pytest.mark.ci
@scenario(4)
async def test_a_move_keeps_a_running_replica_while_one_that_stays_has_a_gap(orders):
    for file in orders.files(3):
        file.unreadable_position = 0
    # Node 3 stays in sync, and its response is "unknown".
    with patch("logstore.log.log_reader.mark_damaged"), patch.object(orders.replica(3).log.disk, "on_unreadable"):
        orders.damage(1, 7)
        orders.damage(2, 7)
        await orders.read(fails=True)
        await orders.cluster.kraft("partition", "move", "orders:0", "-r", "2", "--to", "1,2", killed_after_s=3)
        assert orders.state.removing_replicas == (3,)
    for file in orders.files(3):
        file.unreadable_position = -1
    await orders.until(lambda: 3 not in orders.state.replicas, "the move ended")
    assert await orders.read() == VALUES


@pytest.mark.ci
@scenario()
async def test_a_disk_with_three_repairs_hands_its_leaderships_over_for_good(orders):
    orders.damage(1, 2, 12, 22)
    assert await orders.read() == VALUES
    assert "data on node 1 has needed 3" in await orders.shows("disk_failing", 2)
    await orders.until(lambda: orders.state.leader != 1, "another leader")
    state = orders.state
    await orders.cluster.run_for(6)  # longer than the interval of preferred elections
    assert (orders.state, len(state.in_sync_replicas)) == (state, 3)


@pytest.mark.ci
@scenario()
async def test_a_disk_that_does_not_keep_a_repair_stops_leading(orders):
    orders.damage(1, 2)
    with patch.object(orders.cluster.machines[1].disk, "read_uncached", lambda _, size, __: bytes(size)):
        assert await orders.read() == VALUES
    assert orders.state.leader != 1
    assert "has not kept a repair" in await orders.shows("disk_failing", 2)


@pytest.mark.ci
@scenario(options=COMPACTED)
async def test_a_leader_whose_batch_the_others_have_compacted_hands_over_and_is_copied(orders):
    orders.replica(1).log.compaction.stopped_by = "the test"
    await orders.write(*["new"] * 20, key=VALUES[3])
    await orders.until(lambda: all(orders.replica(one).log.basis.end_offset > 30 for one in (2, 3)), "compacted")
    orders.damage(1, 3)
    assert {*await orders.read()} == {*VALUES, "new"} - {VALUES[3]}
    await orders.shows("log_repaired")
    await orders.is_healthy_soon()
    await orders.run("log verify orders --replicas")


@pytest.mark.ci
@fast_scrub()
@scenario(options="-c min.insync.replicas=1")
async def test_s18_replicas_whose_segments_have_lost_different_parts_repair_each_other(orders):
    await orders.run("partition move orders:0 -r 2 --to 1,2")
    await orders.checkpoint()
    intact = orders.content(1)
    for node_id, index in ((1, 0), (2, 1)):
        orders.cluster.fail_power(node_id)
        truncate(orders.files(node_id)[index], 0)
    await orders.restart(1, 2)
    await orders.until(lambda: [intact] * 2 == [orders.content(one) for one in (1, 2)], "repaired")
    await orders.is_healthy_soon()
    assert not {"records_lost", "records_set_aside"} & orders.findings(1).keys()


@pytest.mark.ci
@scenario(options="-c min.insync.replicas=1")
async def test_a_stopped_replica_repairs_its_leader_before_it_is_emptied(orders):
    await orders.run("partition move orders:0 -r 2 --to 1,2")
    intact = orders.content(1)
    orders.damage(1, 20)
    orders.cluster.act_as(2, lambda: orders.replica(2).log.mark_damaged(0))
    await orders.until(lambda: orders.replica(2).log.generation, "emptied")
    await orders.is_healthy_soon()
    assert orders.content(1) == orders.content(2) == intact


@pytest.mark.ci
@fast_scrub(10**9)
@scenario(settings=("log.scrub.max.bytes.per.second=0",))
async def test_the_scrub_continues_after_restarts_and_repairs_what_nobody_reads(orders):
    await orders.write(*VALUES * 3)
    await orders.checkpoint()
    intact, disk = orders.content(3), orders.cluster.machines[3].disk
    orders.damage(3, 90)  # node 3 begins after 85 % of its bytes, so this batch comes last
    orders.cluster.settings += ("log.scrub.max.bytes.per.second=65536",)  # a segment a second, and there are ten
    await orders.restart(3)
    for _ in range(2):
        await orders.cluster.run_for(4)
        assert orders.content(3) != intact
        await orders.restart(3)
    await orders.until(lambda: intact == orders.content(3), "repaired", 8)
    await orders.cluster.run_for(3)
    with patch.object(disk, "read_uncached", side_effect=AssertionError("a second pass has begun")):
        await orders.restart(3)
        await orders.cluster.run_for(3)
    assert 3 < orders.cluster.nodes()[3].repairs.scrubber.age_s("data") < 10


@pytest.mark.ci
@fast_scrub()
@scenario(1)
async def test_a_single_node_repairs_its_disk_from_the_page_cache_and_only_reports_a_read_error(orders):
    await orders.checkpoint()
    orders.damage(1, 5, is_cached=True)
    await orders.shows("log_repaired")
    await orders.restart(1)
    assert await orders.read() == VALUES
    orders.files(1)[0].unreadable_position = 100
    assert "has failed a read of orders-0" in await orders.shows("disk_failing")
    await orders.write("later")


@pytest.mark.ci
@fast_scrub()
@scenario()
async def test_a_replica_that_the_scrub_cannot_read_is_copied(orders):
    await orders.checkpoint()
    orders.files(2)[0].unreadable_position = 100
    await orders.until(lambda: orders.replica(2).log.generation, "emptied")
    await orders.until(lambda: len(orders.state.in_sync_replicas) == 3, "in sync")
    assert orders.content(2) == orders.content(1)


@pytest.mark.ci
@fast_scrub(10**9)
@patch("broker.repair.scrubber.OVERDUE_S", 5)
@scenario(1)
async def test_health_names_a_scrub_that_is_overdue_unless_it_is_turned_off(orders):
    assert "has not finished a pass over data on node 1" in await orders.shows("scrub_overdue")
    orders.cluster.settings += ("log.scrub.max.bytes.per.second=0",)
    await orders.restart(1)
    assert "scrub_overdue" not in orders.findings(1)


@pytest.mark.ci
@fast_scrub()
@scenario(1)
async def test_the_scrub_pauses_while_the_disk_is_slow(orders):
    await orders.checkpoint()
    with patch.object(orders.cluster.nodes()[1]._directories, "is_slow", lambda _: True):
        await orders.cluster.run_for(0.5)
        orders.damage(1, 5)
        await orders.cluster.run_for(10)
        assert not orders.findings(1)
    await orders.shows("batch_lost")


@pytest.mark.ci
@scenario()
async def test_d2_a_schedule_that_is_damaged_during_its_delivery_is_written_once(orders):
    settle, batches_ms = Deliveries._settle, []

    async def damage_and_settle(deliveries, intent, some, written, batch_ms):
        log = deliveries._shard.replica.log
        if not batches_ms:
            offset = deliveries._core.entry(intent.topic_id, written[0].digest).offset
            orders.damage(deliveries._node.broker_id, offset, name=log.name)
            log.forget_reads()
            some.drop()
        batches_ms.append(batch_ms)
        await settle(deliveries, intent, some, written, batch_ms)

    with patch.object(Deliveries, "_settle", damage_and_settle):
        await orders.run("schedule create orders tick --id clock --every 1h --delay 1s")
        await orders.shows("log_repaired")
        await orders.cluster.run_for(10)
    assert await orders.read() == [*VALUES, "tick"]


@pytest.mark.ci
def test_s4_a_batch_of_another_epoch_repairs_nothing():
    checked(0, DIVERGED_DONOR)


@pytest.mark.parametrize("seed", [*few(range(2), ci=1), *many(range(2, 30))])
def test_damage_in_all_replicas_costs_nothing_beside_all_features_and_faults(seed):
    checked(seed, DAMAGE)
