"""A fault on one node deletes and hides no record, whichever node leads later (S18, S21).

The retention checker of every simulated cluster fails these tests if a replica deletes a record that it must keep.
"""

from itertools import permutations
from unittest.mock import patch

import pytest

from broker.disks.log_directories import LogDirectories
from tests.simulation.damage.orders import VALUES, scenario


def isolate(cluster, node_id: int) -> None:
    for source, target in permutations(cluster.node_ids, 2):
        if node_id in (source, target):
            cluster.network.block(source, target)


def without_deletions():
    return patch.object(LogDirectories, "may_delete", return_value=False)


def start_of(orders, node_id: int) -> int:
    node = orders.cluster.processes[node_id].node
    logs = () if node is None else node._directories.logs()
    return next((log.log_start_offset for log in logs if log.key == orders.key), 0)


def remove_segment(orders, node_id: int, index: int) -> None:
    disk = orders.cluster.machines[node_id].disk
    disk.unlink(sorted(path for path in disk.paths(".log") if path.startswith("data/orders-0."))[index])


async def assert_all_leaders_serve(orders, values: list[str]) -> None:
    await orders.is_healthy_soon()
    for node_id in (1, 2):
        await orders.run(f"partition transfer-leader orders-0 --to {node_id} --keep")
        await orders.cluster.run_for(1.1)
        assert await orders.read() == values


@pytest.mark.ci
@pytest.mark.parametrize("settings", ["retention.ms=20000", "cleanup.policy=compact -c min.compaction.lag.ms=20000"])
def test_s21_a_node_without_the_controller_applies_no_setting_that_was_taken_back_since(settings):
    @scenario()
    async def run(orders):
        await orders.write(*VALUES, key="same")
        await orders.run(f"-y topic config orders -c {settings}")
        isolate(orders.cluster, 1)
        await orders.until(lambda: orders.state.leader in (2, 3), "another leader")
        command = "-y topic config orders -c retention.ms=-1 -c cleanup.policy=delete"
        await orders.cluster.kraft(*command.split(), at=2)
        await orders.cluster.run_for(24.0)
        orders.cluster.heal()
        await assert_all_leaders_serve(orders, VALUES * 2)

    run()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("setting", ["cleanup.policy=compact", "retention.bytes=1"])
@pytest.mark.parametrize("free_bytes", [10**12, 70 << 20], ids=["space", "nearly full"])
def test_s21_a_node_deletes_nothing_by_the_settings_with_which_it_starts(setting, free_bytes):
    """It has stopped just when a setting came, which was taken back before it deleted anything."""

    @scenario()
    async def run(orders):
        cluster = orders.cluster
        await orders.write(*VALUES, key="same")
        await orders.checkpoint()
        content = orders.content(1)
        with without_deletions():
            await orders.run(f"-y topic config orders -c {setting} -c min.cleanable.dirty.ratio=0.01")
            await orders.run("topic create other")  # a journal stores that an entry is committed with the next one
            await orders.checkpoint()
            cluster.kill(1)
            await orders.run("-y topic config orders -c retention.bytes=-1 -c cleanup.policy=delete")
        cluster.machines[1].disk.free = free_bytes
        isolate(cluster, 1)
        cluster.start(1)
        await cluster.run_for(8.0)
        assert orders.content(1) == content

    run()


@pytest.mark.ci
@scenario()
async def test_s19_a_full_disk_is_freed_after_a_start_and_without_a_controller(orders):
    cluster = orders.cluster
    cluster.kill(1)
    await orders.run("-y topic config orders -c retention.bytes=1200")
    cluster.machines[1].disk.free = 1 << 20
    cluster.start(1)
    await orders.until(lambda: start_of(orders, 1) > 0, "retention after the start")
    start_offset = start_of(orders, 1)
    with without_deletions():
        await orders.run("-y topic config orders -c retention.bytes=1")
        isolate(cluster, 1)
        await cluster.run_for(5.0)
    await orders.until(lambda: start_offset < start_of(orders, 1), "retention without a controller")


@pytest.mark.ci
@scenario()
async def test_s19_a_disk_without_inodes_is_freed_without_a_controller(orders):
    with without_deletions():
        await orders.run("-y topic config orders -c retention.bytes=1200")
        isolate(orders.cluster, 1)
        await orders.cluster.run_for(5.0)
    with patch.object(orders.cluster.machines[1].disk, "lacks_inodes", return_value=True):
        await orders.until(lambda: start_of(orders, 1) > 0, "retention without a controller")


@pytest.mark.ci
@scenario()
async def test_s18_a_replica_without_its_first_segment_is_copied_again(orders):
    await orders.checkpoint()
    intact = orders.content(1)
    orders.cluster.kill(1)
    remove_segment(orders, 1, 0)
    orders.cluster.start(1)
    await orders.until(lambda: intact == orders.content(1), "a whole copy")
    await assert_all_leaders_serve(orders, VALUES)


@scenario()
async def test_s18_a_leader_whose_active_segment_is_removed_hands_over_and_is_copied_again(orders):
    remove_segment(orders, 1, -1)
    await orders.write("unnoticed")
    await orders.until(lambda: orders.state.leader in (2, 3), "another leader", 3)
    await orders.until(lambda: orders.content(1) == orders.content(2), "a whole copy")
    await orders.restart(1)
    await assert_all_leaders_serve(orders, [*VALUES, "unnoticed"])


@pytest.mark.ci
@scenario(1)
async def test_a_sole_replica_without_its_oldest_files_names_the_command_that_accepts_that(orders):
    for _ in range(2):
        remove_segment(orders, 1, 0)
    advice = await orders.shows("batch_lost")
    await orders.write("later")
    await orders.run(f"-y {advice.split('`')[1].removeprefix('kraft ')}")
    await orders.is_healthy_soon()
    read = await orders.read()
    assert read == [*VALUES, "later"][-len(read) :]
    assert 5 < len(read) < 15


@pytest.mark.ci
@scenario()
async def test_s18_a_search_by_time_waits_for_the_repair(orders):
    await orders.cluster.run_for(1.0)
    time_ms = orders.cluster.machines[1].clock.wall_ms()
    await orders.write("wanted")
    await orders.cluster.run_for(1.0)
    await orders.write("later")
    orders.damage(1, len(VALUES))
    assert (await orders.on(1, orders.replica(1).find_timestamp(time_ms))).offset == len(VALUES)
