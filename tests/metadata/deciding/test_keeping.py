"""The cluster keeps its voters and replicas, and comes to an end with that (V13); a recovery reuses nothing (V10)."""

import itertools
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from broker.health.cluster_health import PartitionSurvey, voter_rack_notices
from kraft.generations import INDEX_JUMP
from metadata.broker_settings import CLUSTER_WIDE, throttle_bytes_per_s
from metadata.commands import BeginTimeline
from metadata.deciding import recovery_plan, voter_choice
from metadata.deciding.decision_context import TopicPolicy
from metadata.deciding.keeper import QuorumView, RedundancyKeeper
from metadata.deciding.recovery_plan import LogEnd, NodeLogs, next_generation, plan_recovery
from metadata.deciding.voter_choice import Candidate, Fitness, choose_voters, next_voter_step
from metadata.directory_proofs import DirectoryProof, Position
from metadata.keeping import GROWING
from metadata.locations import Location
from metadata.requests import (
    AllocateProducerIdsRequest,
    AlterBrokerConfigsRequest,
    ConfigChange,
    CreatePartitionsRequest,
    CreateTopicRequest,
    DrainBrokerRequest,
    PartitionReassignment,
    ReassignPartitionsRequest,
    RegistrationRequest,
    SetMetadataVersionRequest,
)
from tests.metadata.harness.world import CLUSTER_ID, World, an_id

SETTLED, FRESH, ABSENT, LOST, DRAINED = Fitness
HERE = Location(None, "here")
LOST_AFTER_MS = 10_000


def keep_voters(nodes: list[Candidate], wanted: int) -> list[int]:
    """The voters after all changes; each adds a node that can vote, and never passes through none."""
    for _ in range(2 * len(nodes)):
        leader_id = min((node for node in nodes if node.is_voter), key=lambda n: n.fitness is not SETTLED).node_id
        step = next_voter_step(nodes, choose_voters(nodes, wanted, leader_id=leader_id), leader_id=leader_id)
        if step is None:
            return [node.node_id for node in nodes if node.is_voter]
        (changed,) = [node for node in nodes if node.node_id == step.node_id]
        assert not step.is_voter or changed.fitness in (SETTLED, FRESH), "V13: a node that is down gets a vote"
        nodes = [node._replace(is_voter=step.is_voter) if node is changed else node for node in nodes]
    raise AssertionError("V13: the changes do not end")


def nodes_of(voters: list[Fitness], observers: list[Fitness], racks: str = "") -> list[Candidate]:
    return [
        Candidate(number, number <= len(voters), fitness, Location(racks[number - 1], "here") if racks else HERE)
        for number, fitness in enumerate([*voters, *observers], start=1)
    ]


@pytest.mark.parametrize(
    ("voters", "observers", "racks", "wanted", "expected"),
    [
        ([SETTLED], [FRESH], "", 3, [1]),
        ([SETTLED], [FRESH, ABSENT], "", 3, [1]),
        ([SETTLED], [FRESH, FRESH], "", 3, [1, 2, 3]),
        ([SETTLED] * 3, [SETTLED], "", 5, [1, 2, 3]),
        ([SETTLED, SETTLED, ABSENT], [SETTLED], "", 3, [1, 2, 3]),
        ([SETTLED, SETTLED, LOST], [], "", 3, [1, 2, 3]),
        ([SETTLED, SETTLED, LOST], [FRESH], "", 3, [1, 2, 4]),
        ([SETTLED, SETTLED], [LOST, ABSENT], "", 3, [1, 2]),
        ([SETTLED] * 4 + [LOST], [], "", 5, [1, 2, 3]),
        ([DRAINED], [FRESH], "", 1, [2]),
        ([DRAINED], [], "", 1, [1]),
        ([SETTLED, SETTLED, DRAINED], [], "", 3, [1]),
        ([ABSENT, SETTLED, SETTLED], [], "", 1, [2]),
        ([SETTLED] * 3, [FRESH], "aabc", 3, [1, 2, 3]),
        ([SETTLED] * 3, [SETTLED], "aabc", 3, [1, 3, 4]),
        ([SETTLED, SETTLED, ABSENT], [SETTLED], "aabc", 3, [1, 2, 3]),
    ],
)
def test_the_choice_of_voters(voters, observers, racks, wanted, expected):
    assert keep_voters(nodes_of(voters, observers, racks), wanted) == expected


