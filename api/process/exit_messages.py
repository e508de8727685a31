"""The last message of a node that can't start or go on because of a disk or a port.

The message names the directory or the address. The error of a failed write or sync does not say which file it was for,
so this module finds the full disk by reading the free space of the node's directories.
"""

import contextlib
import errno
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from broker.configuration.config_values import format_endpoint
from broker.configuration.node_config import NodeConfig
from kraft.errors import DamagedError
from logstore.storage import OUT_OF_SPACE
from runtime.system.threads import NoThreadError

FULL_BYTES: Final = 1 << 20
"""The free space below which a disk counts as full.

It is above 0 because a write may fail with a few blocks left, and because a node that stops may have freed some space.
"""


class StartError(Exception):
    """The node cannot start; the message is one line that says what to do."""


def full_disk_message(error: BaseException, config: NodeConfig) -> str | None:
    """Return a message that names the full disk if a lack of space caused `error`, and otherwise None."""
    cause: BaseException | None = error
    while cause is not None and not (isinstance(cause, OSError) and cause.errno in OUT_OF_SPACE):
        cause = cause.__cause__
    if cause is None:
        return None
    directories = list(dict.fromkeys((config.metadata_directory, *config.log_directories, config.node_directory)))
    full = set(_full(directories))
    outermost = sorted(str(directory) for directory in full if full.isdisjoint(directory.parents))
    named = " and ".join(outermost) or cause.filename or " or ".join(map(str, directories))
    return f"the disk of {named} is full ({cause.strerror}): free space, then start node {config.node_id} again"


def cannot_join_quorum(error: OSError, config: NodeConfig) -> str:
    """Return the message for an OSError at the quorum's start, from the metadata's files or from the peer listener."""
    if (message := full_disk_message(error, config)) is not None:
        return message
    if isinstance(error, NoThreadError):
        return str(error)
    if error.errno == errno.EIO:
        return f"{error.filename or config.metadata_directory}: {error.strerror}; repair or replace the disk"
    # An error without a file name is taken to come from the listener's socket.
    if error.filename is None:
        return cannot_listen("peer", format_endpoint(*config.peer_listener), error)
    if error.errno in {errno.ENOLCK, errno.EINVAL, errno.ENOTSUP, errno.ENOSYS}:
        return f"{error.filename}: {error.strerror}; use a local file system that supports file locks and fsync"
    return f"{error.filename}: {error.strerror}; give the node a data directory that user {os.getuid()} may write to"


def damaged_metadata_message(error: DamagedError, config: NodeConfig) -> str:
    """Return the message for a damaged file of the quorum. A node that began alone may have no voters to rejoin."""
    if set(config.voters) != {config.node_id}:
        return str(error)
    return (
        f"{error.path}: {error.damage}, so the node does not start. Its records are not affected. Move "
        f"{config.metadata_directory} away. If the cluster has no other node, {restore_advice(config)}. If it has "
        "other nodes, start them, and this one with --format"
    )


def restore_advice(config: NodeConfig) -> str:
    """Return the end of a sentence that tells the operator of a single node how to get its metadata back."""
    return (
        f"restore {config.metadata_directory} from a copy, and accept that copy with `kraft quorum recover`, as "
        "docs/operate/directory-copies.md#restore-metadata describes. Without a copy, restore a backup into a new "
        "cluster with `kraft restore URL`, and get the newer records with `kraft log export`"
    )


def cannot_listen(what: str, where: str, error: OSError) -> str:
    """Return the message for a listener that can't be opened. `what` is its kind, and `where` its address."""
    return (
        f"can't open the {what} listener {where}: {error.strerror or error}; stop what uses the port or choose another"
    )


def _full(directories: list[Path]) -> Iterator[Path]:
    for directory in directories:
        with contextlib.suppress(OSError):
            if shutil.disk_usage(directory).free < FULL_BYTES:
                yield directory
