"""Sends a client's requests, and caches what it learns: the nodes, the topics' sizes and the partitions' leaders.

The size of a topic is its number of partitions.
"""

from __future__ import annotations

import logging
import math
import os
import shlex
import socket
from typing import TYPE_CHECKING, Any, Final, Unpack

from kraft_log._clock import monotonic
from kraft_log.core.access.addresses import Server
from kraft_log.core.access.local_cluster import LOOPBACK_HOSTS
from kraft_log.core.access.search import usual_http_port
from kraft_log.core.access.tokens import LastToken
from kraft_log.core.links.quota_queue import QuotaQueue
from kraft_log.core.protocol.error_codes import TOPIC_NOT_FOUND
from kraft_log.core.protocol.retries import WRITE_ATTEMPT_S, NoAnswerError
from kraft_log.core.protocol.routes import Routes
from kraft_log.core.requests.cluster_check import ClusterCheck
from kraft_log.core.requests.requester import Requester
from kraft_log.errors import KraftError, OutcomeUnknown, Refused

if TYPE_CHECKING:
    from collections.abc import Awaitable, Mapping, Sequence

    from kraft_log.api_types import NewTopic
    from kraft_log.core.access.passwords import Password
    from kraft_log.core.access.settings import Settings
    from kraft_log.core.protocol.calls import Answer, Call, Options, T, TokenKeeper
    from kraft_log.core.requests.requester import EarlyAttempt
    from kraft_log.core.runtimes.runtime import Runtime

CALLS: Final = Routes()
"""The builder of calls: each of its methods returns the `Call` for a route, and sends nothing."""
NODES_AGE_S: Final = 60.0
"""For how long the list of nodes stays valid."""
TOPIC_AGE_S: Final = 5.0
"""For how long a topic's size is cached. After a topic has grown, keys may go to their old partitions for this long."""
_log: Final = logging.getLogger("kraft_log")
"""A call of `getLogger` in a send could leave the lock of `logging` held, if a signal handler raises in it."""
_NEVER_READ: Final = (0, -math.inf)


