"""L7: a partition goes only to a fitter replica, so no mix of impairments passes it around."""

from random import Random

import pytest
from msgspec import structs

from metadata.broker_reports import BrokerReport, ClusterTroubles, DiskSpeed, FullDisk, UnreachedPort, WrongClock
from metadata.deciding.fitness import Fitness, Impairment
from metadata.image import Partition
from metadata.requests import ElectLeadersRequest, PartitionName
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode

ALL = (1, 2, 3)
BLOCKED_1 = ((2, 1), (3, 1))
BALANCED_MS = 310_000


def ports(links):
    return tuple(UnreachedPort(broker_id=by, owner_id=to, address="h:9092", error="no answer") for by, to in links)


def full_disk(broker_id, **more):
    return FullDisk(broker_id=broker_id, path="/data", free_bytes=0, **more)


def fitness_of(links=(), full=(), clocks=(), syncs_ms=(), in_service=ALL, **troubles):
    summary = ClusterTroubles(
        unreached_ports=ports(links),
        full_disks=tuple(map(full_disk, full)),
        wrong_clocks=tuple(WrongClock(broker_id, -(10**9)) for broker_id in clocks),
        disk_speeds=tuple(
            DiskSpeed(broker_id=broker_id, path="/data", sync_ms=sync_ms, is_slow=sync_ms > 500)
            for broker_id, sync_ms in enumerate(syncs_ms, 1)
        ),
        **troubles,
    )
    return Fitness(summary, in_service)


def handover_of(fitness, state, needed=2):
    return fitness.handover(
        state, needed, full_disk=full_disk(state.leader) if state.leader in fitness.full_ids else None
    )


def partition(replicas=ALL, in_sync=None, eligible=()):
    return Partition(
        replicas=replicas, in_sync_replicas=in_sync or replicas, eligible_leader_replicas=eligible, leader=1
    )


STORIES = {
    "no follower reaches the leader": ({"links": BLOCKED_1}, {}, 2, (2, Impairment.UNREACHED)),
    "it could go on alone": ({"links": BLOCKED_1}, {}, 1, (2, Impairment.UNREACHED)),
    "it is alone in sync": ({"links": BLOCKED_1}, {"in_sync": (1,), "eligible": (3,)}, 2, (3, Impairment.UNREACHED)),
    "no replica has all records": ({"links": BLOCKED_1}, {"in_sync": (1,)}, 1, None),
    "the followers are dead": ({"in_service": (1,), "links": BLOCKED_1}, {"eligible": (3,), "in_sync": (1,)}, 2, None),
    "one is dead, one is blocked": ({"in_service": (1, 3), "links": [(3, 1)]}, {}, 2, (3, Impairment.UNREACHED)),
    "one is full, one is blocked": ({"full": [2], "links": [(3, 1)]}, {}, 2, (3, Impairment.UNREACHED)),
    "every port is blocked": ({"links": [(a, b) for a in ALL for b in ALL if a != b]}, {}, 2, None),
    "the leader reaches no port": ({"links": [(1, 2), (1, 3)]}, {}, 2, (2, Impairment.BLOCKED_LINKS)),
    "a follower reaches no port": ({"links": [(3, 1), (3, 2)]}, {}, 2, None),
    "writes need that follower": ({"links": [(3, 1), (3, 2)]}, {"replicas": (1, 3)}, 2, (3, Impairment.UNREACHED)),
    "writes don't need that follower": ({"links": [(3, 1), (3, 2)]}, {"replicas": (1, 3)}, 1, None),
    "the other end of a blocked link is blamed": ({"links": [(1, 2), (2, 1)]}, {}, 2, None),
    "a wrong clock": ({"clocks": [1]}, {}, 2, (2, Impairment.WRONG_CLOCK)),
    "it goes to a right clock": ({"clocks": [1, 2]}, {}, 2, (3, Impairment.WRONG_CLOCK)),
    "it is better than a bad disk": ({"clocks": [1], "full": [2], "syncs_ms": (2, 2, 900)}, {}, 2, None),
    "a slow disk is worse": ({"clocks": [2], "full": [3], "syncs_ms": (900, 2, 2)}, {}, 2, (2, Impairment.SLOW_DISK)),
    "a full disk": ({"full": [1, 2], "reporting": ALL}, {}, 2, (3, Impairment.FULL_DISK)),
    "the third has not reported": ({"full": [1, 2], "reporting": (1, 2)}, {}, 2, None),
    "the third is nearly full": ({"full": [1, 2], "reporting": ALL, "nearly_full": ALL}, {}, 2, None),
    "the third is not reached": ({"full": [1, 2], "links": [(1, 3), (2, 3)]}, {}, 2, None),
}


