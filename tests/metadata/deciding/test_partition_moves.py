"""Partitions move while they are written and read (KIP-455), and nothing acknowledged is given up on the way."""

import pytest

from metadata.answers import Refused
from metadata.requests import (
    CreatePartitionsRequest,
    PartitionReassignment,
    ReassignPartitionsRequest,
    SetReplicationThrottleRequest,
    UnregisterBrokerRequest,
)
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode


@pytest.fixture
def world() -> World:
    world = World(brokers=5)
    world.create("t", (1, 2, 3), min_insync_replicas="2")
    return world


def move(world: World, replicas: tuple[int, ...] | None, *, index: int = 0, **other):
    requested = PartitionReassignment(name="t", partition=index, replicas=replicas)
    return world.ask(ReassignPartitionsRequest(assignments=(requested,), **other))


def sets(world: World, index: int = 0) -> tuple[tuple[int, ...], ...]:
    state = world.partition("t", index)
    return state.replicas, state.adding_replicas, state.removing_replicas


def join(world: World, *broker_ids: int, index: int = 0):
    state = world.partition("t", index)
    return world.in_sync("t", *state.in_sync_replicas, *broker_ids, index=index)


def test_a_partition_moves_when_the_new_replica_has_caught_up(world):
    assert move(world, (2, 3, 4)).changed == 1
    assert sets(world) == ((2, 3, 4, 1), (4,), (1,))
    world.settle()
    assert world.partition("t").in_sync_replicas == (1, 2, 3)
    join(world, 4)
    world.settle()
    assert sets(world) == ((2, 3, 4), (), ())
    state = world.partition("t")
    assert (state.in_sync_replicas, state.original_replicas) == ((2, 3, 4), ())


def test_the_leader_hands_over_to_a_replica_that_stays_before_it_goes(world):
    """While the new leader takes over, the old one is still a replica in sync. When it is gone, nothing counts that it
    fetched while it was one (S3): should it come back, its log is another.
    """
    move(world, (4, 5, 3))
    join(world, 4, 5)
    steps = []
    while world.tick(after_ms=100):
        state = world.partition("t")
        steps.append((state.leader, state.leader_epoch, state.replicas))
    assert steps == [(4, 1, (4, 5, 3, 1, 2)), (4, 2, (4, 5, 3))]


def test_a_leader_that_stays_goes_on_leading(world):
    move(world, (3, 1, 4))
    join(world, 4)
    world.settle()
    state = world.partition("t")
    assert (state.leader, state.leader_epoch, state.replicas) == (1, 1, (3, 1, 4))


def test_a_move_does_not_end_where_too_few_good_copies_would_be_left(world):
    """Brokers 2 and 3 are down: with 4 in sync there are two copies, and without 1 there would be one."""
    world.die(2, 3)
    assert world.partition("t").in_sync_replicas == (1,)
    move(world, (4, 2, 3))
    join(world, 4)
    world.settle()
    assert sets(world) == ((4, 2, 3, 1), (4,), (1,))
    assert {*world.partition("t").in_sync_replicas} == {1, 4}
    world.start(2, incarnation=2)
    join(world, 2)
    world.settle()
    assert sets(world) == ((4, 2, 3), (), ())
    assert {*world.partition("t").in_sync_replicas} == {2, 4}


def test_a_dead_replica_is_replaced(world):
    world.die(3)
    move(world, (1, 2, 4))
    join(world, 4)
    world.settle()
    assert sets(world) == ((1, 2, 4), (), ())


def test_a_drain_goes_on_while_another_replica_is_down(world):
    world.die(3)
    move(world, (4, 2, 3))
    join(world, 4)
    world.settle()
    assert sets(world) == ((4, 2, 3), (), ())
    assert {*world.partition("t").in_sync_replicas} == {2, 4}


def test_a_partition_that_grows_is_written_meanwhile(world):
    """S2: the minimum of 2 counts from the moment when there are two replicas to count on."""
    world.create("one", (1,), min_insync_replicas="2")
    requested = PartitionReassignment(name="one", partition=0, replicas=(1, 2, 3))
    world.ask(ReassignPartitionsRequest(assignments=(requested,)))
    assert world.partition("one").in_sync_replicas_needed(2) == 1
    world.in_sync("one", 1, 2)
    world.settle()
    assert world.partition("one").adding_replicas == (2, 3)
    world.in_sync("one", 1, 2, 3)
    world.settle()
    assert world.partition("one").replicas == (1, 2, 3)
    assert world.partition("one").in_sync_replicas_needed(2) == 2


