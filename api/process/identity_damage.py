"""Names the identity file that contradicts a node's other identity files and its settings, and says how to repair it.

A `meta.properties` has no checksum, so a damaged file looks like the file of a wrong disk. Only the node's metadata can
tell them apart: it has registered the random id of each directory that is this node's. Nothing is repaired here.
"""

import shlex
from collections import Counter
from contextlib import suppress
from pathlib import Path
from uuid import UUID

from broker.cluster_image import ClusterImage
from broker.configuration.config_values import ConfigError
from broker.configuration.meta_properties import (
    META_PROPERTIES,
    OtherVersionError,
    UnusableFileError,
    id_to_text,
    read_meta_properties,
)
from broker.configuration.node_config import NodeConfig
from broker.errors import ForeignMetadataError
from kraft.errors import DamagedError
from kraft.files.journal import FILE_NAME as JOURNAL_FILE
from kraft.formation import read_committed_state
from logstore.redo_keeper import FILE_NAME as REDO_FILE
from runtime.background.tasks import raise_bug


def check_identity_files(config: NodeConfig, *, may_format: bool) -> None:
    """Raise ConfigError if the node has a journal, and exactly one of its identity files is unusable or differs.

    Any other disagreement is left to the checks of the single directories. With `may_format`, the node's own file may
    be missing.
    """
    if not (config.metadata_directory / JOURNAL_FILE).exists():
        return
    needed = (config.node_directory, *config.log_directories)
    owners: dict[Path, tuple[str, int]] = {}
    faults: dict[Path, str] = {}
    has_other_version = False
    for directory in (config.metadata_directory, *needed):
        try:
            if (identity := read_meta_properties(directory)) is not None:
                owners[directory] = identity.cluster_id, identity.node_id
            elif directory == config.node_directory and not may_format:
                faults[directory] = "is missing"
        except ConfigError as error:
            # The node writes the metadata directory's own file at each start. An error of the system, such as a missing
            # permission, says nothing about a file's content, and the check of that directory reports it.
            if directory in needed and not isinstance(error.__cause__, OSError):
                faults[directory] = f"is unusable ({error.fault if isinstance(error, UnusableFileError) else error})"
                has_other_version |= isinstance(error, OtherVersionError)
    votes = Counter(cluster_id for cluster_id, _ in owners.values())
    cluster_id = config.cluster_id or max(votes, key=votes.__getitem__, default="")
    agreeing = [directory for directory, owner in owners.items() if owner == (cluster_id, config.node_id)]
    for directory in owners.keys() - agreeing:
        faults[directory] = "says that it belongs to cluster {} and node {}".format(*owners[directory])
    if len(faults) != 1 or not agreeing or (odd := next(iter(faults))) not in needed:
        return
    if config.cluster_id is None and len(votes) > 1 and len(agreeing) == 1:
        raise ConfigError(
            f"{odd / META_PROPERTIES} {faults[odd]}, but {agreeing[0] / META_PROPERTIES} has cluster {cluster_id}. "
            "Either a wrong disk is mounted, or one of these files is damaged. Set cluster.id to the id that this "
            "cluster has had, and start the node again: it then names the wrong file"
        )
    advice = _advice(config, odd, agreeing[0], cluster_id, has_other_version=has_other_version)
    raise ConfigError(
        f"{odd / META_PROPERTIES} {faults[odd]}, but this is node {config.node_id} of cluster {cluster_id} according "
        f"to {agreeing[0] / META_PROPERTIES}. {advice}"
    )


def _advice(config: NodeConfig, directory: Path, intact: Path, cluster_id: str, *, has_other_version: bool) -> str:
    if (repair := _repair_command(config, directory, cluster_id)) is None:
        return _both_possibilities(config, directory, intact)
    if has_other_version:  # a new version keeps older releases from files that they would damage
        return f"If a newer release has run here, start that release instead. Otherwise repair the file: `{repair}`"
    return f"The file is damaged, since this node's metadata has its directory id. Repair it: `{repair}`"


def _repair_command(config: NodeConfig, directory: Path, cluster_id: str) -> str | None:
    """Return the command that rewrites a directory's identity file, or None unless the metadata has that file's id."""
    with suppress(OSError, ConfigError, DamagedError, ForeignMetadataError):
        content = (directory / META_PROPERTIES).read_bytes()
        for text in map(id_to_text, _registered_ids(config, directory, cluster_id)):
            if text.encode() in content:
                version = 2 if b"version=2" in content or (directory / REDO_FILE).exists() else 1
                lines = f"version={version} cluster.id={cluster_id} node.id={config.node_id} directory.id={text}"
                return f"printf '%s\\n' {shlex.join(lines.split())} > {shlex.quote(str(directory / META_PROPERTIES))}"
    return None


def _registered_ids(config: NodeConfig, directory: Path, cluster_id: str) -> tuple[UUID, ...]:
    """Return the ids that this node's metadata knows for such a directory. A first voter's own id is its journal's."""
    state = ClusterImage(cluster_id, post=lambda call: call(), on_bug=raise_bug)
    journal_id = read_committed_state(config.metadata_directory, state)
    if directory not in config.log_directories:
        return (journal_id,)
    broker = state.image.brokers.get(config.node_id)
    return () if broker is None else tuple(broker.directory_ids)


def _both_possibilities(config: NodeConfig, directory: Path, intact: Path) -> str:
    path = shlex.quote(str(directory / META_PROPERTIES))
    otherwise = f"delete it with `rm {path}`, after which `kraft status` treats the directory like a replaced disk"
    if directory == config.node_directory and (
        intact == config.metadata_directory or directory not in config.log_directories
    ):
        otherwise = f"replace it with `cp {shlex.quote(str(intact / META_PROPERTIES))} {path}`"
    return (
        "Either the wrong disk is mounted there, or the file is damaged. Check the mount and the node's settings "
        f"first. If the directory is this node's, restore the file from a copy, or {otherwise}"
    )
