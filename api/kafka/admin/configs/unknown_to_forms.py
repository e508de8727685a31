"""Keeps a form that does not know a topic setting from switching it off.

kafka-ui saves its form "Edit settings" with one IncrementalAlterConfigs request, which sets the form's fields and
deletes every other setting of the topic. Each deletion carries the setting's current value. Deliberate ones do not:
`kafka-configs` sends an empty value and Strimzi sends null. librdkafka, franz-go and sarama send what their caller has
passed, which is null unless the caller adds a value.
"""

from typing import Final

from metadata.image import Image
from metadata.topic_configs import TOPIC_CONFIGS
from wire.messages.config_resources import TOPIC
from wire.messages.incremental_alter_configs import DELETE, SET, AlterConfigsResource

_GUARDED: Final = frozenset(
    config.name
    for config in TOPIC_CONFIGS.values()
    if config.has_effect and not config.has_broker_default and not config.name.startswith("remote.log.")
)
"""The settings that only a topic itself can have, so that no default of the brokers replaces a deleted one.

These are Kraft's own settings, those that guard dead letters or schemas, and `remote.storage.enable`. Kafka's switches
`remote.log.*` are left out, because their deletion only resumes uploads or forbids the deletion of remote records.
"""


def kept_settings(image: Image, resource: AlterConfigsResource) -> list[str]:
    """Return the settings whose deletion in this resource is to be ignored, because it comes from such a form."""
    topic = image.topic(resource.resource_name) if resource.resource_type == TOPIC else None
    if topic is None:
        return []
    sets_others = any(config.config_operation == SET for config in resource.configs)
    names_one_twice = len({config.name for config in resource.configs}) < len(resource.configs)
    if not sets_others or names_one_twice:  # a name that is given twice must still be refused
        return []
    return [
        config.name
        for config in resource.configs
        if config.config_operation == DELETE
        and config.name in _GUARDED
        and config.value
        and config.value == topic.configs.get(config.name)
    ]
