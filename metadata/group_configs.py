"""The settings of groups: Kafka's names, our bounds, and their validation.

A group id has its settings whether the group exists or not, so they can be set before its first member comes, and they
outlast its deletion. The value in force is the group's own, else that of the node's setting `broker_key`, else the
default. Invariant: `validate` returns canonical text that readers parse without checks.
"""

from collections.abc import Mapping
from typing import Final

from metadata.integers import MAX_INT32
from metadata.topic_configs import ConfigType, TopicConfig, unknown_config, validate_value

GROUPS_MAX: Final = 100_000
"""How many groups may have settings, since every node keeps them in memory."""
TIME_MS_MIN: Final = 100
"""Kafka's lower bounds are many seconds, which tests of applications would have to wait for."""

CONSUMER_SESSION_TIMEOUT: Final = "consumer.session.timeout.ms"
CONSUMER_HEARTBEAT_INTERVAL: Final = "consumer.heartbeat.interval.ms"
CONSUMER_ASSIGNMENT_INTERVAL: Final = "consumer.assignment.interval.ms"


def _number(name: str, default: int, bounds: tuple[int, int], documentation: str) -> TopicConfig:
    minimum, maximum = bounds
    return TopicConfig(
        name=name,
        type=ConfigType.INT,
        default=str(default),
        broker_key=f"group.{name}",
        minimum=minimum,
        maximum=maximum,
        documentation=documentation,
    )


# fmt: off
_CONFIGS: Final = (
    _number(CONSUMER_ASSIGNMENT_INTERVAL, 0, (0, MAX_INT32),
            "The shortest time between two assignments. A large group waits at least 1 ms for every 10 members and "
            "partitions. Kafka: 1 s."),
    TopicConfig(name="consumer.assignor.offload.enable", type=ConfigType.BOOLEAN, default="true", has_effect=False,
                broker_key="group.consumer.assignor.offload.enable",
                documentation="Accepted without effect. The coordinator computes assignments itself."),
    _number(CONSUMER_HEARTBEAT_INTERVAL, 5_000, (TIME_MS_MIN, MAX_INT32),
            "How often members send a heartbeat: at least twice in a session, and every 500 ms while they wait for "
            "partitions."),
    _number(CONSUMER_SESSION_TIMEOUT, 45_000, (TIME_MS_MIN, MAX_INT32),
            "Remove a member that sends no heartbeat for this long."),
)
# fmt: on

GROUP_CONFIGS: Final[Mapping[str, TopicConfig]] = {config.name: config for config in _CONFIGS}
"""By name, in alphabetical order."""


def find_config(name: str) -> TopicConfig:
    """The setting by name; raises RefusedError(INVALID_CONFIG) that suggests a similar name."""
    config = GROUP_CONFIGS.get(name)
    if config is None:
        raise unknown_config(name, GROUP_CONFIGS)
    return config


def validate(name: str, text: str) -> str:
    """The value in canonical text; raises RefusedError(INVALID_CONFIG) that names the key and the allowed values."""
    return validate_value(find_config(name), text)