FITNESSES = st.lists(st.sampled_from(Fitness), max_size=4)


@given(FITNESSES, FITNESSES, st.text("abc", min_size=9, max_size=9), st.sampled_from([1, 3, 5]))
def test_v13_keeping_voters_ends_with_an_odd_number(others, observers, racks, wanted):
    voters = keep_voters(nodes_of([SETTLED, *others], observers, racks), wanted)
    assert len(voters) in (1, 3, 5) or (len(voters) == 2 and {ABSENT, LOST} & {*others, *observers})
    assert len(voters) <= wanted


def test_v13_a_dead_candidate_that_counts_is_found():
    dead_is_fresh = SimpleNamespace(**Fitness.__members__ | {"FRESH": ABSENT})
    with patch.object(voter_choice, "Fitness", dead_is_fresh), pytest.raises(AssertionError, match="V13"):
        keep_voters(nodes_of([SETTLED], [ABSENT, ABSENT]), 3)


class Kept(World):
    """A new cluster whose controller keeps it; every copy ends when `finish` says so."""

    def __init__(self, brokers: int, **settings: str) -> None:
        super().__init__(
            brokers=brokers, policy=TopicPolicy(default_partitions_count=6, default_replication_factor=GROWING)
        )
        self.upgrade()
        self.keeper, self.disk_percents, self.notes = RedundancyKeeper(), {}, ""
        self.configure(broker_lost_after_ms=str(LOST_AFTER_MS), **settings)

    def configure(self, **settings: str) -> None:
        changes = tuple(ConfigChange(name=name.replace("_", "."), value=value) for name, value in settings.items())
        self.ask(AlterBrokerConfigsRequest(broker_id=CLUSTER_WIDE, changes=changes))

    def keep(self) -> bool:
        """One round; returns whether it proposed anything."""
        context = self.controller.context(self.image, self.now_ms, new_id=self.new_id())
        settings = self.controller.keeping_settings(self.image)
        quorum = QuorumView(1, [1], context.usable_brokers)
        keeping = self.keeper.decide(context, settings, quorum, disk_percents=self.disk_percents, now_ms=self.now_ms)
        self.notes = "\n".join(keeping.notes)
        for command in keeping.commands:
            self.propose(command)
        return bool(keeping.commands)

    def finish(self) -> None:
        """Let all copies catch up, until the cluster has nothing more to do."""
        for _ in range(50):
            counts = [one.target_count for one in self.partitions()]
            has_decided = self.keep()
            assert all(count <= one.target_count for count, one in zip(counts, self.partitions(), strict=True))
            for broker_id in self.image.brokers:
                assert sum(broker_id in one.adding_replicas for one in self.partitions()) <= 4
            moving = [
                (t.name, i, p)
                for t in self.image.topics.values()
                for i, p in enumerate(t.partitions)
                if p.is_reassigning
            ]
            for name, index, state in moving:
                self.in_sync(name, *{*state.in_sync_replicas, *state.adding_replicas}, index=index)
            self.pass_time(500, alive=self.alive)
            if not (has_decided or moving):
                return
        raise AssertionError("V13: the moves do not end")

    @property
    def alive(self) -> tuple[int, ...]:
        return tuple(broker_id for broker_id, broker in self.image.brokers.items() if not broker.fenced)

    def lose(self, *broker_ids: int) -> None:
        self.die(*broker_ids)
        self.keep()
        self.pass_time(LOST_AFTER_MS, alive=self.alive)

    def partitions(self):
        return [partition for topic in self.image.topics.values() for partition in topic.partitions]

    def replicas(self, name: str) -> list[set[int]]:
        return [set(partition.replicas) for partition in self.image.topic(name).partitions]

    def move(self, name: str, *replicas: int) -> None:
        self.ask(
            ReassignPartitionsRequest(assignments=(PartitionReassignment(name=name, partition=0, replicas=replicas),))
        )


