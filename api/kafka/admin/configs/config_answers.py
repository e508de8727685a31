"""Converts configs for the answers of DescribeConfigs and CreateTopics, with Kafka's numbers for sources and types."""

from collections.abc import Iterable
from typing import Final

from broker.configuration.broker_configs import BrokerConfigEntry
from metadata.topic_configs import ConfigEntry, ConfigSource, ConfigSynonym, ConfigType
from wire.messages.describe_configs import DescribeConfigsResourceResult, DescribeConfigsSynonym

_SOURCES: Final = {
    ConfigSource.TOPIC: 1,
    ConfigSource.DYNAMIC_BROKER: 2,
    ConfigSource.DYNAMIC_DEFAULT_BROKER: 3,
    ConfigSource.BROKER: 4,
    ConfigSource.DEFAULT: 5,
    ConfigSource.LOGGER: 6,
    ConfigSource.GROUP: 8,
    ConfigSource.PRESET: 8,  # Kafka has no number for it. It is stored with the group, and its synonym marks it.
}
_TYPES: Final = {
    ConfigType.BOOLEAN: 1,
    ConfigType.STRING: 2,
    ConfigType.INT: 3,
    ConfigType.LONG: 5,
    ConfigType.DOUBLE: 6,
    ConfigType.LIST: 7,
    ConfigType.PASSWORD: 9,
}


def source_number(source: ConfigSource) -> int:
    return _SOURCES[source]


def topic_config(
    entry: ConfigEntry, warning: str | None, *, with_synonyms: bool, with_documentation: bool
) -> DescribeConfigsResourceResult:
    """Return the answer's entry for a config of a topic or a group. No such config is read-only or sensitive.

    If there is a `warning`, it is put in front of the config's documentation.
    """
    documentation = entry.config.documentation
    if warning is not None:
        documentation = f"Warning: {warning}. {documentation}"
    return DescribeConfigsResourceResult(
        entry.config.name,
        entry.value,
        config_source=_SOURCES[entry.source],
        synonyms=_synonyms(entry.synonyms) if with_synonyms else [],
        config_type=_TYPES[entry.config.type],
        documentation=documentation if with_documentation else None,
    )


def broker_config(
    entry: BrokerConfigEntry, *, with_synonyms: bool, with_documentation: bool
) -> DescribeConfigsResourceResult:
    """Return the answer's entry for a config of a broker.

    No secret can leak here, because `NodeConfig` does not hold the values of passwords and keys.
    """
    return DescribeConfigsResourceResult(
        entry.name,
        entry.value,
        read_only=entry.is_read_only,
        config_source=_SOURCES[entry.source],
        is_sensitive=entry.type is ConfigType.PASSWORD,
        synonyms=_synonyms(entry.synonyms) if with_synonyms else [],
        config_type=_TYPES[entry.type],
        documentation=entry.documentation if with_documentation else None,
    )


def logger_config(level: str, *, with_synonyms: bool) -> DescribeConfigsResourceResult:
    """Return the answer's entry for `root`, the node's only logger. `level` is the node's `log.level`."""
    source = _SOURCES[ConfigSource.LOGGER]
    value = level.upper()
    return DescribeConfigsResourceResult(
        "root",
        value,
        read_only=True,
        config_source=source,
        synonyms=[DescribeConfigsSynonym("root", value, source)] if with_synonyms else [],
        config_type=_TYPES[ConfigType.STRING],
        documentation=None,
    )


def _synonyms(synonyms: Iterable[ConfigSynonym]) -> list[DescribeConfigsSynonym]:
    return [DescribeConfigsSynonym(synonym.name, synonym.value, _SOURCES[synonym.source]) for synonym in synonyms]
