"""What a client needs to know of the cluster of `kraft up`: its listeners, and where its secrets are."""

import json
import os
from pathlib import Path
from typing import Final, NamedTuple

from kraft_log.core.access.properties import parse_properties, read_text

HOST: Final = "127.0.0.1"
LOOPBACK_HOSTS: Final = ("localhost", HOST, "::1")
ADMIN: Final = "admin"
"""The user that `kraft up --secure` creates, who may do everything."""
AUTHORITY_FILE: Final = "security/ca.pem"
PASSWORD_FILE: Final = "security/admin-password"  # noqa: S105 - a name, no password


class LocalListener(NamedTuple):
    """The HTTP listener of a node on this machine, and the port of the node's Kafka listener."""

    host: str
    http_port: int
    kafka_port: int
    trusted_file: Path | None
    """The certificates that a client of this listener trusts. None for plain HTTP."""
    password_file: Path | None = None
    """The file with the password of `ADMIN`. None in an open cluster."""

    def has_host(self, host: str) -> bool:
        return host == self.host or host in LOOPBACK_HOSTS


def default_folder() -> Path:
    return Path(os.environ.get("KRAFT_DATA_DIR") or "kraft-data")


def read_listeners(folder: Path) -> list[LocalListener]:
    """Return the listeners of the cluster in this folder, or none if it has no cluster. Raises OSError, ValueError."""
    path = folder / "cluster.json"
    try:
        cluster = json.loads(path.read_text(encoding="utf-8"))
        secure = cluster.get("secure")
        return [
            LocalListener(
                secure["host"] if secure else HOST,
                node["http_port"],
                node["kafka_port"],
                folder / AUTHORITY_FILE if secure else own_certificate(folder / f"node-{node['node_id']}"),
                folder / PASSWORD_FILE if secure else None,
            )
            for node in cluster["nodes"]
        ]
    except (FileNotFoundError, NotADirectoryError):
        return []
    except (ValueError, KeyError, TypeError, AttributeError):
        raise ValueError(f"{path} is damaged: name the servers") from None


def readable_listeners() -> list[LocalListener]:
    """Return the listeners in the default folder, or none if it can't be read, since it may be another user's."""
    try:
        return read_listeners(default_folder())
    except (OSError, ValueError):
        return []


def own_certificate(node_folder: Path) -> Path | None:
    """Return the certificate of an open cluster's node if the operator has given it HTTPS, or else None."""
    path = node_folder / "server.properties"
    try:
        found = {setting.key: setting.value for setting in parse_properties(read_text(path), path)}
    except ValueError:  # the node itself reports that when it starts
        return None
    is_encrypted = found.get("http.listeners", "").lower().startswith("https://") and "http.ssl.certificate" in found
    return node_folder / found["http.ssl.certificate"] if is_encrypted else None
