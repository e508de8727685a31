"""A batch that no replica has costs only that batch: for readers, coordinators, new replicas and backups (S18)."""

import contextlib
import json
from unittest.mock import patch

import pytest

from broker.reconciler import Reconciler
from broker.repair.loss_calls import AcceptedLoss, RepairPartition
from broker.transactions.calls import InitProducer
from tests.simulation.damage.course import fast_scrub
from tests.simulation.damage.orders import VALUES, Orders, scenario, set_aside
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.ci

REST = VALUES[:7] + VALUES[8:]
BACKUP = "/simulated/backup"


async def lose_batch(orders: Orders) -> None:
    for node_id in orders.state.replicas:
        orders.damage(node_id, 7)
    assert await orders.read(fails=True) == REST


@scenario(4)
async def test_an_accepted_loss_makes_all_replicas_equal_and_lets_a_move_end(orders):
    await lose_batch(orders)
    await orders.cluster.kraft("partition", "move", "orders:0", "-r", "4", "--to", "1,2,3,4", killed_after_s=2)
    assert "offsets 7 to 7 of orders-0" in await orders.shows("batch_lost", 4)
    assert "Offsets 7 to 7" in (await orders.run("partition repair orders-0", fails=True)).stdout
    assert (True, orders.state.adding_replicas) == ("records_lost" not in orders.findings(1), (4,))
    for expected in ("Accepted the loss of offsets 7 to 7 of orders-0.", "orders-0 has no known damage."):
        assert (await orders.run("partition repair orders-0 --accept-loss")).stdout.startswith(expected)
    await orders.until(lambda: len(orders.state.in_sync_replicas) == 4, "the move ended")
    await orders.restart(1, 2, 3, 4)
    assert await orders.read() == REST
    assert len({orders.content(one) for one in (1, 2, 3, 4)}) == 1
    assert all(b"order-07" in set_aside(orders, one) for one in (1, 2, 3))
    assert "an operator has given up" in await orders.shows("records_lost")
    await orders.is_healthy_soon()


@scenario()
async def test_replicas_complete_an_interrupted_acceptance_without_a_whole_copy(orders):
    await lose_batch(orders)
    await orders.checkpoint()
    first, second = (one for one in orders.state.replicas if one != 1)
    orders.cluster.machines[second].disk.free = 0
    assert "free bytes" in (await orders.run("partition repair orders-0 --accept-loss", fails=True)).stderr
    assert set_aside(orders, first)
    orders.cluster.machines[second].disk.free = None
    await orders.restart(1, 2, 3)
    await orders.is_healthy_soon()
    assert orders.content(1) == orders.content(2) == orders.content(3)
    assert all(set_aside(orders, one) and not orders.replica(one).log.generation for one in (1, 2, 3))


@scenario()
async def test_a_loss_is_not_accepted_if_the_replicas_have_changed_since_the_prompt(orders):
    await lose_batch(orders)
    call = RepairPartition(*orders.key, AcceptedLoss(orders.state.partition_epoch - 1, 7, 8))
    with pytest.raises(RefusedError, match="have changed meanwhile"):
        await orders.on(1, orders.cluster.nodes()[1].calls.call(1, call))
    assert not any(set_aside(orders, one) for one in (1, 2, 3))


@scenario(options="-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.01")
async def test_s18_compacted_replicas_with_different_versions_lose_no_key(orders):
    """Only node 2 has compacted two batches, and each replica has damage in one of them."""
    logs = {one: orders.replica(one).log for one in (1, 2, 3)}
    for log in logs.values():
        log.compaction.stopped_by = "the test"
    await orders.run("partition move orders:0 -r 2 --to 1,2")
    await orders.write("first second", "third fourth")
    await orders.write(*(value.upper() for value in VALUES))
    logs[2].compaction.stopped_by = None
    await orders.until(lambda: orders.content(2).count(b"third") == 1, "compacted")
    await orders.cluster.run_for(0.5)
    orders.damage(1, 30)
    orders.damage(2, 32)
    await orders.cluster.kraft("log", "verify", "orders", "--replicas")
    assert "no replica's version of them fits" in await orders.shows("batch_lost", 3)
    accepted = await orders.run("partition repair orders-0 --accept-loss")
    assert "older values" in accepted.stderr
    assert accepted.stdout.startswith("Took another version of offsets")
    await orders.is_healthy_soon()
    assert {"second", "fourth"} <= {*await orders.read()}
    assert "records_lost" not in orders.findings(1)
    assert "same" in (await orders.run("log verify orders --replicas")).stdout


