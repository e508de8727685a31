"""Describes the machine, and judges whether other programs keep it too busy for a measurement."""

import os
import platform
import re
import time
from pathlib import Path
from typing import Final

BUSY_CORES_MAX: Final = 0.2
SAMPLE_S: Final = 2


def description() -> str:
    """Return a text such as `2 cores of Intel Xeon Processor @ 2.00GHz`."""
    found = re.search(r"(?m)^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    model = re.sub(r"\((R|TM)\)", "", found[1]) if found else platform.machine()
    return f"{len(os.sched_getaffinity(0))} cores of {model}"


def busy_cores(before: str, after: str) -> float:
    """Return how many cores were in use between two readings of `/proc/stat`.

    A wait for the disk counts as use, and so does the time that the host of a virtual machine gave to others.
    """
    cores = len(re.findall(r"(?m)^cpu\d", after))
    spent = [late - early for early, late in zip(_ticks(before), _ticks(after), strict=True)]
    idle = spent[3]
    return cores * (1 - idle / sum(spent))


def _ticks(stat: str) -> list[int]:
    """Return the first eight counters of all cores together. The others, for guests, are also part of the first two."""
    return [int(word) for word in stat.split()[1:9]]


def _read_stat() -> str:
    return Path("/proc/stat").read_text(encoding="ascii")


def require_quiet(*, wait_s: float) -> None:
    """Return as soon as the machine is quiet, and end the program if it is still busy after `wait_s`.

    The load average would not do, because it still has the previous row for minutes.
    """
    deadline_s = time.monotonic() + wait_s
    while True:
        before = _read_stat()
        time.sleep(SAMPLE_S)
        cores = busy_cores(before, _read_stat())
        if cores <= BUSY_CORES_MAX:
            return
        if time.monotonic() >= deadline_s:
            raise SystemExit(
                f"bench: the machine is busy: other programs use {cores:.1f} cores, and {BUSY_CORES_MAX} are allowed. "
                "Stop them, and run this command again. It continues after the rows that it has finished."
            )
