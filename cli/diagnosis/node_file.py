"""The checks of `kraft doctor` that need only a node's configuration file, and so work even if it can't start."""

import os
from collections.abc import Iterator
from pathlib import Path

from broker.configuration.config import load_config
from broker.configuration.config_values import ConfigError, is_loopback
from broker.configuration.descriptors import OTHERS
from broker.configuration.meta_properties import check_meta_properties, read_meta_properties
from broker.configuration.node_config import NodeConfig
from cli.diagnosis.access_findings import NO_START
from cli.diagnosis.certificate_files import certificate_findings
from cli.diagnosis.disks import disk_findings, owner_findings
from cli.diagnosis.finding import Finding
from cli.local.ports import holder_of
from runtime.system.limits import open_files_max


def read_node_file(path: Path) -> tuple[NodeConfig | None, list[Finding]]:
    """Load a node's configuration, and return it with an empty list of findings.

    If a node would refuse the file, return None and a finding with the reason.
    """
    try:
        config, _ = load_config(path, os.environ, [])
        if (identity := read_meta_properties(config.node_directory)) is not None:
            check_meta_properties(config.node_directory, identity, node_id=config.node_id, cluster_id=config.cluster_id)
    except ConfigError as error:
        return None, [Finding.of_text("settings", str(error))]
    except OSError as error:
        return None, [Finding("settings", f"{error.filename}: {error.strerror}", "run this as root")]
    return config, []


def file_findings(path: Path, config: NodeConfig, *, starts_from_here: bool) -> Iterator[Finding]:
    """Yield the problems of the node's settings, addresses, ports, limits, disks and certificates.

    `starts_from_here` says that the node would be started from this shell, and so inherit its limit on open files. Only
    then is that limit checked.
    """
    yield from (Finding.of_text("settings", text, config.node_id) for text in config.unmet_prohibitions)
    yield from (Finding.of_text("settings", f"{text}; {NO_START}", config.node_id) for text in config.start_refusals)
    yield from _addresses(config)
    yield from _ports(path, config)
    if starts_from_here:
        wanted = config.max_connections + config.log_max_open_files + OTHERS
        if finding := limit_finding(open_files_max(), wanted, config.node_id):
            yield finding
    yield from disk_findings(
        config.log_directories,
        config.metadata_directory,
        reserved_bytes=config.log_dir_reserved_bytes,
        node_id=config.node_id,
    )
    yield from owner_findings(config.node_directory, config.node_id)
    yield from certificate_findings(config)


def limit_finding(limit: float, wanted: int, node_id: int) -> Finding | None:
    """Return a finding unless the open-file `limit` is above the number `wanted` by the node's settings.

    An equal number is a problem too, because a running node lowers its settings until they just fit the limit.
    """
    if limit < 0 or limit > wanted:  # negative: there is no limit
        return None
    return Finding(
        "limits",
        f"the node may open {limit:,.0f} files and connections, fewer than its settings ask for",
        "raise it (LimitNOFILE=100000 in the unit, ulimit -Hn), or lower max.connections",
        node_id,
    )


def _ports(path: Path, config: NodeConfig) -> Iterator[Finding]:
    """Yield a finding for each port of the node on which another process listens."""
    listeners = (*config.http_listeners, *config.kafka_listeners)
    for port in (config.peer_listener[1], *(listener.port for listener in listeners)):
        holder = holder_of(port) if port else None
        if holder is not None and str(path.absolute()) not in holder:
            yield Finding("listeners", f"{holder} uses port {port}", "stop it, or choose another port", config.node_id)


def _addresses(config: NodeConfig) -> Iterator[Finding]:
    """Yield a finding for each loopback address that the node advertises, if the cluster spans several machines."""
    elsewhere = [host for host, _ in config.voters.values() if not is_loopback(host)]
    if not elsewhere:
        return
    advertised = {f"advertised.listeners={listener}": listener.host for listener in config.advertised_kafka}
    advertised[f"advertised.http.listeners={config.advertised_http}"] = config.advertised_http.host
    for setting, host in advertised.items():
        if is_loopback(host):
            yield Finding(
                "listeners",
                f"{setting} is a loopback address, at which other machines can't reach this node",
                "use this machine's name instead",
                config.node_id,
            )
