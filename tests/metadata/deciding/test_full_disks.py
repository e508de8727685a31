"""Every choice of a leader prefers a replica with space; a full one leads only if no other can (S19)."""

import pytest
from msgspec import structs

from metadata.answers import HeartbeatAnswer
from metadata.broker_reports import BrokerReport, FullDisk
from metadata.deciding.lost_replicas import can_drop_copy
from metadata.requests import CreateTopicRequest, ElectLeadersRequest, LostReplicasRequest, PartitionName
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode

BALANCED_MS = 310_000


class Disks(World):
    """Three brokers and the topic `t` on 1, 2 and 3; the brokers in `full` report a full disk."""

    full: tuple[int, ...] = ()

    def __init__(self, *full: int) -> None:
        super().__init__(brokers=3)
        self.create("t", (1, 2, 3))
        self.fill(*full)

    def fill(self, *full: int) -> None:
        self.full = full
        self.pass_time(500, alive=(1, 2, 3))

    def beat(self, broker_id: int, **requests) -> HeartbeatAnswer:
        disks = (FullDisk(broker_id=broker_id, path="/data", free_bytes=0),) if broker_id in self.full else ()
        return super().beat(broker_id, report=BrokerReport(full_disks=disks), **requests)

    def elect(self, election: str, leader: int | None = None) -> ErrorCode:
        names = (PartitionName(topic_id=self.image.topic("t").topic_id, partition=0),)
        return outcome(self.ask(ElectLeadersRequest(partitions=names, election=election, leader=leader)))


def stop(world: Disks) -> None:
    world.beat(1, wants_shutdown=True)
    world.settle()


def lose_replica(world: Disks) -> None:
    replicas = ((world.image.topic("t").topic_id, 0),)
    world.ask(LostReplicasRequest(broker_id=1, broker_epoch=world.epoch(1), loss="MISSING", replicas=replicas))


@pytest.mark.parametrize("end_leadership", [lambda world: world.die(1), stop, lose_replica])
@pytest.mark.parametrize(("full", "leader"), [((), 2), ((2,), 3), ((1, 2, 3), 2)])
def test_the_next_leader_has_space_if_an_in_sync_replica_has(end_leadership, full, leader):
    world = Disks(*full)
    end_leadership(world)
    assert world.leaders("t") == [leader]


def test_a_full_replica_that_is_in_sync_leads_before_one_with_space_that_is_not():
    world = Disks(2)
    world.in_sync("t", 1, 2)
    world.die(1)
    assert world.leaders("t") == [2]


def test_a_full_broker_gets_its_partitions_back_only_when_it_has_space():
    world = Disks(1, 2)
    assert (world.elect("DESIGNATED"), world.leaders("t")) == (ErrorCode.NONE, [3])
    assert world.elect("PREFERRED") == ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
    assert world.elect("DESIGNATED", 2) == ErrorCode.INELIGIBLE_REPLICA
    world.pass_time(BALANCED_MS, alive=(1, 2, 3))
    assert world.leaders("t") == [3]
    world.fill()
    world.pass_time(BALANCED_MS, alive=(1, 2, 3))
    assert world.leaders("t") == [1]


def test_an_operator_chooses_among_full_brokers():
    world = Disks(1, 2, 3)
    assert (world.elect("DESIGNATED", 3), world.leaders("t")) == (ErrorCode.NONE, [3])
    assert (world.elect("PREFERRED"), world.leaders("t")) == (ErrorCode.NONE, [1])


@pytest.mark.parametrize(
    ("full", "factor", "holders", "leaders"),
    [((2,), 1, {1, 3}, {1, 3}), ((2,), 3, {1, 2, 3}, {1, 3}), ((1, 2, 3), 1, {1, 2, 3}, {1, 2, 3})],
)
def test_a_new_topic_is_put_on_a_full_broker_only_if_the_others_are_too_few(full, factor, holders, leaders):
    world = Disks(*full)
    world.ask(CreateTopicRequest(name="new", partitions_count=6, replication_factor=factor))
    assert {replica for state in world.image.topic("new").partitions for replica in state.replicas} == holders
    assert set(world.leaders("new")) == leaders


@pytest.mark.parametrize(
    ("minimum", "in_sync", "is_allowed"),
    [(1, (1, 2), True), (2, (1, 2), True), (1, (1,), False), (1, (1, 2, 4), False), (3, (1, 2), False)],
)
def test_s21_a_full_follower_may_drop_its_copy_only_beside_enough_in_sync_replicas(minimum, in_sync, is_allowed):
    world = World(brokers=4)
    world.create("t", (1, 2, 3, 4), min_insync_replicas=str(minimum))
    world.in_sync("t", 1, 2, 3, *({4} & set(in_sync)))
    world.in_sync("t", *in_sync)
    before = world.partition("t")
    stale_join = world.in_sync_change("t", (*dict.fromkeys((*in_sync, 4)),))
    replicas = ((world.image.topic("t").topic_id, 0),)
    world.ask(LostReplicasRequest(broker_id=4, broker_epoch=world.epoch(4), loss="FULL", replicas=replicas))
    assert world.partition("t").leader_epoch == before.leader_epoch + is_allowed
    if is_allowed:
        world.alter(1, stale_join)
    assert world.partition("t").in_sync_replicas == in_sync


def test_s21_neither_an_eligible_replica_drops_its_copy_nor_one_that_counts_on_a_damaged_replica():
    state = structs.replace(Disks().partition("t"), in_sync_replicas=(1, 2))
    assert can_drop_copy(state, 3, 2)
    assert not can_drop_copy(structs.replace(state, eligible_leader_replicas=(3,)), 3, 2)
    assert not can_drop_copy(state, 3, 2, gap_ids={2})
