"""The HTTP client with which a node forwards requests to other nodes, so that any node can accept any request.

Records are forwarded over HTTP only in the cases that `record_link.py` names. The node that gets a produce request
builds the batch, and sends it in the form in which the leader stores it. A fetch returns such batches too.

Invariant (S15, P5): each call sends its request at most once. A failure before the connection is established raises
`StaleRouteError`, because nothing was sent and a retry is safe. After any later failure the outcome is unknown, unless
the leader reports the outcome.

Every failure to reach the other node is noted for health, with the node's address (H2).
"""

from __future__ import annotations

import asyncio
import io
import socket
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import aiohttp
import msgspec
from aiohttp import web
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from api.http.protocol.errors import (
    NODE_ONLY,
    PARTITION_NOT_FOUND,
    RETRIABLE,
    TOPIC_NOT_FOUND,
    ApiError,
    Outcome,
    StaleRouteError,
)
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.media import RECORD_BATCH, STORE_FILE
from api.http.protocol.node_headers import FORWARDED, SENT_MS, TOPIC_ID
from api.http.protocol.pinned_aiohttp import send_only_once
from api.http.routing.paths import url_host
from runtime.sockets.dead_peers import watch_for_dead_peer
from runtime.sockets.host_names import addresses_of
from wire.identifiers import uuid_to_text

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from uuid import UUID

    from aiohttp.connector import Connection

    from api.http.access.node_signature import NodeSignature
    from api.http.routing.context import Context
    from api.http.settings import HttpSettings
    from broker.node import Node
    from metadata.image import Broker, Topic


CONNECT_TIMEOUT_S: Final = 2.0
GRACE_S: Final = 1.0
"""How much longer than a write's own timeout this node waits for the leader's answer.

The leader's answer says more about the outcome than a timeout on this node would.
"""
CONNECTIONS_PER_NODE: Final = 256
KEEPALIVE_S: Final = 30.0
"""How long an idle connection stays in the pool. The pool also uses at most half of the listeners' keep-alive time.

Otherwise the other node's listener could close a pooled connection just as it is being used.
"""


Query = dict[str, str]


class NodeResolver(AbstractResolver):
    """A resolver for aiohttp that looks up host names with `runtime.sockets.host_names`.

    Switch off aiohttp's own DNS cache when you use it, because that cache would keep outdated addresses.
    """

    async def resolve(
        self,
        host: str,
        port: int = 0,
        family: socket.AddressFamily = socket.AF_UNSPEC,  # noqa: ARG002 - the connector asks for any family
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address in await addresses_of(host)
        ]

    async def close(self) -> None:
        """Do nothing, because the look-ups belong to the whole process and not to this resolver."""


class ForwardedAnswer(NamedTuple):
    body: bytes
    headers: Mapping[str, str]
    status: int


class Call(NamedTuple):
    """One HTTP request to another node."""

    method: str
    path: str
    """The URL path, already percent-encoded in the way that the other node must receive it."""
    query: Query
    headers: dict[str, str]
    body: bytearray | None
    timeout: aiohttp.ClientTimeout
    as_node: bool = False
    """Whether the request is made with this node's own identity, instead of the identity of the current client."""
    is_about_a_leader: bool = True
    """Whether the request goes to a partition's leader.

    A 404 for the topic or the partition then means that the other node has older metadata, so it is retried.
    """


class RelayedRequest(NamedTuple):
    """A client's request that is forwarded to another node as a whole. `path` includes the query."""

    method: str
    path: str
    headers: dict[str, str]
    body: bytes
    timeout_s: float
    is_repeatable: bool
    """Whether it does no harm to send the request a second time."""


class _WatchedRequest(aiohttp.ClientRequest):
    """A request that fails within seconds if the network drops its packets, however long its timeout is (L6)."""

    async def send(self, conn: Connection) -> aiohttp.ClientResponse:
        if conn.transport is not None and (sock := conn.transport.get_extra_info("socket")) is not None:
            watch_for_dead_peer(sock)
        return await super().send(conn)


