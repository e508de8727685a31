"""Keeps a client with the cluster behind the addresses that its user gave. Both clients and all commands use it.

Besides these *given* addresses, a client uses the addresses that the nodes advertise. Such a *learned* address can lead
to another cluster: behind a tunnel it belongs to this side, and after a node has stopped, another may take its port.
That cluster would acknowledge records and hand out its jobs. It may even have the same cluster id, which is a setting.

So every request names its cluster in a header, by the cluster id and the id of the formation, and a node of another
cluster refuses the request. A program that is no node ignores the header, and must not get records. So a learned
address is also asked for its cluster id: before its first use, after it has failed to answer, and every `CONFIRMED_S`.

Invariant (N1): only an answer at a given address decides which cluster is the client's own.
"""

from __future__ import annotations

import contextlib
import math
from typing import TYPE_CHECKING, Final, Generic, Protocol, TypeVar
from urllib.parse import quote, unquote

from kraft_log._clock import monotonic
from kraft_log._mutex import Mutex, new_mutex
from kraft_log.core.protocol.error_codes import OTHER_CLUSTER
from kraft_log.core.protocol.foreign_answers import is_overloaded
from kraft_log.core.protocol.older_nodes import older_node_notice
from kraft_log.core.protocol.retries import NoAnswerError, NotANodeError
from kraft_log.core.runtimes.runtime import Address

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kraft_log.core.protocol.calls import Answer

HEADER: Final = "Kraft-Cluster"
UNKNOWN: Final = "-"
"""The header's value while the client does not know its cluster. Any node accepts it, and names its cluster."""
NO_CLUSTER: Final = "?"
"""A value that every node refuses before it looks at the login. A `?` in a real cluster id is encoded."""
MISDIRECTED: Final = 421
CONFIRMED_S: Final = 60.0
"""For how long the client relies on an address's answer about its cluster."""
CHECK_TIMEOUT_S: Final = 1.0
"""The longest wait for an address that the request itself does not need, and that may have been down for long."""

_Endpoint = tuple[str, int, str]
"""A host, a port and a path. One proxy may publish several clusters under different paths."""
S = TypeVar("S", bound=Address)
S_contra = TypeVar("S_contra", bound=Address, contravariant=True)


