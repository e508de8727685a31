"""The controller believes a directory only for what it proves, and recovers from older metadata (S22)."""

import pytest
from msgspec import structs

from metadata.answers import DirectoriesJudged
from metadata.applying.history_entries import with_timeline
from metadata.codec import decode_snapshot, encode_snapshot
from metadata.commands import BeginTimeline, Proposal
from metadata.deciding.recovery_plan import PRODUCER_ID_STEP, LogEnd, NodeLogs, next_generation, plan_recovery
from metadata.directory_proofs import DirectoryProof, has_passed, judge, position_of
from metadata.directory_trust import DirectoryTrust
from metadata.image import EPOCH_STEP, TIMELINES_MAX
from metadata.requests import CreateTopicRequest, ElectLeadersRequest, RegistrationRequest
from tests.metadata.harness.world import CLUSTER_ID, SESSION_MS, World, an_id
from wire.errors import RefusedError


@pytest.fixture(params=["first version", "latest version"])
def world(request):
    world = World(brokers=3)
    world.ids = 10_000  # beyond the ids of incarnations
    if request.param == "latest version":
        world.upgrade()
    world.create("pay", (1, 2))
    return world


def proof_of(world, broker_id):
    broker = world.image.brokers[broker_id]
    position = position_of(world.image)
    return DirectoryProof(incarnation_ids=(broker.incarnation_id,), broker_epoch=broker.epoch, position=position)


def verdict(world, proof, *, directory=101):
    return judge(world.image, world.image.brokers[1], an_id(directory), proof)


def request_of(world, broker_id, proof):
    broker = world.image.brokers[broker_id]
    return RegistrationRequest(
        broker_id=broker_id,
        cluster_id=CLUSTER_ID,
        incarnation_id=world.new_id(),
        directory_ids=broker.directory_ids,
        http=broker.http,
        peer=broker.peer,
        proofs=(proof,),
    )


def register(world, broker_id, proof):
    return world.controller.register(world.image, request_of(world, broker_id, proof), now_ms=world.now_ms)


def test_s22_a_copy_from_before_the_last_start_is_stale_and_must_store_that_before_it_registers(world):
    copy = proof_of(world, 1)
    assert DirectoryTrust.FITS is verdict(world, copy)
    world.start(1, incarnation=2)
    assert (verdict(world, copy), verdict(world, DirectoryProof())) == (DirectoryTrust.STALE, DirectoryTrust.STALE)
    unchanged = DirectoriesJudged(index=world.image.applied_index, verdicts=(DirectoryTrust.STALE,))
    assert register(world, 1, copy) == unchanged
    assert isinstance(register(world, 1, structs.replace(copy, verdict=DirectoryTrust.STALE)), Proposal)


def test_a_start_that_died_before_it_learnt_of_its_registration_fits(world):
    proof = proof_of(world, 1)
    world.start(1, incarnation=2)
    assert DirectoryTrust.FITS is verdict(
        world, structs.replace(proof, incarnation_ids=(an_id(1001), an_id(1002), an_id(7)))
    )


def test_a_directory_that_missed_a_start_or_that_an_older_release_ran_is_not_stale():
    world = World(brokers=1)
    proof = proof_of(world, 1)
    world.start(1, incarnation=2)
    assert DirectoryTrust.UNPROVEN is verdict(world, proof, directory=999)
    world.releases = {1: 3}
    world.start(1, incarnation=3)
    assert (verdict(world, proof), verdict(world, DirectoryProof())) == (
        DirectoryTrust.UNPROVEN,
        DirectoryTrust.UNPROVEN,
    )


def test_s22_metadata_from_before_a_registration_or_a_command_is_older(world):
    backup = world.image
    world.create("late", (1,))
    same_start = proof_of(world, 1)
    world.start(1, incarnation=2)
    later_start = proof_of(world, 1)
    world.image = backup
    assert (verdict(world, same_start), verdict(world, later_start)) == (DirectoryTrust.AHEAD, DirectoryTrust.AHEAD)