class Session:
    """A client's access to its cluster in one process or event loop. Any thread may call it."""

    _token_keeper: TokenKeeper | None = None

    def __init__(self, settings: Settings, runtime: Runtime, *, program: str = "kraft_log") -> None:
        self.runtime = runtime
        self.timeout_s = settings.timeout_s
        self.attempt_s = min(WRITE_ATTEMPT_S, self.timeout_s / 2)
        self.quota_queue = QuotaQueue(runtime)
        self.pid = os.getpid()
        self.secrets = settings.secrets
        self._settings = settings
        cluster = ClusterCheck(settings.servers, self._forget_cluster, runtime.mutex)
        cluster.on_older_node = _log.warning
        self._requester = Requester(runtime, settings.servers, settings, settings.timeout_s, cluster)
        self._requester.new_refusal_pause = settings.new_refusal_pause
        self._has_adopted_nodes = False
        host = socket.gethostname().encode("ascii", "replace").decode()
        self._requester.user_agent = f"{program} (pid {self.pid} on {host})"  # a worker's name in the console
        self._nodes: dict[int, Server] = {}
        self._nodes_read_s = -math.inf
        self._leaders: dict[tuple[str, int], int] = {}
        self._sizes: dict[str, tuple[int, float]] = {}
        self._flawed_partitions: dict[str, tuple[Sequence[int], ...]] = {}

    @property
    def is_far(self) -> bool:
        """Whether a round trip to the cluster takes so long that bulk transfers should keep more on the way."""
        return self._requester.is_far

    @property
    def needs_small_writes(self) -> bool:
        """Whether bulk writes must keep their usual size, however far the cluster or wide the topic is."""
        return self._requester.needs_small_writes

    @property
    def proven_password(self) -> Password | None:
        """The password, once the cluster has accepted this login. A 401 then means a change, and not a typing error."""
        return self._settings.password if self._requester.has_connected or self._has_adopted_nodes else None

    def adopt_nodes(self, advertised: Sequence[Server], *, cluster_id: str | None, identity: str) -> None:
        """Begin with the nodes that another client of the same cluster has found, and its `ClusterCheck.identity`.

        The nodes get arbitrary broker ids until the session asks for the nodes itself. That does no harm, because the
        ids only find a partition's leader, and any other node passes a request on.
        """
        self._nodes = dict(enumerate(advertised))
        self._has_adopted_nodes = True
        self._requester.cluster.identity = identity
        if cluster_id is not None:
            self._requester.cluster.learn(cluster_id, advertised)
        self._requester.servers = [*self._settings.servers, *advertised]

    async def _prepare(self, options: Options) -> Options:
        """Refresh the list of nodes if that is due, and return the options with the remaining time as timeout."""
        began_s = monotonic()
        options["_token_keeper"] = self._token_keeper
        await self._find_nodes(options)
        # The look-up takes longer than its own limit only if the process was frozen meanwhile.
        left_s = options.get("timeout_s", self.timeout_s) - min(monotonic() - began_s, self.attempt_s)
        # A cluster that has answered before is worth waiting for. A wrong address should fail at once.
        if self._requester.has_connected or self.timeout_s == math.inf:
            return {"patient": True, **options, "timeout_s": left_s}
        return {**options, "timeout_s": left_s}

    async def ask(self, call: Call[T], **options: Unpack[Options]) -> T:
        """Make a call and return its answer; raises KraftError."""
        try:
            return await self._requester.ask(call, await self._prepare(options))
        except KraftError as error:
            self._add_port_hint(error)
            raise

    async def request(
        self,
        call: Call[Any],
        leader_of: tuple[str, int] | None = None,
        early: EarlyAttempt[Server] | None = None,
        **options: Unpack[Options],
    ) -> Answer:
        """Make a call and return its answer unparsed. Raises KraftError.

        If `leader_of` names a topic and partition, the call goes first to that partition's last known leader.
        `early` is what `send_early` has returned for this call.
        """
        options = await self._prepare(options)
        # The cached leader is removed now and stored again only after a success, so that a leader which has failed is
        # not asked first again.
        leader = None if leader_of is None else self._usable_leader(self._leaders.pop(leader_of, -1))
        try:
            answer = await self._requester.request(call, options, leader, early)
        except KraftError as error:
            self._add_port_hint(error)
            raise
        if leader_of is not None and (leader_id := answer.headers.get("x-leader-id", "")).isdecimal():
            self._leaders[leader_of] = int(leader_id)
        return answer

    def leader_id(self, topic: str, partition: int) -> int:
        """Return the last known leader of a partition, or -1 if it is unknown or the client can't choose its node."""
        if len(self._nodes) < 2:
            return -1
        leader_id = self._leaders.get((topic, partition), -1)
        return leader_id if leader_id in self._nodes else -1

    def note_leader(self, topic: str, partition: int, leader_id: int | None) -> None:
        """Keep the leader that a response has named in its body."""
        if leader_id is not None:
            self._leaders[topic, partition] = leader_id

    def _add_port_hint(self, error: KraftError) -> None:
        """Name the HTTP port in the error if no node has ever responded, and an address has a default Kafka port."""
        if self._requester.has_connected or self._has_adopted_nodes or not isinstance(error.__cause__, NoAnswerError):
            return
        for server in self._settings.servers:
            if (http_port := usual_http_port(server.port)) is not None:
                message = (
                    f"{error}; {server.port} is by default a port for Kafka clients or other nodes, "
                    f"and this client needs the HTTP port: use {server._replace(port=http_port)}"
                )
                error.args = (message,)
                error.details["message"] = message
                return

    async def send_early(
        self, call: Call[Any], leader_of: tuple[str, int] | None = None, *, may_connect: bool = False
    ) -> EarlyAttempt[Server] | None:
        """Send a read before `request` is called for it, as `Requester.send_early` describes."""
        leader = None if leader_of is None else self._usable_leader(self._leaders.get(leader_of, -1))
        return await self._requester.send_early(
            call, {"_token_keeper": self._token_keeper}, leader, may_connect=may_connect
        )

    def _usable_leader(self, leader_id: int) -> Server | None:
        """Return None if the client may not reach this leader. Any other node then passes the request on."""
        leader = self._nodes.get(leader_id)
        return None if leader is None or self._requester.was_silent_lately(leader) else leader

    def change_node(self, error: KraftError | None = None) -> None:
        """Send the next requests to another node.

        It does nothing if `error` is a failure without an answer, because the requester has then moved on already.
        """
        if error is None or error.status is not None:
            self._requester.put_last(self._requester.servers[0])

    async def _find_nodes(self, options: Options) -> None:
        """Ask the cluster for its nodes if the list is older than `NODES_AGE_S`, and add the usable ones as servers."""
        now_s = monotonic()
        if now_s < self._nodes_read_s + NODES_AGE_S or not self._settings.finds_nodes:
            return
        self._nodes_read_s = now_s
        timeout_s = min(options.get("timeout_s", self.timeout_s), self.attempt_s)
        once: Options = {"timeout_s": timeout_s, "retry": False, "_token_keeper": self._token_keeper}
        try:
            brokers = await self._requester.ask(CALLS.list_brokers(), once)
        except KraftError as error:
            if error.status == 200 and not self._requester.has_connected:  # another program must not get the records
                self._nodes_read_s = -math.inf
                raise
            # Try again after `TOPIC_AGE_S`, instead of a whole `NODES_AGE_S`.
            self._nodes_read_s = monotonic() - NODES_AGE_S + TOPIC_AGE_S
            return  # the caller's own request reports the failure if it lasts
        try:
            listeners = {row["broker_id"]: (row["http"]["host"], row["http"]["port"]) for row in brokers["data"]}
        except (LookupError, TypeError):
            self._nodes_read_s = -math.inf
            server = self._requester.servers[0]
            raise Refused(f"{server} responded with JSON that is not a Kraft response: check the address") from None
        given = list(map(self._requester.cluster.with_known_port, self._settings.servers))
        self._nodes = usable_nodes(given, listeners, has_login=self._settings.has_login) or self._nodes
        if brokers["data"]:
            self._requester.cluster.learn(brokers["data"][0]["cluster_id"], self._nodes.values())
        wanted = [*given, *self._nodes.values()]
        kept = [server for server in self._requester.servers if server in wanted]
        self._requester.servers = list(dict.fromkeys([*kept, *wanted]))

    def _forget_cluster(self, notice: str) -> None:
        """Drop all that was learned from a cluster that the given addresses no longer lead to."""
        self._nodes = {}
        self._nodes_read_s = -math.inf
        self._leaders = {}
        self._sizes = {}
        _log.warning("%s", notice)

    # ---- topics

    def known_size(self, topic: str, now_s: float) -> int | None:
        """Return the topic's cached number of partitions, or None if it was not read within `TOPIC_AGE_S`."""
        count, read_s = self._sizes.get(topic, _NEVER_READ)
        return count if now_s < read_s + TOPIC_AGE_S else None

    async def size(self, topic: str, **options: Unpack[Options]) -> int:
        """Return the topic's number of partitions, which may be cached. Raises Refused for a missing topic."""
        if (count := self.known_size(topic, monotonic())) is None:
            described = await self.ask(CALLS.get_topic(topic), **options)
            count = described["partitions_count"]
            offline = described.get("offline_partition_ids", ())
            self._flawed_partitions[topic] = offline, described.get("under_min_isr_partition_ids", ())
            self._sizes[topic] = count, monotonic()
        return count

    def flawed_partitions(self, topic: str) -> tuple[Sequence[int], ...]:
        """Return the partitions without a leader and those with too few in-sync replicas, as `size` has read them."""
        return self._flawed_partitions.get(topic, ())

    async def before_write(self, topic: str, preparation: Awaitable[T]) -> T:
        """Await a request that prepares a write. If it is refused for lack of a right, raise the write's own refusal.

        The right to write includes the rights for the preparations. To name one of those would send the user after a
        right that does not help.
        """
        try:
            return await preparation
        except Refused as error:
            if lacks_right(error.status, has_login=self._settings.has_login):
                try:
                    await self.request(empty_write(topic), retry=False, timeout_s=self.attempt_s)
                except KraftError as refusal:
                    if refusal.status == error.status:
                        raise refusal from None
            raise

    def forget_size(self, topic: str | None = None) -> None:
        """Drop the cached number of partitions of this topic, or of all topics, so that it is read again."""
        if topic is None:
            self._sizes.clear()
        else:
            self._sizes.pop(topic, None)

    async def list_topics(self, *, internal: bool) -> list[str]:
        """Return the names of the topics. This implements `Client.list_topics`."""
        topics = (await self.ask(CALLS.list_topics()))["data"]
        return [topic["topic_name"] for topic in topics if internal or not topic["is_internal"]]

    async def delete_topic(self, name: str, *, missing_ok: bool) -> None:
        """Delete the topic that has this name now. The request names its id, so a retry spares a newer topic (P4)."""
        try:
            topic_id = (await self.ask(CALLS.get_topic(name)))["topic_id"]
            await self.ask(CALLS.delete_topic(name, topic_id=topic_id), repeatable=True)
        except OutcomeUnknown as error:
            # If a retry finds no topic, the attempt whose response was lost has deleted it.
            if error.code != TOPIC_NOT_FOUND:
                raise
        except Refused as error:
            if error.code != TOPIC_NOT_FOUND or not missing_ok:
                raise
        finally:
            self.forget_size(name)

    async def create_topic(
        self, name: str, partitions: int | None, replicas: int | None, settings: Mapping[str, object], *, exist_ok: bool
    ) -> None:
        """Create a topic. This implements `Client.create_topic`."""
        topic: NewTopic = {
            "topic_name": name,
            "partitions_count": partitions,
            "replication_factor": replicas,
            "configs": [{"name": key, "value": setting_text(value)} for key, value in settings.items()],
        }
        self.forget_size(name)
        try:
            await self.ask(CALLS.create_topic(topic), repeatable=exist_ok)
        except (Refused, OutcomeUnknown) as error:
            if not exist_ok or error.status not in (400, 403):  # the status of an existing topic, or of a missing right
                raise
            if not error.details.get("topic_exists"):
                try:
                    # The topic may exist although the user may not create it, or the node is too old to say so.
                    await self.size(name)
                except Refused:
                    raise error from None
            if settings:
                await self._warn_of_other_settings(name, settings)

    async def _warn_of_other_settings(self, topic: str, settings: Mapping[str, object]) -> None:
        """Log each of these settings that the existing topic does not have."""
        warn = _log.warning
        try:
            rows = (await self.ask(CALLS.list_topic_configs(topic), timeout_s=self.attempt_s))["data"]
        except KraftError as error:  # most likely the user may not see them, which is no reason to warn at each start
            _log.info("topic %s exists, and its settings were not compared: %s", topic, error)
            return
        in_force = {row["name"]: row["value"] or "" for row in rows}
        for key, value in settings.items():
            if key not in in_force:
                warn("topic %s exists, and has no setting %s: kraft topic config %s lists them", topic, key, topic)
            elif _setting_items(in_force[key]) != _setting_items(text := setting_text(value)):
                command = shlex.join(["kraft", "topic", "config", topic, "-c", f"{key}={text}"])
                warn("topic %s exists, and keeps %s=%s. To change it, run: %s", topic, key, in_force[key], command)


