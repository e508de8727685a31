"""Gives the workers of `kraft work` their access to the cluster, with the servers and the login of the command."""

import math
import threading
from collections.abc import Collection
from typing import Final, NamedTuple

from cli.client.bootstrap import Server
from cli.client.client_properties import certificates_in
from cli.client.http_client import HttpClient, trusting_context
from cli.client.login import Login, TokenLogin
from kraft_log.core.access import addresses
from kraft_log.core.blocking_runtime import BlockingRuntime, run
from kraft_log.core.calls import Answer
from kraft_log.core.retries import NoAnswerError
from kraft_log.core.runtime import Address, Attempt
from kraft_log.core.session import CALLS, Session
from kraft_log.core.settings import Settings

WAIT_MS: Final = 10_000
"""How long an idle worker waits for jobs in one request. `WorkerSession.stop_waiting` ends the wait early."""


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
    login, accesses = client.server.access.login, [server.access for server in servers]
    files = {access.authority_file for access in accesses if access.authority_file is not None}
    texts = [file.read_text("latin-1") for file in files] + [access.authority or "" for access in accesses]
    is_encrypted = any(server.scheme == "https" for server in servers)
    settings = Settings(
        [server.url for server in servers if server.learned_by is None],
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
    advertised = [addresses.parse_server(server.url) for server in servers if server.learned_by is not None]
    return ClusterAccess(settings, cluster_id, client.cluster.identity, advertised)


def _login_of(server: Server) -> object:
    login = server.access.login
    return (login.user, login.password_file) if isinstance(login, Login) else login


class _Runtime(BlockingRuntime):
    """Keeps the connections of long polls apart, so that ending them can't break a request that has verdicts.

    It also lets no request wait for an advertised address that has never answered. Behind a load balancer, such an
    address may swallow every attempt until its timeout, and the locks of the running jobs would expire meanwhile.
    """

    def __init__(self, advertised: Collection[Address]) -> None:
        super().__init__()
        self.long_polls = BlockingRuntime()
        self._unreached = {server: threading.Lock() for server in advertised}
        """The advertised addresses that have never answered, each with a lock that is held while it is being asked."""

    async def exchange(self, attempt: Attempt) -> Answer:
        if (asking := self._unreached.get(attempt.server)) is not None:
            if asking.acquire(blocking=False):
                threading.Thread(target=self._reach, args=(attempt, asking), daemon=True).start()
            raise NoAnswerError(attempt.server, "this machine has not reached it yet", is_sent=False)
        return await (self.long_polls.exchange(attempt) if attempt.call.wait_s else super().exchange(attempt))

    def _reach(self, attempt: Attempt, asking: "threading.Lock") -> None:
        """Ask the server of this attempt a harmless question, and allow requests to that server if it answers."""
        runtime = BlockingRuntime()
        try:
            run(runtime.exchange(attempt._replace(call=CALLS.list_clusters())))
            del self._unreached[attempt.server]
        except NoAnswerError:
            asking.release()
        finally:
            run(runtime.close())

    async def close(self) -> None:
        await self.long_polls.close()
        await super().close()


class WorkerSession(Session):
    """The session of one worker, whose wait for jobs another thread can end."""

    def __init__(self, access: ClusterAccess) -> None:
        runtime = _Runtime(access.advertised)
        super().__init__(access.settings, runtime, program="kraft work")
        self.stop_waiting = runtime.long_polls.stop_waiting
        # The worker may begin while the given servers are down, so it starts with the nodes that the command has found.
        # Their keys would be broker ids, which only a session that writes or reads partitions uses.
        self._nodes = dict(enumerate(access.advertised))
        self._requester.cluster.identity = access.identity
        if access.cluster_id is not None:
            self._requester.cluster.learn(access.cluster_id, access.advertised)
        self._requester.servers = [*access.settings.servers, *access.advertised]