class QuestionThrottledError(Exception):
    """A node has refused the `Question` with 429. That counts as a refusal of the request that needs the answer."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer


class Question(Protocol[S_contra]):
    async def __call__(self, server: S_contra, timeout_s: float) -> Answer:
        """Ask the server for its list of clusters, with `UNKNOWN` in the header.

        Raises NoAnswerError or QuestionThrottledError.
        """


class ClusterCheck(Generic[S]):
    """Knows a client's cluster, and which addresses may be used for it. Several requesters and threads may share it."""

    def __init__(self, given: Iterable[S], on_change: Callable[[str], None], mutex: Mutex | None = None) -> None:
        """`on_change` is called with a sentence for the user when the client has followed to another cluster."""
        self.identity = UNKNOWN
        """The header's value: the cluster id, and then a slash and the id of the formation if that is known."""
        self.follows = True
        """Whether the client goes on with another cluster that has taken the given addresses, or finds no server."""
        self.changes_count = 0
        self.replacement: str | None = None
        """A sentence about the last time that another cluster has taken the given addresses, if that has happened."""
        self.on_older_node: Callable[[str], None] | None = None
        """Is called with a sentence for the user, at the first response from a node of an older release."""
        self._given = {_endpoint(server): server for server in given}
        self._ports: dict[_Endpoint, int] = {}
        """The port that has answered for each given address that had none."""
        self._on_change = on_change
        self._working: set[tuple[str, _Endpoint]] = set()
        """The addresses, each with its scheme, from which a node's own response has ever come."""
        self._confirmed_s: dict[_Endpoint, float] = {}
        """The learned addresses, each with the time at which it last answered as a node of this cluster."""
        self._next_check_s = math.inf
        self._checks_count = 0
        self._changing = mutex or new_mutex()

    def learn(self, cluster_id: str, servers: Iterable[S]) -> None:
        """Allow the servers that the cluster `cluster_id` advertises, wherever they lead to the client's cluster."""
        listed = quote(cluster_id, safe="")
        if self.identity == UNKNOWN:  # a proxy has dropped the header
            self.identity = listed
        if _differ(listed, self.identity):
            self._next_check_s = -math.inf  # the list is outdated, or another cluster has taken a given address
            return
        for endpoint in map(_endpoint, servers):
            if endpoint not in self._given:
                self._confirmed_s.setdefault(endpoint, -math.inf)
                self._next_check_s = min(self._next_check_s, monotonic() + CONFIRMED_S)

    def keep_port(self, server: S, port: int) -> None:
        """Use this port from now on for a given address that had none, unless another request has found its port."""
        with self._changing:
            self._ports.setdefault(_endpoint(server), port)
            self._given = {_endpoint(known): known for known in map(self.with_known_port, self._given.values())}

    def with_known_port(self, server: S) -> S:
        """Return the server with the port that `keep_port` has chosen for it, if there is one."""
        port = self._ports.get(_endpoint(server)) if server.guesses_port else None
        return server if port is None else server._replace(port=port, guesses_port=False)

    def is_given(self, server: S) -> bool:
        """Whether the user has given this address."""
        return _endpoint(self.with_known_port(server)) in self._given

    def knows(self, server: S) -> bool:
        """Whether the server was given, or was learned from the present cluster."""
        return self.is_given(server) or _endpoint(server) in self._confirmed_s

    def has_worked(self, server: S) -> bool:
        """Whether a node's own response has ever come from this address."""
        return (server.scheme, _endpoint(server)) in self._working

    def mark_working(self, server: S) -> None:
        """Note that a node's own response has come from this address."""
        self._working.add((server.scheme, _endpoint(server)))

    async def admit(self, server: S, ask: Question[S], *, timeout_s: float, last_silence_s: float) -> None:
        """Raise NoAnswerError or QuestionThrottledError unless a request may be sent to this server."""
        now_s = monotonic()
        endpoint = _endpoint(server)
        if now_s >= self._next_check_s:
            await self._check_given(ask)
        if self._is_confirmed(endpoint, now_s, last_silence_s):
            return
        confirmed_s = self._confirmed_s.get(endpoint)
        identity = self.identity
        try:
            found = None if confirmed_s is None else _identity_in(await ask(server, timeout_s))
        except QuestionThrottledError as throttled:
            if not is_overloaded(throttled.answer):
                raise
            # Only a node says so, and it checks the header of the request itself. That request may renew the
            # locks of jobs, which an overloaded node still does.
            found = identity
        with self._changing:
            if found is None or _differ(found, identity) or identity != self.identity:
                raise self.not_a_node(server, found)
            self._confirmed_s[endpoint] = now_s

    def admits_at_once(self, server: S, *, last_silence_s: float) -> bool:
        """Whether `admit` would allow a request to this server without asking any address."""
        now_s = monotonic()
        return now_s < self._next_check_s and self._is_confirmed(_endpoint(server), now_s, last_silence_s)

    def _is_confirmed(self, endpoint: _Endpoint, now_s: float, last_silence_s: float) -> bool:
        return endpoint in self._given or self._confirmed_s.get(endpoint, -math.inf) > max(
            now_s - CONFIRMED_S, last_silence_s
        )

    def note_answer(self, server: S, answer: Answer) -> None:
        """Take the cluster's identity from an answer, if that has more of it than the client knows."""
        if (report := self.on_older_node) is not None and (notice := older_node_notice(server, answer)) is not None:
            self.on_older_node = None
            report(notice)
        if (found := answer.headers.get("kraft-cluster")) is not None and _endpoint(server) in self._given:
            with self._changing:
                if self.identity == UNKNOWN or found.startswith(f"{self.identity}/"):
                    self.identity = found

    def contradicts(self, answer: Answer) -> bool:
        """Whether the answer names another cluster than the client's."""
        return _differ(answer.headers.get("kraft-cluster", self.identity), self.identity)

    async def on_misdirected(self, server: S, ask: Question[S], *, timeout_s: float, expected: str) -> None:
        """Follow to the cluster of a server that has refused a request for `expected`, or raise NoAnswerError."""
        if _endpoint(server) not in self._given:
            raise self.not_a_node(server)
        # If the other cluster refuses the login, the caller's request reports that next.
        found = _identity_in(await ask(server, timeout_s)) or UNKNOWN
        if not await self._follow(server, ask, former=expected, found=found):
            raise self.not_a_node(server, found)

    def not_a_node(self, server: S, found: str | None = None) -> NotANodeError:
        """Return the error for a server that can't be used for this cluster, and has named `found` as its own."""
        reason = f"it does not respond as a node of cluster {_cluster_id(self.identity)}"
        if found is not None and _cluster_id(found) == _cluster_id(self.identity):
            reason = "it leads to another cluster, which has the same id but was formed separately"
        return NotANodeError(server, reason, is_sent=False)

    async def _check_given(self, ask: Question[S]) -> None:
        """Ask one of the given addresses for its cluster, because the requests may all go to learned addresses."""
        self._next_check_s = monotonic() + CONFIRMED_S
        servers = list(self._given.values())
        former = self.identity
        server = servers[self._checks_count % len(servers)]
        self._checks_count += 1
        with contextlib.suppress(NoAnswerError, QuestionThrottledError):
            answer = await ask(server, CHECK_TIMEOUT_S)
            self.note_answer(server, answer)
            if former != UNKNOWN and (found := _identity_in(answer)) is not None and _differ(found, former):
                await self._follow(server, ask, former=former, found=found)

    async def _follow(self, server: S, ask: Question[S], *, former: str, found: str) -> bool:
        """Make `found` the client's cluster, and return True, unless another given address still leads to `former`.

        Without that condition, the client would go back and forth between two clusters. And a node that has lost its
        disk and formed a cluster of its own would draw the client away from the other nodes. While another
        given address is overloaded, nothing can be decided, so its QuestionThrottledError is raised.
        """
        for other in self._given.values():
            if _endpoint(other) != _endpoint(server):
                with contextlib.suppress(NoAnswerError):
                    if _proves(await ask(other, CHECK_TIMEOUT_S), former):
                        return False
        other_cluster = "another cluster" if found == UNKNOWN else f"cluster {_cluster_id(found)}"
        if _cluster_id(found) == _cluster_id(former):
            other_cluster = "another cluster with the same id, which was formed separately"
        with self._changing:
            if self.identity != former or (found != UNKNOWN and not _differ(found, former)):
                return True  # another request has followed already, or the address has changed back
            self.replacement = f"{server} led to cluster {_cluster_id(former)}, and now leads to {other_cluster}"
            if not self.follows:
                return False
            self.identity = found
            self._confirmed_s = {}
            self._next_check_s = math.inf
            self.changes_count += 1
        self._on_change(f"{self.replacement}: switching to that cluster")
        return True


