"""Nodes of two releases run side by side: none gets a command, an answer or a snapshot that it cannot read."""

import dataclasses
from typing import get_args

import msgspec
import pytest

from metadata import codec
from metadata.access.access_state import AccessControl
from metadata.access.credentials import ScramCredential, ScramMechanism
from metadata.answers import Done, Refused, RegistrationAnswer, TopicCreated
from metadata.commands import Command, CreateTopic, PartitionAssignment, SetMetadataVersion
from metadata.image import LATEST_METADATA_VERSION, Image
from metadata.requests import (
    AlterAclsRequest,
    AlterClientQuotasRequest,
    AlterUserRequest,
    SetAccessControlRequest,
    SetMetadataVersionRequest,
    SetTransactionVersionRequest,
    UnregisterBrokerRequest,
)
from metadata.versions import check_served
from tests.metadata.harness.world import CLUSTER_ID, World, an_id
from wire.errors import ErrorCode, RefusedError

SECRET = b"sixteen bytes ok"
FIRST_COMMANDS = """RegisterBroker UnregisterBroker FenceBroker UnfenceBroker BeginControlledShutdown CreateTopic
DeleteTopic AlterTopicConfigs CreatePartitions ChangePartitions AllocateProducerIds SetReplicationThrottle
AlterBrokerConfigs SetMetadataVersion"""
"""What the first release can read."""
FIRST_SNAPSHOT = """
    cluster_id cluster_metadata_version applied_index topics brokers answers next_producer_id
    replication_throttle_bytes_per_s broker_configs
"""
ACCESS_REQUESTS = [
    AlterUserRequest(
        name="alice",
        credentials={ScramMechanism.SHA_256: ScramCredential(b"salt", 4096, b"k" * 32, b"s" * 32)},
    ),
    AlterAclsRequest(),
    AlterClientQuotasRequest(quotas=()),
    SetAccessControlRequest(control=AccessControl.ON),
]


def below_the_first_version() -> World:
    """As a version of the future sees kinds that the cluster does not allow yet."""
    world = World()
    world.image = Image.empty(CLUSTER_ID, cluster_metadata_version=0)
    return world


def test_every_kind_of_command_that_the_first_release_cannot_read_says_so():
    """`Recover` is needed at every version; a snapshot replaces it before an older node reads it."""
    first = {kind.__name__ for kind in get_args(Command) if kind.METADATA_VERSION <= 1}
    assert first == {*FIRST_COMMANDS.split(), "Recover"}


def test_a_kind_above_the_clusters_version_is_refused_until_the_version_is_raised():
    world = below_the_first_version()
    stray = (PartitionAssignment(replicas=(1,), leader=-1, leader_broker_epoch=-1),)
    create = CreateTopic(topic_id=an_id(1), name="t", assignments=stray, configs={})
    assert world.propose(create).code == ErrorCode.UNSUPPORTED_VERSION
    assert isinstance(world.propose(SetMetadataVersion(expected_version=0, version=1, secret=SECRET)), Done)
    assert world.history[-1][1].metadata_version_changed
    world.start(1)
    assert isinstance(world.propose(create), TopicCreated)


def test_the_version_only_rises_and_only_from_where_it_was_seen():
    world = below_the_first_version()
    for expected, version in ((1, 2), (0, 0)):
        refused = world.propose(SetMetadataVersion(expected_version=expected, version=version))
        assert refused.code == ErrorCode.UNSUPPORTED_VERSION
    assert world.image.cluster_metadata_version == 0


def test_a_version_that_some_broker_does_not_support_is_refused_with_its_name():
    world = World(brokers=2)
    refused = world.propose(SetMetadataVersion(expected_version=1, version=99))
    assert "brokers [1, 2] do not support metadata version 99" in refused.message


def test_an_old_program_can_not_join_a_newer_cluster():
    world = World()
    world.image = Image.empty(CLUSTER_ID, cluster_metadata_version=LATEST_METADATA_VERSION + 1)
    answer = world.register(1)
    assert not isinstance(answer, RegistrationAnswer)
    assert isinstance(answer, Refused)
    assert "run a newer version" in answer.message


def test_setting_the_current_version_changes_nothing():
    world = World(brokers=1)
    unchanged = Done(index=world.image.applied_index)
    assert world.ask(SetMetadataVersionRequest(version=1)) == unchanged
    with pytest.raises(RefusedError, match=f"must be from 1 to {LATEST_METADATA_VERSION}"):
        world.ask(SetMetadataVersionRequest(version=LATEST_METADATA_VERSION + 1))


