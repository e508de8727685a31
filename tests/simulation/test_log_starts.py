"""Only a leader's decision moves a log's start (S34). The retention checker watches each deletion of these tests."""

from unittest.mock import patch

import pytest

from logstore.log.log_state import LogState
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.damage.orders import VALUES, Orders, scenario
from tests.simulation.everything.cluster import ONE_REPLICA

DAY_MS = 86_400_000
NEARLY_FULL_BYTES = 70 << 20


def starts(orders: Orders) -> list[int]:
    return [orders.replica(node_id).log.log_start_offset for node_id in orders.cluster.node_ids]


def between_checks_of_the_leader(orders: Orders):
    directories = orders.cluster.nodes()[1]._directories
    return patch.object(directories, "run_retention")


async def set_and_undo_retention(orders: Orders, name: str = "retention.ms") -> None:
    with between_checks_of_the_leader(orders):
        await orders.run(f"-y topic config orders -c {name}=30")
        await orders.cluster.run_for(3.0)
        await orders.run(f"-y topic config orders -c {name}=-1")


async def read_from(orders: Orders, node_id: int) -> list[str]:
    await orders.run(f"partition transfer-leader orders-0 --to {node_id} --keep")
    await orders.cluster.run_for(1.1)
    return await orders.read()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", ["retention.ms", "retention.bytes"])
def test_s34_a_retention_that_is_undone_before_the_leaders_check_deletes_nothing(name):
    @scenario()
    async def run(orders):
        assert await read_from(orders, 3) == VALUES  # a former leader is a follower like any other
        assert await read_from(orders, 1) == VALUES
        await set_and_undo_retention(orders, name)
        assert starts(orders) == [0, 0, 0]
        assert await read_from(orders, 3) == VALUES

    run()


@pytest.mark.ci
def test_the_checker_finds_a_follower_that_applies_retention():
    with patch.object(LogState, "applies_retention", new=True), pytest.raises(ViolationError, match="S34"):
        scenario()(set_and_undo_retention)()


@pytest.mark.ci
@scenario(2, settings=ONE_REPLICA)
async def test_s34_a_wrong_clock_on_the_follower_of_two_nodes_deletes_nothing(orders):
    await orders.run(f"-y topic config orders -c retention.ms={DAY_MS}")
    clock = orders.cluster.machines[2].clock
    clock.wall_error_ms = 30 * DAY_MS
    await orders.cluster.run_for(5.0)
    clock.wall_error_ms = 0
    assert starts(orders) == [0, 0]
    assert await read_from(orders, 2) == VALUES


@pytest.mark.ci
@scenario()
async def test_idle_followers_free_their_space_right_after_the_leader(orders):
    await orders.run("-y topic config orders -c retention.ms=8000")
    await orders.until(lambda: not orders.content(1), "the leader's records expired")
    await orders.until(lambda: not orders.content(2) and not orders.content(3), "the followers' files deleted", 1)


@pytest.mark.ci
@scenario()
async def test_health_and_verify_name_a_follower_that_starts_later_and_the_remedy_brings_the_records_back(orders):
    cluster = orders.cluster
    disk = cluster.machines[3].disk
    disk.free = NEARLY_FULL_BYTES
    await set_and_undo_retention(orders)
    disk.free = None
    assert starts(orders) == [0, 0, 30]
    assert "node 3 has deleted offsets 0 to 29 of partition orders-0" in await orders.shows("follower_starts_later", 2)
    verified = await orders.run("log verify orders --replicas")
    assert "orders-0 starts at offset 30 on broker 3, but at 0 on its leader" in verified.stdout
    assert "so repeat it: kraft topic trim -p 0 -o 30 -- orders" in verified.stdout

    cluster.kill(3)
    disk.rename(orders.replica(1).log.folder, "moved-away")
    cluster.start(3)
    await orders.until(lambda: orders.content(3) == orders.content(1), "a whole copy")
    await orders.until(lambda: "follower_starts_later" not in orders.findings(2), "the notice gone")
    await orders.is_healthy_soon()
    assert "starts at" not in (await orders.run("log verify orders --replicas")).stdout
    assert await read_from(orders, 3) == VALUES


@pytest.mark.long
@pytest.mark.parametrize("setting", ["retention.ms=30", "retention.bytes=1200"])
def test_health_does_not_name_a_follower_that_lacks_only_expired_records(setting):
    @scenario()
    async def run(orders):
        orders.cluster.machines[3].disk.free = NEARLY_FULL_BYTES
        with between_checks_of_the_leader(orders):
            await orders.run(f"-y topic config orders -c {setting}")
            await orders.cluster.run_for(2.0)
            await orders.write("later")
            await orders.cluster.run_for(21.0)
            assert max(state.log_start_offset for state in orders.replica(1).follower_states()) > starts(orders)[0]
            assert "follower_starts_later" not in orders.findings(1)

    run()
