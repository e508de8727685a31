"""The limits and deadlines of the HTTP API, in one frozen value."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from broker.configuration.config_keys import default_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from ssl import SSLContext

KIB = 1024
MIB = 1024 * 1024


@dataclass(frozen=True, slots=True)
class HttpSettings:
    """Limits and deadlines; each field gives the reason for its default."""

    header_deadline_s: float = default_of("http.header.timeout.ms") / 1000
    """Honest clients send a request head within milliseconds; a slower one is a slow-loris attack."""
    body_deadline_s: float = default_of("http.body.timeout.ms") / 1000
    """For a whole body: 16 MiB in half a minute is a bad mobile connection."""
    stream_idle_s: float = 300.0
    """A chunked produce stream may pause between records; after this long without a byte it is closed."""
    response_deadline_s: float = 60.0
    """A client that reads nothing for this long keeps memory from others."""
    linger_s: float = 2.0
    """How long to discard the rest of a body after an early answer: the client can then read it instead of a reset."""
    drain_kept_s: float = 0.3
    """How long a stopping node still answers on open connections: by then every node knows the new leaders."""
    keepalive_s: float = 75.0
    """Longer than common clients and proxies keep an idle connection (15 to 60 s)."""
    body_bytes_max: int = default_of("http.body.max.bytes")
    """Of a body, or of one document in a stream, also after inflation: enough for 10,000 JSON records of 1 KiB."""
    in_flight_bytes_max: int = default_of("queued.max.request.bytes")
    """Of all bodies held at one time, sixteen of the largest; beyond it the answer is 429."""
    connections_per_address_max: int = default_of("max.connections.per.ip")
    """More than any pooled client opens; enough for a benchmark with 1,000 connections from one host."""
    connections_max: int = default_of("max.connections")
    """An idle connection costs about 10 KiB."""
    fetch_bytes_max: int = default_of("fetch.max.bytes")
    """Caps max_bytes: encoding more at once would block the event loop."""
    fetch_timeout_s: float = 1.5
    """A fetch is answered this long after its own timeout at the latest, whatever happens to the leader (L1)."""
    admin_timeout_s: float = 30.0
    """Kafka's request.timeout.ms; an election of the quorum takes one or two seconds of it."""
    leader_wait_s: float = 2.0
    """How long a request waits for the election of a leader, within its own timeout."""
    former_leader_wait_s: float = 2.0
    """How long to wait for the answer of a former leader: after that it is paused, cut off or down."""
    unknown_topic_wait_s: float = 0.25
    """How long to wait for an unknown topic: other nodes learn of a new one some milliseconds later."""
    first_receipt_wait_s: float = 0.025
    """After the first document of a chunked body: how long to wait for its end before the answer becomes a stream."""
    batch_entries_max: int = 10_000
    batch_records_max: int = 50_000
    """Records per request: about a quarter of a second of work on the event loop."""
    own_hosts: frozenset[str] = frozenset()
    """The host names of this node's listeners, in lower case, as clients may name them in `Host`."""
    allowed_hosts: frozenset[str] = frozenset()
    """More names for this node (`http.allowed.hosts`), in lower case; pages there may change something."""
    allowed_origins: frozenset[str] = frozenset()
    """The origins whose web pages may use the API like any other client (`http.allowed.origins`), in lower case."""
    receipts_have_date_times: bool = False
    """Whether receipts have RFC 3339 instead of milliseconds (`http.receipt.timestamp.format`)."""
    schema_registry_url: str = field(default="", repr=False)
    """Where the schemas of records are, perhaps with a user and a password; empty: nowhere."""
    needs_login: bool = False
    """Whether other machines reach the node. Their clients must then log in, even while access control is off."""
    principal_of_certificate: Callable[[bytes], str] | None = None
    """The principal for a client's certificate in DER; None: clients show none (`http.ssl.client.auth`)."""
    scheme: str = "http"
    """The scheme of all nodes' advertised listeners, for X-Leader-Url and forwarding."""
    proxy_ssl: SSLContext | None = None
    """Trusted authorities for forwarding over https."""
    backlog: int = 1024
    """The length of the queue of connections to accept. With a shorter one, 1,000 clients that connect at once wait 1.5
    s."""