class Forwarder:
    """Sends signed HTTP requests to other nodes over pooled connections, and raises their errors as ApiError."""

    def __init__(self, node: Node, settings: HttpSettings, signature: NodeSignature) -> None:
        self._settings = settings
        self._node = node
        self._cluster_path = f"/v3/clusters/{node.cluster_id}"
        self._signature = signature
        self._session: aiohttp.ClientSession | None = None

    async def append(
        self, leader: Broker, topic: Topic, partition: int, batches: bytearray, query: Query, *, sent_ms: int
    ) -> ForwardedAnswer:
        """Send record batches to the partition's leader, at most once, and return the leader's answer.

        The wait for the answer is a little longer than `query["timeout"]`, which is in ms. If the records may have
        reached the leader and it does not say what became of them, the ApiError has the outcome `unknown` (S15).
        `sent_ms` is this node's wall time, for `correct_timestamps`.
        """
        headers = {"Content-Type": RECORD_BATCH, TOPIC_ID: uuid_to_text(topic.topic_id), SENT_MS: str(sent_ms)}
        path = f"{self._cluster_path}/topics/{topic.name}/partitions/{partition}/records"
        total_s = int(query["timeout"]) / 1000 + GRACE_S
        timeout = aiohttp.ClientTimeout(total=total_s, sock_connect=CONNECT_TIMEOUT_S)
        call = Call("POST", path, query, headers, batches, timeout)
        try:
            return await self._call(leader, call)
        except StaleRouteError:
            raise
        except ApiError as error:
            if error.outcome is None and error.status >= 500:
                error.outcome = Outcome.UNKNOWN
            raise
        except (aiohttp.ClientError, OSError) as error:  # TimeoutError is an OSError
            message = self._note_failure(
                leader, f"did not respond, and may have the records: {_error_text(error)}", error
            )
            raise ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN) from None

    async def get(
        self,
        leader: Broker,
        path: str,
        *,
        query: Query | None = None,
        topic_id: UUID | None = None,
        accept: str = "application/json",
        timeout_s: float,
        as_node: bool = False,
    ) -> ForwardedAnswer:
        """Send a GET request to another node and return its answer. `path` is relative to the cluster's URL.

        With `as_node` the request is made with this node's identity instead of the client's. Any failure of the
        connection raises StaleRouteError, because it is safe to repeat a read. The answer must begin within `timeout_s`
        (L1). A large answer may take longer, as long as its data keeps arriving.
        """
        headers = {"Accept": accept}
        if topic_id is not None:
            headers[TOPIC_ID] = uuid_to_text(topic_id)
        try:
            async with asyncio.timeout(timeout_s) as until_head:
                timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=timeout_s)
                call = Call("GET", self._cluster_path + path, query or {}, headers, None, timeout, as_node)
                return await self._call(leader, call, on_head=lambda: until_head.reschedule(None))
        except TimeoutError as error:
            message = self._note_failure(leader, f"did not respond within {timeout_s:.1f} s", error)
            raise StaleRouteError(503, RETRIABLE, message) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:  # ValueError: its advertised host is no host name
            message = self._note_failure(leader, f"did not respond: {_error_text(error)}", error)
            raise StaleRouteError(503, RETRIABLE, message) from None

    async def relay(self, broker: Broker, relayed: RelayedRequest) -> ForwardedAnswer:
        """Forward a whole request to `broker` and return its answer. Its error answer is raised as an ApiError.

        A failure after the connection was established raises StaleRouteError if the request is repeatable, and
        otherwise an ApiError. Either has the outcome `unknown`, unless the request is a repeatable GET.
        """
        timeout = aiohttp.ClientTimeout(total=relayed.timeout_s, sock_connect=CONNECT_TIMEOUT_S)
        body = bytearray(relayed.body) if relayed.body else None
        call = Call(relayed.method, relayed.path, {}, relayed.headers, body, timeout, is_about_a_leader=False)
        try:
            return await self._call(broker, call)
        except (aiohttp.ClientError, OSError) as error:
            message = self._note_failure(broker, f"did not respond: {_error_text(error)}", error)
            if relayed.is_repeatable:
                outcome = None if relayed.method in ("GET", "HEAD") else Outcome.UNKNOWN
                raise StaleRouteError(503, RETRIABLE, message, outcome=outcome) from None
            raise ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN) from None

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def _call(self, broker: Broker, call: Call, *, on_head: Callable[[], None] | None = None) -> ForwardedAnswer:
        url = URL(f"{self._settings.scheme}://{_address_of(broker)}{call.path}", encoded=True)
        url = url.with_query(call.query) if call.query else url
        headers = {FORWARDED: str(self._node.broker_id), **call.headers}
        headers |= self._signature.sign(broker, call.method, url.raw_path_qs, headers, as_node=call.as_node)
        try:
            async with self._pooled_session().request(
                call.method,
                url,
                headers=headers,
                # aiohttp sends a file object piece by piece, so other work can run between the pieces.
                data=None if call.body is None else io.BytesIO(call.body),
                allow_redirects=False,
                timeout=call.timeout,
            ) as response:
                if on_head is not None:
                    on_head()
                answer = await _read(response, call)
                if response.status < 300:
                    return ForwardedAnswer(answer, response.headers, response.status)
                error = self._refusal_error(response.status, answer, broker, is_about_a_leader=call.is_about_a_leader)
                if (challenge := response.headers.get("WWW-Authenticate")) is not None:
                    error.headers["WWW-Authenticate"] = challenge
                raise error
        except aiohttp.ClientConnectorCertificateError as error:
            problem = f"presents a certificate that this node does not trust: {_certificate_error_text(error)}"
            raise StaleRouteError(503, RETRIABLE, self._note_failure(broker, problem)) from None
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise StaleRouteError(
                503, RETRIABLE, self._note_failure(broker, _connect_error_text(error), error)
            ) from None

    def _refusal_error(self, status: int, answer: bytes, broker: Broker, *, is_about_a_leader: bool) -> ApiError:
        """Rebuild the ApiError from another node's error answer, as a StaleRouteError if a retry may succeed."""
        try:
            body: dict[str, Any] = msgspec.json.decode(answer, type=dict[str, Any])
            error_code = int(body.pop("error_code"))
            message = str(body.pop("message"))
            outcome = Outcome(body.pop("outcome")) if "outcome" in body else None
        except (msgspec.DecodeError, KeyError, ValueError, TypeError):
            # This is the page of a proxy between the nodes, which may have passed the request on (P1).
            message = self._note_failure(broker, f"responded with {status} without an error code")
            return ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN if status >= 500 else None)
        if error_code == NODE_ONLY:  # the request was signed for another node than the one that has got it
            self._note_failure(broker, "is another node, or does not accept this node's signature")
        # This node knows the topic and the partition, so a leader that lacks them has other metadata for the moment.
        is_news = is_about_a_leader and status == 404 and error_code in (TOPIC_NOT_FOUND, PARTITION_NOT_FOUND)
        stale_route_error = body.pop("stale_route", False) or is_news or error_code == NODE_ONLY
        # An unknown outcome must not become a StaleRouteError, because that would allow a retry (S15).
        if stale_route_error and outcome is not Outcome.UNKNOWN:
            return StaleRouteError(503, RETRIABLE, message, outcome=outcome)
        return ApiError(status, error_code, message, outcome=outcome, details=body)

    def _note_failure(self, broker: Broker, problem: str, error: Exception | None = None) -> str:
        """Note for health that a request did not get through to the broker, and return the message for the client."""
        message = f"broker {broker.broker_id} at {_address_of(broker)} {problem}"
        node = self._node
        advice = "open that port to the other nodes, or correct that broker's advertised.http.listeners"
        reason = f"it can't forward HTTP requests, because {message}; {advice}"
        # Health names a node that is down or overloaded, and the advice would be wrong for it (H3, L9).
        if not broker.fenced and not (isinstance(error, TimeoutError) and node.reporter.is_any_node_overloaded()):
            node.unserved.on_refusal(f"forwarding to {broker.broker_id}", reason, now_ms=node.clock.monotonic_ms())
        return message

    def _pooled_session(self) -> aiohttp.ClientSession:
        if self._session is None:
            connector = aiohttp.TCPConnector(
                limit=0,
                limit_per_host=CONNECTIONS_PER_NODE,
                keepalive_timeout=min(KEEPALIVE_S, self._settings.keepalive_s / 2),
                ssl=self._settings.proxy_ssl or True,
                resolver=NodeResolver(),
                use_dns_cache=False,
            )
            self._session = aiohttp.ClientSession(
                connector=connector,
                request_class=_WatchedRequest,
                headers={"Accept-Encoding": "identity"},
                cookie_jar=aiohttp.DummyCookieJar(),
                skip_auto_headers=("User-Agent",),
                read_bufsize=1024 * 1024,
            )
            send_only_once(self._session)
        return self._session


