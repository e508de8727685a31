"""The cores, memory and open files that this process may use, and how many files and how much memory it does use."""

import os
import re
import resource
from pathlib import Path
from typing import Final

from runtime.system import IS_LINUX, IS_MACOS

CPU_MAX: Final = Path("/sys/fs/cgroup/cpu.max")
CGROUPS: Final = Path("/sys/fs/cgroup")
OWN_CGROUPS: Final = Path("/proc/self/cgroup")
UNLIMITED: Final = 2**62
MACOS_OPEN_MAX: Final = 10_240
"""The limit of open files that getrlimit(2) of macOS advises instead of an infinite one."""


def usable_cores(cpu_max: Path = CPU_MAX) -> int:
    """Return how many cores this process can use, given its CPU affinity and its container's limit. At least 1.

    `cpu_max` is the file with the container's limit (cgroup v2). It holds a quota and a period, both in microseconds.
    """
    cores = len(os.sched_getaffinity(0)) if IS_LINUX else os.cpu_count() or 1
    try:
        quota, period = cpu_max.read_text(encoding="ascii").split()
    except OSError:
        return cores  # no container, or one without a limit
    return cores if quota == "max" else max(1, min(cores, int(quota) // int(period)))


def usable_memory_bytes(cgroups: Path = CGROUPS, own_cgroups: Path = OWN_CGROUPS, *, unthrottled: bool = False) -> int:
    """Return the lowest of the machine's memory and the limits of this process's cgroup and that cgroup's parents.

    A container may have its own cgroup mounted as the root, so folders that do not exist are skipped. Version 1 also
    reports the limits of parents that the container can't see, in `memory.stat`. With `unthrottled`, `memory.high`
    counts too, above which the kernel slows the process down instead of killing it.
    """
    v1_names = ("memory.limit_in_bytes", "memory.stat")
    v2_names = ("memory.max", "memory.high") if unthrottled else ("memory.max",)
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    for controllers, path in re.findall(r"^\d+:(memory|):/(.*)$", _text_of(own_cgroups), re.MULTILINE):
        names = v1_names if controllers else v2_names
        for folder in (Path(path), *Path(path).parents):
            for name in names:
                text = _text_of(cgroups / controllers / folder / name)
                limits += map(int, re.findall(r"^(?:hierarchical_memory_limit )?(\d+)$", text, re.MULTILINE))
    return min(limits)


def _text_of(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""


def open_files_max() -> int:
    """Return the number to which this process can raise its limit of open files.

    On macOS the soft limit is 256 and the hard limit is infinite, but the kernel has a lower limit of its own. Older
    versions refuse a soft limit above that, and newer versions accept it and then refuse the files.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if IS_MACOS:
        return min(_number(hard), MACOS_OPEN_MAX if soft == resource.RLIM_INFINITY else max(soft, MACOS_OPEN_MAX))
    return _number(hard)


def raise_open_files_limit() -> int:
    """Raise the soft limit of open files as far as the system allows, and return the limit in force."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if (highest := open_files_max()) > _number(soft):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (highest, hard))
        except (OSError, ValueError):
            return _number(soft)
    return highest


def _number(limit: int) -> int:
    return UNLIMITED if limit == resource.RLIM_INFINITY else limit


def open_files_count() -> int:
    """Return how many files and connections this process has open. Counting many takes some milliseconds."""
    import psutil  # noqa: PLC0415 - a node needs it only for its metrics

    return psutil.Process().num_fds()


def resident_bytes() -> int:
    """Return the memory that this process uses."""
    import psutil  # noqa: PLC0415 - as above

    return psutil.Process().memory_info().rss


def anonymous_bytes() -> int | None:
    """Return the resident memory that the kernel can't reclaim without swap, or None if it is unknown, as on macOS."""
    pages = _text_of(Path("/proc/self/statm")).split()
    return (int(pages[1]) - int(pages[2])) * os.sysconf("SC_PAGE_SIZE") if pages else None
