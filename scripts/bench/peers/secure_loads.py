"""Users and topics on secure clusters, and librdkafka's idempotent producer that writes keyed log lines to them."""

import itertools
import random
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any, Final

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import (  # type: ignore[attr-defined]  # the library does not declare its exports
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from confluent_kafka.cimpl import NewTopic

from scripts.bench.peers.comparison import JIT_THREADS
from scripts.bench.peers.kafka_loads import MIB
from scripts.bench.peers.kafka_servers import MECHANISM
from scripts.bench.peers.processes import START_S_MAX, Server
from scripts.bench.peers.pump import TIMEOUT_S, Work, fail

NODES: Final = 3
KEYS: Final = 50_000
LINES: Final = 100_000
COMPACTED_SEGMENT_BYTES: Final = 8 * MIB
"""Small enough for the cleaners to work during a round of a few seconds."""
PERMISSIONS: Final = (
    (ResourceType.TOPIC, AclOperation.WRITE),
    (ResourceType.TOPIC, AclOperation.READ),
    (ResourceType.GROUP, AclOperation.READ),
    (ResourceType.TRANSACTIONAL_ID, AclOperation.WRITE),
)
IDLE_CORES_MAX: Final = 0.5
"""A cluster that uses less than this for a second has no cleaner at work."""


@cache
def _log_lines() -> list[tuple[bytes, bytes]]:
    """Return the keys and values of a web server's log: sessions, and lines of JSON with about 190 bytes."""
    chance = random.Random(0)  # noqa: S311 - the same bytes in every run
    lines = []
    for number in range(LINES):
        path = chance.choice(("orders", "customers", "invoices", "products"))
        line = (
            f'{{"time":{1_800_000_000_000 + number},"level":"info","host":"web-{chance.randrange(20)}",'
            f'"method":"GET","path":"/api/{path}/{chance.randrange(100_000)}","status":200,'
            f'"duration_ms":{chance.randrange(500)},"trace":"{chance.randbytes(8).hex()}","message":"request served"}}'
        )
        lines.append((b"session-%08d" % chance.randrange(KEYS), line.encode()))
    return lines


class LogWriter:
    """One producer, which stays connected between the rounds."""

    def __init__(self, login: dict[str, Any], topic: str) -> None:
        self._topic = topic
        self._lines = itertools.cycle(_log_lines())
        self._failures: list[KafkaError] = []
        reports = {"delivery.report.only.error": True, "on_delivery": self._on_delivery}
        self._producer = Producer({**login, **reports, "enable.idempotence": True, "compression.type": "lz4"})

    def _on_delivery(self, error: KafkaError | None, _: Message) -> None:
        if error is not None:
            self._failures.append(error)

    def write(self, *, seconds: float) -> Work:
        """Write as fast as the servers allow, and return the records that they have acknowledged."""
        sent = 0
        began_s = time.perf_counter()
        while time.perf_counter() - began_s < seconds:
            for key, value in itertools.islice(self._lines, 100):
                try:
                    self._producer.produce(self._topic, value, key)
                    sent += 1
                except BufferError:  # the queue is full: the servers are slower
                    self._producer.poll(0.001)
        deadline_s = time.monotonic() + TIMEOUT_S
        # The steps are short, so that no wait inside the library counts as the servers' time.
        while (left := self._producer.flush(0.002)) and time.monotonic() < deadline_s:
            pass
        if left or self._failures:
            fail(f"topic {self._topic} did not take {left or len(self._failures)} records: {self._failures[:1]}")
        return Work(sent, time.perf_counter() - began_s)

    def close(self) -> None:
        self._producer.purge()
        self._producer.close()


@contextmanager
def log_writer(server: Server) -> Iterator[LogWriter]:
    """Return a writer to a compacted topic that has a leader on each node."""
    name = "compacted-lines"
    configs = {
        "cleanup.policy": "compact",
        "segment.bytes": str(COMPACTED_SEGMENT_BYTES),
        "file.delete.delay.ms": "1000",
    }
    with own_topic(server, name, partitions=NODES, configs=configs) as password:
        writer = LogWriter(login_settings(server, name, password), name)
        try:
            yield writer
        finally:
            writer.close()


@contextmanager
def own_topic(server: Server, name: str, *, partitions: int, configs: dict[str, str]) -> Iterator[str]:
    """Create a topic with three replicas and a user of the same name, and return the user's password."""
    admin = AdminClient(login_settings(server, "admin", server.admin_password))
    deadline_s = time.monotonic() + START_S_MAX
    while len(admin.list_topics(timeout=START_S_MAX).brokers) < NODES and time.monotonic() < deadline_s:
        time.sleep(0.2)
    password = _create_user(admin, name)
    topic = NewTopic(name, num_partitions=partitions, replication_factor=NODES, config=configs)
    admin.create_topics([topic])[name].result(TIMEOUT_S)
    time.sleep(2)  # until all nodes know the ACLs, because a refusal would end an idempotent producer
    yield password
    states = admin.list_topics(name, timeout=TIMEOUT_S).topics[name].partitions.values()
    if any(len(state.isrs) < NODES for state in states):
        fail(f"a replica of {server.name} has fallen out of sync, which spared the cluster a part of the work")


def _create_user(admin: AdminClient, name: str) -> str:
    """Create a user who has the `PERMISSIONS` for everything that begins with its name, and return the password."""
    password = secrets.token_hex(16)
    user = UserScramCredentialUpsertion(
        name, ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), password.encode()
    )
    admin.alter_user_scram_credentials([user])[name].result(TIMEOUT_S)
    acls = [
        AclBinding(kind, name, ResourcePatternType.PREFIXED, f"User:{name}", "*", operation, AclPermissionType.ALLOW)
        for kind, operation in PERMISSIONS
    ]
    for creation in admin.create_acls(acls).values():
        creation.result(TIMEOUT_S)
    return password


def login_settings(server: Server, user: str, password: str) -> dict[str, Any]:
    """Return the settings with which librdkafka logs in to a secure cluster."""
    return {
        "bootstrap.servers": f"localhost:{server.port}",
        "broker.address.family": "v4",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(server.authority),
        "sasl.mechanism": MECHANISM,
        "sasl.username": user,
        "sasl.password": password,
    }


def wait_for_cleaners(server: Server) -> None:
    """Return when the cluster has been nearly idle for a second, apart from the compilers of JVMs."""

    def worked_s() -> float:
        return server.cpu_seconds() - server.exact_cpu_seconds(named=JIT_THREADS)

    for _ in range(TIMEOUT_S):
        before_s = worked_s()
        time.sleep(1)
        if worked_s() - before_s < IDLE_CORES_MAX:
            return
    fail(f"{server.name} is still busy {TIMEOUT_S} s after its load")
