"""Describes the settings in force for a group. Its own values override its presets, which override the nodes'."""

from collections.abc import Mapping
from typing import Final

from broker.configuration.broker_configs import describe_setting
from broker.configuration.config_keys import KEYS
from broker.configuration.node_config import NodeConfig
from broker.configuration.stated_defaults import overruled_defaults
from metadata.group_configs import GROUP_CONFIGS, LAST_DECLARATION, STREAMS_CONFIGS
from metadata.image import Image
from metadata.topic_configs import ConfigEntry, ConfigSource, ConfigSynonym, TopicConfig

PRESET_PREFIX: Final = "preset."
"""The prefix that marks a preset's name among the synonyms of a setting."""


def describe_group(group_id: str, presets: Mapping[str, str], config: NodeConfig, image: Image) -> list[ConfigEntry]:
    """Describe all settings of a group, even if the group does not exist. `presets` come from `Shares.presets_of`."""
    own = image.group_configs.get(group_id, {})
    entries = []
    overruled = overruled_defaults(config, image)
    unlisted = [setting for setting in (*STREAMS_CONFIGS.values(), LAST_DECLARATION) if setting.name in own]
    for setting in (*GROUP_CONFIGS.values(), *unlisted):
        synonyms = _defaults(setting, config, overruled)
        if (preset := presets.get(setting.name)) is not None:
            name = PRESET_PREFIX + setting.name
            synonyms = (ConfigSynonym(name=name, value=preset, source=ConfigSource.PRESET), *synonyms)
        if setting.name in own:
            synonyms = (ConfigSynonym(name=setting.name, value=own[setting.name], source=ConfigSource.GROUP), *synonyms)
        entries.append(
            ConfigEntry(config=setting, value=synonyms[0].value, source=synonyms[0].source, synonyms=synonyms)
        )
    return entries


def _defaults(setting: TopicConfig, config: NodeConfig, overruled: Mapping[str, str]) -> tuple[ConfigSynonym, ...]:
    if setting.broker_key in KEYS:
        # Groups use only the nodes' files. A dynamic broker setting of the same name is accepted but has no effect,
        # so no dynamic settings are passed here.
        return describe_setting(setting.broker_key, config, {}, overruled).synonyms
    return (ConfigSynonym(name=setting.name, value=setting.default, source=ConfigSource.DEFAULT),)