def test_topics_without_a_stated_factor_grow_once_the_cluster_keeps_three_voters():
    world = Kept(1)
    world.ask(CreateTopicRequest(name="grows"))
    world.ask(CreateTopicRequest(name="chosen", configs=(ConfigChange(name="min.insync.replicas", value="1"),)))
    world.ask(CreateTopicRequest(name="stated", replication_factor=1))
    world.start(2)
    world.start(3)
    assert not world.keep()
    world.configure(controller_quorum_wanted_voters="3")
    world.restore()
    world.finish()
    assert (world.replicas("grows"), world.replicas("stated")) == ([{1, 2, 3}] * 6, [{1}] * 6)
    assert sorted(partition.replicas[0] for partition in world.image.topic("grows").partitions) == [1, 1, 2, 2, 3, 3]
    world.ask(CreateTopicRequest(name="later"))
    minimums = [
        world.image.topic(name).configs.get("min.insync.replicas") for name in ("grows", "chosen", "stated", "later")
    ]
    assert minimums == ["2", "1", None, "2"]
    assert not any(topic.grows or topic.automatic_moves for topic in world.image.topics.values())


def test_an_operator_who_changes_the_factor_ends_the_growth():
    world = Kept(3)
    world.ask(CreateTopicRequest(name="t", partitions_count=1))
    (first,) = world.partition("t").replicas
    world.move("t", first, first % 3 + 1)
    world.configure(controller_quorum_wanted_voters="3")
    world.finish()
    assert len(world.partition("t").replicas) == 2


def test_the_replicas_of_a_lost_broker_are_restored_those_with_the_fewest_in_sync_first():
    world = Kept(4)
    world.create("t", *[(1, 2, 3)] * 6)
    world.in_sync("t", 1, 3, index=5)
    world.die(3)
    assert not world.keep()
    assert "if node 3 is not back in 10 s" in world.notes
    world.pass_time(LOST_AFTER_MS, alive=world.alive)
    assert world.keep()
    assert [one.is_reassigning for one in world.partitions()] == [True] * 3 + [False] * 2 + [True]
    assert (throttle_bytes_per_s(world.image, 1), throttle_bytes_per_s(world.image, 4)) == (None, 50_000_000)
    world.finish()
    assert (world.replicas("t"), throttle_bytes_per_s(world.image, 4)) == ([{1, 2, 4}] * 6, None)


@pytest.mark.parametrize(
    ("brokers", "placements", "mode", "outlook", "moves"),
    [
        (3, [(1, 2, 3)], "repair", "it counts as lost, but no other node can replace it", False),
        (3, [(3,)], "repair", "it counts as lost, but no other node can replace it", False),
        (3, [(1, 2, 3), (1, 3)], "repair", "some of its replicas move to other nodes", True),
        (4, [(1, 2, 3)], "repair", "its replicas move to other nodes", True),
        (4, [(1, 2, 3)], "off", "it counts as lost, but its replicas stay, because automatic repair is off", False),
    ],
)
def test_the_note_about_a_node_that_is_down_says_what_will_happen(brokers, placements, mode, outlook, moves):
    world = Kept(brokers, auto_replica_moves=mode)
    for index, replicas in enumerate(placements):
        world.create(f"t{index}", replicas)
    world.die(3)
    world.keep()
    assert f"if node 3 is not back in 10 s (broker.lost.after.ms), {outlook}" in world.notes.splitlines()
    world.pass_time(LOST_AFTER_MS, alive=world.alive)
    world.keep()
    assert any(world.partition(f"t{index}").is_reassigning for index in range(len(placements))) == moves


