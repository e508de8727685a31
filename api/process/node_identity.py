"""Format a node's empty data directory, read the identity of a formatted one, and notice lost metadata."""

import asyncio
import os
import ssl
import uuid
from typing import Final

from api.process.exit_messages import StartError, cannot_join_quorum, restore_advice
from api.process.identity_damage import check_identity_files
from api.process.systemd import Systemd
from api.process.waiting_listeners import answering
from broker.configuration.config_values import ConfigError, is_loopback
from broker.configuration.from_kafka.jaas import jaas_users
from broker.configuration.meta_properties import (
    META_PROPERTIES,
    Formation,
    MetaProperties,
    check_meta_properties,
    format_directory,
    name_journal,
    new_cluster_id,
    read_formation,
    read_meta_properties,
    write_meta_properties,
)
from broker.configuration.node_config import NodeConfig
from broker.formation.formation_users import drop_users, passwords_in, plan_users, with_credentials
from broker.formation.voter_formation import VoterFormation, cluster_of_records, is_dialed_by_cluster
from runtime.background.tasks import Tasks, raise_bug
from runtime.system.durable_files import make_folder

ALONE_S: Final = 1.0
"""How long a node waits for a quorum leader before it reports to systemd that it has started all the same.

An operator starts the voters one by one, so the start of the first voter must not wait for the others.
"""


def format_node(config: NodeConfig, systemd: Systemd, http_tls: ssl.SSLContext | None = None) -> None:
    """Give an empty data directory this node's identity (`--format`).

    The only voter of a cluster forms a new cluster, unless a cluster with its id runs already. Several voters form a
    cluster together, and a voter with an empty directory joins the others again if a majority of them has data
    (`formation_rules.py`). Any other node only gets its `meta.properties`, and joins a cluster later.
    """
    try:
        if config.is_voter:
            passwords = jaas_users(config.jaas, os.environ) | passwords_in(config.first_users_directory)
            plan_users(config.node_directory, with_credentials(passwords))
        is_alone = set(config.voters) == {config.node_id}
        if is_alone and not _has_running_cluster(config, config.cluster_id):
            _form_alone(config)
        elif config.cluster_id is None:
            raise ConfigError(
                "cluster.id is not set: --format must know which cluster this node belongs to; `kraft status` on "
                "another node prints it"
            )
        elif config.is_voter and not is_alone:
            asyncio.run(_form_with_others(config, config.cluster_id, systemd, http_tls))
        else:
            make_folder(config.node_directory)
            identity = MetaProperties(config.cluster_id, config.node_id, uuid.uuid4())
            write_meta_properties(config.node_directory, identity)
        # The node joins an existing cluster, so it must not create the first users that were planned above.
        if read_formation(config.node_directory) is None:
            drop_users(config.node_directory)
    except OSError as error:
        raise StartError(cannot_join_quorum(error, config)) from error


async def _form_with_others(
    config: NodeConfig, cluster_id: str, systemd: Systemd, http_tls: ssl.SSLContext | None
) -> None:
    """Form the cluster together with the other voters, or join them, and wait as long as that takes.

    Meanwhile the node answers on its HTTP ports. It also reports to systemd that it has started, because an operator
    starts the voters one by one.
    """
    loop = asyncio.get_running_loop()
    waiting = loop.call_later(ALONE_S, systemd.started, "waits for the other voters")
    watchdog = Tasks(raise_bug).start(systemd.keep_alive(), "watchdog")
    try:
        formation = VoterFormation(config, cluster_id)
        async with answering(config.http_listeners, http_tls, formation.reasons):
            await formation.run()
    finally:
        waiting.cancel()
        watchdog.cancel()


def _has_running_cluster(config: NodeConfig, cluster_id: str | None) -> bool:
    try:
        return cluster_id is not None and asyncio.run(is_dialed_by_cluster(config, cluster_id))
    except OSError as error:
        raise StartError(cannot_join_quorum(error, config)) from error


def _form_alone(config: NodeConfig) -> None:
    """Form a cluster with one voter."""
    check_identity_files(config, may_format=False)
    _refuse_old_records(config)
    format_directory(
        config.node_directory,
        cluster_id=config.cluster_id or new_cluster_id(),
        node_id=config.node_id,
        voter_directories={config.node_id: uuid.uuid4()},
    )


def _refuse_old_records(config: NodeConfig) -> None:
    """Raise ConfigError if the log directories hold the records of an earlier cluster.

    A new cluster does not know their topics, and would remove the records from the log directories.
    """
    if (former := cluster_of_records(config)) is not None:
        raise ConfigError(
            f"log.dirs belongs to cluster {former}, whose metadata is not in {config.metadata_directory}. Restore that "
            "directory from where it was moved or from a backup, or name other log.dirs for a new cluster"
        )


def identity_of(config: NodeConfig, *, may_be_empty: bool) -> tuple[MetaProperties, Formation | None]:
    """Return the node's identity, and its formation if it has one, from the data directory.

    Raise ConfigError if the directory is not formatted, belongs to another node or cluster, or is a voter's and has
    lost its metadata. With `may_be_empty` (`--format`), a voter may have lost its metadata if other nodes can supply
    it.
    """
    directory = config.node_directory
    identity = read_meta_properties(directory)
    if identity is None:
        is_local = all(is_loopback(host) for host, _ in config.voters.values())
        raise ConfigError(
            f"{directory} is not formatted: {'start a new cluster with `kraft up`, or ' if is_local else ''}add "
            "--format to make this directory that of a node which joins a cluster (or, as its only voter, begins one)"
        )
    check_meta_properties(directory, identity, node_id=config.node_id, cluster_id=config.cluster_id)
    formation = read_formation(directory)
    if formation is not None and not _has_journal(config):
        _refuse_old_records(config)
    is_lost = set(config.voters) == {config.node_id} and formation is None and not _has_journal(config)
    if is_lost and not (may_be_empty and _has_running_cluster(config, identity.cluster_id)):
        raise ConfigError(
            f"{config.metadata_directory} is empty, and this node was the only voter: the cluster's metadata is lost. "
            f"Put the directory back if it was moved. Otherwise {restore_advice(config)}; `kraft purge` deletes the "
            "cluster. If the cluster has other nodes, start them, and this one with --format"
        )
    if config.is_voter and formation is None and not may_be_empty and not _has_journal(config):
        raise ConfigError(
            f"{config.metadata_directory} is empty, but this voter was formatted before: its votes and its journal"
            " are lost. With a majority of the other voters up, add --format: it catches up before it votes again"
        )
    return identity, formation


def _has_journal(config: NodeConfig) -> bool:
    directory = config.metadata_directory
    return directory.is_dir() and any(entry.name != META_PROPERTIES for entry in directory.iterdir())


def name_metadata_directory(config: NodeConfig, identity: MetaProperties, journal_id: uuid.UUID | None) -> None:
    """Write a `meta.properties` into the metadata directory, for Kafka's tools.

    Do nothing if that directory is also the node's directory or a log directory, which have their own file.
    """
    if journal_id is not None and config.metadata_directory not in (config.node_directory, *config.log_directories):
        name_journal(config.metadata_directory, MetaProperties(identity.cluster_id, identity.node_id, journal_id))
