"""Makes a cluster's folder ignore itself in Git, as pytest's cache does, because it has records, keys and passwords."""

import os
import re
from pathlib import Path
from typing import Final

from runtime.system.durable_files import write_file

HEADING: Final = b"# Written by kraft. This folder has a cluster's data, private keys and passwords.\n"
EVERYTHING: Final = HEADING + b"*\n"
CLUSTER_ONLY: Final = HEADING + b"/.gitignore\n/cluster.json\n/node-[0-9]*/\n/remote/\n/security/\n"
"""The content for `kraft up --data-dir .`, where Git must still see the user's own files."""
_OWN_NAME: Final = re.compile(r"cluster\.json|node-\d+|remote|security")


def ignore_in_git(directory: Path, content: bytes = EVERYTHING) -> None:
    """Write the folder's `.gitignore`, unless it has one or is the top of a repository. Raises OSError."""
    if not any(os.path.lexists(directory / name) for name in (".git", ".gitignore")):
        write_file(directory / ".gitignore", content)


def ignore_cluster_in_git(directory: Path) -> None:
    """Do `ignore_in_git` for the folder of `kraft up`, but hide no files that the user has or may put there."""
    has_other_files = not all(_OWN_NAME.fullmatch(path.name) for path in directory.iterdir())
    ignore_in_git(directory, CLUSTER_ONLY if has_other_files or directory.samefile(".") else EVERYTHING)


def is_ignored(directory: Path) -> bool:
    """Return whether the folder has a `.gitignore` that Kraft has written."""
    path = directory / ".gitignore"
    return path.is_file() and path.read_bytes() in (EVERYTHING, CLUSTER_ONLY)


def remove_if_unused(directory: Path) -> None:
    """Delete Kraft's `.gitignore` if no file of a cluster is left, and then the folder if it is empty."""
    if is_ignored(directory) and not any(_OWN_NAME.fullmatch(path.name) for path in directory.iterdir()):
        (directory / ".gitignore").unlink()
    if not any(directory.iterdir()):
        directory.rmdir()
