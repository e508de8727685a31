"""Keeps the address and the certificates of a secure cluster's nodes up to date, at each `kraft up`."""

from collections.abc import Sequence
from typing import Final

from broker.configuration.config_file import read_text
from cli.local import node_process
from cli.local.data_directory import ADMIN, LocalCluster, SecureAccess, display_path, write_cluster
from cli.local.formation import node_settings
from cli.local.secure_formation import certify_nodes, create_administrator
from cli.local.secure_settings import present_access, secure_access
from cli.terminal.rendering import nodes_text
from runtime.system.durable_files import write_settings

STOP_TIMEOUT_S: Final = 30.0


def refresh(cluster: LocalCluster, names: Sequence[str], *, may_restart: bool = True) -> tuple[LocalCluster, list[str]]:
    """Bring a secure cluster's address and certificates up to date. Return the cluster and messages for the operator.

    `names` are the values of `--host`. If the address changes, the running nodes are stopped, because with a lost
    address they can't reach each other. The caller then starts them again. A missing password of the administrator is
    replaced too. If `may_restart` is false, only the certificates are renewed.
    """
    assert cluster.secure is not None, "an open cluster has no certificates"
    access = secure_access(names) if names else present_access(cluster.secure)
    messages = []
    if access != cluster.secure and may_restart:
        running = [node for node in cluster.nodes if node_process.running_pid(node) is not None]
        if running:
            node_process.stop(running, timeout_s=STOP_TIMEOUT_S)
            ids = nodes_text([node.node_id for node in running], verb=False)
            messages.append(f"restarts {ids}: the address changes from {cluster.secure.host} to {access.host}")
        cluster = _moved(cluster, access)
    formed = [node for node in cluster.nodes if node.config_file.exists()]  # a node may have lost its folder
    if renewed := [node.node_id for node in certify_nodes(cluster, formed)]:
        messages.append(f"renewed the certificate of {nodes_text(renewed, verb=False)}")
    if may_restart and not cluster.password_file.exists():
        if node_process.running_pid(cluster.nodes[0]) is None:
            create_administrator(cluster, may_exist=True)
            messages.append(f"gives {ADMIN} a new password, since {display_path(cluster.password_file)} was missing")
        else:
            messages.append(f"the password of {ADMIN} is missing: kraft down, then kraft up, sets a new one")
    return cluster, messages


def _moved(cluster: LocalCluster, access: SecureAccess) -> LocalCluster:
    """Write the new address to `cluster.json` and to the nodes' files.

    Lines that the operator has edited stay unchanged.
    """
    moved = cluster.reached_by(access)
    for old, new in zip(cluster.nodes, moved.nodes, strict=True):
        if not old.config_file.exists():
            continue
        replaced = dict(zip(node_settings(cluster, old), node_settings(moved, new), strict=True))
        lines = read_text(old.config_file).removesuffix("\n").split("\n")
        write_settings(old.config_file, "\n".join([*(replaced.get(line, line) for line in lines), ""]))
    write_cluster(moved)
    return moved
