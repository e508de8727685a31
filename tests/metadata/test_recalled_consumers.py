"""A new leader epoch brings consumers back from a follower that has left the in-sync replicas (S31)."""

import pytest

from metadata.commands import SetMetadataVersion
from metadata.image import LONGEVITY_METADATA_VERSION
from metadata.requests import CreateTopicRequest
from tests.metadata.world import World


def world_with(rack="zone", version=LONGEVITY_METADATA_VERSION):
    world = World()
    for broker_id in (1, 2, 3):
        world.start(broker_id, rack=rack and f"{rack}-{broker_id}")
    world.propose(SetMetadataVersion(expected_version=1, version=version, secret=bytes(16)))
    world.create("t", (1, 2, 3), min_insync_replicas="2")
    return world


def stop(world):
    world.beat(3, wants_shutdown=True)
    world.settle()


LEAVES = {
    "dies": lambda world: world.die(3),
    "stops": stop,
    "is dropped by the leader": lambda world: world.in_sync("t", 1, 2),
}


def state(world, topic="t"):
    partition = world.partition(topic)
    return partition.leader, partition.leader_epoch, partition.in_sync_replicas


@pytest.mark.parametrize("how", LEAVES)
def test_the_leader_gets_a_new_epoch_when_a_follower_with_a_rack_leaves(how):
    world = world_with()
    LEAVES[how](world)
    assert (1, 1, (1, 2)) == state(world)


@pytest.mark.parametrize("how", LEAVES)
@pytest.mark.parametrize("cluster", [{"rack": None}, {"version": LONGEVITY_METADATA_VERSION - 1}])
def test_the_epoch_stays_if_the_follower_cannot_have_had_consumers(how, cluster):
    world = world_with(**cluster)
    LEAVES[how](world)
    assert (1, 0, (1, 2)) == state(world)


def test_the_epoch_stays_when_a_follower_joins_and_when_too_few_remain_in_sync():
    world = world_with()
    world.in_sync("t", 1)
    assert (1, 0, (1,)) == state(world)
    world.in_sync("t", 1, 2, 3)
    assert (1, 0, (1, 2, 3)) == state(world)


def test_a_coordinator_keeps_its_epoch():
    world = world_with()
    world.ask(CreateTopicRequest(name="__consumer_offsets", replicas_assignments=((1, 2, 3),), internal=True))
    world.die(3)
    assert (1, 0, (1, 2)) == state(world, "__consumer_offsets")
