"""The HTTP client for other nodes: any node accepts any request, and forwards it to the right one.

Records take this way only in the cases that `record_link.py` names. The node that gets a produce builds the batch and
sends it as the leader will store it; a fetch returns such batches.
Invariant (S15): a produce is sent at most once. A failure before the connection was established is a `StaleRouteError`:
nothing was sent, so a retry is safe. After any later failure the outcome is unknown, unless the leader reports it.
"""

from __future__ import annotations

import asyncio
import io
import time
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import aiohttp
import msgspec
from yarl import URL

from api.http.protocol.errors import NODE_ONLY, RETRIABLE, ApiError, Outcome, StaleRouteError
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.media import RECORD_BATCH, STORE_FILE
from api.http.protocol.node_headers import FORWARDED, SENT_MS, TOPIC_ID
from api.http.routing.node_resolver import NodeResolver
from wire.identifiers import uuid_to_text

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from uuid import UUID

    from api.http.access.node_signature import NodeSignature
    from api.http.settings import HttpSettings
    from metadata.image import Broker, Topic


CONNECT_TIMEOUT_S: Final = 2.0
GRACE_S: Final = 1.0
"""Wait this much longer than a produce's own timeout: the leader's answer is more precise than a timeout here."""
CONNECTIONS_PER_NODE: Final = 256
KEEPALIVE_S: Final = 30.0
"""At most half of a listener's own, so that the listener does not close a pooled connection while it is being used."""


Query = dict[str, str]


class ForwardedAnswer(NamedTuple):
    body: bytes
    headers: Mapping[str, str]
    status: int


class Call(NamedTuple):
    method: str
    path: str
    """Percent-encoded, as the other node must receive it."""
    query: Query
    headers: dict[str, str]
    body: bytearray | None
    timeout: aiohttp.ClientTimeout
    as_node: bool = False
    """Whether this node asks for itself, not for the client whose request it handles."""
    is_about_a_leader: bool = True
    """Whether the call is for a partition's leader. A 404 then means that the other node has older metadata."""


class RelayedRequest(NamedTuple):
    """A client's request that is forwarded as a whole; `path` includes the query."""

    method: str
    path: str
    headers: dict[str, str]
    body: bytes
    timeout_s: float
    is_repeatable: bool
    """Whether a repetition does no harm."""


class Forwarder:
    def __init__(self, settings: HttpSettings, *, broker_id: int, cluster_id: str, signature: NodeSignature) -> None:
        self._settings = settings
        self._broker_id = broker_id
        self._cluster_path = f"/v3/clusters/{cluster_id}"
        self._signature = signature
        self._session: aiohttp.ClientSession | None = None

    async def append(
        self, leader: Broker, topic: Topic, partition: int, batches: bytearray, query: Query
    ) -> ForwardedAnswer:
        """Send record batches to their leader, at most once; waits a little longer than the query's `timeout` (ms)."""
        sent_ms = time.time_ns() // 1_000_000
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
            message = f"the connection to broker {leader.broker_id} failed after records may have reached it"
            raise ApiError(503, RETRIABLE, f"{message}: {_error_text(error)}", outcome=Outcome.UNKNOWN) from None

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
        """Read from another node; `path` is relative to the cluster's resource, `as_node` as in `Call`.

        After any failure of the connection a retry is safe. The answer must begin within `timeout_s` (L1); a large one
        may take longer, as long as data arrives.
        """
        headers = {"Accept": accept}
        if topic_id is not None:
            headers[TOPIC_ID] = uuid_to_text(topic_id)
        try:
            async with asyncio.timeout(timeout_s) as until_head:
                timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=timeout_s)
                call = Call("GET", self._cluster_path + path, query or {}, headers, None, timeout, as_node)
                return await self._call(leader, call, on_head=lambda: until_head.reschedule(None))
        except TimeoutError:
            message = f"broker {leader.broker_id} did not answer within {timeout_s:.1f} s"
            raise StaleRouteError(503, RETRIABLE, message) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:  # ValueError: its advertised host is no host name
            message = f"broker {leader.broker_id} did not answer: {_error_text(error)}"
            raise StaleRouteError(503, RETRIABLE, message) from None

    async def relay(self, broker: Broker, relayed: RelayedRequest) -> ForwardedAnswer:
        """Forward a whole request; refusals of the other node are raised unchanged.

        A failure after the connection was established is a `StaleRouteError` if a repetition does no harm; otherwise
        the outcome is unknown.
        """
        timeout = aiohttp.ClientTimeout(total=relayed.timeout_s, sock_connect=CONNECT_TIMEOUT_S)
        body = bytearray(relayed.body) if relayed.body else None
        call = Call(relayed.method, relayed.path, {}, relayed.headers, body, timeout, is_about_a_leader=False)
        try:
            return await self._call(broker, call)
        except (aiohttp.ClientError, OSError) as error:
            message = f"broker {broker.broker_id} did not answer: {_error_text(error)}"
            if relayed.is_repeatable:
                raise StaleRouteError(503, RETRIABLE, message) from None
            raise ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN) from None

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def _call(self, broker: Broker, call: Call, *, on_head: Callable[[], None] | None = None) -> ForwardedAnswer:
        where = f"{url_host(broker.http.host)}:{broker.http.port}"
        url = URL(f"{self._settings.scheme}://{where}{call.path}", encoded=True)
        url = url.with_query(call.query) if call.query else url
        headers = {FORWARDED: str(self._broker_id), **call.headers}
        headers |= self._signature.sign(broker, call.method, url.raw_path_qs, headers, as_node=call.as_node)
        try:
            async with self._pooled_session().request(
                call.method,
                url,
                headers=headers,
                data=None if call.body is None else io.BytesIO(call.body),  # sent piece by piece, between other work
                allow_redirects=False,
                timeout=call.timeout,
            ) as response:
                if on_head is not None:
                    on_head()
                answer = await _read(response, call)
                if response.status < 300:
                    return ForwardedAnswer(answer, response.headers, response.status)
                error = _refusal_error(response.status, answer, broker, is_about_a_leader=call.is_about_a_leader)
                if (challenge := response.headers.get("WWW-Authenticate")) is not None:
                    error.headers["WWW-Authenticate"] = challenge
                raise error
        except aiohttp.ClientConnectorCertificateError as error:
            message = f"broker {broker.broker_id} presents a certificate at {where} that this node does not trust"
            raise StaleRouteError(503, RETRIABLE, f"{message}: {_certificate_error_text(error)}") from None
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise StaleRouteError(
                503, RETRIABLE, f"broker {broker.broker_id} at {where} {_connect_error_text(error)}"
            ) from None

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
                headers={"Accept-Encoding": "identity"},
                cookie_jar=aiohttp.DummyCookieJar(),
                skip_auto_headers=("User-Agent",),
                read_bufsize=1024 * 1024,
            )
        return self._session


