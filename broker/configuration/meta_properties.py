"""Reads and writes the identity files of a data directory: `meta.properties`, and `formation.properties`.

`meta.properties` has Kafka's name and keys. It binds a directory to a cluster, a node and a directory id, so that other
nodes refuse the directory. `formation.properties` has the directory ids of a new quorum's first voters. With it they
can trust each other before the quorum has committed anything, although an empty voter must otherwise not vote (S16).

Both files are written atomically: a temporary file is written, synced and renamed, and then the folder is synced.
"""

import base64
import contextlib
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from broker.configuration.config_file import properties_settings
from broker.configuration.config_values import ConfigError
from runtime.system.durable_files import make_folder, sync_folder, write_file

META_PROPERTIES: Final = "meta.properties"
FORMATION_PROPERTIES: Final = "formation.properties"
_VOTER_PREFIX: Final = "voter."
_VOTER_SUFFIX: Final = ".directory.id"


@dataclass(frozen=True, slots=True)
class MetaProperties:
    """The identity of a data directory; `cluster_id` is 22 characters of base64url, as in Kafka."""

    cluster_id: str
    node_id: int
    directory_id: uuid.UUID


@dataclass(frozen=True, slots=True)
class Formation:
    """The first voters of a cluster and their directory ids."""

    cluster_id: str
    voter_directories: Mapping[int, uuid.UUID]


def new_cluster_id() -> str:
    """A random cluster id in Kafka's format, without a leading `-`, which would look like an option."""
    while (text := id_to_text(uuid.uuid4())).startswith("-"):
        pass
    return text


def id_to_text(value: uuid.UUID) -> str:
    """The UUID as 22 characters of base64url, as in Kafka."""
    return base64.urlsafe_b64encode(value.bytes).rstrip(b"=").decode()


class UnusableFileError(ConfigError):
    """The content of an identity file can't be used. `fault` says why, without the file's path and without advice."""

    def __init__(self, path: Path, fault: str, advice: str = "restore the file from a backup") -> None:
        super().__init__(f"{path}: {fault}; {advice}")
        self.fault = fault


class OtherVersionError(UnusableFileError):
    """An identity file has a version that this release does not know."""


def read_meta_properties(directory: Path) -> MetaProperties | None:
    """The directory's identity; None if it is not formatted. Raises ConfigError if it can't be read."""
    path = directory / META_PROPERTIES
    if (found := read_properties(path)) is None:
        return None
    # Version 2 has the same keys, and marks a log directory that has used a redo log (`logstore/redo_keeper.py`).
    if found.get("version", "1") not in {"1", "2"}:
        fault = f"version={found['version']} was written by another release"
        raise OtherVersionError(path, fault, "this one reads versions 1 and 2")
    node_id = _require(found, "node.id", path)
    if not node_id.isdecimal():
        raise UnusableFileError(path, f"node.id={node_id} is no whole number")
    return MetaProperties(
        cluster_id=_require(found, "cluster.id", path),
        node_id=int(node_id),
        directory_id=_read_id(_require(found, "directory.id", path), "directory.id", path),
    )


def write_meta_properties(directory: Path, identity: MetaProperties) -> None:
    """Write the directory's identity; raises ConfigError if it has another one."""
    present = read_meta_properties(directory)
    if present is not None and present != identity:
        raise ConfigError(f"{directory}: already formatted for node {present.node_id} of cluster {present.cluster_id}")
    if present is not None:
        return  # the file stays as it is, because it may have the mark of a redo log
    lines = [
        "version=1",
        f"cluster.id={identity.cluster_id}",
        f"node.id={identity.node_id}",
        f"directory.id={id_to_text(identity.directory_id)}",
    ]
    write_properties(directory / META_PROPERTIES, "Identity of this data directory; never edit or copy it.", lines)


def name_journal(directory: Path, identity: MetaProperties) -> None:
    """Make a metadata directory's `meta.properties` show the id of its journal, because Kafka's tools read it there."""
    with contextlib.suppress(ConfigError):
        if read_meta_properties(directory) == identity:
            return
    (directory / META_PROPERTIES).unlink(missing_ok=True)
    write_meta_properties(directory, identity)