# -- before the upgrade ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("request_", ACCESS_REQUESTS, ids=lambda one: type(one).__name__)
def test_what_an_old_node_might_not_know_does_not_get_into_the_log(request_):
    world = World(brokers=3, releases={2: 1, 3: 1})
    before = len(world.history)
    with pytest.raises(RefusedError, match="is at 1: upgrade brokers 2, 3, then run `kraft cluster upgrade`"):
        world.ask(request_)
    assert len(world.history) == before
    world.releases = {}
    for broker_id in (2, 3):
        world.start(broker_id, incarnation=2)
    with pytest.raises(RefusedError, match="is at 1: run `kraft cluster upgrade`"):
        world.ask(request_)
    assert isinstance(world.ask(SetMetadataVersionRequest(version=2)), Done)
    assert isinstance(world.ask(request_), Done)


def test_the_version_rises_only_when_no_node_is_too_old():
    world = World(brokers=3, releases={2: 1})
    with pytest.raises(RefusedError, match="broker 2 cannot read metadata version 2: install this release there"):
        world.ask(SetMetadataVersionRequest(version=2))
    world.releases = {}
    world.start(2, incarnation=2)
    world.ask(SetMetadataVersionRequest(version=2))
    with pytest.raises(RefusedError, match="no way back to 1"):
        world.ask(SetMetadataVersionRequest(version=1))
    world.releases = {2: 1}
    assert "run a newer version" in world.register(2, incarnation=3).message


def test_an_old_node_can_read_the_snapshot_until_the_version_rises():
    def fields(image):
        return [*msgspec.msgpack.decode(codec.encode_snapshot(image)[codec.SNAPSHOT_HEADER.size :])]

    world = World(brokers=1)
    assert fields(world.image) == FIRST_SNAPSHOT.split()
    world.ask(SetMetadataVersionRequest(version=2))
    assert fields(world.image) == [*FIRST_SNAPSHOT.split(), "access"]
    world.ask(SetMetadataVersionRequest(version=3))
    assert fields(world.image) == [*FIRST_SNAPSHOT.split(), "access", "transaction_version"]


@pytest.mark.parametrize("older", [1, 2])
def test_transactions_begin_when_no_older_node_is_left_or_can_join(older):
    world = World(brokers=2, releases={2: older})
    world.ask(SetMetadataVersionRequest(version=older))
    advice = f"needs metadata version 3, and the cluster is at {older}: upgrade broker 2, then run `kraft cluster"
    with pytest.raises(RefusedError, match=advice):
        world.ask(SetTransactionVersionRequest(version=1))
    with pytest.raises(RefusedError, match="broker 2 cannot read metadata version 3"):
        world.ask(SetMetadataVersionRequest(version=3))
    assert (world.image.has_transactions, world.image.transaction_version) == (False, 0)
    world.releases = {}
    world.start(2, incarnation=2)
    secret = world.image.access.secret
    world.ask(SetMetadataVersionRequest(version=3))
    assert (world.image.transaction_version, secret == world.image.access.secret) == (2, older == 2)
    world.releases = {2: older}
    assert "run a newer version" in world.register(2, incarnation=3).message


def test_the_transaction_version_falls_and_rises_and_survives_a_snapshot():
    world = World(brokers=1)
    world.upgrade()
    for level in (0, 1, 2, 2):
        assert isinstance(world.ask(SetTransactionVersionRequest(version=level)), Done)
        world.restore()
        assert (world.image.has_transactions, world.image.transaction_version) == (True, level)
    for level in (-1, 3):
        with pytest.raises(RefusedError, match="must be from 0 to 2"):
            world.ask(SetTransactionVersionRequest(version=level))


def test_a_refusal_of_a_newer_release_can_be_read():
    data = codec.encode_answer(Refused(index=1, code=ErrorCode.NONE, message="too new"))
    newer = data.replace(b"\xa4code\x00", b"\xa4code\xcd\x27\x0f")
    assert newer != data
    assert codec.decode_answer(newer) == Refused(index=1, code=ErrorCode.UNKNOWN_SERVER_ERROR, message="too new")


# -- new clusters ----------------------------------------------------------------------------------------------------