class LastingSession(Session):
    """The view of a session for one worker, consumer or reader, which outlasts failures of the token function."""

    __slots__ = ("_token_keeper",)

    def __init__(self, shared: Session) -> None:
        # The view shares every attribute, and so the connections and caches, except for the one in its slot.
        self.__dict__ = shared.__dict__
        self._token_keeper = LastToken().renew


def lacks_right(status: int | None, *, has_login: bool) -> bool:
    """Whether a refusal with this status is about a missing right. An anonymous client gets 401 in place of 403."""
    return status == 403 or (status == 401 and not has_login)


def empty_write(topic: str) -> Call[object]:
    """Return a write without records. A node refuses it in any case, but checks the client's right first."""
    return CALLS.produce_records_batch(topic, {"entries": []})._replace(is_write=False, is_repeatable=True)


def setting_text(value: object) -> str:
    """Return the value of a setting as the text that nodes take, with `true` and `false` in lower case."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def _setting_items(text: str) -> set[str | float]:
    """Return the items of a setting's value in a form that is equal for all spellings that a node takes."""
    try:
        return {float(text)}
    except ValueError:
        return {item.strip().lower() for item in text.split(",")}


def usable_nodes(
    given: Sequence[Server], listeners: Mapping[int, tuple[str, int]], *, has_login: bool
) -> dict[int, Server]:
    """Return the advertised listeners that the client may use besides the `given` servers, by node id.

    Behind a proxy or a container's mapped port, an advertised address can lead anywhere, even to another cluster. So
    the addresses are used only if one of the given servers is among them.

    Loopback addresses are used only if that given server is on this machine too. If the client sends a login over plain
    HTTP to this machine, it uses no other machine, because the application has not chosen to send its login unencrypted
    over a network.
    """

    def endpoint(host: str, port: int) -> tuple[str, int]:
        return "localhost" if host in LOOPBACK_HOSTS else host.lower(), port

    by_endpoint = {endpoint(server.host, server.port): server for server in given}
    known = next((by_endpoint[at] for address in listeners.values() if (at := endpoint(*address)) in by_endpoint), None)
    if known is None:
        return {}
    is_local = known.host in LOOPBACK_HOSTS
    stays_local = is_local and has_login and known.scheme == "http"
    return {
        node_id: by_endpoint.get(endpoint(host, port), Server(known.scheme, host, port))
        for node_id, (host, port) in listeners.items()
        if (is_local if host in LOOPBACK_HOSTS else not stays_local)
    }
