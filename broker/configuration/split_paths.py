"""Finds the log directories that releases before 0.8.0 have made of a path with a comma.

They made `log.dirs=data` absolute, and split the result at its commas. So a node in `/Acme, Inc/shop` has stored its
partitions in `/Acme`, and in `Inc/shop/data` below its working directory. Such a node must keep using these folders.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from broker.configuration.config_values import ConfigError, split_list
from broker.configuration.meta_properties import META_PROPERTIES, read_meta_properties

_SPLIT_TEXT: Final = "an earlier release has split log.dirs at a comma in its path"


def directories_in_use(paths: Sequence[str], node_directory: str | None, file: Path, warnings: list[str]) -> list[str]:
    """Return the log directories of the node with this configuration file. Raise ConfigError.

    A path is replaced by its parts if their `meta.properties` show that they belong to this very node.
    """
    if len(set(split := split_list(",".join(paths)))) < len(split):
        return list(paths)  # earlier releases refused such a list, so it is newer, and may name the parts themselves
    parts = {path: _formatted_parts(path, file.parent) for path in paths if "," in path}
    if not parts:
        return list(paths)
    if node_directory is None and len(first := parts.get(paths[0], [])) > 1:
        # The node's own files are then in its first log directory. The part before the comma is not enough to show
        # that, because it is the same for all nodes below that folder.
        node_directory = f"{first[0]}/__cluster_metadata"
    owner = _owner(Path(node_directory or f"{paths[0]}/__cluster_metadata"))
    used: list[str] = []
    for path in paths:
        own = [str(part) for part in parts.get(path, ()) if _owner(part) == owner]
        if 0 < len(own) < len(split_list(path)):
            raise ConfigError(
                f"{_SPLIT_TEXT}, and of its folders only {' and '.join(own)} was found. Give the project its former "
                f"path again, or list all folders with partitions under log.dirs in {file}, relative to that file"
            )
        used += own or [path]
    if used != list(paths):
        stated = ",".join(os.path.relpath(path, file.parent) if "," in path else path for path in used)
        warnings.append(
            f"{_SPLIT_TEXT}, so the partitions are in {' and '.join(used)}. Keep these folders, and write "
            f"log.dirs={stated} into {file} before you move or rename the project"
        )
    return used


def _formatted_parts(path: str, folder: Path) -> list[Path]:
    """Return the parts of `path` that are formatted. `kraft up` runs a node in `folder`, and `kraft node` anywhere."""
    found = {
        directory.resolve(): directory
        for part in split_list(path)
        for directory in (Path(part).absolute(), folder / part)
    }
    return [directory for directory in found.values() if os.path.lexists(directory / META_PROPERTIES)]


def _owner(directory: Path) -> tuple[str, int] | None:
    identity = read_meta_properties(directory)
    return None if identity is None else (identity.cluster_id, identity.node_id)
