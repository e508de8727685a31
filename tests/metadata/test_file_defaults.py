"""The controller stores the defaults of the nodes' files, and the most cautious of them are in force (S32, S3)."""

import pytest

from metadata.answers import Refused
from metadata.broker_settings import CLUSTER_WIDE, topic_defaults
from metadata.codec import encode_snapshot
from metadata.commands import StatedDefaults, StoreFileDefaults
from metadata.deciding.decision_context import TopicPolicy
from metadata.delta import Delta
from metadata.file_defaults import awaits_statements
from metadata.keeping import GROWING
from metadata.requests import (
    AlterBrokerConfigsRequest,
    ConfigChange,
    CreateTopicRequest,
    SetMetadataVersionRequest,
    UnregisterBrokerRequest,
)
from tests.metadata.harness.world import World
from wire.errors import ErrorCode

MINIMUM = "min.insync.replicas"
UNCLEAN = "unclean.leader.election.enable"


def cluster(*files: dict[str, str], version: int = 13, policy: TopicPolicy | None = None) -> World:
    world = World(brokers=len(files), policy=policy)
    world.ask(SetMetadataVersionRequest(version=version))
    for broker_id, file in enumerate(files, start=1):
        world.beat(broker_id, file_defaults=file)
    world.settle()
    return world


def restart(world: World, broker_id: int, file: dict[str, str]) -> None:
    world.register(broker_id, incarnation=world.image.applied_index)
    world.settle()
    world.beat(broker_id, file_defaults=file)
    world.settle()


def set_default(world: World, name: str, value: str | None) -> None:
    world.ask(AlterBrokerConfigsRequest(broker_id=CLUSTER_WIDE, changes=(ConfigChange(name=name, value=value),)))


@pytest.mark.parametrize(
    ("name", "values", "expected"),
    [
        ("retention.ms", ("900", "10000", "900"), "10000"),
        ("retention.ms", ("900", "-1", None), "-1"),
        ("retention.ms", ("900", "900", None), None),
        ("retention.bytes", ("900", "1000", "0"), "1000"),
        ("retention.bytes", ("900", "900", None), None),
        ("delete.retention.ms", ("5", "999999999", None), "999999999"),
        ("min.compaction.lag.ms", (None, "60000", None), "60000"),
        ("flush.messages", ("1000", "200", "1000"), "200"),
        ("flush.messages", ("1000", "200", None), None),
        (MINIMUM, ("2", "1", None), "2"),
        (UNCLEAN, ("true", "true", None), None),
        (UNCLEAN, ("true", "true", "true"), "true"),
        ("cleanup.policy", ("compact", "compact", None), ""),
        ("cleanup.policy", ("compact", "delete,compact", "compact,delete"), "compact"),
        ("cleanup.policy", ("compact,delete", "delete,compact", "compact,delete"), "compact,delete"),
        ("cleanup.policy", ("", "delete", "delete"), ""),
    ],
)
def test_every_node_computes_the_most_cautious_value(name, values, expected):
    """None is a file without the key, and the built-in default."""
    files = [{} if value is None else {name: value} for value in values]
    world = cluster(*files)
    world.restore()
    assert [topic_defaults(own, world.image).get(name) for own in files] == [expected] * 3


def test_a_default_that_is_only_reported_stays_with_its_node():
    files = {"max.message.bytes": "5"}, {"max.message.bytes": "7", "log.cleaner.enable": "false"}
    assert topic_defaults(files[0], cluster(*files).image) == {"max.message.bytes": "5"}


def test_a_dynamic_default_overrides_all_files():
    world = cluster({"retention.ms": "-1"}, {})
    set_default(world, "log.retention.ms", "5")
    assert topic_defaults({}, world.image) == {"retention.ms": "5"}


def test_a_lowered_value_acts_at_the_last_restart_and_a_node_that_is_down_counts():
    long, short = {"retention.ms": "9000"}, {"retention.ms": "5"}
    world = cluster(long, long, long)
    restart(world, 1, short)
    restart(world, 2, short)
    world.die(3)
    assert topic_defaults(short, world.image) == long
    restart(world, 3, short)
    assert topic_defaults(short, world.image) == short


def test_an_older_cluster_stores_nothing_and_deletes_nothing_by_a_default():
    world = cluster({"retention.ms": "-1"}, {"retention.ms": "5"}, version=12)
    assert awaits_statements(world.image)
    assert b"file_defaults" not in encode_snapshot(world.image)
    stated = StatedDefaults(broker_id=1, broker_epoch=world.epoch(1), values=())
    assert world.propose(StoreFileDefaults(files=(stated,))).code == ErrorCode.UNSUPPORTED_VERSION


