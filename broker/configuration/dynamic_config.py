"""A node's configuration with its dynamic settings, which operators change at run time (KIP-226).

A value for this broker overrides one for all brokers, which overrides the node's configuration.
`metadata.broker_settings` lists the dynamic settings and their bounds. Topic settings are separate.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from broker.configuration.config_keys import KEYS
from broker.configuration.node_config import NodeConfig
from metadata.broker_settings import CLUSTER_WIDE
from metadata.delta import Delta
from metadata.image import Configs, Image


def with_dynamic_settings(config: NodeConfig, broker_configs: Mapping[int, Configs]) -> NodeConfig:
    """Return `config` with the dynamic settings applied: first those for all brokers, then those for this broker."""
    changes: dict[str, Any] = {}
    of_parts: dict[str, dict[str, Any]] = {}
    for broker_id in (CLUSTER_WIDE, config.node_id):
        for name, value in broker_configs.get(broker_id, {}).items():
            key = KEYS.get(name)
            if key is not None and key.field:
                (of_parts.setdefault(key.part, {}) if key.part else changes)[key.field] = key.parse(value)
    changes |= {part: replace(getattr(config, part), **found) for part, found in of_parts.items()}
    return replace(config, **changes) if changes else config


class DynamicConfig:
    """Holds the configuration in force as `current`, and updates it from each image. Use it on the node's loop."""

    def __init__(self, config: NodeConfig) -> None:
        self.current = config
        self._stated = config
        self._observers: list[Callable[[NodeConfig], None]] = []

    def observe(self, observer: Callable[[NodeConfig], None]) -> None:
        """Call `observer` with the new configuration after each change."""
        self._observers.append(observer)

    def on_image_change(self, image: Image, delta: Delta) -> None:
        if not delta.broker_configs_changed:
            return
        config = with_dynamic_settings(self._stated, image.broker_configs)
        if config != self.current:
            self.current = config
            for observer in self._observers:
                observer(config)