def test_fewer_replicas_are_there_at_once_where_they_are_in_sync(world):
    move(world, (2,))
    world.settle()
    assert sets(world) == ((2,), (), ())
    assert world.partition("t").leader == 2


def test_another_order_only_changes_the_preferred_leader(world):
    before = world.partition("t")
    move(world, (3, 2, 1))
    after = world.partition("t")
    assert sets(world) == ((3, 2, 1), (), ())
    assert (after.leader, after.in_sync_replicas) == (before.leader, before.in_sync_replicas)


def test_a_move_to_the_current_replicas_changes_nothing(world):
    before = world.image.topics
    answer = move(world, (1, 2, 3))
    assert (answer.changed, answer.refusals) == (0, ())
    assert before is world.image.topics


def test_a_cancelled_move_leaves_everything_as_it_was(world):
    before = world.partition("t")
    move(world, (4, 5, 2))
    join(world, 4)
    assert move(world, None).changed == 1
    after = world.partition("t")
    assert after.replicas == before.replicas
    assert ({*after.in_sync_replicas}, after.leader) == ({1, 2, 3}, 1)
    assert not after.is_reassigning
    assert after.original_replicas == ()


def test_a_cancelled_move_takes_leadership_from_an_added_replica(world):
    move(world, (4, 5, 2))
    join(world, 4, 5)
    world.tick(after_ms=100)
    assert world.partition("t").leader == 4
    move(world, None)
    state = world.partition("t")
    assert (state.replicas, state.leader, state.leader_epoch) == ((1, 2, 3), 1, 2)


def test_another_target_replaces_the_first(world):
    move(world, (4, 2, 3))
    join(world, 4)
    move(world, (5, 2, 3))
    assert sets(world) == ((5, 2, 3, 1), (5,), (1,))
    assert {*world.partition("t").in_sync_replicas} == {1, 2, 3}
    assert world.partition("t").original_replicas == (1, 2, 3)


def test_to_cancel_needs_a_move(world):
    assert outcome(move(world, None)) == ErrorCode.NO_REASSIGNMENT_IN_PROGRESS


def test_a_move_is_not_cancelled_while_only_the_added_replica_is_there(world):
    """S3, and no partition loses the leader that it has."""
    move(world, (4, 5, 2))
    join(world, 4)
    world.die(1, 2, 3)
    assert world.partition("t").leader == 4
    refused = move(world, None)
    assert outcome(refused) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert "would have no leader" in refused.refusals[0].message
    assert world.partition("t").leader == 4


def test_the_last_replica_with_all_acknowledged_records_is_not_removed():
    """S3, L2: a move is not cancelled if only the added replica holds all records, even while that one is down."""
    world = World(brokers=5)
    world.create("t", (1, 2, 3), min_insync_replicas="1")
    move(world, (4, 5, 2))
    join(world, 4)
    world.die(1, 2, 3)
    world.die(1, 2, 3, 4)
    assert (world.partition("t").leader, world.partition("t").eligible_leader_replicas) == (-1, (4,))
    for wished in (None, (1, 3)):
        refused = move(world, wished)
        assert outcome(refused) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
        assert "only [4] hold all acknowledged records" in refused.refusals[0].message


def test_a_partition_without_a_leader_may_be_moved_and_waits_for_it(world):
    world.die(1)
    world.die(1, 2)
    world.die(1, 2, 3)
    assert move(world, (4, 5)).changed == 1
    world.settle()
    assert world.partition("t").leader == -1
    world.start(2, incarnation=2)
    join(world, 4, 5)
    world.settle()
    assert sets(world) == ((4, 5), (), ())


@pytest.mark.parametrize(
    ("replicas", "advice"),
    [
        ((), "empty"),
        ((1, 1), "twice"),
        ((1, 9), "registered are [1, 2, 3, 4, 5]"),
        ((1, -1), "not registered"),
    ],
)
def test_a_wrong_target_is_refused_with_what_is_wrong(world, replicas, advice):
    refused = move(world, replicas)
    assert outcome(refused) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert advice in refused.refusals[0].message


def test_nothing_moves_to_a_broker_that_is_down(world):
    world.die(4)
    refused = move(world, (1, 2, 4))
    assert outcome(refused) == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert "online are [1, 2, 3, 5]" in refused.refusals[0].message
    assert move(world, (2, 3, 1)).changed == 1, "who is there already may be down"


