"""`LogConfig` repeats topic settings, because `logstore` does not import `metadata`. The two must agree."""

import dataclasses

import pytest

from logstore.log_config import LogConfig
from metadata.topic_configs import TOPIC_CONFIGS, ConfigType

FIELDS = {field.name.replace("_", "."): field for field in dataclasses.fields(LogConfig) if field.init}
READ_ELSEWHERE = {
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "confluent.key.schema.validation",
    "confluent.value.schema.validation",
    "deletion.protection",
    "errors.deadletterqueue.group.enable",
    "min.insync.replicas",
    "remote.log.delete.on.disable",
    "retention.queue",
    "retention.jobs",
    "schema.validation.payload",
    "unclean.leader.election.enable",
}
"""The settings that have an effect, but not on a log."""
PYTHON_TYPES = {ConfigType.BOOLEAN: bool, ConfigType.INT: int, ConfigType.LONG: int, ConfigType.DOUBLE: float}


def test_each_topic_setting_with_an_effect_is_a_field_of_log_config_or_is_read_elsewhere():
    effective = sorted(name for name, setting in TOPIC_CONFIGS.items() if setting.has_effect)
    assert effective == sorted([*FIELDS, *READ_ELSEWHERE]), "a log ignores a setting without a field in LogConfig"


@pytest.mark.parametrize("name", FIELDS)
def test_a_field_of_log_config_has_the_default_and_the_type_of_its_topic_setting(name):
    setting, field = TOPIC_CONFIGS[name], FIELDS[name]
    assert getattr(LogConfig.from_topic_configs({name: setting.default}), field.name) == field.default
    assert isinstance(field.default, PYTHON_TYPES.get(setting.type, str)), "the default's type parses the setting"
