"""Gives the workers of `kraft work` their access to the cluster, with the servers and the login of the command."""

import math
from collections.abc import Collection
from typing import NamedTuple

from cli.client.address_probes import Probes
from cli.client.bootstrap import Server
from cli.client.client_properties import certificates_in, read_authorities
from cli.client.http_client import HttpClient, trusting_context
from cli.client.login import Login, TokenLogin
from kraft_log.core.access import addresses
from kraft_log.core.access.addresses import exact_address_text, parse_server
from kraft_log.core.access.settings import Settings
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.requests.session import Session
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime
from kraft_log.core.runtimes.runtime import Address, Attempt


class ClusterAccess(NamedTuple):
    """What the command knows of its cluster, in the terms of `kraft_log`."""

    settings: Settings
    """The login, and the servers that the operator has given."""
    cluster_id: str | None
    identity: str
    """The command's `ClusterCheck.identity`, so that a worker skips a twin even before a given server has answered."""
    advertised: list[addresses.Server]
    """The other nodes, which a worker may use only while they lead to the same cluster (N1)."""


def access_of(client: HttpClient, cluster_id: str | None, timeout_s: float | None) -> ClusterAccess:
    """Return the access for a `kraft_log` client that reaches the same nodes as `client`, with the same login."""
    # Such a client has one login for all its servers, so it gets only those servers that this login is for.
    servers = [server for server in client.servers if _login_of(server) == _login_of(client.server)]
    login = client.server.access.login
    accesses = [server.access for server in servers]
    files = {access.authority_file for access in accesses if access.authority_file is not None}
    texts = [read_authorities(file).decode("latin-1") for file in files] + [
        access.authority or "" for access in accesses
    ]
    is_encrypted = any(server.scheme == "https" for server in servers)
    given = [parse_server(exact_address_text(server)) for server in servers if server.learned_by is None]
    settings = Settings(
        list(map(str, given)),
        {},  # the command has read the environment already
        finds_nodes=True,
        user=login.user if isinstance(login, Login) else None,
        password=login.read_password() if isinstance(login, Login) else None,
        token=login.read_token if isinstance(login, TokenLogin) else None,
        ca_file=None,
        certificate=None,
        tls=trusting_context(None, certificates_in("".join(texts)) or None) if is_encrypted else None,
        config_file=None,
        timeout_s=timeout_s or math.inf,
    )
    settings.password = login.find_password() if isinstance(login, Login) else None  # with its file
    settings.servers = given  # a text can't say that plain HTTP is only a guess, if other addresses have TLS
    advertised = [parse_server(str(server)) for server in servers if server.learned_by is not None]
    return ClusterAccess(settings, cluster_id, client.cluster.identity, advertised)


def _login_of(server: Server) -> object:
    login = server.access.login
    return (login.user, login.password_file) if isinstance(login, Login) else login


class _Runtime(BlockingRuntime):
    """No request waits for an advertised address that has never answered, or the jobs' locks would expire meanwhile."""

    def __init__(self, advertised: Collection[Address], probes: Probes) -> None:
        super().__init__()
        self._advertised = advertised
        self._probes = probes

    async def exchange(self, attempt: Attempt) -> Answer:
        if attempt.server in self._advertised:
            self._probes.check(attempt)
        return await super().exchange(attempt)

    def for_long_polls(self) -> BlockingRuntime:
        return _Runtime(self._advertised, self._probes)


class WorkerSession(Session):
    """The session of one worker."""

    def __init__(self, access: ClusterAccess) -> None:
        super().__init__(access.settings, _Runtime(access.advertised, Probes(wait_s=0)), program="kraft work")
        # The worker may begin while the given servers are down, so it starts with the nodes that the command has found.
        self.adopt_nodes(access.advertised, cluster_id=access.cluster_id, identity=access.identity)
