"""Fits the defaults of a node's budgets to the memory that the node has. Pure.

The budgets shrink only after `load_config` has derived and checked the limits of single requests. So a configuration is
valid with any memory, and a request that is larger than a shrunk budget passes alone. The budget for idempotent
producers never shrinks, because S13 depends on it.

A node may have only a share of the memory at which the kernel kills it. Its buffers follow that share. The limits on
stored state do not, because a cluster must not refuse state when one more node starts on its machine.
"""

from dataclasses import replace
from typing import Final

from broker.configuration.node_config import NodeConfig

FULL_BUDGETS_BYTES: Final = 2 * 2**30
"""The memory for which the defaults of the budgets are chosen."""
SHARE_BYTES_MIN: Final = 128 * 2**20


def own_bytes(config: NodeConfig) -> int:
    """Return the memory that the node can count on."""
    return min(config.memory_bytes, config.memory_share_bytes)


def shrunk(budget: int, config: NodeConfig) -> int:
    """Return the part of a buffer's default size, in any unit, that the node has memory for."""
    return min(budget, budget * own_bytes(config) // FULL_BUDGETS_BYTES)


def shrunk_limit(limit: int, config: NodeConfig) -> int:
    """Return the part of a default limit on stored state that the node has memory for."""
    return min(limit, limit * config.memory_bytes // FULL_BUDGETS_BYTES)


def fit_to_memory(config: NodeConfig, usable_bytes: int, share_bytes: int) -> NodeConfig:
    """Return the configuration with the node's memory and the budgets that follow from it. Stated values stay."""
    if "node.memory.bytes" not in config.stated:
        config = replace(config, memory_bytes=usable_bytes, memory_share_bytes=max(share_bytes, SHARE_BYTES_MIN))
    if "queued.max.request.bytes" not in config.stated:
        config = replace(config, queued_max_request_bytes=shrunk(config.queued_max_request_bytes, config))
    if "log.cleaner.dedupe.buffer.size" not in config.stated:
        cleaning = replace(config.cleaning, buffer_bytes=shrunk(config.cleaning.buffer_bytes, config))
        config = replace(config, cleaning=cleaning)
    return config