def test_a_new_cluster_gets_the_latest_version_by_itself():
    world = World(brokers=3)
    world.upgrade()
    assert world.image.cluster_metadata_version == LATEST_METADATA_VERSION
    assert len(world.image.access.secret) == 16
    assert world.controller.upgrade_new_cluster(world.image, world.now_ms + 60_000, world.new_id) is None


def test_a_lost_proposal_for_the_version_is_repeated_but_not_at_each_tick():
    world = World(brokers=1)
    due = [
        after_ms
        for after_ms in range(0, 2500, 100)
        if world.controller.upgrade_new_cluster(world.image, world.now_ms + after_ms, world.new_id) is not None
    ]
    assert due == [0, 1000, 2000]


@pytest.mark.parametrize("topics", [0, 1])
def test_an_older_cluster_keeps_its_version_until_its_operator_or_its_last_old_node_goes(topics):
    world = World(brokers=2, releases={2: 1})
    if topics:
        world.create("orders", (1, 2))
    assert world.controller.upgrade_new_cluster(world.image, world.now_ms, world.new_id) is None
    world.releases = {}
    world.start(2, incarnation=2)
    proposal = world.controller.upgrade_new_cluster(world.image, world.now_ms, world.new_id)
    assert bool(topics) == (proposal is None)


def test_the_secret_stays_and_no_cluster_is_without():
    world = World(brokers=1)
    assert isinstance(world.propose(SetMetadataVersion(expected_version=1, version=2)), Refused)
    command = SetMetadataVersion(expected_version=1, version=2, secret=SECRET)
    assert isinstance(world.propose(command), Done)
    assert world.image.access.secret == SECRET
    assert str(SECRET)[2:-1] not in repr((command, world.image, world.history))
    world.restore()
    assert world.image.access.secret == SECRET


def test_s13_two_clusters_that_one_voter_has_formed_give_different_producer_ids():
    """The second may be a node that has lost its disk, whose producers later write to the first (V14)."""

    def first_id(secret: bytes, *, voters: int, version: int = LATEST_METADATA_VERSION) -> int:
        world = World(brokers=voters)
        world.propose(SetMetadataVersion(expected_version=1, version=version, secret=secret, first_voters_count=voters))
        return world.image.next_producer_id

    assert len({0, first_id(b"a" * 16, voters=1), first_id(b"b" * 16, voters=1)}) == 3
    assert first_id(b"a" * 16, voters=1, version=4) == 0, "release 0.2.0 applies this entry too"


@pytest.mark.parametrize(
    ("formed_at", "stated_ms", "session_ms"), [(1, None, 3_000), (4, None, 6_000), (1, 5_000, 5_000)]
)
def test_only_a_cluster_that_this_release_forms_gets_the_shorter_session(formed_at, stated_ms, session_ms):
    world = World(brokers=3)
    if formed_at > 1:
        world.propose(SetMetadataVersion(expected_version=1, version=formed_at, secret=SECRET, first_voters_count=3))
    world.upgrade()
    world.restore()
    world.settings = dataclasses.replace(world.settings, session_timeout_ms=stated_ms)
    world.new_controller()
    world.pass_time(session_ms, alive=(1, 2))
    assert not world.image.brokers[3].fenced
    world.pass_time(500, alive=(1, 2))
    assert world.image.brokers[3].fenced


def test_a_new_cluster_with_a_node_of_the_last_release_gets_the_version_of_that_node():
    world = World(brokers=2, releases={2: 17})
    world.upgrade()
    assert (world.image.cluster_metadata_version, world.image.first_voters_count) == (17, 1)


def test_below_version_17_only_the_raise_and_the_removal_of_a_broker_are_allowed():
    world = World(brokers=2, releases={2: 16})
    with pytest.raises(RefusedError, match="broker 2 last ran a release that can't read it"):
        check_served(world.image, SetTransactionVersionRequest(version=1))
    check_served(world.image, UnregisterBrokerRequest(broker_id=2))
    world.releases = {}
    world.start(2, incarnation=2)
    for version in (16, 17):
        with pytest.raises(RefusedError, match="raising its metadata version: try again"):
            check_served(world.image, SetTransactionVersionRequest(version=1))
        check_served(world.image, SetMetadataVersionRequest(version=version))
        world.ask(SetMetadataVersionRequest(version=version))
    check_served(world.image, SetTransactionVersionRequest(version=1))
