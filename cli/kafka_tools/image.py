"""Reads the settings of the container's own node, for shims that run inside the container image."""

import os
import socket
from pathlib import Path
from typing import Final

from broker.configuration.config_file import read_config_file
from broker.configuration.config_values import ConfigError
from broker.configuration.from_kafka.container_settings import ContainerSettings, container_settings
from cli.client.bootstrap import Server
from kraft_log.core.access.local_cluster import LOOPBACK_HOSTS

START_SCRIPT: Final = Path("/etc/kafka/docker/launch")
MOUNTED_SETTINGS: Final = Path("/mnt/shared/config/server.properties")


def settings_file(named: Path | None = None) -> Path | None:
    """Return the file `named` if it exists, else the mounted settings file if that exists, else None.

    Scripts often name a file that only the start script of Kafka's own image would have written.
    """
    return next((path for path in (named, MOUNTED_SETTINGS) if path is not None and path.exists()), None)


def node_settings(file: Path | None) -> ContainerSettings:
    """Return the node's settings from the environment and `file`. Raise ConfigError if they are invalid."""
    settings = [] if file is None else read_config_file(file)
    in_file = {setting.key: setting.value for setting in settings}
    return container_settings(os.environ, in_file, socket.gethostname())


def own_server(host: str, port: int) -> Server | None:
    """Return the HTTP listener of this container's node if the address is one of its Kafka listeners, else None."""
    if not START_SCRIPT.exists():
        return None
    try:
        settings = node_settings(settings_file())
    except ConfigError:
        return None
    advertised = {listener.host for listener in settings.listeners("advertised.listeners")}
    if host not in {*LOOPBACK_HOSTS, socket.gethostname(), *advertised}:
        return None
    at = settings.http_listener
    server = Server(at.name, at.host, at.port, chooses_plaintext=at.name == "http")
    return server if port in {listener.port for listener in settings.listeners("listeners")} else None
