"""Ordinary conversations with a node, for each of its protocols. Each asserts the responses that it waits for.

A conversation that ends with a request leaves the node waiting or writing.
"""

import base64
import gzip
import json
import ssl
import struct
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Any
from uuid import UUID

from tests.api.kafka.harness.messages import fetch, produce, produced
from tests.faults.connections.link import Link
from tests.faults.harness.checkers import record_batches
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.end_txn import EndTxnRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from wire.messages.metadata import MetadataRequest
from wire.messages.sasl_authenticate import SaslAuthenticateRequest
from wire.messages.sasl_handshake import SaslHandshakeRequest
from wire.messages.share_acknowledge import AcknowledgePartition, AcknowledgeTopic
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

CLUSTER = "/v3/clusters/-"
VERSIONS = (ApiKey.API_VERSIONS, 3, ApiVersionsRequest("leaver", "1"))
TRANSACTIONAL_BIT = 0x10
NUMBERS = count()


@dataclass
class Target:
    """What conversations know of the cluster. `here` has each topic's partition at this node, and `there` the other."""

    password: str | None = None
    here: dict[str, int] = field(default_factory=dict)
    there: dict[str, int] = field(default_factory=dict)
    topic_ids: dict[str, UUID] = field(default_factory=dict)


Conversation = Callable[[Link, Target], None]


