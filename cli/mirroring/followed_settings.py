"""Which settings of a topic at the source a mirror gets (pure).

Those that decide which records a topic keeps or takes are copied as they are in force, also from the brokers' defaults:
this cluster's defaults could delete what the source keeps. Others are copied if the topic has them itself, except those
about the source's disks and replicas.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from metadata.topic_configs import MIN_IN_SYNC, MIRROR_SOURCE, TOPIC_CONFIGS, canonical
from wire.messages.describe_configs import DescribeConfigsResourceResult

IN_FORCE: Final = frozenset({
    "cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms",
    "max.compaction.lag.ms", "max.message.bytes", "message.timestamp.type", "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
})  # fmt: skip
_NEVER: Final = ("flush.", MIN_IN_SYNC, "unclean.", "remote.", "local.", MIRROR_SOURCE, "leader.", "follower.")
"""The beginnings of keys; the last two are throttles."""
_SET_ON_THE_TOPIC: Final = 1
"""Kafka's DYNAMIC_TOPIC_CONFIG."""


class FollowedSettings(NamedTuple):
    values: dict[str, str]
    left_out: list[str]
    """The keys of the topic's own settings that are not copied."""


def followed_settings(entries: Iterable[DescribeConfigsResourceResult]) -> FollowedSettings:
    """A value in force that this cluster refuses is among the values: the topic is not mirrored without it."""
    found = FollowedSettings({}, [])
    for entry in entries:
        key, value = entry.name, entry.value
        if value is not None and key in IN_FORCE:
            is_unlimited = key.startswith("retention.") and value.startswith("-")  # Kafka takes any negative number
            found.values[key] = "-1" if is_unlimited else value
        elif entry.config_source == _SET_ON_THE_TOPIC:
            config = None if key.startswith(_NEVER) else TOPIC_CONFIGS.get(key)
            if config is not None and value is not None and canonical(config, value) is not None:
                found.values[key] = value
            else:
                found.left_out.append(key)
    return found
