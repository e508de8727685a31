"""A restarted broker does its share again after a while, and leadership does not wander for less than it is worth."""

import pytest

from metadata.broker_reports import BrokerReport
from tests.metadata.harness.world import World

INTERVAL_MS = 300_000


def restarted(count: int = 10, **settings) -> World:
    """Broker 1, the preferred leader of a third, was down and is in sync again."""
    world = World(brokers=3, **settings)
    world.create("t", *[tuple((start + step) % 3 + 1 for step in range(3)) for start in range(count)])
    world.die(1)
    world.start(1, incarnation=2)
    for index in range(count):
        world.in_sync("t", 1, 2, 3, index=index)
    world.settle()
    assert world.leaders("t").count(1) == 0
    return world


def idle(world: World, ms: int) -> None:
    world.pass_time(ms, alive=(1, 2, 3))


def test_leadership_returns_to_the_preferred_replicas_at_the_interval():
    world = restarted()
    idle(world, INTERVAL_MS - 20_000)
    assert world.leaders("t").count(1) == 0
    idle(world, 20_000)
    assert world.leaders("t") == [1, 2, 3, 1, 2, 3, 1, 2, 3, 1]


def test_leadership_is_left_alone_where_balancing_is_not_wanted():
    world = restarted(rebalances_leaders=False)
    idle(world, 2 * INTERVAL_MS)
    assert world.leaders("t").count(1) == 0


def test_leadership_is_left_alone_below_the_percentage():
    world = restarted(leader_imbalance_per_broker_percentage=100)
    idle(world, 2 * INTERVAL_MS)
    assert world.leaders("t").count(1) == 0


def test_a_replica_that_is_not_in_sync_gets_no_leadership_back():
    world = restarted()
    world.in_sync("t", 2, 3, index=0)
    idle(world, INTERVAL_MS)
    assert world.leaders("t") == [2, 2, 3, 1, 2, 3, 1, 2, 3, 1]


@pytest.mark.ci
def test_a_balanced_cluster_proposes_nothing_for_ever():
    world = restarted()
    idle(world, INTERVAL_MS + 1000)
    before = world.image.applied_index
    idle(world, 3 * INTERVAL_MS)
    assert world.image.applied_index == before


def test_a_new_controller_waits_for_the_interval_again():
    world = restarted()
    idle(world, INTERVAL_MS // 2)
    world.new_controller()
    idle(world, INTERVAL_MS // 2 + 10_000)
    assert world.leaders("t").count(1) == 0


def started_again(stop: str = "fenced", **settings) -> World:
    """All brokers have stopped, and broker 3 leads everything after their start. No follower is in sync yet.

    The controller has `stayed`, or a new one finds the brokers `fenced`, or broker 3 still `listed` as in service.
    """
    world = World(brokers=3, **settings)
    world.create("t", *2 * [(1, 2, 3), (2, 3, 1), (3, 1, 2)])
    world.die(1, 2)
    if stop != "listed":
        world.die(3)
    if stop != "stayed":
        world.new_controller()
    for broker_id in (1, 2, 3):
        world.start(broker_id, incarnation=2)
    idle(world, 2000)
    assert world.leaders("t") == [3] * 6
    return world


def catch_up(world: World, *indexes: int) -> None:
    for index in indexes or range(6):
        world.in_sync("t", 1, 2, 3, index=index)


@pytest.mark.parametrize("stop", ["stayed", "fenced", "listed"])
def test_after_a_stop_of_all_brokers_each_leads_again_as_soon_as_it_is_in_sync_and_only_once(stop):
    world = started_again(stop)
    catch_up(world, 0, 1, 3)
    idle(world, 2500)
    assert world.leaders("t") == [1, 3, 3, 1, 3, 3]
    catch_up(world, 2, 4, 5)
    idle(world, 2500)
    assert world.leaders("t") == [1, 2, 3, 1, 2, 3]
    world.die(1)
    world.start(1, incarnation=3)
    catch_up(world)
    idle(world, 10_000)
    assert 1 not in world.leaders("t")


def test_an_election_after_a_stop_that_loses_against_a_joining_follower_is_repeated():
    world = started_again()
    for index in range(6):
        world.in_sync("t", 1, 3, index=index)
    world.now_ms += 1000
    late = world.controller.tick(world.image, world.now_ms)
    catch_up(world)
    assert [world.propose(proposal).changed for proposal in late] == [0]
    idle(world, 2500)
    assert world.leaders("t") == [1, 2, 3, 1, 2, 3]


@pytest.mark.parametrize("settings", [{"rebalances_leaders": False}, {"leader_imbalance_per_broker_percentage": 100}])
def test_the_settings_apply_after_a_stop_too(settings):
    world = started_again(**settings)
    catch_up(world)
    idle(world, 10_000)
    assert world.leaders("t") == [3] * 6


def test_a_broker_that_is_unfit_after_a_stop_gets_nothing_back():
    world = started_again()
    catch_up(world)
    world.beat(1, report=BrokerReport(is_resting=True))
    world.pass_time(2500, alive=(2, 3))
    assert world.leaders("t") == [3, 2, 3, 3, 2, 3]
