"""Decides how much memory a worker process for schemas may take.

A client's schema can make a worker take all the memory that it may have. At the worker's own limit, only that job
fails. At the limit of its container, the kernel kills a process, and Kubernetes has it kill all processes of the
container, so the node too. So the workers together get at most half of the node's memory.
"""

from typing import Final

WORKERS_COUNT: Final = 3
"""A node has a worker for the registry, one for conversions and one for validation."""
MEMORY_BYTES_MAX: Final = 1024 * 1024 * 1024
MEMORY_BYTES_MIN: Final = 128 * 1024 * 1024
"""With less, a worker could not reliably load the libraries of all three formats and still do ordinary jobs."""


def worker_memory_bytes(node_bytes: int) -> int:
    """Return the limit of one worker's data segment, on a node that has `node_bytes` of memory."""
    return max(MEMORY_BYTES_MIN, min(MEMORY_BYTES_MAX, node_bytes // 2 // WORKERS_COUNT))
