"""A reader that looks only where the delta points sees the whole difference."""

from metadata.delta import NOTHING, Delta
from metadata.requests import (
    AlterConfigsRequest,
    ConfigChange,
    CreatePartitionsRequest,
    CreateTopicRequest,
    DeleteTopicRequest,
)
from tests.metadata.harness.world import World


def test_each_kind_of_change_is_named_in_its_own_field_of_the_delta():
    world = World(brokers=2)
    start = world.image
    world.ask(CreateTopicRequest(name="t", partitions_count=2))
    topic_id = world.image.topic("t").topic_id
    assert world.history[-1][1] == Delta(created_topics=frozenset({topic_id}), changed_partitions={topic_id: {0, 1}})
    world.ask(CreatePartitionsRequest(name="t", partitions_count=3))
    assert list(world.history[-1][1].partitions()) == [(topic_id, 2)]
    world.ask(AlterConfigsRequest(name="t", changes=(ConfigChange(name="retention.ms", value="1"),)))
    assert world.history[-1][1] == Delta(changed_configs=frozenset({topic_id}))
    last = world.image.topic("t")
    world.ask(DeleteTopicRequest(name="t"))
    assert world.history[-1][1] == Delta(deleted_topics={topic_id: last})
    assert Delta.between(start, world.image) == NOTHING


def test_a_topic_that_came_and_went_unseen_is_not_mentioned():
    world = World(brokers=1)
    seen = len(world.history)
    world.ask(CreateTopicRequest(name="t"))
    world.ask(DeleteTopicRequest(name="t"))
    merged = Delta()
    for _, delta in world.history[seen:]:
        merged = merged.merge(delta)
    assert merged.is_empty


def test_a_topic_that_was_seen_and_came_again_is_both_deleted_and_created():
    world = World(brokers=1)
    world.ask(CreateTopicRequest(name="t"))
    old = world.image.topic("t")
    seen = len(world.history)
    world.ask(DeleteTopicRequest(name="t"))
    world.ask(CreateTopicRequest(name="t"))
    merged = world.history[seen][1].merge(world.history[seen + 1][1])
    assert merged.deleted_topics == {old.topic_id: old}
    assert merged.created_topics == {world.image.topic("t").topic_id}


def test_a_restart_of_a_leader_names_the_broker():
    world = World(brokers=1)
    world.register(1, incarnation=2)
    assert world.history[-1][1] == Delta(changed_brokers=frozenset({1}))
