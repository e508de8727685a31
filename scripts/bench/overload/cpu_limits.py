"""Limits the CPU time of processes with cgroups of version 1 or 2, as a container's limit does (Linux only)."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

PERIOD_US: Final = 100_000
"""The period of Docker and Kubernetes. With a quarter of a core, a busy process stands still for 75 ms of each."""
WEIGHT_FACTOR: Final = 20
"""How many times the usual weight a cgroup gets, so that other work on the machine takes little of its share."""
ADVICE: Final = (
    "Run it as root, or in a cgroup with a delegated CPU controller: systemd-run --user --scope -p Delegate=cpu COMMAND"
)


class CpuLimit:
    """A cgroup with a high weight, and at first without a limit."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._is_version_2 = (folder / "cpu.max").exists()

    def add(self, pid: int) -> None:
        """Move the process into the cgroup, with all its threads."""
        name, usual_weight = ("cpu.weight", 100) if self._is_version_2 else ("cpu.shares", 1024)
        self._write(name, WEIGHT_FACTOR * usual_weight)
        self._write("cgroup.procs", pid)

    def set(self, cores: float | None) -> None:
        """Allow so many cores, or lift the limit with None."""
        quota_us = None if cores is None else round(cores * PERIOD_US)
        if self._is_version_2:
            self._write("cpu.max", f"{quota_us or 'max'} {PERIOD_US}")
        else:
            self._write("cpu.cfs_period_us", PERIOD_US)
            self._write("cpu.cfs_quota_us", quota_us or -1)

    def _write(self, name: str, value: object) -> None:
        (self._folder / name).write_text(f"{value}\n", encoding="ascii")


@contextmanager
def cpu_limit(pid: int) -> Iterator[CpuLimit]:
    """Keep the process in a cgroup of its own during the block. End the bench with advice if that is not possible."""
    own, parents = find_cgroups(Path("/proc/self/mounts").read_text(), Path("/proc/self/cgroup").read_text())
    parent = next((folder for folder in parents if os.access(folder, os.W_OK)), None)
    if parent is None:
        sys.exit(f"bench: can't limit the nodes, because no cgroup with a CPU controller is writable. {ADVICE}")
    folder = parent / f"kraft-bench-{pid}"
    try:
        try:
            folder.mkdir()
            limit = CpuLimit(folder)
            limit.add(pid)
            limit.set(None)
        except OSError as error:
            sys.exit(f"bench: can't limit the nodes with the cgroup {folder}: {error}. {ADVICE}")
        yield limit
    finally:
        if folder.exists():
            for member in (folder / "cgroup.procs").read_text(encoding="ascii").split():
                with suppress(ProcessLookupError):
                    (own / "cgroup.procs").write_text(member, encoding="ascii")
            folder.rmdir()


def find_cgroups(mounts: str, memberships: str, wanted: str = "cpu") -> tuple[Path, list[Path]]:
    """Return this process's cgroup, and the cgroups whose children get the `wanted` controller, nearest first.

    The arguments are the texts of /proc/self/mounts and /proc/self/cgroup. In version 2, only the root can both hold
    processes and limit children, so the parent is usually an ancestor of the process's own cgroup.
    """
    mounted = [line.split() for line in mounts.splitlines()]
    entries = [line.split(":", 2) for line in memberships.splitlines()]
    paths = {controller: path.lstrip("/") for _, controllers, path in entries for controller in controllers.split(",")}
    for _, root, kind, options, *_ in mounted:
        if kind == "cgroup" and wanted in options.split(","):
            own = Path(root, paths[wanted])
            own = own if own.exists() else Path(root)  # a container has its own cgroup mounted as the root
            return own, [own]
    for _, root, kind, *_ in mounted:
        if kind == "cgroup2":
            own = Path(root, paths[""])
            controls = [folder / "cgroup.subtree_control" for folder in (own, *own.parents)]
            return own, [file.parent for file in controls if file.exists() and wanted in file.read_text().split()]
    return Path(), []