def test_a_broker_that_returns_keeps_its_replicas_but_an_operators_move_goes_on():
    world = Kept(4)
    world.create("own", (1, 2, 3))
    world.create("t", (1, 2, 3))
    world.die(3)
    world.move("own", 1, 2, 4)
    world.lose(3)
    assert world.keep()
    world.start(3, incarnation=2)
    world.keep()
    assert (world.partition("t").replicas, world.partition("own").is_reassigning) == ((1, 2, 3), True)


@pytest.mark.parametrize(
    ("hindrance", "note"),
    [
        (lambda world: world.configure(auto_replica_moves="off"), "kraft partition keep repair"),
        (lambda world: world.disk_percents.update({4: 81}), "the disks of brokers [4] are above"),
        (lambda world: world.ask(DrainBrokerRequest(broker_id=4)), "add a node"),
        (lambda world: world.die(2), "2 of 4 brokers are offline"),
    ],
)
def test_a_repair_waits_and_says_why(hindrance, note):
    world = Kept(4)
    world.create("t", (1, 2, 3))
    world.lose(3)
    hindrance(world)
    assert not world.keep()
    assert "t-0 waits with a replica on a lost broker" in world.notes
    assert note in world.notes


def test_a_repair_is_planned_again_after_a_second_loss():
    world = Kept(7)
    world.create("t", (1, 2, 3))
    world.lose(3)
    assert world.keep()
    world.lose(2)
    world.finish()
    assert world.replicas("t") == [{1, 4, 5}]


def test_v13_a_copy_that_nearly_fills_a_disk_is_cancelled_and_not_tried_again():
    world = Kept(4)
    world.create("t", (1, 2, 3))
    world.lose(3)
    assert world.keep()
    world.disk_percents[4] = 90
    assert not world.keep()
    world.disk_percents[4] = 91
    assert world.keep()
    world.disk_percents[4] = 50
    assert (world.keep(), world.replicas("t")) == (False, [{1, 2, 3}])
    assert "nearly filled a disk" in world.notes
    world.start(5)
    world.finish()
    assert world.replicas("t") == [{1, 2, 5}]


def test_a_drained_broker_gets_new_replicas_only_if_the_others_are_too_few():
    world = Kept(3)
    world.ask(DrainBrokerRequest(broker_id=3))
    world.ask(CreateTopicRequest(name="two", replication_factor=2))
    world.ask(CreateTopicRequest(name="three", replication_factor=3))
    assert (world.replicas("two"), world.replicas("three")) == ([{1, 2}] * 6, [{1, 2, 3}] * 6)


def test_a_tool_that_replaces_all_settings_leaves_what_the_cluster_keeps():
    world = Kept(1, controller_quorum_wanted_voters="3", auto_replica_moves="off")
    retention = ConfigChange(name="log.retention.ms", value="1000")
    world.ask(AlterBrokerConfigsRequest(broker_id=CLUSTER_WIDE, changes=(retention,), replaces=True))
    assert world.controller.keeping_settings(world.image)[:3] == (3, "off", LOST_AFTER_MS)


def test_a_partition_without_a_leader_waits_for_its_broker():
    world = Kept(3)
    world.create("t", (3,))
    world.lose(3)
    assert not world.keep()
    assert "no leader" in world.notes


def test_a_move_to_a_drained_broker_ends_its_mark():
    world = Kept(2)
    world.create("t", (1,))
    world.ask(DrainBrokerRequest(broker_id=2))
    world.start(2, incarnation=2)
    assert world.image.brokers[2].mark == "drained"
    world.move("t", 2)
    assert not world.image.brokers[2].mark


