"""kafka-ui's form "Edit settings" deletes the settings that it does not know, and must switch none of them off."""

from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from api.kafka.admin.configs.unknown_to_forms import kept_settings
from metadata.topic_configs import TOPIC_CONFIGS
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.config_resources import GROUP, TOPIC
from wire.messages.incremental_alter_configs import (
    APPEND,
    DELETE,
    SET,
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)

GUARDED = {
    "confluent.key.schema.validation": "true",
    "confluent.value.schema.validation": "true",
    "deletion.protection": "true",
    "errors.deadletterqueue.group.enable": "true",
    "mirror.source": "another-cluster",
    "remote.storage.enable": "false",
    "retention.jobs": "true",
    "retention.queue": "workers",
    "retention.waits": "true",
    "schema.validation.payload": "true",
}
FIELD = ("retention.ms", SET, "5000")
UNPROTECT = ("deletion.protection", DELETE, "true")


def changes(name, *configs, kind=TOPIC):
    return AlterConfigsResource(kind, name, [AlterableConfig(*config) for config in configs])


def saved_form(name, configs, field=FIELD):
    return changes(name, *((key, DELETE, value) for key, value in configs.items()), field)


def image_with(configs):
    return SimpleNamespace(topic={"t": SimpleNamespace(configs=configs)}.get)


async def codes(client, *resources, validate_only=False):
    request = IncrementalAlterConfigsRequest(list(resources), validate_only=validate_only)
    return [result.error_code for result in (await client.ask(ApiKey.INCREMENTAL_ALTER_CONFIGS, request)).responses]


def kept_events(events):
    return [(event["topic"], event["settings"]) for event in events if event["event"] == "topic settings kept"]


def test_form_keeps_exactly_the_guarded_ones_of_all_settings():
    configs = {name: "1" for name in TOPIC_CONFIGS if name != "retention.ms"}
    assert sorted(kept_settings(image_with(configs), saved_form("t", configs))) == sorted(GUARDED)


@pytest.mark.parametrize(
    "resource",
    [
        pytest.param(changes("t", ("deletion.protection", DELETE, None), FIELD), id="null, as from Strimzi"),
        pytest.param(changes("t", ("deletion.protection", DELETE, ""), FIELD), id="empty, as from kafka-configs"),
        pytest.param(changes("t", ("retention.queue", DELETE, ""), FIELD), id="empty, like the current value"),
        pytest.param(changes("t", ("deletion.protection", DELETE, "false"), FIELD), id="another value"),
        pytest.param(changes("t", ("mirror.source", DELETE, None), FIELD), id="null, and no current value"),
        pytest.param(changes("t", ("deletion.protection", SET, "true"), FIELD), id="no deletion"),
        pytest.param(changes("t", UNPROTECT), id="alone"),
        pytest.param(changes("t", UNPROTECT, ("retention.ms", DELETE, None)), id="beside a deletion"),
        pytest.param(changes("t", UNPROTECT, ("cleanup.policy", APPEND, "delete")), id="beside an append"),
        pytest.param(changes("t", UNPROTECT, FIELD, kind=GROUP), id="a group with the topic's name"),
        pytest.param(changes("unknown", UNPROTECT, FIELD), id="an unknown topic"),
    ],
)
def test_change_that_is_not_from_a_form_keeps_nothing(resource):
    assert kept_settings(image_with({"deletion.protection": "true", "retention.queue": ""}), resource) == []


async def test_saved_form_keeps_guarded_settings_logs_them_and_applies_the_rest(cluster, client):
    configs = GUARDED | {"segment.ms": "60000"}
    await cluster.create("t", **configs)
    await cluster.create("other", deletion_protection="true")
    with capture_logs() as events:
        assert await codes(client, changes("other", UNPROTECT), saved_form("t", configs)) == [0, 0]
    image = cluster.nodes[0].node.image
    assert image.topic("t").configs == GUARDED | {"retention.ms": "5000"}
    assert image.topic("other").configs == {}, "what the request sets for one topic does not count for another"
    assert kept_events(events) == [("t", ",".join(GUARDED))]


async def test_form_that_is_refused_or_only_validated_changes_and_logs_nothing(cluster, client):
    configs = {"deletion.protection": "true", "segment.ms": "60000"}
    await cluster.create("t", **configs)
    with capture_logs() as events:
        assert await codes(client, saved_form("t", configs), validate_only=True) == [0]
        invalid = saved_form("t", configs, field=("retention.ms", SET, "soon"))
        assert await codes(client, invalid) == [ErrorCode.INVALID_CONFIG]
        named_twice = saved_form("t", configs, field=("deletion.protection", SET, "false"))
        assert await codes(client, named_twice) == [ErrorCode.INVALID_REQUEST]
    assert cluster.nodes[0].node.image.topic("t").configs == configs
    assert kept_events(events) == []