@pytest.mark.parametrize("story", STORIES)
def test_a_leader_hands_over_only_where_that_helps(story):
    troubles, state, needed, wanted = STORIES[story]
    assert handover_of(fitness_of(**troubles), partition(**state), needed) == wanted


def test_a_coordinator_without_a_reserve_goes_to_a_full_broker_that_is_known_to_have_one():
    own = full_disk(1, refuses_coordinators=True)
    fitness = Fitness(ClusterTroubles(full_disks=(own, full_disk(3)), reporting=(1, 3)), ALL)
    assert fitness.handover(partition(), 2, full_disk=own) is None
    assert fitness.handover(partition(), 2, full_disk=own, is_coordinated=True) == (3, Impairment.FULL_DISK)


@pytest.mark.ci
def test_no_mix_of_impairments_brings_a_partition_back_to_a_leader_that_has_given_it_up():
    moves_count = 0
    for seed in range(3000):
        rng = Random(seed)
        brokers = range(1, rng.choice([2, 3, 3, 5]) + 1)
        fitness = fitness_of(
            links=[(a, b) for a in brokers for b in brokers if a != b and rng.random() < 0.2],
            full=[one for one in brokers if rng.random() < 0.15],
            clocks=[one for one in brokers if rng.random() < 0.3],
            syncs_ms=[rng.choice([2, 2, 100, 600, 2000, 9000]) for _ in brokers],
            in_service=brokers,
        )
        replicas = tuple(rng.sample(brokers, rng.randint(2, len(brokers))))
        state, needed = structs.replace(partition(replicas), leader=rng.choice(replicas)), rng.randint(1, len(replicas))
        former = set()
        while (handover := handover_of(fitness, state, needed)) is not None:
            assert not fitness.objection(handover.successor, state, needed), seed
            former.add(state.leader)
            state = structs.replace(state, leader=handover.successor)
            assert state.leader not in former, seed
        assert former <= fitness.left_out_of_balance, seed
        moves_count += len(former)
    assert moves_count > 500


class Reporting(World):
    """Three brokers and the topic `t` on 1, 2 and 3. The brokers report `links` as failing."""

    links = resting = ()

    def __init__(self):
        super().__init__(brokers=3)
        self.create("t", ALL, min_insync_replicas="2")

    def beat(self, broker_id, **requests):
        own = ports(link for link in self.links if link[0] == broker_id)
        report = BrokerReport(unreached_ports=own, is_resting=broker_id in self.resting)
        return super().beat(broker_id, report=report, **requests)

    def elect(self, election, leader=None):
        names = (PartitionName(topic_id=self.image.topic("t").topic_id, partition=0),)
        return outcome(self.ask(ElectLeadersRequest(partitions=names, election=election, leader=leader)))

    def state_after(self, passed_ms):
        self.pass_time(passed_ms, alive=ALL)
        return self.image.topic("t").partitions[0]


@pytest.mark.ci
def test_an_eligible_replica_replaces_only_an_unreached_leader_which_returns_after_its_rest():
    world = Reporting()
    world.in_sync("t", 1, 3)
    world.in_sync("t", 1)
    assert world.state_after(500).eligible_leader_replicas == (3,)
    assert world.elect("DESIGNATED", 3) == ErrorCode.INELIGIBLE_REPLICA
    world.links = BLOCKED_1
    world.state_after(500)
    assert world.elect("DESIGNATED", 2) == ErrorCode.INELIGIBLE_REPLICA
    assert world.elect("DESIGNATED", 3) == ErrorCode.NONE
    state = world.state_after(BALANCED_MS)
    assert (state.leader, state.in_sync_replicas, state.eligible_leader_replicas) == (3, (1, 3), ())
    assert world.elect("PREFERRED") == ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
    world.links, world.resting = (), (1,)
    assert world.state_after(BALANCED_MS).leader == 3
    world.resting = ()
    assert world.state_after(BALANCED_MS).leader == 1


def test_the_successor_of_a_dead_leader_is_reached_by_the_others():
    world = Reporting()
    world.links = ((1, 2), (3, 2))
    world.state_after(500)
    world.die(1)
    assert world.leaders("t") == [3]