@scenario()
async def test_s18_a_gap_whose_ends_no_replica_has_keeps_the_batches_between_them(orders):
    orders.damage(1, 3, 4, 5, 6)
    for node_id in (2, 3):
        orders.damage(node_id, 3, 6)
    await orders.cluster.kraft("log", "verify", "orders", "--replicas")
    shown = await orders.run("partition repair", fails=True)
    assert shown.stdout.splitlines()[:2] == [
        "Offsets 3 to 3 of orders-0 are damaged, and no replica can repair them.",
        "  Offsets 6 to 6 are damaged too, and come next.",
    ]
    await orders.run("partition repair --accept-loss")
    await orders.is_healthy_soon()
    assert await orders.read() == [*VALUES[:3], *VALUES[4:6], *VALUES[7:]]


@scenario(4)
async def test_a_node_that_is_named_as_lost_is_removed_before_its_batch_is_given_up(orders):
    orders.cluster.kill(3)
    await orders.until(lambda: 3 not in orders.state.in_sync_replicas, "node 3 out of sync")
    for node_id in (1, 2):
        orders.damage(node_id, 7)
    await orders.read(fails=True)
    assert "will be removed" in (await orders.run("partition repair orders-0 --lost 3", fails=True)).stdout
    assert 3 in orders.state.replicas
    await orders.run("partition repair orders-0 --lost 3 --accept-loss")
    assert (orders.state.replicas, await orders.read()) == ((1, 2), REST)


@scenario(4)
async def test_s18_a_running_node_that_is_named_as_lost_keeps_the_last_copy_of_a_batch(orders):
    node = orders.cluster.nodes()[3]
    with (
        patch.object(node, "replica", side_effect=RefusedError(ErrorCode.REQUEST_TIMED_OUT, "the test")),
        patch.object(Reconciler, "_may_follow", lambda self, *_: self is not node._reconciler),
    ):
        orders.cluster.act_as(3, lambda: node._reconciler.resign([orders.key]))
        await orders.until(lambda: 3 not in orders.state.in_sync_replicas, "node 3 out of sync", 60)
        for node_id in (1, 2):
            orders.damage(node_id, 7)
        await orders.read(fails=True)
        refused = await orders.run("partition repair orders-0 --lost 3 --accept-loss", fails=True)
        assert "node 3 is still running" in refused.stderr
    await orders.run("partition repair orders-0")
    assert await orders.read() == VALUES


@fast_scrub()
@scenario(1)
async def test_one_acceptance_gives_up_a_run_of_removed_files(orders):
    await orders.write(*VALUES)
    await orders.checkpoint()
    disk = orders.cluster.machines[1].disk
    *removed, kept_offset = [(one.file.path, one.base_offset) for one in orders.replica(1).log.segments][:4]
    for path, _ in removed:
        disk.unlink(path)
    offsets = f"offsets 0 to {kept_offset[1] - 1} of orders-0"
    await orders.until(lambda: offsets in orders.findings(1).get("batch_lost", ""), "one finding")
    assert "a segment file is missing" in orders.findings(1)["batch_lost"]
    accepted = (await orders.run("partition repair orders-0 --accept-loss")).stdout
    assert accepted.splitlines() == [f"Accepted the loss of {offsets}.", "orders-0 has no known damage."]
    assert not {"disk_failing", "records_set_aside"} & orders.findings(1).keys()
    await orders.restart(1)
    assert await orders.read() == (VALUES * 2)[kept_offset[1] :]


