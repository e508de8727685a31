"""The settings in force for a group, with their sources: the group's own values before those of this node."""

from broker.configuration.broker_configs import describe_setting
from broker.configuration.config_keys import KEYS
from broker.configuration.node_config import NodeConfig
from metadata.group_configs import GROUP_CONFIGS
from metadata.image import Image
from metadata.topic_configs import ConfigEntry, ConfigSource, ConfigSynonym, TopicConfig


def describe_group(group_id: str, config: NodeConfig, image: Image) -> list[ConfigEntry]:
    """All settings of groups, also for a group that does not exist."""
    own = image.group_configs.get(group_id, {})
    entries = []
    for setting in GROUP_CONFIGS.values():
        synonyms = _defaults(setting, config, image)
        if setting.name in own:
            synonyms = (ConfigSynonym(name=setting.name, value=own[setting.name], source=ConfigSource.GROUP), *synonyms)
        entries.append(
            ConfigEntry(config=setting, value=synonyms[0].value, source=synonyms[0].source, synonyms=synonyms)
        )
    return entries


def _defaults(setting: TopicConfig, config: NodeConfig, image: Image) -> tuple[ConfigSynonym, ...]:
    if setting.broker_key in KEYS:
        return describe_setting(setting.broker_key, config, image.broker_configs).synonyms
    return (ConfigSynonym(name=setting.name, value=setting.default, source=ConfigSource.DEFAULT),)
