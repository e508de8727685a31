"""The settings in force for a group, with their sources: its own values, then its presets, then this node's."""

from collections.abc import Mapping
from typing import Final

from broker.configuration.broker_configs import describe_setting
from broker.configuration.config_keys import KEYS
from broker.configuration.node_config import NodeConfig
from metadata.group_configs import GROUP_CONFIGS
from metadata.image import Image
from metadata.topic_configs import ConfigEntry, ConfigSource, ConfigSynonym, TopicConfig

PRESET_PREFIX: Final = "preset."
"""Begins the name of a preset among the synonyms."""


def describe_group(group_id: str, presets: Mapping[str, str], config: NodeConfig, image: Image) -> list[ConfigEntry]:
    """All settings of groups, also for a group that does not exist. `Shares.presets_of` returns the presets."""
    own = image.group_configs.get(group_id, {})
    entries = []
    for setting in GROUP_CONFIGS.values():
        synonyms = _defaults(setting, config)
        if (preset := presets.get(setting.name)) is not None:
            name = PRESET_PREFIX + setting.name
            synonyms = (ConfigSynonym(name=name, value=preset, source=ConfigSource.PRESET), *synonyms)
        if setting.name in own:
            synonyms = (ConfigSynonym(name=setting.name, value=own[setting.name], source=ConfigSource.GROUP), *synonyms)
        entries.append(
            ConfigEntry(config=setting, value=synonyms[0].value, source=synonyms[0].source, synonyms=synonyms)
        )
    return entries


def _defaults(setting: TopicConfig, config: NodeConfig) -> tuple[ConfigSynonym, ...]:
    if setting.broker_key in KEYS:
        # Groups use only the node's own value. A dynamic one of the same name is accepted, but has no effect.
        return describe_setting(setting.broker_key, config, {}).synonyms
    return (ConfigSynonym(name=setting.name, value=setting.default, source=ConfigSource.DEFAULT),)
