"""Makes a cluster on this machine secure by creating its certificate authority, certificates and administrator.

Invariant: no node of a secure cluster ever runs unprotected. Each node's file turns on TLS, logins and access control
before the first start. The first node creates the administrator itself (`broker/access/first_user.py`), so no client
can create that user first.
"""

import secrets
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from broker.access.first_user import write_first_user
from cli.local.data_directory import ADMIN, LocalCluster, LocalNode, display_path
from cli.security.authority import Authority
from cli.security.machine_addresses import machine_hosts
from cli.terminal.failure import Failure
from kraft_log.core.access.secret import Secret
from metadata.access.scram import credentials_of
from runtime.system.durable_files import PRIVATE, make_folder, write_file

PASSWORD_BYTES: Final = 18
SALT_BYTES: Final = 16


def create_security(cluster: LocalCluster) -> None:
    """Create the authority, certificates and administrator of a cluster that has not started yet."""
    authority = create_authority(cluster)
    for node in cluster.nodes:
        certify_node(node, authority, _hosts(cluster))
    create_administrator(cluster)


def create_authority(cluster: LocalCluster) -> Authority:
    """Create the cluster's own authority and write its files."""
    make_folder(cluster.security_directory, mode=0o700)
    authority = Authority.create(f"Kraft cluster {cluster.cluster_id}")
    write_file(cluster.authority_file, authority.certificate)
    write_file(cluster.authority_key_file, authority.key, mode=PRIVATE)
    return authority


def create_administrator(cluster: LocalCluster, *, may_exist: bool = False) -> None:
    """Generate a password for the administrator, save it, and have node 1 create that user at its next start.

    With `may_exist`, an existing administrator gets the new password, which is how a lost password is replaced.
    """
    password = plan_administrator(cluster.nodes[0].directory, may_exist=may_exist)
    write_file(cluster.password_file, f"{password}\n".encode(), mode=PRIVATE)


def plan_administrator(directory: Path, *, may_exist: bool = False) -> str:
    """Have the node of this directory create the administrator at its next start; returns the random password."""
    password = Secret(secrets.token_urlsafe(PASSWORD_BYTES))
    credentials = credentials_of(password, salt=secrets.token_bytes(SALT_BYTES))
    write_first_user(directory, ADMIN, credentials, may_exist=may_exist)
    return password


def certify_nodes(cluster: LocalCluster, nodes: Sequence[LocalNode]) -> list[LocalNode]:
    """Give a new certificate to each of these nodes that needs one, and return the nodes that got one."""
    authority = read_authority(cluster)
    hosts = _hosts(cluster)
    renewed = [node for node in nodes if authority.must_renew(node.certificate_file, hosts)]
    for node in renewed:
        certify_node(node, authority, hosts)
    return renewed


def _hosts(cluster: LocalCluster) -> list[str]:
    """The names and addresses in the nodes' certificates."""
    assert cluster.secure is not None, "only a secure cluster has certificates"
    return list(dict.fromkeys([*machine_hosts(), cluster.secure.host, *cluster.secure.names]))


def certify_node(node: LocalNode, authority: Authority, hosts: Sequence[str]) -> None:
    """Write a new certificate to the node's folder, for these names and addresses."""
    certificate = authority.certify_node(node.node_id, hosts)
    make_folder(node.directory)
    write_file(node.authority_file, authority.certificate)
    write_file(node.key_file, certificate.key, mode=PRIVATE)
    write_file(node.certificate_file, certificate.chain)


def read_authority(cluster: LocalCluster) -> Authority:
    """Read the cluster's authority; raises Failure if it is missing or damaged."""
    try:
        return Authority.read(cluster.authority_file, cluster.authority_key_file)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise Failure(
            f"{display_path(cluster.security_directory)} has no usable certificate authority ({reason}): restore "
            f"ca.pem and ca.key "
            "from a backup"
        ) from None
