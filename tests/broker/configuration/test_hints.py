"""A user who follows the error for an unknown key loses no record, and stops no node."""

import re

import pytest

from broker.configuration.config import ConfigError, load_config
from broker.configuration.restart_settings import without_settled
from metadata import group_configs, topic_configs
from metadata.broker_settings import find_setting
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from tests.broker import kafka_settings
from wire.errors import RefusedError

CONFIG = load_config(None, {}, [])[0]
DELETES = re.compile(r"retention|cleanup|storage.enable|on.disable|unclean|count.limit", re.IGNORECASE)


def in_file(key):
    load_config(None, {}, [f"{key}=1"])


def in_environment(variable):
    (warning,) = load_config(None, {variable: "1"}, [])[1]
    raise ConfigError(warning)


def at_run_time(key):
    request = AlterBrokerConfigsRequest(broker_id=-1, changes=(ConfigChange(name=key, value="1"),))
    without_settled(request, CONFIG, {})
    find_setting(key, broker_id=-1)


def error_of(use, key):
    with pytest.raises((ConfigError, RefusedError)) as caught:
        use(key)
    return str(caught.value)


def hint_of(use, key):
    found = re.search(r"did you mean '?([\w.]+)", error_of(use, key))
    return found[1] if found else ""


@pytest.mark.parametrize(
    ("use", "keys"),
    [
        (
            topic_configs.find_config,
            "remote.copy.max.bytes max.retention.bytes retention.hours retention.s retention.mb",
        ),
        (topic_configs.find_config, "local.retention.hours retention compaction.policy remote.storage.disable"),
        (group_configs.find_config, "share.delivery.rate.limit share.delivery.count"),
        (in_file, "log.retention.days log.retention.mins log.retention.seconds log.rotation.ms log.retention.gb"),
        (at_run_time, "log.retention.days log.retention.mins log.rotation.bytes offsets.retention.ms"),
        (in_environment, "KAFKA_LOG_RETENTION_DAYS KAFKA_LOG_RETENTION_SECONDS KAFKA_LOG_CLEANER_POLICY"),
    ],
)
def test_a_similar_key_gets_no_hint_that_deletes_records(use, keys):
    assert [key for key in keys.split() if DELETES.search(hint_of(use, key))] == []


@pytest.mark.parametrize(
    ("use", "typo", "meant"),
    [
        (topic_configs.find_config, "retension.ms", "retention.ms"),
        (topic_configs.find_config, "retnetion.bytes", "retention.bytes"),
        (topic_configs.find_config, "retention.byte", "retention.bytes"),
        (topic_configs.find_config, "RETENTION_MS", "retention.ms"),
        (topic_configs.find_config, "log.retention.ms", "retention.ms"),
        (topic_configs.find_config, "max.messages.size", "max.message.bytes"),
        (in_file, "log.retention.hour", "log.retention.hours"),
        (at_run_time, "log.retenttion.ms", "log.retention.ms"),
        (in_environment, "KAFKA_LOG_RETENTON_MS", "KAFKA_LOG_RETENTION_MS"),
    ],
)
def test_a_typo_gets_the_key_that_was_meant(use, typo, meant):
    assert hint_of(use, typo) == meant


@pytest.mark.parametrize("key", ["of.a.later.kafka", "num.partition", "retention.ms", "deletion.protection"])
def test_a_key_that_stops_a_node_is_not_advised_for_its_file(key):
    assert "no such setting" in error_of(in_file, key)
    assert "is no setting of brokers" in error_of(at_run_time, key)
    assert "configuration" not in error_of(at_run_time, key)


def test_every_key_of_kafka_that_is_not_dynamic_is_still_advised_for_the_file():
    for key in set(kafka_settings.NAMES) - kafka_settings.DYNAMIC.keys():
        try:
            at_run_time(key)
        except RefusedError as refused:
            assert "set it in the nodes' configuration" in refused.message, key  # noqa: PT017 - some are dynamic here
