"""The controller fences a broker with the sign of death at once, and stays safe when that sign lies (S24)."""

import pytest

from tests.metadata.harness.world import SESSION_MS, World
from wire.errors import ErrorCode, RefusedError


def upgraded(brokers: int) -> World:
    world = World(brokers=brokers)
    world.upgrade()
    world.create("t", (2, 3, 1))
    return world


def show_deaths(world: World, *dead_ids: int) -> None:
    world.controller.on_deaths(dead_ids, now_ms=world.now_ms)
    world.settle()


def fenced_ids(world: World) -> list[int]:
    return [broker.broker_id for broker in world.image.brokers.values() if broker.fenced]


def test_a_dead_leader_is_replaced_at_the_next_tick_and_a_snapshot_says_why():
    world = upgraded(3)
    world.controller.on_deaths({2}, now_ms=world.now_ms)
    world.tick()
    world.restore()
    assert world.image.topic("t").partitions[0].leader == 3
    assert world.image.brokers[2].is_fenced_early


def test_a_new_controller_acts_on_a_sign_from_before_its_election():
    world = upgraded(3)
    world.controller.on_deaths({2}, now_ms=world.now_ms)
    world.controller.activate(world.image, world.now_ms)
    world.tick()
    assert fenced_ids(world) == [2]


def test_only_a_heartbeat_after_the_end_of_the_sign_brings_the_broker_back():
    world = upgraded(3)
    show_deaths(world, 2)
    world.beat(2)  # the last one of the dead process, handled late
    world.settle()
    show_deaths(world)  # its next process has a link, but has not registered yet
    assert fenced_ids(world) == [2]
    world.beat(2)
    world.settle()
    assert fenced_ids(world) == []
    assert not world.image.brokers[2].is_fenced_early


def test_a_broker_that_was_fenced_early_keeps_its_id_for_the_whole_session():
    world = upgraded(3)
    show_deaths(world, 2)
    with pytest.raises(RefusedError) as refused:
        world.register(2, incarnation=2, directory=999)
    assert refused.value.code == ErrorCode.DUPLICATE_BROKER_REGISTRATION


@pytest.mark.parametrize(("brokers", "early_ids"), [(3, [3]), (4, [3]), (5, [2, 3])])
def test_only_a_minority_is_fenced_early(brokers, early_ids):
    world = upgraded(brokers)
    show_deaths(world, 3)
    show_deaths(world, *range(2, brokers + 1))
    assert fenced_ids(world) == early_ids


def test_a_death_long_ago_does_not_count_against_the_minority():
    world = upgraded(4)
    show_deaths(world, 4)
    world.pass_time(SESSION_MS + 500, alive=(1, 2, 3))
    show_deaths(world, 4, 2)
    assert fenced_ids(world) == [2, 4]