def check_meta_properties(directory: Path, identity: MetaProperties, *, node_id: int, cluster_id: str | None) -> None:
    """Raise ConfigError if the directory belongs to another node or cluster. A `cluster_id` of None accepts any."""
    if identity.node_id != node_id:
        raise ConfigError(
            f"{directory} belongs to node {identity.node_id}, but node.id is {node_id}: correct that setting, or "
            f"point log.dirs and node.directory to this node's own directory, unless its {META_PROPERTIES} is damaged"
        )
    if cluster_id is not None and identity.cluster_id != cluster_id:
        raise ConfigError(
            f"{directory} belongs to cluster {identity.cluster_id}, but cluster.id is {cluster_id}: correct that "
            f"setting, or use this cluster's own directory, unless its {META_PROPERTIES} is damaged"
        )


def identify_directory(path: Path, *, cluster_id: str, node_id: int) -> uuid.UUID:
    """Return the id of a log directory. A new directory, as on a replaced disk, is formatted first.

    Raise ConfigError if the directory can't be used, or belongs to another node or cluster.
    """
    try:
        make_folder(path)
        identity = read_meta_properties(path)
        if identity is None:
            identity = MetaProperties(cluster_id, node_id, uuid.uuid4())
            write_meta_properties(path, identity)
    except OSError as error:
        raise ConfigError(
            f"log.dirs: {path} can't be used ({error.strerror}): repair the disk, or remove it from the list and "
            "accept that its partitions are unavailable"
        ) from error
    check_meta_properties(path, identity, node_id=node_id, cluster_id=cluster_id)
    return identity.directory_id


def read_formation(directory: Path) -> Formation | None:
    """Return the first voters from `formation.properties`, or None if the directory has no such file."""
    path = directory / FORMATION_PROPERTIES
    if (found := read_properties(path)) is None:
        return None
    voters = {}
    for key, value in found.items():
        number = key.removeprefix(_VOTER_PREFIX).removesuffix(_VOTER_SUFFIX)
        if key.startswith(_VOTER_PREFIX) and key.endswith(_VOTER_SUFFIX) and number.isdecimal():
            voters[int(number)] = _read_id(value, key, path)
    if not voters:
        raise ConfigError(f"{path}: names no voter; restore the file from another node of the cluster")
    return Formation(_require(found, "cluster.id", path), voters)


def write_formation(directory: Path, formation: Formation) -> None:
    """Write the first voters to a directory."""
    lines = [f"cluster.id={formation.cluster_id}"]
    for node_id, directory_id in sorted(formation.voter_directories.items()):
        lines.append(f"{_VOTER_PREFIX}{node_id}{_VOTER_SUFFIX}={id_to_text(directory_id)}")
    write_properties(
        directory / FORMATION_PROPERTIES, "The first voters of the cluster; read until the quorum knows them.", lines
    )


def forget_formation(directory: Path) -> None:
    """Delete `formation.properties`, once the quorum's own state has the first voters.

    Otherwise a directory that loses its journal could form the cluster a second time (S16).
    """
    (directory / FORMATION_PROPERTIES).unlink(missing_ok=True)
    sync_folder(directory)


def format_directory(
    directory: Path, *, cluster_id: str, node_id: int, voter_directories: Mapping[int, uuid.UUID]
) -> MetaProperties:
    """Format a node's directory for its first start. `voter_directories` includes a voter's own id.

    The formation is written first, so a directory with `meta.properties` is complete.
    """
    make_folder(directory)
    identity = MetaProperties(cluster_id, node_id, voter_directories.get(node_id) or uuid.uuid4())
    write_formation(directory, Formation(cluster_id, voter_directories))
    write_meta_properties(directory, identity)
    return identity


def read_properties(path: Path) -> dict[str, str] | None:
    """The settings in a file; None if it does not exist. Raises ConfigError."""
    try:
        text = path.read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError(f"{path}: can't be read: {error}") from error
    except UnicodeDecodeError as error:
        raise UnusableFileError(path, f"can't be read: {error}") from error
    return {setting.key: setting.value for setting in properties_settings(text, path)}


def _require(found: Mapping[str, str], key: str, path: Path) -> str:
    if value := found.get(key):
        return value
    raise UnusableFileError(path, f"{key} is missing")


def _read_id(text: str, key: str, path: Path) -> uuid.UUID:
    try:
        return uuid.UUID(bytes=base64.urlsafe_b64decode(text + "=="))
    except ValueError:
        raise UnusableFileError(path, f"{key}={text} is no id of 22 characters") from None


def write_properties(path: Path, title: str, lines: list[str]) -> None:
    """Replace a file atomically and durably; raises OSError."""
    write_file(path, "\n".join([f"# {title}", *lines, ""]).encode(), mode=0o666)
