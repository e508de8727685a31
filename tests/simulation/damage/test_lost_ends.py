"""`kraft partition repair` brings back a partition in which no replica has an intact end (S18, S21, G4)."""

from unittest.mock import patch

import pytest

from broker.repair import lost_ends
from logstore.files.checkpoints import HIGH_WATERMARK_FILE, RECOVERY_POINT_FILE
from tests.simulation.damage.orders import VALUES, Orders, scenario, set_aside, truncate
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.ci

NEWER = [f"newer-{number}" for number in range(8)]
"""Their offsets are 30 to 37."""
NO_REDO_LOG = ("log.redo.bytes=0",)
ACCEPT = "partition repair orders-0 --accept-loss"


async def break_ends(orders: Orders, offsets: dict[int, int]) -> None:
    """Let all nodes lose their power before a checkpoint, and damage one newer batch of each, by node id."""
    await orders.checkpoint()
    paths = [f"data/{name}" for name in (RECOVERY_POINT_FILE, HIGH_WATERMARK_FILE)]
    disks = {one: orders.cluster.machines[one].disk for one in offsets}
    older = {(one, path): bytes(disk.file(path).live) for one, disk in disks.items() for path in paths}
    await orders.write(*NEWER)
    await orders.run("consume orders -g billing --from-beginning -n 38")
    await orders.checkpoint()
    for node_id, offset in offsets.items():
        orders.cluster.fail_power(node_id)
        orders.damage(node_id, offset)
    for (node_id, path), content in older.items():
        disks[node_id].file(path).live[:] = disks[node_id].file(path).durable[:] = content
    await orders.restart(*offsets)
    await orders.until(lambda: orders.state.leader == -1, "no leader")


async def continues_after(orders: Orders, kept: list[str]) -> None:
    await orders.until(lambda: len(orders.state.in_sync_replicas) >= min(2, len(orders.state.replicas)), "in sync")
    await orders.write("later")
    assert await orders.read() == [*kept, "later"]
    assert (await orders.run("consume orders -g billing -n 1 --timeout 15")).stdout.split() == ["later"]


@scenario(settings=NO_REDO_LOG)
async def test_s18_the_latest_intact_end_is_kept_although_that_log_has_older_damage(orders):
    await break_ends(orders, {1: 31, 2: 35, 3: 33})
    orders.damage(2, 7)
    orders.cluster.act_as(2, lambda: orders.replica(2).log.read(7, max_bytes=1, upper_offset=8))
    await orders.shows("log_repaired", 2)
    assert "`kraft partition repair orders-0`" in await orders.shows("last_replica_lost")
    shown = (await orders.run("partition repair orders-0", fails=True)).stdout
    assert "Any records from offset 35 on are lost" in shown
    assert "Broker 2's log is intact before offset 35, and ends at 38. This log is kept." in shown
    assert (orders.state.leader, orders.replica(2).log.damaged_from) == (-1, 35)
    await orders.run(ACCEPT)
    assert b"newer-7" in set_aside(orders, 2)
    await continues_after(orders, VALUES + NEWER[:5])
    await orders.is_healthy_soon()
    assert orders.content(1) == orders.content(2) == orders.content(3)


@scenario(settings=NO_REDO_LOG)
async def test_a_damaged_leader_with_a_shorter_intact_part_gives_way(orders):
    await break_ends(orders, {1: 31, 2: 35, 3: 33})
    await orders.run("partition transfer-leader orders-0 --unclean --to 1")
    await orders.run(ACCEPT)
    await continues_after(orders, VALUES + NEWER[:5])


@scenario(settings=NO_REDO_LOG)
async def test_an_end_is_not_given_up_while_a_replica_is_silent_unless_its_node_is_named_as_lost(orders):
    await break_ends(orders, {1: 31, 2: 33, 3: 35})
    orders.cluster.kill(3)
    await orders.cluster.run_for(5)
    assert "add --lost 3" in (await orders.run(ACCEPT, fails=True)).stderr
    assert (orders.state.leader, set_aside(orders, 2)) == (-1, b"")
    await orders.run(f"{ACCEPT} --lost 3")
    await continues_after(orders, VALUES + NEWER[:3])
    await orders.restart(3)
    await orders.is_healthy_soon()
    assert (orders.content(3), b"newer-4" in set_aside(orders, 3, "cut-tails")) == (orders.content(2), True)


@scenario(settings=NO_REDO_LOG)
async def test_s18_a_running_node_does_not_count_as_lost_if_it_refuses_or_can_not_read_its_log(orders):
    await break_ends(orders, {1: 31, 2: 33, 3: 35})
    log, node = orders.replica(3).log, orders.cluster.nodes()[3]
    with patch.object(node, "replica", side_effect=RefusedError(ErrorCode.REQUEST_TIMED_OUT, "the test")):
        assert "node 3 is still running" in (await orders.run(f"{ACCEPT} --lost 3", fails=True)).stderr
    log.is_only_unreadable = True
    for command in (ACCEPT, f"{ACCEPT} --lost 3"):
        assert "the disk of broker 3 has failed a read" in (await orders.run(command, fails=True)).stderr
    assert (orders.state.leader, set_aside(orders, 2)) == (-1, b"")


