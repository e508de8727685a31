"""Settings of a request change together or not at all; dynamic broker settings are part of the metadata."""

import pytest

from metadata import codec
from metadata.broker_settings import CLUSTER_WIDE, dynamic_topic_defaults, throttle_bytes_per_s
from metadata.commands import AlterBrokerConfigs
from metadata.delta import Delta
from metadata.requests import (
    AlterBrokerConfigsRequest,
    AlterConfigsRequest,
    AlterGroupConfigsRequest,
    ConfigChange,
    SetMetadataVersionRequest,
    SetReplicationThrottleRequest,
    UnregisterBrokerRequest,
)
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode, RefusedError

RATE = "follower.replication.throttled.rate"


@pytest.fixture
def world() -> World:
    world = World(brokers=3)
    world.create("t", (1, 2, 3), retention_ms="5", segment_bytes="1000")
    return world


def changes(*given: tuple[str, str | None, str]) -> tuple[ConfigChange, ...]:
    return tuple(ConfigChange(name=name, value=value, operation=operation) for name, value, operation in given)


def alter(world: World, *given: tuple[str, str | None, str], **options):
    return world.ask(AlterConfigsRequest(name="t", changes=changes(*given), **options))


def alter_brokers(world: World, broker_id: int, *given: tuple[str, str | None, str], **options):
    return world.ask(AlterBrokerConfigsRequest(broker_id=broker_id, changes=changes(*given), **options))


def upgrade(world: World) -> None:
    world.ask(SetMetadataVersionRequest(version=4))


def refused(call, *arguments, **options) -> ErrorCode:
    with pytest.raises(RefusedError) as caught:
        call(*arguments, **options)
    return caught.value.code


def test_replacing_all_configs_resets_those_not_named(world):
    alter(world, ("retention.ms", "7", "SET"), replaces=True)
    assert world.image.topic("t").configs == {"retention.ms": "7"}
    alter(world, replaces=True)
    assert world.image.topic("t").configs == {}


def test_a_list_is_added_to_and_taken_from(world):
    name = "follower.replication.throttled.replicas"
    alter(world, (name, "0:1,0:2", "APPEND"))
    alter(world, (name, "0:2, 0:3", "APPEND"))
    assert world.image.topic("t").configs[name] == "0:1,0:2,0:3"
    alter(world, (name, "0:1,0:3", "SUBTRACT"))
    assert world.image.topic("t").configs[name] == "0:2"
    alter(world, (name, "*", "SET"))
    assert refused(alter, world, (name, "0", "SET")) == ErrorCode.INVALID_CONFIG
    assert refused(alter, world, (name, "0:1," * 10_000 + "0:1,x:2", "SET")) == ErrorCode.INVALID_CONFIG


def test_a_list_of_brokers_that_is_set_already_is_added_to_and_taken_from(world):
    upgrade(world)
    for value, operation in (("a", "SET"), ("b,c", "APPEND"), ("b", "SUBTRACT")):
        alter_brokers(world, 1, ("metric.reporters", value, operation))
    assert world.image.broker_configs[1]["metric.reporters"] == "a,c"


def test_kafkas_tools_may_set_and_clear_what_has_no_effect(world):
    before = world.image.topic("t")
    alter(world, ("preallocate", None, "DELETE"))
    alter_brokers(world, 1, ("replica.alter.log.dirs.io.max.bytes.per.second", None, "DELETE"))
    assert (world.image.topic("t"), world.image.broker_configs) == (before, {})
    alter(world, ("preallocate", "true", "SET"))
    assert world.image.topic("t").configs["preallocate"] == "true"


def test_a_default_of_all_brokers_outlives_a_snapshot_and_is_described(world):
    alter_brokers(world, CLUSTER_WIDE, ("log.retention.ms", "70", "SET"), ("log.segment.bytes", "4096", "SET"))
    _, delta = world.history[-1]
    assert delta.broker_configs_changed
    assert dynamic_topic_defaults(world.image.broker_configs) == {"retention.ms": "70", "segment.bytes": "4096"}
    before = world.image
    world.restore()
    assert world.image == before
    alter_brokers(world, CLUSTER_WIDE, ("log.retention.ms", None, "DELETE"))
    assert dynamic_topic_defaults(world.image.broker_configs) == {"segment.bytes": "4096"}
    assert Delta.between(before, world.image).broker_configs_changed
    alter_brokers(world, CLUSTER_WIDE, replaces=True)
    assert world.image.broker_configs == {}


def test_setting_the_same_value_again_is_no_change(world):
    alter_brokers(world, CLUSTER_WIDE, ("log.retention.ms", "70", "SET"))
    steps = len(world.history)
    alter_brokers(world, CLUSTER_WIDE, ("log.retention.ms", " 070 ", "SET"))
    alter_brokers(world, CLUSTER_WIDE, ("log.retention.ms", "90", "SET"), validate_only=True)
    assert len(world.history) == steps


