"""No request gives an internal topic a policy that deletes the cluster's state (S33), or deletes a protected topic."""

import pytest

from metadata.commands import AlterTopicConfigs, DeleteTopic
from metadata.requests import (
    AlterConfigsRequest,
    ConfigChange,
    CreateTopicRequest,
    DeleteTopicRequest,
)
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode, RefusedError

INTERNAL = ("__consumer_offsets", "__transaction_state", "__schemas", "__schedules")
USUAL = {"cleanup.policy": "compact", "max.message.bytes": "10485760", "segment.bytes": "1048576"}


def world_with(name: str, *, internal: bool = True) -> World:
    world = World(brokers=1)
    world.upgrade()
    configs = tuple(ConfigChange(name=key, value=value) for key, value in USUAL.items())
    world.ask(CreateTopicRequest(name=name, replicas_assignments=((1,),), configs=configs, internal=internal))
    return world


def alter(world: World, name: str, key: str, value: str | None, operation="SET", **options) -> dict[str, str]:
    change = ConfigChange(name=key, value=value, operation=operation)
    world.ask(AlterConfigsRequest(name=name, changes=(change,), **options))
    return dict(world.image.topic(name).configs)


@pytest.mark.parametrize("name", INTERNAL)
def test_an_internal_topic_refuses_every_policy_but_compact(name):
    world = world_with(name)
    changes = [(policy, "SET") for policy in ("delete", "compact,delete", "", None)]
    for change in (*changes, (None, "DELETE"), ("delete", "APPEND"), ("compact", "SUBTRACT")):
        for options in ({}, {"replaces": True}, {"validate_only": True}):
            with pytest.raises(RefusedError, match="must be 'compact'") as refusal:
                alter(world, name, "cleanup.policy", *change, **options)
            assert refusal.value.code == ErrorCode.INVALID_CONFIG
    assert alter(world, name, "cleanup.policy", "compact") == USUAL


@pytest.mark.parametrize("name", INTERNAL)
def test_replacing_all_settings_of_an_internal_topic_keeps_those_not_named(name):
    world = world_with(name)
    lag = "max.compaction.lag.ms"
    assert alter(world, name, lag, "1000", replaces=True) == USUAL | {lag: "1000"}
    assert alter(world, name, lag, None, replaces=True) == USUAL


def test_a_users_topic_with_the_name_of_the_registrys_topic_is_not_guarded():
    world = world_with("__schemas", internal=False)
    assert alter(world, "__schemas", "cleanup.policy", "delete", replaces=True) == {"cleanup.policy": "delete"}


def test_a_wrong_policy_from_an_earlier_release_can_be_corrected_and_blocks_no_other_change():
    name = "__consumer_offsets"
    world = world_with(name)
    topic_id = world.image.topic(name).topic_id
    wrong = {"cleanup.policy": "delete"}
    world.propose(
        AlterTopicConfigs(topic_id=topic_id, set_configs=wrong, deleted_configs=(), min_in_sync_replicas=None)
    )
    assert alter(world, name, "min.insync.replicas", "2")["min.insync.replicas"] == "2"
    assert alter(world, name, "cleanup.policy", "compact")["cleanup.policy"] == "compact"


def test_a_protected_topic_is_deleted_only_after_a_request_has_named_the_protection():
    world, key = world_with("t", internal=False), "deletion.protection"
    decided_earlier = DeleteTopic(topic_id=world.image.topic("t").topic_id)
    alter(world, "t", key, "TRUE")
    assert alter(world, "t", "retention.ms", "1", replaces=True) == {key: "true", "retention.ms": "1"}
    assert outcome(world.propose(decided_earlier)) == ErrorCode.TOPIC_DELETION_DISABLED
    assert outcome(world.ask(DeleteTopicRequest(name="t"))) == ErrorCode.TOPIC_DELETION_DISABLED
    alter(world, "t", key, "false", replaces=True)
    assert outcome(world.ask(DeleteTopicRequest(name="t"))) == ErrorCode.NONE
