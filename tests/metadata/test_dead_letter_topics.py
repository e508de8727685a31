"""The names that the controller accepts for a group's dead letters, and when their topic would be created."""

import dataclasses

import pytest
from msgspec import structs

from metadata.dead_letter_topics import would_be_created
from metadata.requests import (
    AlterGroupConfigsRequest,
    ConfigChange,
    SetMetadataVersionRequest,
)
from tests.metadata.harness.world import DEFAULT_SETTINGS, World
from wire.errors import ErrorCode, RefusedError

TOPIC = "errors.deadletterqueue.topic.name"
PREFIX = "errors.deadletterqueue.topic.name.prefix"
CREATES = "errors.deadletterqueue.auto.create.topics.enable"


def cluster(prefix):
    world = World(brokers=1, policy=dataclasses.replace(DEFAULT_SETTINGS.topics, dead_letter_prefix=prefix))
    world.ask(SetMetadataVersionRequest(version=14))
    return world


def name_topic(world, name):
    world.ask(AlterGroupConfigsRequest(group_id="g", changes=(ConfigChange(name=TOPIC, value=name),)))
    return world.image.group_configs["g"][TOPIC]


@pytest.mark.parametrize(
    ("prefix", "name"), [("dlq.", "dlq.other"), ("", "payments-dlt"), ("x.", "x.y"), ("x.", "dlq.g"), ("x.", "")]
)
def test_a_group_may_name_a_topic_with_the_prefix_or_its_preset(prefix, name):
    assert name_topic(cluster(prefix), name) == name


@pytest.mark.parametrize(
    ("prefix", "name", "reason"),
    [
        ("dlq.", "payments-dlt", "begins with 'dlq.'"),
        ("x.", "dlq.other", "begins with 'x.'"),
        ("x.", "X.y", "begins with 'x.'"),
        ("", "__consumer_offsets", "internal"),
        ("", "__schedules_2", "internal"),
        ("__", "__cluster_metadata", "internal"),
        ("", "..", "more than dots"),
        ("", "a b", "the name of a topic"),
    ],
)
def test_other_names_are_refused_with_their_reason(prefix, name, reason):
    with pytest.raises(RefusedError, match=reason) as refused:
        name_topic(cluster(prefix), name)
    assert refused.value.code == ErrorCode.INVALID_CONFIG


@pytest.mark.parametrize(
    ("files", "dynamic", "expected"),
    [
        ([], None, False),
        (["true", "true"], None, True),
        (["true", "false"], None, False),
        (["true", "false"], "true", True),
        (["true", "true"], "false", False),
    ],
)
def test_s32_a_missing_topic_is_created_only_if_all_nodes_ask_for_the_permission(files, dynamic, expected):
    image = structs.replace(
        cluster("dlq.").image,
        file_defaults={node_id: {CREATES: value} for node_id, value in enumerate(files)},
        broker_configs={} if dynamic is None else {-1: {CREATES: dynamic}},
    )
    assert would_be_created(image, "dlq.missing") is expected
