"""The limits and deadlines of the HTTP API, in one frozen value."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from broker.configuration.config_keys import default_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from ssl import SSLContext

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True)
class HttpSettings:
    """The limits, deadlines and access settings of a node's HTTP API, with the reasons for their defaults."""

    header_deadline_s: float = default_of("http.header.timeout.ms") / 1000
    """How long a client may take to send a request head.

    Honest clients need only milliseconds, so a slower client is treated as a slow-loris attack.
    """
    body_deadline_s: float = default_of("http.body.timeout.ms") / 1000
    """How long a body may pause or lag behind its least rate. While memory is short, it limits the whole body."""
    stream_idle_s: float = 300.0
    """How long a chunked produce stream may send no byte before it is closed. Streams may pause between records."""
    response_deadline_s: float = 60.0
    """How long a client may read nothing of its answer before it is disconnected, because the answer holds memory."""
    linger_s: float = 2.0
    """How long the node discards the rest of a body after it has answered early.

    If the node closed the connection at once, the client would see a reset instead of the answer.
    """
    drain_kept_s: float = 0.3
    """How long a stopping node still answers on open connections, so that other nodes can learn the new leaders."""
    keepalive_s: float = 75.0
    """How long an idle connection stays open. It is longer than in common clients and proxies (15 to 60 s)."""
    body_bytes_max: int = default_of("http.body.max.bytes")
    """The size limit of a body, or of one document in a stream. It also applies after decompression.

    The default is enough for 10,000 JSON records of 1 KiB.
    """
    alone_bytes_max: int = 0
    """The limit for a request that is alone, if `in_flight_bytes_max` has shrunk with the node's memory."""
    in_flight_bytes_max: int = default_of("queued.max.request.bytes")
    """The limit on all bodies and answers that the node holds at one time. Requests beyond it get 429.

    The default is enough for sixteen of the largest bodies.
    """
    connections_per_address_max: int = default_of("max.connections.per.ip")
    """How many connections one client address may have.

    The default is more than any pooled client opens, and enough for a benchmark with 1,000 connections from one host.
    """
    connections_max: int = default_of("max.connections")
    """How many connections all clients together may have. An idle connection costs about 10 KiB."""
    fetch_bytes_max: int = default_of("fetch.max.bytes")
    """The upper limit for a read's `max_bytes`, because encoding more at once would block the event loop."""
    fetch_timeout_s: float = 1.5
    """How long after its own timeout a fetch is answered at the latest, whatever happens to the leader (L1)."""
    admin_timeout_s: float = 30.0
    """How long an admin request waits for the controller, unless the controller is unreachable (L6).

    The default is that of Kafka's `request.timeout.ms`. An election in the quorum takes one or two seconds of it.
    """
    leader_wait_s: float = 2.0
    """How long a request waits for the election of a leader, within its own timeout."""
    former_leader_wait_s: float = 2.0
    """How long a forwarded write still waits for a broker that has lost its leadership.

    A broker that has not answered by then is taken to be paused, isolated or down.
    """
    unknown_topic_wait_s: float = 0.25
    """How long a request waits for an unknown topic, because nodes learn of a new topic some milliseconds apart."""
    first_receipt_wait_s: float = 0.025
    """How long the node waits for a chunked body to end after its first document, before it answers as a stream."""
    batch_entries_max: int = 10_000
    """How many entries one `records:batch` request may have."""
    batch_records_max: int = 50_000
    """How many records one request may have. This many take about a quarter of a second on the event loop."""
    own_hosts: frozenset[str] = frozenset()
    """The host names of this node's listeners, in lower case, as clients may name them in `Host`."""
    allowed_hosts: frozenset[str] = frozenset()
    """Further host names of this node (`http.allowed.hosts`), in lower case. Web pages on these hosts may write."""
    allowed_origins: frozenset[str] = frozenset()
    """The origins whose web pages may use the API like any other client (`http.allowed.origins`), in lower case."""
    receipts_have_date_times: bool = False
    """Whether write receipts show timestamps as RFC 3339 text, not as ms (`http.receipt.timestamp.format`)."""
    proxy_dialect: str = default_of("http.proxy.dialect")
    """The name of the REST proxy whose rules apply to requests with a media type of v2 (`dialects/table.py`)."""
    schema_registry_url: str = field(default="", repr=False)
    """The URL of an external schema registry, which may include a user and a password. Empty if there is none."""
    needs_login: bool = False
    """Whether clients on other machines must log in, even while access control is off (`http.anonymous`)."""
    trusts_own_machine: bool = True
    """Whether clients on this machine need no login despite `needs_login`. They never do while none is possible."""
    acls_may_waive_login: bool = True
    """Whether enforced ACLs that name `ANONYMOUS` let in clients that need a login. Not with `http.anonymous=local`."""
    principal_of_certificate: Callable[[bytes], str] | None = None
    """The function that maps a client's certificate (in DER) to its principal.

    None if the listeners do not ask clients for certificates (`http.ssl.client.auth`).
    """
    scheme: str = "http"
    """The scheme of all nodes' advertised listeners, for X-Leader-Url and forwarding."""
    proxy_ssl: SSLContext | None = None
    """The TLS context with the authorities that this node trusts when it forwards requests over https."""
    backlog: int = 1024
    """The length of the kernel's queue of connections that wait to be accepted.

    With a shorter queue, 1,000 clients that connect at once wait 1.5 s.
    """