@scenario(settings=NO_REDO_LOG)
async def test_g4_a_loss_is_committed_first_and_the_command_can_be_repeated_after_a_crash(orders):
    report_loss = lost_ends.report_loss

    async def crash_afterwards(node, replica, loss):
        await report_loss(node, replica, loss)
        await orders.cluster.run_for(2)  # the coordinator asks where the loss's epoch begins
        assert (replica.log.log_end_offset, replica.is_leader) == (38, False)
        raise OSError("the test")

    await break_ends(orders, {1: 33, 2: 31, 3: 31})
    with patch.object(lost_ends, "report_loss", crash_afterwards):
        await orders.cluster.kraft(*ACCEPT.split(), killed_after_s=2.5)
        await orders.restart(1)
    assert "records_lost" in orders.findings(1)
    await orders.run(ACCEPT)
    await continues_after(orders, VALUES + NEWER[:3])


@scenario(1)
async def test_one_command_accepts_the_missing_ends_of_all_partitions_without_a_restart(orders):
    await orders.run("consume orders -g billing --from-beginning -n 30")
    await orders.checkpoint()
    orders.cluster.fail_power(1)
    truncate(orders.files(1)[-1], 0)
    kept = [one for one in VALUES if one.encode() in orders.content(1)]
    with patch("logstore.log_directory.LogDirectory._note_lost_redo", lambda one: one.mark_ends_missing(one.logs)):
        await orders.restart(1)
    node = orders.cluster.nodes()[1]
    assert "--accept-loss" in await orders.shows("log_damaged")
    assert "__consumer_offsets-0" in (await orders.run("partition repair", fails=True)).stdout
    await orders.run("partition repair --accept-loss")
    await orders.until(lambda: "group_moved_back" in orders.findings(1), "a coordinator without a request")
    await continues_after(orders, kept)
    assert node is orders.cluster.nodes()[1]
    await orders.restart(1)
    await orders.is_healthy_soon()


async def lose_ends(orders: Orders, longest_id: int) -> list[str]:
    """Let one replica lose its last segment, and the others all their records. Return what is left."""
    await orders.run("consume orders -g billing --from-beginning -n 30")
    await orders.checkpoint()
    node_ids = orders.state.replicas
    for node_id in node_ids:
        orders.cluster.fail_power(node_id)
        for file in orders.files(node_id)[-1 if node_id == longest_id else 0 :]:
            truncate(file, 0)
    kept = [one for one in VALUES if one.encode() in orders.content(longest_id)]
    await orders.restart(*node_ids)
    await orders.cluster.run_for(2)  # all reports of the damage are processed
    assert orders.state.leader == -1
    return kept


@pytest.mark.parametrize("command", ["partition transfer-leader orders-0 --unclean", ACCEPT], ids=["elect", "accept"])
@pytest.mark.parametrize("longest_id", [1, 2], ids=["preferred", "other"])
@pytest.mark.parametrize("replicas", ["-r 2 --to 1,2", "-r 3 --to 1,2,3"], ids=["two", "three"])
def test_s18_a_stopped_replica_that_was_elected_does_not_stay_in_sync_with_its_successor(command, longest_id, replicas):
    @scenario(options="-c min.insync.replicas=2", settings=(*NO_REDO_LOG, "replica.lag.time.max.ms=30000"))
    async def play(orders):
        await orders.run(f"partition move orders:0 {replicas}")
        kept = await lose_ends(orders, longest_id)
        await orders.run(command)
        log = orders.replica(longest_id).log
        if log.stopped_from is not None:
            await orders.until(lambda: orders.state.leader != longest_id, "handed over")
            await orders.until(
                lambda: log.stopped_from is None or longest_id not in orders.state.in_sync_replicas, "out", within_s=2
            )
        await orders.until(lambda: log.damaged_from is None, "repaired")
        await continues_after(orders, kept)
        await orders.is_healthy_soon()

    play()


@scenario(settings=NO_REDO_LOG)
async def test_s18_the_kept_log_gets_its_emptied_first_segment_from_shorter_logs(orders):
    await orders.checkpoint()
    kept = [one for one in VALUES if one.encode() not in orders.files(1)[-1].live]
    for node_id in (1, 2, 3):
        orders.cluster.fail_power(node_id)
        first, second, last = orders.files(node_id)
        truncate(first if node_id == 1 else second, 0)
        truncate(last, 0)
    await orders.restart(1, 2, 3)
    await orders.run(ACCEPT)
    await orders.is_healthy_soon()
    assert await orders.read() == kept