@scenario(1)
async def test_a_group_continues_after_an_old_commit_is_lost(orders):
    for _ in range(3):
        await orders.run("consume orders -g billing --from-beginning -n 5")
    await orders.checkpoint()
    log = next(one.log for one in orders.cluster.nodes()[1].replicas() if one.topic == "__consumer_offsets")
    orders.damage(1, log.segments[0].locate(0).base_offset, name=log.name)
    await orders.restart(1)
    assert (await orders.run("consume orders -g billing -n 5")).stdout.split() == VALUES[15:20]
    await orders.run(f"partition repair {log.name} --accept-loss")
    assert (await orders.run("consume orders -g billing -n 5")).stdout.split() == VALUES[20:25]
    await orders.is_healthy_soon()


@scenario()
async def test_r2_a_backup_names_what_it_lacks_and_gets_it_after_the_repair(orders):
    await orders.run(f"backup {BACKUP}")
    await orders.write("damaged", "later")
    orders.cluster.kill(3)
    for node_id in (1, 2):
        orders.damage(node_id, 29, 30)
    for _ in range(2):
        incomplete = await orders.run(f"backup {BACKUP} --keep 1", fails=True)
        assert "nothing was deleted" in incomplete.stderr
        assert "orders-0 lacks offsets 30 to 30" in incomplete.stderr
    await orders.restart(3)
    await orders.is_healthy_soon()
    await orders.run(f"backup {BACKUP}")
    for number, newer in ((3, ["later"]), (4, ["damaged", "later"])):
        await orders.run("topic delete orders")
        await orders.cluster.kraft("restore", BACKUP, "--topics", "orders", "--checkpoint", str(number))
        assert await orders.read() == [*VALUES, *newer]


@scenario(1)
async def test_a_backup_is_complete_again_once_the_loss_is_accepted_or_trimmed(orders):
    orders.damage(1, 3, 29)
    assert "lacks offsets 29 to 29" in (await orders.run(f"backup {BACKUP}", fails=True)).stderr
    await orders.run("topic trim orders -p 0 -o 5")
    assert "offsets 3 to 3" not in (await orders.run(f"backup {BACKUP}", fails=True)).stderr
    await orders.run("partition repair orders-0 --accept-loss")
    assert json.loads((await orders.run(f"backup {BACKUP} --keep 1 --format json")).stdout)["deleted_checkpoints"] == [
        1,
        2,
    ]
    await orders.run("topic delete orders")
    await orders.run(f"restore {BACKUP} --topics orders")
    assert await orders.read() == VALUES[5:29]


@scenario(1)
async def test_uploads_wait_at_a_gap_and_freeing_an_uploaded_segment_ends_it(orders):
    await lose_batch(orders)
    await orders.run("topic config orders -c remote.storage.enable=true")
    await orders.cluster.run_for(6)

    def uploaded_to() -> int:
        return orders.cluster.watch.image.remote.partition(*orders.key).next_offset

    assert uploaded_to() <= 7
    await orders.run("partition repair orders-0 --accept-loss")
    await orders.until(lambda: uploaded_to() == 30, "uploaded", 60)
    orders.damage(1, 3)
    assert await orders.read(fails=True) == VALUES[:3]
    assert "remote storage has them" in (await orders.run("partition repair orders-0 --accept-loss", fails=True)).stderr
    await orders.run("topic config orders -c local.retention.ms=1")
    await orders.is_healthy_soon()
    assert await orders.read() == REST


@scenario(1)
async def test_t4_a_coordinator_that_skips_a_gap_does_not_give_an_epoch_twice(orders):
    async def start_producer():
        for _ in range(50):
            with contextlib.suppress(RefusedError):
                host = orders.cluster.nodes()[1].transactions
                await orders.on(1, host.make_topic())
                return (await orders.on(1, host.init_producer(InitProducer("payments", 10_000)))).producer
            await orders.cluster.run_for(0.1)
        pytest.fail("the coordinator does not load")

    await start_producer()
    second = await start_producer()
    await orders.checkpoint()
    logs = (one.log for one in orders.cluster.nodes()[1].replicas() if one.topic == "__transaction_state")
    log = next(log for log in logs if log.size_bytes)
    orders.damage(1, log.log_end_offset - 1, name=log.name)
    await orders.restart(1)
    assert (await start_producer()).producer_id != second.producer_id
