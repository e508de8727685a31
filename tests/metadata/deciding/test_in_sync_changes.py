"""A leader changes the in-sync replicas only from the current state of the partition and its brokers (S3, S9)."""

import pytest

from metadata.requests import AlterConfigsRequest, ConfigChange
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode, RefusedError


@pytest.fixture
def world() -> World:
    world = World(brokers=4)
    world.create("t", (1, 2, 3), (1, 2, 3), min_insync_replicas="2")
    return world


def state(world: World) -> tuple[tuple[int, ...], tuple[int, ...]]:
    partition = world.partition("t")
    return partition.in_sync_replicas, partition.eligible_leader_replicas


def test_a_slow_follower_leaves_and_comes_back(world):
    before = world.partition("t")
    answer = world.in_sync("t", 1, 2)
    assert (answer.changed, answer.refusals) == (1, ())
    assert state(world) == ((1, 2), ())
    world.in_sync("t", 3, 1, 2)
    assert state(world) == ((1, 2, 3), ())
    after = world.partition("t")
    assert (after.leader_epoch, after.partition_epoch) == (before.leader_epoch, before.partition_epoch + 2)


def test_a_replica_stays_eligible_only_if_it_leaves_below_the_minimum(world):
    """S3: broker 3 left while two were enough, so it may lack what they went on to acknowledge."""
    world.in_sync("t", 1, 2)
    world.in_sync("t", 1)
    assert state(world) == ((1,), (2,))
    world.die(1)
    assert world.partition("t").leader == 2


def test_a_replica_that_leaves_at_once_below_the_minimum_stays_eligible(world):
    world.in_sync("t", 1)
    assert state(world) == ((1,), (2, 3))


def test_while_a_replica_is_eligible_no_default_of_a_broker_lets_the_watermark_move(world):
    """S3: the controller's minimum is 2; the leader's broker may have been given another default."""
    world.in_sync("t", 1)
    assert world.partition("t").in_sync_replicas_needed(1) > 1
    world.in_sync("t", 1, 3)
    assert world.partition("t").in_sync_replicas_needed(2) == 2
    assert world.partition("t").in_sync_replicas_needed(1) == 1


def test_a_change_decided_under_another_minimum_is_not_applied(world):
    """S3: it would make broker 2 eligible while broker 1 alone may acknowledge."""
    late = []
    original, world.propose = world.propose, late.append
    world.in_sync("t", 1)
    world.propose = original
    world.ask(AlterConfigsRequest(name="t", changes=(ConfigChange(name="min.insync.replicas", value="1"),)))
    assert outcome(world.propose(late[0])) == ErrorCode.INVALID_UPDATE_VERSION
    assert state(world) == ((1, 2, 3), ())


@pytest.mark.parametrize(
    ("other", "code"),
    [
        ({"partition_epoch": 7}, ErrorCode.INVALID_UPDATE_VERSION),
        ({"leader_epoch": 7}, ErrorCode.UNKNOWN_LEADER_EPOCH),
        ({"partition": 2}, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ({"in_sync_replicas": ()}, ErrorCode.INVALID_REQUEST),
        ({"in_sync_replicas": ((2, 2), (3, 3))}, ErrorCode.INVALID_REQUEST),
        ({"in_sync_replicas": ((1, 1), (1, 1))}, ErrorCode.INVALID_REQUEST),
        ({"in_sync_replicas": ((1, 1), (4, 7))}, ErrorCode.INVALID_REQUEST),
        ({"in_sync_replicas": ((1, 1), (9, 9))}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_a_request_from_an_old_state_is_refused(world, other, code):
    before = world.image.topics
    assert outcome(world.alter(1, world.in_sync_change("t", (1, 2), **other))) == code
    assert before is world.image.topics


def test_the_topic_of_an_old_id_is_unknown(world):
    """S17."""
    requested = world.in_sync_change("t", (1, 2), topic_id=world.new_id())
    assert outcome(world.alter(1, requested)) == ErrorCode.UNKNOWN_TOPIC_ID


def test_only_the_leader_in_its_current_epoch_changes_the_in_sync_replicas(world):
    requested = world.in_sync_change("t", (1, 2))
    assert outcome(world.alter(2, requested)) == ErrorCode.INVALID_REQUEST
    old = world.epoch(1)
    world.start(1, incarnation=2)
    with pytest.raises(RefusedError) as caught:
        world.alter(1, requested, epoch=old)
    assert caught.value.code == ErrorCode.STALE_BROKER_EPOCH
    assert outcome(world.alter(1, requested)) == ErrorCode.FENCED_LEADER_EPOCH


def test_a_joiner_that_restarted_after_the_leader_saw_it_is_refused(world):
    """S9, KIP-903: it had caught up in an earlier broker epoch."""
    world.in_sync("t", 1, 2)
    requested = world.in_sync_change("t", (1, 2, 3))
    world.start(3, incarnation=2)
    assert outcome(world.alter(1, requested)) == ErrorCode.INELIGIBLE_REPLICA
    assert outcome(world.in_sync("t", 1, 2, 3)) == ErrorCode.NONE


def test_a_joiner_that_restarts_while_the_change_is_on_its_way_is_refused(world):
    """S9: decided by the controller, overtaken by a registration in the log."""
    world.in_sync("t", 1, 2)
    late = []
    original, world.propose = world.propose, late.append
    world.in_sync("t", 1, 2, 3)
    world.propose = original
    world.start(3, incarnation=2)
    assert outcome(world.propose(late[0])) == ErrorCode.INELIGIBLE_REPLICA


def test_a_fenced_or_stopping_broker_does_not_join(world):
    world.in_sync("t", 1, 2)
    world.beat(3, wants_shutdown=True)
    world.tick()
    assert world.image.brokers[3].in_controlled_shutdown
    assert outcome(world.in_sync("t", 1, 2, 3)) == ErrorCode.INELIGIBLE_REPLICA
    world.settle()
    assert world.image.brokers[3].fenced
    assert outcome(world.in_sync("t", 1, 2, 3)) == ErrorCode.INELIGIBLE_REPLICA


def test_each_partition_is_answered_for_itself(world):
    good = world.in_sync_change("t", (1, 2))
    stale = world.in_sync_change("t", (1, 2), index=1, partition_epoch=9)
    answer = world.alter(1, good, stale)
    assert answer.changed == 1
    assert [(r.partition, r.code) for r in answer.refusals] == [(1, ErrorCode.INVALID_UPDATE_VERSION)]
    assert world.partition("t").in_sync_replicas == (1, 2)
    assert world.partition("t", 1).in_sync_replicas == (1, 2, 3)


def test_a_repeated_request_changes_nothing_more(world):
    requested = world.in_sync_change("t", (1, 2))
    world.alter(1, requested)
    before = world.image.topics
    assert outcome(world.alter(1, requested)) == ErrorCode.INVALID_UPDATE_VERSION
    assert before is world.image.topics