def halves(data: bytes) -> tuple[bytes, bytes]:
    return data[: len(data) // 2], data[len(data) // 2 :]


# ---- HTTP


def head(target: Target, method: str, path: str, *headers: str) -> bytes:
    lines = [f"{method} {path} HTTP/1.1", "Host: localhost", *headers]
    if target.password is not None:
        lines.append("Authorization: Basic " + base64.b64encode(f"admin:{target.password}".encode()).decode())
    return "\r\n".join([*lines, "", ""]).encode()


def post(target: Target, path: str, body: Any, *headers: str) -> tuple[bytes, bytes]:
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    return head(target, "POST", path, "Content-Type: application/json", f"Content-Length: {len(data)}", *headers), data


def record(partition: int, size_bytes: int = 20) -> bytes:
    return json.dumps({"partition_id": partition, "value": {"type": "STRING", "data": "x" * size_bytes}}).encode()


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


def expect(link: Link, status: int = 200) -> None:
    response = link.receive()
    assert response.startswith(b"HTTP/1.1 %d " % status), response[:600]


def records_of(topic: str, side: dict[str, int]) -> str:
    return f"{CLUSTER}/topics/{topic}/partitions/{side[topic]}/records"


WRITTEN = f"{CLUSTER}/topics/written/records"
CHUNKED = ("Content-Type: application/json", "Transfer-Encoding: chunked")


def get(link: Link, target: Target) -> None:
    link.send(*halves(head(target, "GET", f"{CLUSTER}/topics")))
    expect(link)


def write(link: Link, target: Target) -> None:
    start, body = post(target, WRITTEN, record(target.here["written"]))
    link.send(start, *halves(body))
    expect(link)


def large_forwarded_write(link: Link, target: Target) -> None:
    start, body = post(target, WRITTEN, record(target.there["written"], 300_000))
    link.send(*halves(start + body))
    expect(link)


def gzip_write_with_expect(link: Link, target: Target) -> None:
    packed = gzip.compress(record(target.here["written"], 50_000))
    start, body = post(target, WRITTEN, packed, "Content-Encoding: gzip", "Expect: 100-continue")
    link.send(start)
    expect(link, 100)
    link.send(*halves(body))


def chunked_write(link: Link, target: Target) -> None:
    first, second = halves(chunk(record(target.here["written"])))
    link.send(head(target, "POST", WRITTEN, *CHUNKED) + first, second, chunk(b""))
    expect(link)


def log_lines(link: Link, target: Target) -> None:
    start = head(target, "POST", f"{CLUSTER}/topics/written/lines", "Transfer-Encoding: chunked")
    link.send(start, chunk(b"first\nsec"), chunk(b"ond\n") + chunk(b""))
    expect(link)


def refused_upload(link: Link, target: Target) -> None:
    """The node discards the rest of a body after its response, and that rest may be broken."""
    link.send(head(target, "POST", f"{CLUSTER}/no-such-route", *CHUNKED))
    expect(link, 404)
    link.send(chunk(b"more"), b"no chunk\r\n")


def pipeline(link: Link, target: Target) -> None:
    link.send(20 * head(target, "GET", "/healthz") + b"".join(post(target, WRITTEN, record(target.here["written"]))))
    expect(link)


def upgrade_to_http2(link: Link, target: Target) -> None:
    upgrade = ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAEAAEAAAAIAAAABAAMAAABk")
    link.send(head(target, "GET", f"{CLUSTER}/topics", *upgrade))
    expect(link)


def long_polls(link: Link, target: Target) -> None:
    link.send(head(target, "GET", f"{records_of('quiet', target.here)}?offset=0&timeout=200"))
    link.send(head(target, "GET", "/healthz"))


def forwarded_long_poll(link: Link, target: Target) -> None:
    link.send(head(target, "GET", f"{records_of('quiet', target.there)}?offset=0&timeout=200"))


def large_read(link: Link, target: Target) -> None:
    link.send(head(target, "GET", f"{records_of('large', target.here)}?offset=0"))
    expect(link)


def large_forwarded_read(link: Link, target: Target) -> None:
    link.send(head(target, "GET", f"{records_of('large', target.there)}?offset=0", "Accept-Encoding: gzip"))
    expect(link)


def event_stream(link: Link, target: Target) -> None:
    link.send(head(target, "GET", f"{CLUSTER}/topics/quiet/records:stream?offset=latest", "Accept: text/event-stream"))
    expect(link)


def consumer(link: Link, target: Target) -> None:
    name = f"c{next(NUMBERS)}"
    instance = f"/consumers/{name}/instances/{name}"
    link.send(b"".join(post(target, f"/consumers/{name}", {"name": name})))
    expect(link)
    link.send(b"".join(post(target, f"{instance}/subscription", {"topics": ["quiet"]})))
    link.send(head(target, "GET", f"{instance}/records?timeout=50") + head(target, "DELETE", instance))


def acquire_jobs(link: Link, target: Target) -> None:
    wanted = {"topics": ["written"], "timeout": 50, "max_records": 1}
    link.send(*post(target, f"{CLUSTER}/share-groups/workers/records:acquire", wanted))
    expect(link)


def atomic_batch(link: Link, target: Target) -> None:
    entry = {"topic_name": "written", "value": {"type": "STRING", "data": "x"}}
    entries = [entry | {"partition_id": partition} for partition in (0, 1)]
    link.send(*post(target, f"{CLUSTER}/records:batch", {"atomic": True, "entries": entries}))
    expect(link)


def metrics(link: Link, target: Target) -> None:
    link.send(head(target, "GET", "/metrics"))
    expect(link)


HTTP: tuple[Conversation, ...] = (
    get,
    write,
    large_forwarded_write,
    gzip_write_with_expect,
    chunked_write,
    log_lines,
    refused_upload,
    pipeline,
    upgrade_to_http2,
    long_polls,
    forwarded_long_poll,
    large_read,
    large_forwarded_read,
    event_stream,
    consumer,
    acquire_jobs,
    atomic_batch,
    metrics,
)

# ---- Kafka's protocol


def batch(text: str = "x", **more: Any) -> bytes:
    return record_batches.encode((text,), timestamp_ms=time.time_ns() // 1_000_000, **more)


def produce_frame(link: Link, target: Target, text: str = "x", **options: Any) -> bytes:
    request = produce("written", records=batch(text), partition=target.here["written"], **options)
    return link.encode(ApiKey.PRODUCE, 7, request)


def metadata(link: Link, _: Target) -> None:
    link.send(*halves(link.encode(*VERSIONS)))
    assert link.response().error_code == ErrorCode.NONE
    assert link.ask(ApiKey.METADATA, 9, MetadataRequest(None)).topics


def produces(link: Link, target: Target) -> None:
    link.send(*halves(produce_frame(link, target, "x" * 100_000)))
    assert produced(link.response()).error_code == ErrorCode.NONE
    link.send(b"".join(produce_frame(link, target) for _ in range(5)), produce_frame(link, target, acks=0))


def waiting_fetch(link: Link, target: Target) -> None:
    request = fetch("quiet", partition=target.here["quiet"], max_wait_ms=200)
    link.send(link.encode(ApiKey.FETCH, 11, request), link.encode(*VERSIONS))


def large_fetch(link: Link, target: Target) -> None:
    request = fetch("large", partition=target.here["large"], partition_max_bytes=1 << 24)
    link.send(link.encode(ApiKey.FETCH, 11, request) + link.encode(ApiKey.FETCH, 11, request))
    link.receive()


def join_group(link: Link, _: Target) -> None:
    protocols = [JoinGroupRequestProtocol("range", b"")]
    request = JoinGroupRequest(f"g{next(NUMBERS)}", 6000, 6000, "", None, "connect", protocols)
    link.send(link.encode(ApiKey.JOIN_GROUP, 3, request))


def share_fetch(link: Link, target: Target) -> None:
    member_id = base64.urlsafe_b64encode(UUID(int=next(NUMBERS) + 9).bytes).decode()[:22]
    heartbeat = ShareGroupHeartbeatRequest("sharers", member_id, 0, None, ["written"])
    assert link.ask(ApiKey.SHARE_GROUP_HEARTBEAT, 1, heartbeat).error_code == ErrorCode.NONE
    topics = [AcknowledgeTopic(target.topic_ids["written"], [AcknowledgePartition(target.here["written"])])]
    request = ShareFetchRequest("sharers", member_id, 0, 200, 1, 1 << 20, 5, 5, topics=topics)
    link.send(link.encode(ApiKey.SHARE_FETCH, 1, request))


def transaction(link: Link, target: Target) -> None:
    name = f"t{next(NUMBERS)}"
    partition = target.here["written"]
    begun = link.ask(ApiKey.INIT_PRODUCER_ID, 3, InitProducerIdRequest(name, 1000))
    assert begun.error_code == ErrorCode.NONE
    producer = (begun.producer_id, begun.producer_epoch)
    topics = [AddPartitionsToTxnTopic("written", [partition])]
    link.ask(ApiKey.ADD_PARTITIONS_TO_TXN, 3, AddPartitionsToTxnRequest([], name, *producer, topics))
    records = batch(producer=record_batches.Producer(*producer, 0), attributes=TRANSACTIONAL_BIT)
    request = produce("written", records=records, partition=partition, transactional_id=name)
    assert produced(link.ask(ApiKey.PRODUCE, 7, request)).error_code == ErrorCode.NONE
    assert link.ask(ApiKey.END_TXN, 3, EndTxnRequest(name, *producer, committed=True)).error_code == ErrorCode.NONE


KAFKA: tuple[Conversation, ...] = (metadata, produces, waiting_fetch, large_fetch, join_group, share_fetch, transaction)

# ---- logins


def _plain_token(target: Target) -> bytes:
    return f"\0admin\0{target.password}".encode()


def log_in(link: Link, target: Target) -> None:
    link.ask(*VERSIONS)
    link.ask(ApiKey.SASL_HANDSHAKE, 1, SaslHandshakeRequest("PLAIN"))
    assert not link.ask(ApiKey.SASL_AUTHENTICATE, 1, SaslAuthenticateRequest(_plain_token(target))).error_code


def log_in_with_one_write(link: Link, target: Target) -> None:
    handshake = link.encode(ApiKey.SASL_HANDSHAKE, 1, SaslHandshakeRequest("PLAIN"))
    token = link.encode(ApiKey.SASL_AUTHENTICATE, 1, SaslAuthenticateRequest(_plain_token(target)))
    link.send(handshake + token + produce_frame(link, target))
    link.response()


def log_in_as_old_client(link: Link, target: Target) -> None:
    link.ask(ApiKey.SASL_HANDSHAKE, 0, SaslHandshakeRequest("PLAIN"))
    link.send(struct.pack(">i", len(_plain_token(target))) + _plain_token(target))
    assert link.receive() == bytes(4)
    link.ask(*VERSIONS)


def begin_scram(link: Link, _: Target) -> None:
    link.ask(ApiKey.SASL_HANDSHAKE, 1, SaslHandshakeRequest("SCRAM-SHA-256"))
    first = SaslAuthenticateRequest(b"n,,n=admin,r=%032d" % next(NUMBERS))
    assert link.ask(ApiKey.SASL_AUTHENTICATE, 1, first).auth_bytes.startswith(b"r=")


LOGINS: tuple[Conversation, ...] = (log_in, log_in_with_one_write, log_in_as_old_client, begin_scram)

# ---- strangers


def nothing(_: Link, __: Target) -> None:
    """A health check without a request."""


def tls_hello() -> bytes:
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="x").do_handshake()
    return hello.read()


def _greeting(name: str, data: bytes) -> Conversation:
    def greet(link: Link, _: Target) -> None:
        link.send(data)

    greet.__name__ = f"{name} greeting"
    return greet


STRANGERS: tuple[Conversation, ...] = (
    _greeting("HTTP", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
    _greeting("HTTP/2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    _greeting("PROXY", b"PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n"),
    _greeting("Kafka", struct.pack(">ihhih", 10, ApiKey.API_VERSIONS, 0, 1, -1)),
    _greeting("TLS", tls_hello()),
)
