"""Elections by an operator (KIP-460): a leader may lack acknowledged records only if the operator allows it and no
other replica can lead (L2).
"""

import pytest

from metadata.requests import ElectLeadersRequest, PartitionName
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode, RefusedError

NAMES = (PartitionName(name="t", partition=0),)


@pytest.fixture
def world() -> World:
    world = World(brokers=4, rebalances_leaders=False)
    world.create("t", (1, 2, 3), min_insync_replicas="2")
    return world


def elect(world: World, election: str, leader: int | None = None, partitions=NAMES):
    return world.ask(ElectLeadersRequest(partitions=partitions, election=election, leader=leader))


def state(world: World) -> tuple[int, int, tuple[int, ...], tuple[int, ...]]:
    partition = world.partition("t")
    return partition.leader, partition.leader_epoch, partition.in_sync_replicas, partition.eligible_leader_replicas


def stop_complete_replicas(world: World) -> None:
    """Stop brokers 2 and 3, which hold all records; broker 1 is back and may lack some."""
    world.die(1)
    world.die(1, 2)
    world.die(1, 2, 3)
    world.start(1, incarnation=2)
    assert (state(world)[0], *state(world)[2:]) == (-1, (), (2, 3))


def test_leadership_is_transferred_to_an_in_sync_replica(world):
    assert elect(world, "DESIGNATED", 3).changed == 1
    assert state(world) == (3, 1, (1, 2, 3), ())
    world.settle()
    assert world.partition("t").leader == 3


def test_leadership_is_transferred_to_any_other_one(world):
    assert elect(world, "DESIGNATED").changed == 1
    assert world.partition("t").leader == 2


@pytest.mark.parametrize(
    ("leader", "code"),
    [(1, ErrorCode.ELECTION_NOT_NEEDED), (4, ErrorCode.INVALID_REQUEST), (9, ErrorCode.INVALID_REQUEST)],
)
def test_a_designated_leader_that_makes_no_sense_is_refused(world, leader, code):
    before = world.image.topics
    assert outcome(elect(world, "DESIGNATED", leader)) == code
    assert before is world.image.topics


def test_a_designated_leader_must_be_in_sync_and_in_service(world):
    world.in_sync("t", 1, 2)
    assert outcome(elect(world, "DESIGNATED", 3)) == ErrorCode.INELIGIBLE_REPLICA
    world.now_ms += 10_000
    world.beat(1)
    silent = elect(world, "DESIGNATED", 2)
    assert outcome(silent) == ErrorCode.INELIGIBLE_REPLICA
    assert "choose one of []" in silent.refusals[0].message
    assert outcome(elect(world, "DESIGNATED")) == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE


def test_a_leader_is_designated_for_named_partitions_only(world):
    for leader in (None, 2):
        with pytest.raises(RefusedError) as caught:
            elect(world, "DESIGNATED", leader, partitions=None)
        assert caught.value.code == ErrorCode.INVALID_REQUEST


def test_the_preferred_leader_gets_its_partition_back(world):
    world.die(1)
    world.start(1, incarnation=2)
    assert outcome(elect(world, "PREFERRED")) == ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
    world.in_sync("t", 1, 2, 3)
    assert outcome(elect(world, "PREFERRED")) == ErrorCode.NONE
    assert state(world) == (1, 2, (1, 2, 3), ())
    assert outcome(elect(world, "PREFERRED")) == ErrorCode.ELECTION_NOT_NEEDED


def test_all_preferred_leaders_are_elected_at_once_without_refusals(world):
    world.create("u", (2, 1), (1, 2), (4, 1))
    world.die(2, 4)
    world.start(2, incarnation=2)
    world.in_sync("u", 1, 2)
    answer = elect(world, "PREFERRED", partitions=None)
    assert (answer.changed, answer.refusals) == (1, ())
    assert world.leaders("u") == [2, 1, 1]


def test_an_unclean_election_is_for_a_partition_without_a_leader(world):
    assert outcome(elect(world, "UNCLEAN")) == ErrorCode.ELECTION_NOT_NEEDED


def test_an_operator_gives_up_what_is_lost(world):
    """L2."""
    stop_complete_replicas(world)
    assert outcome(elect(world, "UNCLEAN")) == ErrorCode.NONE
    assert (state(world)[0], *state(world)[2:]) == (1, (1,), ())
    world.start(2, incarnation=2)
    assert world.partition("t").leader == 1


def test_an_operator_chooses_the_replica_that_leads(world):
    stop_complete_replicas(world)
    assert outcome(elect(world, "UNCLEAN", 2)) == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    assert outcome(elect(world, "UNCLEAN", 4)) == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    assert outcome(elect(world, "UNCLEAN", 1)) == ErrorCode.NONE
    assert world.partition("t").leader == 1


def test_no_record_is_given_up_while_a_complete_replica_is_in_service(world):
    stop_complete_replicas(world)
    world.register(3, incarnation=2)
    world.beat(3)
    for proposal in world.controller.tick(world.image, world.now_ms):
        if "Unfence" in type(proposal.command).__name__:
            world.propose(proposal)
    assert world.image.brokers[3].in_service
    assert outcome(elect(world, "UNCLEAN")) == ErrorCode.ELECTION_NOT_NEEDED
    world.now_ms += world.settings.proposal_retry_ms
    world.settle()
    assert world.partition("t").leader == 3


def test_the_last_known_leader_is_the_first_choice_of_an_unclean_election(world):
    """It has the most of what can be saved. All three have lost the folder, broker 3 was the last to lead."""
    world.die(1)
    world.die(1, 2)
    world.die(1, 2, 3)
    partition = world.partition("t")
    assert partition.last_known_leader == 3
    world.start(1, incarnation=2)
    assert outcome(elect(world, "UNCLEAN")) == ErrorCode.NONE
    assert world.partition("t").leader == 1


def test_all_partitions_without_a_leader_get_one_at_once(world):
    world.create("u", (2, 3), (1, 4), min_insync_replicas="1")
    stop_complete_replicas(world)
    answer = elect(world, "UNCLEAN", partitions=None)
    assert (answer.changed, answer.refusals) == (1, ())
    assert world.partition("t").leader == 1
    assert world.leaders("u") == [-1, 4]


def test_partitions_are_named_by_name_or_id(world):
    topic_id = world.image.topic("t").topic_id
    names = (
        PartitionName(topic_id=topic_id, partition=0),
        PartitionName(name="u", topic_id=topic_id, partition=0),
        PartitionName(name="u", partition=0),
        PartitionName(partition=0),
        PartitionName(name="t", partition=-1),
    )
    answer = elect(world, "DESIGNATED", 2, partitions=names)
    assert answer.changed == 1
    assert [refusal.code for refusal in answer.refusals] == [
        ErrorCode.INCONSISTENT_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]