def test_balance_fills_a_new_broker_once():
    world = Kept(3)
    world.create("t", *itertools.islice(itertools.cycle([(1, 2), (2, 3), (3, 1)]), 12))
    world.start(4)
    assert not world.keep()
    world.configure(auto_replica_moves="balance")
    world.finish()
    assert [sum(broker_id in replicas for replicas in world.replicas("t")) for broker_id in (1, 2, 3, 4)] == [6] * 4
    assert sum(partition.replicas[0] == 4 for partition in world.partitions()) == 3
    world.create("by-hand", *[(1, 2)] * 10)
    assert not world.keep()


def test_an_upgraded_cluster_keeps_nothing_until_it_is_asked():
    world = World(brokers=3)
    world.create("t", (1,))
    world.ask(SetMetadataVersionRequest(version=4))
    assert world.controller.keeping_settings(world.image)[:2] == (0, "off")


def recovery_gives_nothing_twice() -> None:
    """Node 1 is isolated with an old image, while the others go on; then it recovers."""
    world = Kept(3)
    world.create("t", (1, 2, 3))
    old = world.image
    for number in range(6):
        world.propose(BeginTimeline(timeline_id=an_id(2**20 * (number + 1) - 1)))
        world.start(2 + number % 2, incarnation=2 + number)
    world.die(1)
    world.ask(AllocateProducerIdsRequest(broker_id=2, broker_epoch=world.epoch(2)))
    first = old.brokers[1]
    request = RegistrationRequest(
        broker_id=1, cluster_id=CLUSTER_ID, incarnation_id=an_id(1), directory_ids=(), http=first.http, peer=first.peer
    )
    facts = {"is_intact": True, "last_epoch": 0, "end_offset": 1, "size_bytes": 1}
    log = LogEnd(topic_id=old.topic("t").topic_id, topic_name="t", partition=0, **facts)
    plan = plan_recovery(old, [NodeLogs(registration=request, logs=(log,))])
    image = next_generation(old, plan, index=old.applied_index + 2**32, timeline_id=an_id(9), secret=bytes(range(16)))
    assert image.next_producer_id > world.image.next_producer_id
    assert image.topic("t").partitions[0].leader_epoch > world.partition("t").leader_epoch
    assert image.brokers[1].epoch > world.image.applied_index
    assert (old.access.secret, old.quorum_id) != (image.access.secret, image.quorum_id)
    assert [image.brokers[broker_id].mark for broker_id in (2, 3)] == ["lost", "lost"]


def test_v10_a_recovery_gives_no_epoch_or_producer_id_twice():
    recovery_gives_nothing_twice()


def test_metadata_from_before_a_lost_majority_is_recovered_without_skipping_the_jump_of_its_index():
    world = Kept(3)
    old, first = world.image, world.image.brokers[1]
    proof = DirectoryProof(position=Position(index=old.applied_index + INDEX_JUMP + 40))
    request = RegistrationRequest(
        broker_id=1, cluster_id=CLUSTER_ID, incarnation_id=an_id(1), directory_ids=(), http=first.http, peer=first.peer
    )
    plan = plan_recovery(old, [NodeLogs(registration=replace(request, proofs=(proof,)), logs=())])
    assert plan.skipped_entries == recovery_plan.INDEX_STEP + 40


@pytest.mark.parametrize("jump", ["GENERATION_PRODUCER_ID_STEP", "EPOCH_STEP"])
def test_v10_a_missing_jump_is_found(jump):
    with patch.object(recovery_plan, jump, 0), pytest.raises(AssertionError):
        recovery_gives_nothing_twice()


ZONES = dict(zip(range(1, 7), "abcabc", strict=True))


def in_zones():
    world = Kept(1)
    world.die(1)
    for broker_id, zone in ZONES.items():
        world.start(broker_id, incarnation=2, rack=zone)
    return world


def lose_zone_c(world, meanwhile=lambda: None):
    world.lose(3, 6)
    world.finish()
    meanwhile()
    world.restore()
    for broker_id in 3, 6:
        world.start(broker_id, incarnation=3, rack="c")


