"""The address and the settings of the nodes in a secure cluster on this machine."""

import socket
from collections.abc import Sequence

from cli.local.data_directory import ADMIN, HOST, LocalCluster, SecureAccess
from cli.security.machine_addresses import LOOPBACK_HOSTS, is_host, machine_hosts, main_address
from cli.terminal.failure import ExitCode, Failure


def secure_access(names: Sequence[str]) -> SecureAccess:
    """Choose the address at which clients reach this machine: the first of `names`, or else its main address."""
    if not names:
        return SecureAccess(main_address() or HOST)
    return SecureAccess(HOST if names[0] in LOOPBACK_HOSTS else names[0], tuple(names))


def check_hosts(names: Sequence[str]) -> None:
    """Raise Failure if a value of `--host` is not a host name or address, or if the first value can't be resolved.

    The first name must resolve on this machine because the nodes use it to reach each other.
    """
    for name in names:
        if not is_host(name):
            raise Failure(f"--host {name}: expected a host name or an address, without a port", ExitCode.USAGE)
    try:
        if names:
            socket.getaddrinfo(names[0], None)
    except OSError:
        raise Failure(
            f"--host {names[0]}: this machine can't resolve the name: add it to your DNS or to /etc/hosts first",
            ExitCode.USAGE,
        ) from None


def present_access(access: SecureAccess) -> SecureAccess:
    """Return `access`, updated to the machine's current main address if the stored address is out of date.

    The stored address is out of date if the machine has lost it, or if it is only loopback. An address that the
    operator chose with `--host` is never replaced.
    """
    if access.names or (access.host != HOST and access.host in machine_hosts()):
        return access
    return secure_access(())


def secure_settings(cluster: LocalCluster) -> list[str]:
    """Return the settings that turn on TLS and access control in every node, or [] for an open cluster.

    Their paths are relative to each node's configuration file.
    """
    if cluster.secure is None:
        return []
    node = cluster.nodes[0]
    files = {"certificate": node.certificate_file.name, "key": node.key_file.name}
    lines = [f"{prefix}.ssl.{name}={file}" for prefix in ("http", "kafka", "peer") for name, file in files.items()]
    return [
        *lines,
        *(f"{prefix}.ssl.authorities={node.authority_file.name}" for prefix in ("http", "kafka", "peer")),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        f"super.users=User:{ADMIN}",
    ]