@pytest.mark.parametrize(
    ("broker_id", "name", "value", "code"),
    [
        (CLUSTER_WIDE, "log.retention.ms", "soon", ErrorCode.INVALID_CONFIG),
        (1, "min.insync.replicas", "2", ErrorCode.INVALID_CONFIG),
        (CLUSTER_WIDE, "retention.ms", "10", ErrorCode.INVALID_REQUEST),
        (1, "log.retention.ms", "10", ErrorCode.INVALID_CONFIG),
        (1, RATE, "0", ErrorCode.INVALID_CONFIG),
        (9, RATE, "10", ErrorCode.BROKER_ID_NOT_REGISTERED),
    ],
)
def test_what_not_all_brokers_would_apply_is_refused(world, broker_id, name, value, code):
    assert refused(alter_brokers, world, broker_id, (name, value, "SET")) == code


@pytest.mark.parametrize("lowering", [("min.insync.replicas", "1", "SET"), ("min.insync.replicas", None, "DELETE")])
def test_s3_eligible_replicas_follow_the_default_minimum_unless_the_topic_has_its_own(world, lowering):
    upgrade(world)
    world.create("own", (1, 2, 3), min_insync_replicas="2")
    alter_brokers(world, CLUSTER_WIDE, ("min.insync.replicas", "2", "SET"))
    world.in_sync("t", 1)
    world.in_sync("own", 1)
    before = world.image
    assert world.partition("t").eligible_leader_replicas == (2, 3)
    alter_brokers(world, CLUSTER_WIDE, lowering)
    assert world.partition("t").eligible_leader_replicas == ()
    assert before.topic("t").partitions[0].partition_epoch < world.partition("t").partition_epoch
    assert before.topic("own") is world.image.topic("own")
    assert world.history[-1][1] == Delta.between(before, world.image)


def test_s3_a_topic_that_loses_its_own_minimum_gets_that_of_all_brokers(world):
    upgrade(world)
    alter_brokers(world, CLUSTER_WIDE, ("min.insync.replicas", "2", "SET"))
    alter(world, ("min.insync.replicas", "3", "SET"))
    world.in_sync("t", 1)
    alter(world, ("min.insync.replicas", None, "DELETE"))
    assert world.partition("t").eligible_leader_replicas == (2, 3)


@pytest.mark.parametrize(("messages", "leader"), [("1", 2), ("1000", -1)])
def test_s10_with_a_relaxed_default_of_syncs_a_crashed_replica_is_not_eligible(world, messages, leader):
    upgrade(world)
    alter_brokers(
        world, CLUSTER_WIDE, ("log.flush.interval.messages", messages, "SET"), ("min.insync.replicas", "2", "SET")
    )
    world.die(3)
    world.die(2)
    world.die(1)
    world.start(2, incarnation=2, clean=False)
    assert world.leaders("t") == [leader]


def test_the_strictest_throttle_holds(world):
    assert [throttle_bytes_per_s(world.image, broker_id) for broker_id in (1, 2, 3)] == [None] * 3
    alter_brokers(world, CLUSTER_WIDE, (RATE, "1000", "SET"))
    alter_brokers(world, 2, (RATE, "3000", "SET"))
    assert [throttle_bytes_per_s(world.image, broker_id) for broker_id in (1, 2, 3)] == [1000, 3000, 1000]
    world.ask(SetReplicationThrottleRequest(bytes_per_s=2000))
    assert [throttle_bytes_per_s(world.image, broker_id) for broker_id in (1, 2, 3)] == [1000, 2000, 1000]


def test_a_broker_that_is_forgotten_takes_its_settings_along(world):
    world.start(4)
    alter_brokers(world, 4, (RATE, "1000", "SET"))
    world.die(4)
    world.ask(UnregisterBrokerRequest(broker_id=4))
    assert world.image.broker_configs == {}
    late = AlterBrokerConfigs(broker_id=4, set_configs={RATE: "1"}, deleted_configs=())
    assert outcome(world.propose(late)) == ErrorCode.BROKER_ID_NOT_REGISTERED


SESSION = "consumer.session.timeout.ms"


def alter_group(world: World, group_id: str, *given: tuple[str, str | None, str], **options):
    return world.ask(AlterGroupConfigsRequest(group_id=group_id, changes=changes(*given), **options))


def test_settings_of_groups_wait_for_the_upgrade_and_are_kept_in_snapshots(world):
    with pytest.raises(RefusedError, match="kraft cluster upgrade"):
        alter_group(world, "g", (SESSION, "900", "SET"))
    assert b"group_configs" not in codec.encode_snapshot(world.image)
    upgrade(world)
    before = world.image
    alter_group(world, "g", (SESSION, " +900", "SET"))
    assert codec.decode_snapshot(codec.encode_snapshot(world.image)).group_configs == {"g": {SESSION: "900"}}
    assert (
        world.history[-1][1].changed_group_configs == Delta.between(before, world.image).changed_group_configs == {"g"}
    )
    alter_group(world, "g", replaces=True)
    assert world.image.group_configs == {}


def test_only_so_many_groups_have_settings(world, monkeypatch):
    monkeypatch.setattr("metadata.applying.group_entries.GROUPS_MAX", 1)
    upgrade(world)
    alter_group(world, "g", (SESSION, "900", "SET"))
    assert alter_group(world, "other", (SESSION, "900", "SET")).code == ErrorCode.POLICY_VIOLATION
    alter_group(world, "g", (SESSION, "800", "SET"))
    assert world.image.group_configs == {"g": {SESSION: "800"}}
