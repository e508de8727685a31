"""Fits the configuration to this process's limit of open files.

A node first raises that limit as far as it may (Kafka asks for 100,000). If the configuration needs more, its limits
are lowered with a warning, so that a full node refuses connections (429) instead of failing to open a segment.

Invariant: in the result of `fit_to_limit`, `max_connections + log_max_open_files + OTHERS` is at most the limit, unless
the limit is below a node's minimum.
"""

import dataclasses
from typing import Final

from broker.configuration.node_config import NodeConfig
from runtime.system.limits import raise_open_files_limit

OTHERS: Final = 400
"""The descriptors reserved for everything except clients and segments.

These are the listeners, the peer link, connections to other nodes, the journal, locks and the interpreter's own files.
Up to 150 of them are the reserve for connections above `max.connections` (`api/connection_count.py`), and 32
more are for accepted sockets that wait (`runtime/sockets/acceptor.py`).
"""
OPEN_FILES_MIN: Final = 16
CONNECTIONS_MIN: Final = 16


def raise_limit() -> int:
    """Raise the limit of open files as far as the system allows; returns the limit in force."""
    return raise_open_files_limit()


def has_room_for_connections(config: NodeConfig, limit: int) -> bool:
    """Whether a higher `max.connections` would take effect with this limit of open files."""
    higher = dataclasses.replace(config, max_connections=config.max_connections + 1)
    return fit_to_limit(higher, limit, []).max_connections > config.max_connections


def fit_to_limit(config: NodeConfig, limit: int, warnings: list[str]) -> NodeConfig:
    """Return the configuration with `max.connections` and `log.max.open.files` lowered to fit into `limit`.

    Files get a quarter of the descriptors, or more if connections leave more, and connections get the rest. A change
    adds a warning.
    """
    wanted = config.max_connections + config.log_max_open_files + OTHERS
    if wanted <= limit:
        return config
    left = max(limit - OTHERS, 0)
    files = min(config.log_max_open_files, max(left // 4, left - config.max_connections, OPEN_FILES_MIN))
    connections = min(config.max_connections, max(left - files, CONNECTIONS_MIN))
    warnings.append(
        f"this process may open {limit} files (ulimit -n), max.connections and log.max.open.files allow {wanted}: going"
        f" on with max.connections={connections} and log.max.open.files={files}; raise the limit (LimitNOFILE=100000)"
    )
    return dataclasses.replace(config, max_connections=connections, log_max_open_files=files)