def zones_of(world, name):
    return {len({ZONES[one] for one in replicas}) for replicas in world.replicas(name)}


def rack_notices(world):
    (survey := PartitionSurvey(world.image)).finish()
    return [finding.text for finding in survey.rack_notices()]


@pytest.mark.parametrize(
    ("voters", "crowded"),
    [({1}, ""), ({1, 2, 3}, ""), ({1, 2, 3, 4, 5}, ""), ({1, 2, 4}, "2 of the 3"), ({1, 4}, "2 of the 2")],
)
def test_health_has_a_notice_if_one_rack_has_a_majority_of_several_voters(voters, crowded):
    notices = [finding.text for finding in voter_rack_notices(in_zones().image, voters)]
    assert [text.startswith(f"rack a has {crowded} voters") for text in notices] == [True] * bool(crowded)
    assert list(voter_rack_notices(Kept(3).image, voters)) == [], "nodes without racks"


@pytest.mark.ci
def test_v13_a_zone_that_returns_gets_its_replicas_back_but_an_operators_placement_stays():
    world = in_zones()
    world.ask(CreateTopicRequest(name="old", partitions_count=24, replication_factor=3))
    world.ask(CreateTopicRequest(name="grows", partitions_count=2))
    for name, replicas in {"narrow": (1, 4, 3), "moved": (1, 2, 3), "led": (1, 2, 3)}.items():
        world.create(name, replicas)

    def meanwhile():
        assert (zones_of(world, "old"), rack_notices(world)) == ({2}, [])
        world.ask(CreateTopicRequest(name="new", replication_factor=3))
        world.ask(CreatePartitionsRequest(name="old", partitions_count=26))
        world.create("chosen", (1, 2, 4))
        world.move("moved", 2, 4, 5)
        world.move("led", *reversed(world.partition("led").replicas))
        world.configure(controller_quorum_wanted_voters="3")
        world.finish()

    lose_zone_c(world, meanwhile)
    leader = world.partition("led").replicas[0]
    world.finish()
    assert [zones_of(world, name) for name in ("old", "new", "led", "grows")] == [{3}] * 4
    assert [zones_of(world, name) for name in ("narrow", "moved", "chosen")] == [{2}] * 3
    assert world.partition("led").replicas[0] == leader
    (notice,) = rack_notices(world)
    assert notice.startswith("3 partitions, such as chosen-0, are in fewer racks")
    command = "`kraft partition move chosen:0 moved:0 narrow:0 --to 1,2,3,4,5,6`"
    assert notice.endswith(f"to spread the replicas: {command}")
    world.die(5)
    assert rack_notices(world)[0].endswith(f"once all brokers are online: {command}")


def test_the_spread_waits_for_space_and_begins_again_after_the_zone_is_lost_during_it():
    world = in_zones()
    world.create("t", (1, 2, 3))
    lose_zone_c(world)
    world.disk_percents = {3: 81, 6: 81}
    assert not world.keep()
    assert "lack space" in world.notes
    world.disk_percents = {}
    assert world.keep()
    world.lose(3, 6)
    world.finish()
    world.start(6, incarnation=4, rack="c")
    world.finish()
    assert world.replicas("t") == [{1, 2, 6}]


@pytest.mark.parametrize(("crowded", "spared"), [({4}, {4}), ({3, 4, 6}, {4}), (set(ZONES), set())])
def test_a_new_topic_spares_full_disks_unless_it_needs_their_zone(crowded, spared):
    world = in_zones()
    with patch.object(type(world.controller), "disk_percents", lambda _: dict.fromkeys(crowded, 81)):
        world.ask(CreateTopicRequest(name="t", partitions_count=24, replication_factor=3))
    assert (set(ZONES).difference(*world.replicas("t")), zones_of(world, "t")) == (spared, {3})
