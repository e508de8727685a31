"""Checks that a node's directories suit a log: each needs enough space and a local disk of its own, not memory."""

import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from cli.diagnosis.finding import Finding
from cli.terminal.rendering import size
from runtime.system.file_systems import file_system_of

FREE_SHARE_MIN: Final = 0.1
IN_MEMORY: Final = ("tmpfs", "ramfs")
REMOTE: Final = ("nfs", "nfs4", "cifs", "smb3")


def disk_findings(
    log_directories: Sequence[Path], metadata_directory: Path, *, reserved_bytes: int, node_id: int
) -> Iterator[Finding]:
    """Yield the problems of a node's directories.

    For a directory that does not exist yet, examine the nearest parent that exists.
    """
    devices: dict[int, Path] = {}
    for directory in dict.fromkeys((*log_directories, metadata_directory)):
        try:
            existing = _existing(directory)
            device = existing.stat().st_dev
            usage = shutil.disk_usage(existing)
        except OSError as error:
            yield Finding(
                "disks", f"{directory} can't be read ({error.strerror})", "repair or replace the disk", node_id
            )
            continue
        yield from _space(directory, usage.free, usage.total, reserved_bytes, node_id)
        yield from _kind(directory, file_system_of(device), node_id)
        if directory in log_directories and (other := devices.setdefault(device, directory)) != directory:
            yield Finding(
                "disks",
                f"{other} and {directory} are on one disk",
                "they would fail together, and the disk's space is counted twice: "
                "mount a disk for each directory, or keep only one of them in log.dirs",
                node_id,
            )


def owner_findings(directory: Path, node_id: int) -> Iterator[Finding]:
    """Yield a finding if a file in the node's directory does not belong to the owner of that directory.

    The node runs as that owner. If an operator starts it by hand as root, it leaves files that the service can't write.
    """
    try:
        owner = directory.stat().st_uid
        foreign = [path for path in (*directory.glob("*"), *directory.glob("*/*")) if path.lstat().st_uid != owner]
    except OSError:
        return  # it does not exist yet, or has just changed
    if foreign:
        advice = f"stop the node, and give all files to that owner: chown -R --reference={directory} {directory}"
        yield Finding("disks", f"{min(foreign)} does not belong to the owner of {directory}", advice, node_id)


def space_finding(directory: object, free: float, total: float, *, reserved_bytes: int, node_id: int) -> Finding | None:
    """Return a finding if less than 10 % of the disk or less than the reserve is free, and otherwise None."""
    if free >= max(FREE_SHARE_MIN * total, reserved_bytes):
        return None
    consequence = "writes are refused: " if free < reserved_bytes else ""
    return Finding(
        "disks",
        f"{directory} has {size(free)} of {size(total)} left",
        f"{consequence}add space, or free some: `kraft status` names the topics and queues that fill the disk",
        node_id,
    )


def _existing(directory: Path) -> Path:
    while not directory.exists():
        directory = directory.parent
    return directory


def _space(directory: Path, free: int, total: int, reserved_bytes: int, node_id: int) -> Iterator[Finding]:
    if found := space_finding(directory, free, total, reserved_bytes=reserved_bytes, node_id=node_id):
        yield found


def _kind(directory: Path, kind: str, node_id: int) -> Iterator[Finding]:
    if kind in IN_MEMORY:
        yield Finding(
            "disks", f"{directory} is in memory ({kind})", "a restart of the machine deletes it: use a disk", node_id
        )
    if kind in REMOTE:
        yield Finding(
            "disks",
            f"{directory} is on a network file system ({kind})",
            "a record may be lost despite fsync: use a local disk, and replicas in case that disk fails",
            node_id,
        )
