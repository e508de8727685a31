"""The HTTP listeners of the cluster, from `-b`, the environment or the local cluster's folder.

Those of a secure cluster on this machine come with its authority and its administrator's login.
"""

import os
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from broker.file_writing import write_file
from cli.client.login import OPEN, Login, ServerAccess, chosen_access
from cli.local.data_directory import ADMIN, HOST, LocalCluster, LocalNode, read_cluster, require_cluster
from cli.local.ports import FIRST_HTTP_PORT, usual_http_port
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import DEFAULT_DATA_DIRECTORY, Invocation
from kraft_log.core import settings

LOOPBACK_HOSTS: Final = ("localhost", HOST, "::1")


class Server(NamedTuple):
    """One HTTP listener; `host` without brackets."""

    scheme: str
    host: str
    port: int
    access: ServerAccess = OPEN

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https://' if self.scheme == 'https' else ''}{host}:{self.port}"

    @property
    def url(self) -> str:
        """The address with its scheme, without a slash at the end."""
        return str(self) if self.scheme == "https" else f"{self.scheme}://{self}"


def servers(invocation: Invocation) -> list[Server]:
    """The listeners to try, in this order; never empty. Every command chooses its cluster by this rule."""
    chosen = chosen_access(invocation)
    if names_servers(invocation):
        found = with_access(_named_servers(invocation.bootstrap_servers, chosen), readable_cluster(), chosen)
        for server in found:
            if server.access.login is not None and server.scheme == "http" and server.host not in LOOPBACK_HOSTS:
                invocation.notice(f"kraft: {server} gets the password unencrypted; use https:// if it has it")
        return found
    if (cluster := folder_cluster(invocation)) is not None:
        return local_servers(cluster, chosen=chosen)
    return [Server("http", HOST, FIRST_HTTP_PORT, chosen)]


def names_servers(invocation: Invocation) -> bool:
    """Whether addresses choose the cluster, and not a folder. Only a typed `-b` precedes a typed `--data-dir`."""
    if invocation.data_directory is not None:
        return "bootstrap_servers" in invocation.typed
    return invocation.bootstrap_servers is not None or chosen_access(invocation).kafka_servers is not None


def folder_cluster(invocation: Invocation) -> LocalCluster | None:
    """The cluster that a command means if it names no servers; raises Failure if `--data-dir` has none."""
    return default_cluster() if invocation.data_directory is None else require_cluster(Path(invocation.data_directory))


def default_cluster_of(found: Iterable[Server]) -> LocalCluster | None:
    """The cluster that `kraft up` would start, if one of these servers has the address of one of its nodes."""
    cluster = readable_cluster()
    return cluster if cluster is not None and nodes_at(cluster, found) else None


def nodes_at(cluster: LocalCluster, found: Iterable[Server]) -> list[LocalNode]:
    """The nodes that have the address of one of these servers."""
    places = {(server.host, server.port) for server in found}
    return [
        node for node in cluster.nodes if any((host, node.http_port) in places for host in (*LOOPBACK_HOSTS, node.host))
    ]


def is_default_address(found: Sequence[Server]) -> bool:
    return [(HOST, FIRST_HTTP_PORT)] == [(server.host, server.port) for server in found]


def _named_servers(bootstrap_servers: str | None, chosen: ServerAccess) -> list[Server]:
    """Those of `-b`, else those beside the Kafka listeners in `--command-config`."""
    text = bootstrap_servers if bootstrap_servers is not None else str(chosen.kafka_servers)
    scheme = "https" if chosen.is_encrypted else "http"
    found = [
        parse_server(one if "://" in one else f"{scheme}://{one}") for one in map(str.strip, text.split(",")) if one
    ]
    if not found:
        empty = "-b" if bootstrap_servers is not None else "bootstrap.servers in --command-config"
        raise Failure(f"{empty} is empty: name an HTTP listener, such as 127.0.0.1:8082", ExitCode.USAGE)
    return found if bootstrap_servers is not None else [_beside(server, readable_cluster()) for server in found]


def _beside(kafka: Server, cluster: LocalCluster | None) -> Server:
    """The HTTP listener beside a Kafka listener: that of a node on this machine, else at the usual distance."""
    for node in () if cluster is None else cluster.nodes:
        if node.kafka_port == kafka.port and kafka.host in (*LOOPBACK_HOSTS, node.host):
            return kafka._replace(port=node.http_port)
    return kafka._replace(port=usual_http_port(kafka.port) or kafka.port)


def default_cluster() -> LocalCluster | None:
    """The cluster that commands mean without `-b`."""
    return read_cluster(Path(os.environ.get("KRAFT_DATA_DIR", DEFAULT_DATA_DIRECTORY)))


def readable_cluster() -> LocalCluster | None:
    """The cluster on this machine; None also if it is another user's, who can still be asked by `-b`."""
    try:
        return default_cluster()
    except Failure:
        return None


def local_servers(
    cluster: LocalCluster, nodes: Iterable[LocalNode] | None = None, *, chosen: ServerAccess = OPEN
) -> list[Server]:
    """The listeners of these nodes of a cluster on this machine, else of all."""
    if cluster.secure is not None:
        chosen = ServerAccess(chosen.login or Login(ADMIN, cluster.password_file), cluster.authority_file)
    return [
        Server(node.http_scheme, HOST, node.http_port, _trusting(chosen, node.trusted_file))
        for node in (cluster.nodes if nodes is None else nodes)
    ]


def with_access(found: Sequence[Server], cluster: LocalCluster | None, chosen: ServerAccess) -> list[Server]:
    """Add what the operator chose, and to encrypted servers of the cluster on this machine what other commands use."""
    if cluster is None:
        return [server._replace(access=chosen) for server in found]
    hosts = {*LOOPBACK_HOSTS, *(node.host for node in cluster.nodes)}
    encrypted = {server.port: server for server in local_servers(cluster, chosen=chosen) if server.scheme == "https"}
    return [
        encrypted[server.port]._replace(host=server.host)
        if server.host in hosts and server.port in encrypted
        else server._replace(access=chosen)
        for server in found
    ]


def keep_password(server: Server, user: str, password: str) -> None:
    """Keep a new password of the administrator of the secure cluster on this machine, for the next commands."""
    cluster = default_cluster()
    if cluster is None or cluster.secure is None or user != ADMIN:
        return
    if server.access.authority_file == cluster.authority_file:
        write_file(cluster.password_file, f"{password}\n".encode(), is_private=True)


def _trusting(access: ServerAccess, file: Path | None) -> ServerAccess:
    """`access` with the file as authority, unless it has one."""
    has_authority = access.authority is not None or access.authority_file is not None
    return access if file is None or has_authority else replace(access, authority_file=file)


def parse_server(text: str) -> Server:
    """Parse `host`, `host:port`, `[v6]:port`, `http://host:port/` or `https://...`."""
    if "@" in text:  # not repeated in the message: it may be a password
        raise Failure("-b takes no user: name the user with --user, and the password's file", ExitCode.USAGE)
    try:
        return Server(*settings.parse_server(text))
    except ValueError as error:
        raise Failure(f"-b {error}", ExitCode.USAGE) from None