def is_misdirected(answer: Answer) -> bool:
    """Whether a node has refused the request because the header names another cluster. A proxy may send 421 too."""
    if answer.status != MISDIRECTED:
        return False
    try:
        return bool(answer.document()["error_code"] == OTHER_CLUSTER)
    except (ValueError, LookupError, TypeError):
        return False


def are_of_different_clusters(first: Answer, second: Answer) -> bool:
    """Whether both answers name their clusters, and these differ."""
    first_identity = first.headers.get("kraft-cluster")
    second_identity = second.headers.get("kraft-cluster")
    return first_identity is not None and second_identity is not None and _differ(first_identity, second_identity)


def _identity_in(answer: Answer) -> str | None:
    """Return the identity in a server's answer to the `Question`, or None for a refusal or another program's page."""
    try:
        return answer.headers.get("kraft-cluster") or quote(answer.document()["data"][0]["cluster_id"], safe="")
    except (ValueError, LookupError, TypeError):
        return None


def _proves(answer: Answer, identity: str) -> bool:
    """Whether a server's answer to the `Question` shows that it is a node of this cluster.

    A node that has no metadata names no formation, and proves nothing. Behind a proxy that drops the header, a node
    can only show its cluster id.
    """
    found = _identity_in(answer)
    if found is None or _differ(found, identity):
        return False
    return "/" in found or "/" not in identity or "kraft-cluster" not in answer.headers


def _differ(first: str, second: str) -> bool:
    """Whether two identities are of different clusters. The formations count only if both are known."""
    return any(
        first_part != second_part for first_part, second_part in zip(first.split("/"), second.split("/"), strict=False)
    )


def _cluster_id(identity: str) -> str:
    return unquote(identity.partition("/")[0])


def _endpoint(server: Address) -> _Endpoint:
    return server.host, server.port, server.prefix