def test_the_first_statements_wait_for_all_nodes_in_service_and_for_no_other():
    world = World(brokers=3)
    world.ask(SetMetadataVersionRequest(version=13))
    world.beat(1, file_defaults={UNCLEAN: "true"})
    world.beat(2, file_defaults={})
    world.settle()
    assert (world.image.file_defaults, awaits_statements(world.image)) == ({}, True)
    world.beat(3, wants_fence=True)
    world.settle()
    assert (set(world.image.file_defaults), awaits_statements(world.image)) == ({1, 2}, False)


def test_a_node_stays_fenced_until_its_new_file_counts():
    world = cluster({UNCLEAN: "true"}, {UNCLEAN: "true"})
    world.register(2, incarnation=2)
    world.beat(2, file_defaults={})
    world.tick()
    assert (world.image.file_defaults[2], world.image.brokers[2].fenced) == ({}, True)
    world.tick()
    assert not world.image.brokers[2].fenced


def test_a_late_statement_of_an_earlier_process_is_refused():
    world = cluster({"retention.ms": "5"})
    late = StatedDefaults(broker_id=1, broker_epoch=world.epoch(1), values=(("retention.ms", "5"),))
    restart(world, 1, {"retention.ms": "-1"})
    assert isinstance(world.propose(StoreFileDefaults(files=(late,))), Refused)
    assert world.image.file_defaults[1] == {"retention.ms": "-1"}


def _remove_broker_3(world: World) -> None:
    world.ask(UnregisterBrokerRequest(broker_id=3))


@pytest.mark.parametrize("lower", [_remove_broker_3, lambda world: restart(world, 3, {})])
def test_an_entry_that_lowers_the_minimum_clears_eligible_replicas_and_raises_epochs(lower):
    world = cluster({}, {}, {MINIMUM: "2"})
    world.create("plain", (1, 2))
    world.create("own", (1, 2), min_insync_replicas="2")
    world.die(2, 3)
    before, seen = {name: world.partition(name) for name in ("plain", "own")}, len(world.history)
    assert [state.eligible_leader_replicas for state in before.values()] == [(2,), (2,)]
    lower(world)
    after = world.partition("plain")
    assert (after.eligible_leader_replicas, after.partition_epoch) == ((), before["plain"].partition_epoch + 1)
    assert world.partition("own") == before["own"]
    for (earlier, _), (image, delta) in zip(world.history[seen - 1 :], world.history[seen:], strict=False):
        assert delta == Delta.between(earlier, image)


def test_an_entry_that_raises_the_minimum_raises_epochs_and_no_other_does():
    world = cluster({}, {}, {})
    world.create("plain", (1, 2))
    restart(world, 3, {"retention.ms": "5"})
    assert world.partition("plain").partition_epoch == 0
    restart(world, 3, {MINIMUM: "2"})
    assert world.partition("plain").partition_epoch == 1


def test_a_controller_whose_own_minimum_is_not_stored_yet_elects_by_the_minimum_of_the_leaders():
    """The leader goes on acknowledging alone, so the replica that has left is not complete (S3)."""
    policy = TopicPolicy(default_partitions_count=1, default_replication_factor=1, broker_defaults={MINIMUM: "2"})
    world = cluster({}, {}, {}, policy=policy)
    world.create("plain", (1, 2))
    world.die(2)
    restart(world, 3, {MINIMUM: "2"})
    assert world.partition("plain").eligible_leader_replicas == ()


def test_the_files_minimum_returns_when_the_dynamic_one_is_deleted():
    world = cluster({}, {}, {MINIMUM: "2"})
    world.create("plain", (1, 2))
    set_default(world, MINIMUM, "3")
    world.die(2)
    set_default(world, MINIMUM, None)
    assert world.partition("plain").eligible_leader_replicas == (2,)


@pytest.mark.parametrize(("other", "expected"), [({}, {MINIMUM: "2"}), ({MINIMUM: "1"}, {})])
def test_a_grown_topic_gets_a_minimum_of_two_unless_all_files_choose_one(other, expected):
    policy = TopicPolicy(default_partitions_count=1, default_replication_factor=GROWING, broker_defaults={MINIMUM: "1"})
    world = cluster({MINIMUM: "1"}, other, other, policy=policy)
    world.controller.voters_count = lambda: 3
    world.ask(CreateTopicRequest(name="grown"))
    assert world.image.topic("grown").configs == expected
