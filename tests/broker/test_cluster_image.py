"""The node's loop gets every metadata change once and in order, however many entries the quorum's thread applies."""

import uuid
from typing import TYPE_CHECKING

import pytest
from msgspec import structs

from broker.cluster_image import ClusterImage
from metadata import codec
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.access.credentials import ScramCredential, ScramMechanism
from metadata.answers import Refused
from metadata.commands import (
    AlterAcls,
    AlterClientQuotas,
    AlterUser,
    Command,
    CreateTopic,
    DeleteTopic,
    PartitionAssignment,
    Proposal,
    RegisterBroker,
    SetAccessControl,
    SetMetadataVersion,
    StatedDefaults,
    StoreFileDefaults,
)
from metadata.delta import Delta
from metadata.image import Endpoint, Image

if TYPE_CHECKING:
    from collections.abc import Callable


class Loop:
    """The calls posted to the node's loop; the test runs them."""

    def __init__(self) -> None:
        self.posted: list[Callable[[], None]] = []
        self.bugs: list[BaseException] = []

    def run(self) -> None:
        while self.posted:
            self.posted.pop(0)()


def proposal(command: Command) -> bytes:
    return codec.encode_proposal(Proposal(command=command))


REGISTER = RegisterBroker(
    broker_id=1,
    expected_broker_epoch=-1,
    incarnation_id=uuid.uuid4(),
    directory_ids=(uuid.uuid4(),),
    http=Endpoint("127.0.0.1", 8082),
    peer=Endpoint("127.0.0.1", 9093),
    listeners={},
    replication_listener=None,
    rack=None,
    clean_shutdown=True,
    metadata_version_max=1,
)


def create(name: str) -> CreateTopic:
    where = PartitionAssignment(replicas=(1,), leader=1, leader_broker_epoch=1)
    return CreateTopic(topic_id=uuid.uuid4(), name=name, assignments=(where,), configs={})


@pytest.fixture
def loop() -> Loop:
    return Loop()


@pytest.fixture
def cluster_image(loop: Loop) -> ClusterImage:
    return ClusterImage("cluster", post=loop.posted.append, on_bug=loop.bugs.append)


def test_a_busy_loop_gets_many_entries_as_one_change(loop: Loop, cluster_image: ClusterImage) -> None:
    seen: list[tuple[Image, Delta]] = []
    cluster_image.observe(lambda image, delta: seen.append((image, delta)))
    pay, tax = create("pay"), create("tax")
    cluster_image.apply(1, proposal(REGISTER))
    cluster_image.apply(2, proposal(pay))
    cluster_image.apply(3, proposal(tax))
    assert cluster_image.image.topic("pay") is None, "the loop has not run yet"
    loop.run()
    [(image, delta)] = seen
    assert delta.created_topics == {pay.topic_id, tax.topic_id}
    assert image is cluster_image.image
    assert image.applied_index == 3


def test_a_refused_command_is_answered_and_changes_nothing(loop: Loop, cluster_image: ClusterImage) -> None:
    seen: list[Delta] = []
    cluster_image.observe(lambda _, delta: seen.append(delta))
    answer = cluster_image.apply(1, proposal(DeleteTopic(topic_id=uuid.uuid4())))
    loop.run()
    assert isinstance(answer, Refused)
    assert seen == []
    assert cluster_image.image.applied_index == 1


def test_a_failing_observer_stops_the_node(loop: Loop, cluster_image: ClusterImage) -> None:
    def observer(_: Image, __: Delta) -> None:
        raise OSError(5, "Input/output error")

    cluster_image.observe(observer)
    cluster_image.apply(1, proposal(REGISTER))
    loop.run()
    assert [error.strerror for error in loop.bugs if isinstance(error, OSError)] == ["Input/output error"]


def test_observers_get_the_difference_to_a_snapshot(loop: Loop, cluster_image: ClusterImage) -> None:
    ahead = ClusterImage("cluster", post=lambda _: None, on_bug=lambda _: None)
    gone, kept = create("gone"), create("kept")
    for machine in (cluster_image, ahead):
        machine.apply(1, proposal(REGISTER))
        machine.apply(2, proposal(gone))
    ahead.apply(3, proposal(DeleteTopic(topic_id=gone.topic_id)))
    ahead.apply(4, proposal(kept))
    loop.run()
    seen: list[Delta] = []
    cluster_image.observe(lambda _, delta: seen.append(delta))
    cluster_image.restore(4, ahead.snapshot())
    loop.run()
    [delta] = seen
    assert set(delta.deleted_topics) == {gone.topic_id}
    assert delta.created_topics == {kept.topic_id}
    assert delta.changed_brokers == set()


def test_only_changes_of_access_must_be_applied_again_after_a_restart(cluster_image: ClusterImage) -> None:
    def stated(**file: str) -> StoreFileDefaults:
        return StoreFileDefaults(files=(StatedDefaults(broker_id=1, broker_epoch=1, values=tuple(file.items())),))

    orders = ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, "orders")
    acl = Acl(orders, AclEntry("User:alice", "*", Operation.WRITE, Permission.ALLOW))
    credential = ScramCredential(b"salt", 4096, bytes(32), bytes(32))
    quota = QuotaEntity(user="alice"), {QuotaKey.PRODUCER_BYTE_RATE: 1000.0}
    authorizer = {"access:authorizer.class.name": "true"}
    steps = [
        (structs.replace(REGISTER, metadata_version_max=13), False),
        (SetMetadataVersion(expected_version=1, version=13, secret=bytes(32)), False),
        (AlterUser(name="alice", credentials={ScramMechanism.SHA_256: credential}), True),
        (create("pay"), False),
        (AlterAcls(added=(acl,)), True),
        (AlterClientQuotas(quotas=(quota,)), False),
        (SetAccessControl(control=AccessControl.ON), True),
        (stated(**authorizer), True),
        (stated(**authorizer, **{"retention.ms": "1000"}), False),
        (AlterAcls(removed=(acl,)), True),
    ]
    for index, (command, is_access) in enumerate(steps, start=1):
        assert not isinstance(cluster_image.apply(index, proposal(command)), Refused), command
        assert (cluster_image.recovery_index == index) == is_access, command