def test_each_partition_of_a_request_is_answered_for_itself(world):
    world.create("u", (1, 2), (1, 2))
    requests = (
        PartitionReassignment(name="u", partition=0, replicas=(1, 3)),
        PartitionReassignment(name="u", partition=1, replicas=None),
        PartitionReassignment(name="u", partition=2, replicas=(1, 3)),
        PartitionReassignment(name="nowhere", partition=0, replicas=(1, 3)),
        PartitionReassignment(topic_id=world.new_id(), partition=0, replicas=(1, 3)),
        PartitionReassignment(name="t", topic_id=world.image.topic("u").topic_id, partition=0, replicas=(1, 3)),
        PartitionReassignment(name="u", partition=0, replicas=(1, 4)),
    )
    answer = world.ask(ReassignPartitionsRequest(assignments=requests))
    assert answer.changed == 1
    assert [(r.name, r.partition, r.code) for r in answer.refusals] == [
        ("u", 1, ErrorCode.NO_REASSIGNMENT_IN_PROGRESS),
        ("u", 2, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("nowhere", 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (None, 0, ErrorCode.UNKNOWN_TOPIC_ID),
        ("t", 0, ErrorCode.INCONSISTENT_TOPIC_ID),
        ("u", 0, ErrorCode.INVALID_REQUEST),
    ]
    assert world.partition("u").adding_replicas == (3,)


def test_a_retry_of_a_move_gets_the_same_refusals(world):
    command_id = world.command_id(1, 0)
    requests = (
        PartitionReassignment(name="t", partition=0, replicas=(1, 2, 4)),
        PartitionReassignment(name="t", partition=7, replicas=(1, 2, 4)),
    )
    request = ReassignPartitionsRequest(assignments=requests)
    first = world.ask(request, command_id=command_id)
    assert (first.changed, len(first.refusals)) == (1, 1)
    assert world.ask(request, command_id=command_id) == first


def test_validate_only_moves_nothing(world):
    before = world.image.topics
    assert move(world, (1, 2, 4), validate_only=True).changed == 1
    assert before is world.image.topics


def test_the_throttle_comes_with_the_move_and_is_changed_by_itself(world):
    move(world, (1, 2, 4), throttle_bytes_per_s=1000)
    assert world.image.replication_throttle_bytes_per_s == 1000
    assert world.history[-1][1].replication_throttle_changed
    move(world, (1, 2, 5))
    assert world.image.replication_throttle_bytes_per_s == 1000
    world.ask(SetReplicationThrottleRequest(bytes_per_s=None))
    assert world.image.replication_throttle_bytes_per_s is None


def test_a_move_goes_on_under_a_new_controller_and_another_leader(world):
    move(world, (4, 5, 2))
    world.new_controller()
    for broker_id in (1, 2, 3, 4, 5):
        world.beat(broker_id)
    world.die(1)
    assert world.partition("t").leader == 2
    join(world, 4, 5)
    world.settle()
    assert sets(world) == ((4, 5, 2), (), ())


def test_the_leader_of_an_arriving_move_may_stop_right_then(world):
    """In a controlled shutdown and on the way out at once: it is led by one of the target, in one go."""
    move(world, (4, 5, 2))
    world.beat(1, wants_shutdown=True)
    join(world, 4, 5)
    world.settle()
    assert sets(world) == ((4, 5, 2), (), ())
    assert world.partition("t").leader == 4
    assert world.beat(1, wants_shutdown=True).should_shut_down


def test_new_partitions_have_the_factor_that_the_topic_is_moving_to(world):
    move(world, (2, 4))
    world.ask(CreatePartitionsRequest(name="t", partitions_count=2))
    assert len(world.partition("t", 1).replicas) == 2


def test_a_broker_is_forgotten_only_after_it_was_drained(world):
    world.die(3)
    refused = world.ask(UnregisterBrokerRequest(broker_id=3))
    assert isinstance(refused, Refused)
    assert "kraft partition move" in refused.message
    move(world, (1, 2, 4))
    join(world, 4)
    world.settle()
    assert not isinstance(world.ask(UnregisterBrokerRequest(broker_id=3)), Refused)


def test_a_broker_that_is_being_added_is_not_forgotten(world):
    move(world, (1, 2, 4))
    world.die(4)
    assert isinstance(world.ask(UnregisterBrokerRequest(broker_id=4)), Refused)
