"""Chooses the HTTP listeners that a command talks to, from `-b`, the environment or the local cluster's folder.

For a secure cluster on this machine, each listener comes with the cluster's certificate authority and with the
administrator's login.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from cli.client.login import OPEN, Login, ServerAccess, chosen_access
from cli.local.data_directory import ADMIN, HOST, LocalCluster, LocalNode, read_cluster, require_cluster
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation
from kraft_log.core.access import addresses
from kraft_log.core.access.addresses import FIRST_HTTP_PORT
from kraft_log.core.access.local_cluster import LOOPBACK_HOSTS, LocalListener, default_folder
from kraft_log.core.access.search import encrypted_listener, named_servers
from kraft_log.core.requests.cluster_check import ClusterCheck
from runtime.system.durable_files import PRIVATE, write_file


class Server(NamedTuple):
    """The address of one HTTP listener, and how to log in there. An IPv6 address in `host` has no brackets."""

    scheme: str
    host: str
    port: int
    access: ServerAccess = OPEN
    learned_by: ClusterCheck["Server"] | None = None
    """None for an address that the operator has chosen. For an advertised address, the check that it must pass.

    The check travels with the address, so that no client can be made that uses the address without it.
    """
    prefix: str = ""
    guesses_port: bool = False
    chooses_plaintext: bool = False
    """The client's `addresses.Server` explains these three fields."""

    def __str__(self) -> str:
        return addresses.address_text(self)

    @property
    def url(self) -> str:
        """The address with its scheme, without a slash at the end."""
        return str(self) if self.scheme == "https" else f"{self.scheme}://{self}"


def servers(invocation: Invocation) -> list[Server]:
    """Return the HTTP listeners to try, in order. The list is never empty. Every command finds its cluster this way.

    Servers that the operator has named come first (see `names_servers`). Without any, the result is the nodes of the
    local cluster's folder, and without such a cluster it is the default address.
    """
    chosen = chosen_access(invocation)
    if names_servers(invocation):
        found = with_access(_named_servers(invocation.bootstrap_servers, chosen), readable_cluster(), chosen)
        for server in found:
            if server.access.login is not None and server.scheme == "http" and server.host not in LOOPBACK_HOSTS:
                secret = "password" if isinstance(server.access.login, Login) else "token"
                gets = "gets" if server.chooses_plaintext else "may get"
                invocation.notice(f"kraft: {server} {gets} the {secret} unencrypted; use https:// if it has it")
        return found
    if (cluster := folder_cluster(invocation)) is not None:
        return local_servers(cluster, chosen=chosen)
    return [Server("http", HOST, FIRST_HTTP_PORT, chosen)]


def names_servers(invocation: Invocation) -> bool:
    """Return whether the operator has chosen the cluster by addresses, and not by a data folder.

    A typed `--data-dir` wins over addresses from the environment or `--command-config`, but not over a typed `-b`.
    """
    if invocation.data_directory is not None:
        return "bootstrap_servers" in invocation.typed
    return invocation.bootstrap_servers is not None or chosen_access(invocation).kafka_servers is not None


def overruled_servers(invocation: Invocation) -> list[Server]:
    """Return the servers in a typed `--command-config` if KRAFT_BOOTSTRAP_SERVER is used instead, or else none.

    Each is there twice: as the file has it, and as the HTTP listener that is derived from it.
    """
    has_variable = invocation.bootstrap_servers is not None and "bootstrap_servers" not in invocation.typed
    if not has_variable or "command_config" not in invocation.typed or not names_servers(invocation):
        return []
    chosen = chosen_access(invocation)
    if chosen.kafka_servers is None:
        return []
    return [*_named_servers(None, chosen), *_named_servers(chosen.kafka_servers, chosen)]


def share_address(found: Iterable[Server], others: Iterable[tuple[str, int]]) -> bool:
    """Return whether one of the servers has one of these hosts and ports. All names of the loopback count as one."""

    def address(host: str, port: int) -> tuple[str, int]:
        return HOST if host in LOOPBACK_HOSTS else host.lower(), port

    known = {address(server.host, server.port) for server in found}
    return any(address(host, port) in known for host, port in others)


def folder_cluster(invocation: Invocation) -> LocalCluster | None:
    """Return the local cluster that a command uses if it names no servers, or None if the default folder has none.

    Raise Failure if the operator typed `--data-dir` and that folder has no cluster.
    """
    return default_cluster() if invocation.data_directory is None else require_cluster(Path(invocation.data_directory))


def default_cluster_of(found: Iterable[Server]) -> LocalCluster | None:
    """Return the cluster in the default data folder if one of these servers is a node of it, and otherwise None."""
    cluster = readable_cluster()
    return cluster if cluster is not None and nodes_at(cluster, found) else None


