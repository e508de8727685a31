"""The controller ends a leader's epoch for the consumers of a follower only when that leader asks for it (S31)."""

import pytest

from metadata.commands import SetMetadataVersion
from metadata.requests import AlterPartitionRequest
from tests.metadata.harness.world import World


@pytest.fixture
def world():
    world = World()
    for broker_id in (1, 2, 3):
        world.start(broker_id, rack=f"zone-{broker_id}")
    world.propose(SetMetadataVersion(expected_version=1, version=8, secret=bytes(16)))
    for topic in ("t", "other"):
        world.create(topic, (1, 2, 3), min_insync_replicas="2")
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


def recall(world, *in_sync):
    """Return a request that changes both topics, and recalls the consumers of only one."""
    changes = tuple(world.in_sync_change(topic, in_sync) for topic in ("t", "other"))
    recalls = ((changes[0].topic_id, 0),)
    return AlterPartitionRequest(broker_id=1, broker_epoch=world.epoch(1), changes=changes, recalls=recalls)


@pytest.mark.parametrize("how", LEAVES)
def test_the_epoch_stays_when_a_follower_with_a_rack_leaves(world, how):
    LEAVES[how](world)
    assert state(world) == (1, 0, (1, 2))


def test_a_recall_ends_the_epoch_of_its_partition_once_even_if_it_arrives_twice(world):
    world.die(3)
    request = recall(world, 1, 2)
    for _ in range(2):
        world.ask(request)
        assert (state(world), state(world, "other")) == ((1, 1, (1, 2)), (1, 0, (1, 2)))


def test_a_recall_that_comes_with_other_in_sync_replicas_keeps_the_epoch(world):
    world.die(3)
    world.ask(recall(world, 1))
    assert state(world) == (1, 0, (1,))