def test_s22_metadata_that_went_on_beyond_the_lost_indexes_is_still_older():
    world = World(brokers=1)
    world.upgrade()
    backup, seen_before = world.image, proof_of(world, 1)
    world.create("late", (1,))
    seen_later = proof_of(world, 1)
    world.image = backup
    for number in range(5):
        world.propose(BeginTimeline(timeline_id=an_id(number)))
    world.restore()
    assert (verdict(world, seen_before), verdict(world, seen_later)) == (DirectoryTrust.FITS, DirectoryTrust.AHEAD)


def test_a_position_from_before_all_remembered_timelines_has_passed():
    world = World(brokers=1)
    world.upgrade()
    image, position = world.image, position_of(world.image)
    for number in range(TIMELINES_MAX + 1):
        image = with_timeline(image, an_id(number))
    assert (len(image.timelines), has_passed(image, position)) == (TIMELINES_MAX, True)


def ahead_of(world):
    """Put older metadata back; returns the proof of broker 1."""
    backup = world.image
    world.create("late", (1,))
    proof, world.image = proof_of(world, 1), backup
    return proof


def test_s22_older_metadata_serves_nothing_while_that_broker_asks(world):
    with pytest.raises(RefusedError, match=r"older than the log directories of node 1.*kraft quorum recover"):
        register(world, 1, ahead_of(world))
    world.pass_time(1000, alive=(2, 3))
    assert all(broker.fenced for broker in world.image.brokers.values())
    for refused in (lambda: register(world, 2, proof_of(world, 2)), lambda: world.ask(CreateTopicRequest(name="x"))):
        with pytest.raises(RefusedError, match="kraft quorum recover"):
            refused()
    world.pass_time(SESSION_MS + 1000, alive=(2, 3))
    assert world.partition("pay").leader == 2


def two_quorums():
    """A cluster, and the proof of a directory of a second one whose log is longer."""
    world, second = World(brokers=3), World(brokers=1)
    world.ids, second.ids = 10_000, 20_000
    for cluster in (world, second):
        cluster.upgrade()
    for number in range(20):
        second.create(f"t{number}", (1,))
    return world, proof_of(second, 1)


def test_v14_a_directory_of_a_separately_formed_quorum_is_refused_alone():
    world, proof = two_quorums()
    request = structs.replace(request_of(world, 1, proof), directory_ids=(an_id(999),))
    world.pass_time(SESSION_MS + 1000, alive=(2, 3))
    assert not world.controller.would_hold(world.image, request, now_ms=world.now_ms)
    with pytest.raises(RefusedError, match=r"directory number 1 in log\.dirs of node 1 is from another cluster"):
        world.controller.register(world.image, request, now_ms=world.now_ms)
    assert world.controller.hold.broker_ids(world.now_ms) == ()


@pytest.mark.parametrize("doubt", ["the cluster knows the directory", "an earlier release wrote the proof"])
def test_s22_any_other_unknown_timeline_holds_the_cluster(doubt):
    world, proof = two_quorums()
    request = request_of(world, 1, proof)
    if doubt == "an earlier release wrote the proof":
        proof = structs.replace(proof, position=structs.replace(proof.position, first_timeline_id=None))
        request = structs.replace(request, directory_ids=(an_id(999),), proofs=(proof,))
    world.pass_time(SESSION_MS + 1000, alive=(2, 3))
    with pytest.raises(RefusedError, match=r"stop node 1: any other nodes then resume.*`kraft quorum recover`"):
        world.controller.register(world.image, request, now_ms=world.now_ms)
    assert world.controller.hold.broker_ids(world.now_ms) == (1,)


def test_s21_an_unknown_directory_is_not_emptied_when_the_first_timelines_are_forgotten():
    world, proof = two_quorums()
    for number in range(TIMELINES_MAX + 30):
        world.propose(BeginTimeline(timeline_id=an_id(50_000 + number)))
    world.start(1, incarnation=2)
    assert DirectoryTrust.UNPROVEN is verdict(world, proof, directory=999)