def nodes_at(cluster: LocalCluster, found: Iterable[Server]) -> list[LocalNode]:
    """Return the cluster's nodes whose HTTP listener is among these servers."""
    wanted = {(server.host, server.port) for server in found}
    return [
        node for node in cluster.nodes if any((host, node.http_port) in wanted for host in (*LOOPBACK_HOSTS, node.host))
    ]


def is_default_address(found: Sequence[Server]) -> bool:
    return [(server.host, server.port) for server in found] == [(HOST, FIRST_HTTP_PORT)]


def _named_servers(bootstrap_servers: str | None, chosen: ServerAccess) -> list[Server]:
    """Return the servers of `-b`, or else HTTP listeners derived from the Kafka addresses in `--command-config`."""
    source = "-b" if bootstrap_servers is not None else "bootstrap.servers in --command-config"
    _refuse_login_in(bootstrap_servers or "")
    try:
        found = named_servers(bootstrap_servers, chosen.kafka_servers, is_encrypted=chosen.is_encrypted)
    except ValueError as error:
        raise Failure(f"{source} {error}", ExitCode.USAGE) from None
    if not found:
        raise Failure(f"{source} is empty: name an HTTP listener, such as 127.0.0.1:8082", ExitCode.USAGE)
    return [Server(**server._asdict()) for server in found]


def default_cluster() -> LocalCluster | None:
    """Return the cluster in KRAFT_DATA_DIR or ./kraft-data, which commands use without `-b`. None if there is none."""
    return read_cluster(default_folder())


def readable_cluster() -> LocalCluster | None:
    """Return `default_cluster()`, or None if its `cluster.json` can't be read.

    The folder may belong to another user. That must not stop a command that names its servers with `-b`.
    """
    try:
        return default_cluster()
    except Failure:
        return None


def local_servers(
    cluster: LocalCluster, nodes: Iterable[LocalNode] | None = None, *, chosen: ServerAccess = OPEN
) -> list[Server]:
    """Return the HTTP listeners of the given nodes of a local cluster, or of all its nodes if `nodes` is None.

    In a secure cluster, the servers log in as the administrator unless `chosen` has a login.
    """
    if cluster.secure is not None:
        login = chosen.login
        if login is None or (isinstance(login, Login) and login.user == ADMIN and login.lacks_password):
            login = Login(ADMIN, cluster.password_file)
        chosen = ServerAccess(login, cluster.authority_file)
    if nodes is None:
        nodes = cluster.nodes
    return [
        Server(
            node.http_scheme,
            HOST,
            node.http_port,
            _trusting(chosen, node.trusted_file),
            chooses_plaintext=node.http_scheme == "http",
        )
        for node in nodes
    ]


def with_access(found: Sequence[Server], cluster: LocalCluster | None, chosen: ServerAccess) -> list[Server]:
    """Return the servers with the login and certificate authority that each of them needs.

    An HTTPS listener of the local `cluster` gets the same access as from `local_servers`. Every other server gets
    `chosen`, which holds the operator's options.
    """
    if chosen.chooses_plaintext:
        found = [server._replace(chooses_plaintext=True) for server in found]
    if cluster is None:
        return [server._replace(access=chosen) for server in found]
    listeners = [LocalListener(node.host, node.http_port, node.kafka_port, node.trusted_file) for node in cluster.nodes]
    local = {server.port: server for server in local_servers(cluster, chosen=chosen)}
    return [
        local[server.port]._replace(host=server.host, prefix=server.prefix)
        if encrypted_listener(server.host, server.port, listeners)
        else server._replace(access=chosen)
        for server in found
    ]


def keep_password(server: Server, user: str, password: str) -> None:
    """Save a changed password in the local secure cluster's password file, so that later commands can still log in.

    Do nothing unless `user` is the administrator and `server` belongs to that cluster.
    """
    cluster = default_cluster()
    if cluster is None or cluster.secure is None or user != ADMIN:
        return
    if server.access.authority_file == cluster.authority_file:
        write_file(cluster.password_file, f"{password}\n".encode(), mode=PRIVATE)


def _trusting(access: ServerAccess, file: Path | None) -> ServerAccess:
    """Return `access` with `file` as its certificate authority, unless it already names an authority."""
    has_authority = access.authority is not None or access.authority_file is not None
    return access if file is None or has_authority else replace(access, authority_file=file)


def _refuse_login_in(text: str) -> None:
    if "@" in text:  # not repeated in the message: it may be a password
        raise Failure("-b takes no user: name the user with --user, and the password's file", ExitCode.USAGE)


def parse_server(text: str) -> Server:
    """Parse `[http[s]://]host[:port][/path]`, where an IPv6 host is in brackets."""
    _refuse_login_in(text)
    try:
        return Server(**addresses.parse_server(text)._asdict())
    except ValueError as error:
        raise Failure(f"-b {error}", ExitCode.USAGE) from None
