"""Warnings about topic settings that a broker's own settings limit; `describe` shows them."""

from broker.configuration.node_config import NodeConfig
from metadata.topic_configs import ConfigEntry


def warning_of(entry: ConfigEntry, config: NodeConfig) -> str | None:
    """Return a warning if this broker's settings keep a topic's setting from taking full effect, and else None."""
    if entry.config.name == "max.message.bytes" and int(entry.value) > config.socket_request_max_bytes:
        return (
            f"no request can carry a batch of {entry.value} bytes: "
            f"socket.request.max.bytes is {config.socket_request_max_bytes} on broker {config.node_id}"
        )
    return None
