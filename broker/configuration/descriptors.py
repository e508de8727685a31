"""Raises this process's limit of open files, and fits the configuration to that limit.

The soft RLIMIT_NOFILE is raised to the hard limit (Kafka asks for 100,000). If the configuration needs more, its limits
are lowered with a warning, so that a full node refuses connections (429) instead of failing to open a segment.

Invariant: in the result of `fit_to_limit`, `max_connections + log_max_open_files + OTHERS` is at most the limit, unless
the limit is below a node's minimum.
"""

import dataclasses
import resource
from typing import Final

from broker.configuration.node_config import NodeConfig

OTHERS: Final = 200
"""The descriptors reserved for everything except clients and segments.

These are the listeners, the peer link, connections to other nodes, the journal, locks and the interpreter's own files.
"""
OPEN_FILES_MIN: Final = 16
CONNECTIONS_MIN: Final = 16
UNLIMITED: Final = 2**62


def raise_limit() -> int:
    """Raise the soft limit of open files to the hard one; returns the limit in force."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == hard:
        return _number(soft)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    except (OSError, ValueError):  # macOS: the hard limit is infinite, but the kernel accepts less
        return _number(soft)
    return _number(hard)


def _number(limit: int) -> int:
    return UNLIMITED if limit == resource.RLIM_INFINITY else limit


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
