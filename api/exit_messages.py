"""The last line of a node that can't start or go on because of a disk or a port: it names the directory or the address.

A failed write or sync does not say which file it was for, so this asks the node's directories for their free space.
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
from logstore.storage import OUT_OF_SPACE

FULL_BYTES: Final = 1 << 20
"""A write may fail with a few blocks left, and a node that ends may have freed some."""


class StartError(Exception):
    """The node cannot start; the message is one line that says what to do."""


def full_disk_message(error: BaseException, config: NodeConfig) -> str | None:
    """What to say if a lack of space caused `error`; else None."""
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
    """The message for an error of the metadata's files or of the peer listener."""
    if (message := full_disk_message(error, config)) is not None:
        return message
    if error.errno == errno.EIO:
        return f"{error.filename or config.metadata_directory}: {error.strerror}; repair or replace the disk"
    if error.filename is None:
        return cannot_listen("peer", format_endpoint(*config.peer_listener), error)
    return f"{error.filename}: {error.strerror}; give the node a data directory that user {os.getuid()} may write to"


def cannot_listen(what: str, where: str, error: OSError) -> str:
    """The message for a listener that can't be opened."""
    return (
        f"can't open the {what} listener {where}: {error.strerror or error}; stop what uses the port or choose another"
    )


def _full(directories: list[Path]) -> Iterator[Path]:
    for directory in directories:
        with contextlib.suppress(OSError):
            if shutil.disk_usage(directory).free < FULL_BYTES:
                yield directory
