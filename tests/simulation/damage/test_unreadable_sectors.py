"""A sector that one disk can't read costs no record that another replica has, and otherwise only its batches (S18)."""

import pytest

from tests.simulation.damage.orders import VALUES, Orders, scenario

each_segment = pytest.mark.parametrize("index", [0, 1, -1], ids=["first", "middle", "active"])
each_moment = pytest.mark.parametrize("crashes", [False, True], ids=["running", "after a crash"])


async def spoil(orders: Orders, index: int, *, crashes: bool):
    """Make a segment of node 1 unreadable, and return its file. One record follows the last checkpoint."""
    await orders.checkpoint()
    await orders.write("last")
    file = orders.files(1)[index]
    file.unreadable_position = 0
    if crashes:
        orders.cluster.kill(1)
        orders.cluster.start(1)
        await orders.cluster.run_for(0.5)
        await orders.until(orders.cluster.is_ready, "all nodes ready")
    return file


@pytest.mark.long
@each_segment
@each_moment
def test_readers_get_past_a_sector_that_the_leader_cannot_read(index, crashes):
    @scenario()
    async def run(orders):
        file = await spoil(orders, index, crashes=crashes)
        await orders.is_healthy_soon()
        await orders.run("partition transfer-leader orders-0 --to 1 --keep")
        assert await orders.read() == [*VALUES, "last"]
        await orders.until(lambda: file not in orders.files(1) and orders.content(1) == orders.content(2), "a copy")
        await orders.until(lambda: len(orders.state.in_sync_replicas) == 3, "in sync")

    run()


@pytest.mark.regression
@each_segment
@each_moment
def test_a_sole_replica_loses_only_the_unreadable_batches_by_the_runbook(index, crashes):
    @scenario(1)
    async def run(orders):
        cluster = orders.cluster
        consume = ("consume", "orders", "--from-beginning", "--timeout", "8")
        file = await spoil(orders, index, crashes=crashes)
        kept = [value for value in VALUES if value.encode() not in file.live]
        may_lose_last = b"last" in file.live  # unless the redo log still has it
        await cluster.kraft(*consume)
        assert "#an-unreadable-sector" in await orders.shows("log_damaged")
        await orders.run("-y partition repair orders-0 --accept-loss", fails=True)

        cluster.kill(1)
        file.unreadable_position = -1
        file.live[:] = bytes(len(file.live))
        file.sync()
        cluster.start(1)
        await cluster.run_for(0.5)
        await orders.until(cluster.is_ready, "ready")
        await cluster.kraft(*consume)
        await orders.run("-y partition repair orders-0 --accept-loss")
        await orders.write("later")
        values = await orders.read()
        assert values == [*kept, "last", "later"] or (may_lose_last and values == [*kept, "later"])
        await orders.is_healthy_soon()

    run()