FORWARDER: Final = web.AppKey("forwarder", Forwarder)


def forwarder_of(context: Context) -> Forwarder:
    return context.app[FORWARDER]


async def _read(response: aiohttp.ClientResponse, call: Call) -> bytes:
    """Read the whole body of another node's answer.

    Records count as bytes in flight while they are read. Afterwards the caller counts them as part of its own answer.
    """
    if call.headers.get("Accept") not in (RECORD_BATCH, STORE_FILE) or response.content_length is None:
        return await response.read()
    held = request_bytes().separate()
    held.reserve_answer(max(response.content_length - request_bytes().turn_bytes, 0))
    try:
        return await response.read()
    finally:
        held.release()


def _address_of(broker: Broker) -> str:
    return f"{url_host(broker.http.host)}:{broker.http.port}"


def _error_text(error: BaseException) -> str:
    return str(error) or type(error).__name__


def _connect_error_text(error: aiohttp.ClientConnectorError | aiohttp.ConnectionTimeoutError) -> str:
    """Return a text that says why no connection was established, without the internals of the HTTP client."""
    if isinstance(error, aiohttp.ConnectionTimeoutError):
        return f"accepted no connection within {CONNECT_TIMEOUT_S:.0f} s"
    if isinstance(error.os_error, ConnectionRefusedError):
        return "refused the connection"
    return f"cannot be reached: {error.os_error.strerror or error.os_error}"


def _certificate_error_text(error: aiohttp.ClientConnectorCertificateError) -> str:
    """Return OpenSSL's reason for refusing another node's certificate, and name the settings to check.

    These are the trusted authorities on this node, and the advertised name on the other node.
    """
    said = getattr(error.certificate_error, "verify_message", "") or str(error.certificate_error)
    return f"{said}; see http.ssl.authorities here, advertised.http.listeners there"
