"""Keeps the other accounts of the machine out of a node's files. Its group keeps its permissions, for Kubernetes."""

import os
import stat
from pathlib import Path

from broker.configuration.node_config import NodeConfig
from broker.event_log import logger
from runtime.system.durable_files import close_to_others


def create_files_closed() -> None:
    """Add the permissions of other accounts to the process's umask."""
    os.umask(os.umask(0o077) | stat.S_IRWXO)


def close_folders(config: NodeConfig) -> None:
    """Close those of the node's folders that an operator or an earlier release has created open.

    In a folder of another owner, such as a volume's root, the node closes its own entries. A folder that all may write
    to, as /tmp, stays as it is, because its entries may be those of other programs.
    """
    for folder in dict.fromkeys(_folders(config)):
        try:
            status = folder.stat()
            if status.st_mode & stat.S_IRWXO and not status.st_mode & stat.S_ISVTX:
                for path in [folder] if status.st_uid == os.geteuid() else folder.iterdir():
                    close_to_others(path)
        except FileNotFoundError:
            continue  # the node creates it closed
        except OSError as error:
            logger().warning("folder not closed to other accounts", folder=str(folder), reason=str(error))


def _folders(config: NodeConfig) -> list[Path]:
    folders = [config.node_directory, config.metadata_directory, *config.log_directories]
    if config.remote.url:
        from archive.store_url import FolderUrl, parse_store_url  # noqa: PLC0415 - only a cluster with a store needs it

        if isinstance(store := parse_store_url(config.remote.url), FolderUrl):
            folders.append(Path(store.path))
    return folders