async def _read(response: aiohttp.ClientResponse, call: Call) -> bytes:
    """Read the whole answer. Records count as bytes in flight until they become part of this node's own answer."""
    if call.headers.get("Accept") not in (RECORD_BATCH, STORE_FILE) or response.content_length is None:
        return await response.read()
    held = request_bytes().separate()
    held.reserve_answer(response.content_length)
    try:
        return await response.read()
    finally:
        held.release()


def url_host(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def _error_text(error: BaseException) -> str:
    return str(error) or type(error).__name__


def _connect_error_text(error: aiohttp.ClientConnectorError | aiohttp.ConnectionTimeoutError) -> str:
    """Describe why no connection was established, without internals of the HTTP client."""
    if isinstance(error, aiohttp.ConnectionTimeoutError):
        return f"accepted no connection within {CONNECT_TIMEOUT_S:.0f} s"
    if isinstance(error.os_error, ConnectionRefusedError):
        return "refused the connection"
    return f"cannot be reached: {error.os_error.strerror or error.os_error}"


def _certificate_error_text(error: aiohttp.ClientConnectorCertificateError) -> str:
    """Return OpenSSL's reason, and the settings that matter: trusted authorities here, the advertised name there."""
    said = getattr(error.certificate_error, "verify_message", "") or str(error.certificate_error)
    return f"{said}; see http.ssl.authorities here, advertised.http.listeners there"


def _refusal_error(status: int, answer: bytes, broker: Broker, *, is_about_a_leader: bool) -> ApiError:
    try:
        body: dict[str, Any] = msgspec.json.decode(answer, type=dict[str, Any])
        error_code, message = int(body.pop("error_code")), str(body.pop("message"))
        outcome = Outcome(body.pop("outcome")) if "outcome" in body else None
    except (msgspec.DecodeError, KeyError, ValueError, TypeError):
        return ApiError(503, RETRIABLE, f"broker {broker.broker_id} answered {status} without an error code")
    is_news = is_about_a_leader and status == 404 and error_code in (40401, 40402)
    stale_route_error = body.pop("stale_route", False) or is_news or error_code == NODE_ONLY
    if stale_route_error and outcome is not Outcome.UNKNOWN:
        return StaleRouteError(503, RETRIABLE, message, outcome=outcome)
    return ApiError(status, error_code, message, outcome=outcome, details=body)
