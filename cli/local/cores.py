"""The cores that this process can use."""

import os
from pathlib import Path
from typing import Final

CPU_MAX: Final = Path("/sys/fs/cgroup/cpu.max")


def usable_cores(cpu_max: Path = CPU_MAX) -> int:
    """Return how many cores this process can use, given its CPU affinity and its container's limit. At least 1.

    `cpu_max` is the file with the container's limit (cgroup v2). It holds a quota and a period, both in microseconds.
    """
    cores = len(os.sched_getaffinity(0))
    try:
        quota, period = cpu_max.read_text(encoding="ascii").split()
    except OSError:
        return cores  # no container, or one without a limit
    return cores if quota == "max" else max(1, min(cores, int(quota) // int(period)))