def plan_for(world, proof, ends):
    topic_id = world.image.topic("pay").topic_id

    def log(epoch, end_offset, topic=(topic_id, "pay")):
        facts = {"is_intact": True, "last_epoch": epoch, "end_offset": end_offset, "size_bytes": 100}
        return LogEnd(topic_id=topic[0], topic_name=topic[1], partition=0, **facts)

    nodes = [
        NodeLogs(registration=request_of(world, broker_id, proof), logs=(log(*end), log(0, 1, (an_id(5), "late"))))
        for broker_id, end in ends.items()
    ]
    return plan_recovery(world.image, nodes)


@pytest.mark.parametrize(
    ("ends", "replicas", "leader"),
    [
        ({1: (3, 10), 2: (7, 5)}, (1, 2), 2),
        ({1: (7, 6), 2: (7, 5)}, (1, 2), 1),
        ({1: (3, 10), 2: (2, 5), 3: (7, 5)}, (1, 3), 3),
    ],
)
def test_s22_a_recovery_lets_the_longest_log_lead_and_gives_no_epoch_or_id_twice(world, ends, replicas, leader):
    proof = ahead_of(world)
    proof = structs.replace(proof, position=structs.replace(proof.position, next_producer_id=1 << 50))
    plan, quorum_id = plan_for(world, proof, ends), world.image.quorum_id
    for command in plan.commands:
        assert DirectoryTrust.AHEAD is verdict(world, proof)  # an interrupted recovery leaves the cluster held
        world.propose(command)
    world.restore()
    state = world.partition("pay")
    assert (state.replicas, state.in_sync_replicas, state.eligible_leader_replicas) == (replicas, (), (leader,))
    assert state.leader_epoch >= 7 + EPOCH_STEP
    assert world.image.next_producer_id >= (1 << 50) + PRODUCER_ID_STEP
    assert DirectoryTrust.RECOVERED is verdict(world, proof)
    assert len({quorum_id, world.image.quorum_id} - {None}) == (2 if world.image.timelines else 0)
    assert [topic.topic_name for topic in plan.report.unknown_topics] == ["late"]
    for broker_id in replicas:
        world.start(broker_id, incarnation=2)
    assert world.partition("pay").leader == leader


@pytest.mark.parametrize("is_recovered", [True, False])
def test_s22_the_image_notes_an_unclean_election_after_a_recovery_if_all_nodes_can_read_that(world, is_recovered):
    if is_recovered:
        for command in plan_for(world, ahead_of(world), {1: (7, 6)}).commands:
            world.propose(command)
        for broker_id in (1, 2):
            world.start(broker_id, incarnation=2)
    else:
        world.in_sync("pay", 1)
    world.die(1)
    world.ask(ElectLeadersRequest(election="UNCLEAN"))
    state = world.partition("pay")
    world.restore()
    is_noted = is_recovered and bool(world.image.timelines)
    assert (state.leader, world.image.topic("pay").unclean_epoch(0)) == (2, state.leader_epoch if is_noted else -1)
    assert (b"unclean_epochs" in encode_snapshot(world.image)) == is_noted


def test_r8_the_formation_outlives_its_timeline_and_a_snapshot():
    world = World(brokers=1)
    assert world.image.formation_id is None
    world.upgrade()
    image, formation_id = world.image, world.image.timelines[0].timeline_id
    assert structs.replace(image, first_timeline_id=None).formation_id == formation_id  # as before version 6
    for number in range(TIMELINES_MAX):
        image = with_timeline(image, an_id(50_000 + number))
    assert decode_snapshot(encode_snapshot(image)).formation_id == formation_id
    assert structs.replace(image, first_timeline_id=None).formation_id is None


def test_r8_the_formation_stays_when_the_cluster_grows_and_loses_its_majority():
    world = World(brokers=1)
    world.upgrade()
    world.create("pay", (1,))
    formation_id, quorum_id = world.image.formation_id, world.image.quorum_id
    world.start(2)
    plan = plan_for(world, proof_of(world, 1), {1: (0, 5)})
    image = next_generation(world.image, plan, index=10**6, timeline_id=an_id(60_000), secret=bytes(16))
    assert (image.formation_id, image.brokers.keys()) == (formation_id, {1, 2})
    assert image.quorum_id != quorum_id
