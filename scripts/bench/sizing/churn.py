"""Clients, groups and topics come and go for a long time, to show that the memory of a node levels off.

Closed connections and deleted objects leave cycles, which a node frees only now and then
(`api/process/garbage_collection.py`). So the memory rises at first, and only a run through several such collections
tells that from a leak.
"""

import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache, partial
from typing import Any, Final

from confluent_kafka import Consumer, Producer

from kraft_log import Client
from scripts.bench.nodes import Cluster
from scripts.bench.sizing.costs import MIB, Figure
from scripts.bench.sizing.limited_nodes import kafka_port

OPTIONS: Final = ("--secure", "--host", "localhost")
AUTHORITY: Final = "security/ca.pem"
PERIODS: Final = 6
PERIOD_S: Final = 180
"""A node looks for frozen garbage at most every two minutes, so a shorter period would miss the peaks."""
ROUND_S: Final = 45
QUEUE_ROUNDS: Final = 2
"""A queue is deleted this many rounds late, because it counts as used for 30 s after its last request."""
TENANTS: Final = 40
"""So many tenants make the collections of the node slow, so that it freezes their objects."""
PARTITIONS: Final = 6
IDLE_CLIENTS: Final = 12
"""The further HTTPS clients of each tenant, which ask once and then stay connected."""
GROWTH_MAX: Final = 1.1
"""The factor by which the peak of the last two periods may exceed the peak of the earlier periods.

The peaks vary by several percent with the moment at which the node looks for garbage.
"""
WAIT_S: Final = 120


def churn(made: Cluster) -> Iterator[Figure]:
    """Replace all tenants of a secure node in each round. They overlap, so that collections meet them alive."""
    peaks_bytes = []
    rounds_count = 0
    with ThreadPoolExecutor(8) as threads, _connect(made) as admin:
        tenants: list[ExitStack] = []
        for period in range(1, PERIODS + 1):
            peak_bytes = 0
            end_s = time.monotonic() + PERIOD_S
            while (began_s := time.monotonic()) < end_s:
                leaving = tenants
                tenants = list(threads.map(partial(_move_in, made), _names(rounds_count)))
                peak_bytes = max(peak_bytes, made.nodes[0].rss_bytes())
                list(threads.map(ExitStack.close, leaving))
                if rounds_count >= QUEUE_ROUNDS:
                    for name in _names(rounds_count - QUEUE_ROUNDS):
                        admin.api.delete_share_group(f"{name}-queue")
                        admin.api.delete_topic(f"dlq.{name}-queue")
                rounds_count += 1
                time.sleep(max(0, began_s + ROUND_S - time.monotonic()))
            peaks_bytes.append(peak_bytes)
            tenants_count = rounds_count * TENANTS
            minutes = period * PERIOD_S // 60
            yield f"MiB at the peak up to minute {minutes}, after {tenants_count:,} tenants", peak_bytes / MIB
        list(threads.map(ExitStack.close, tenants))
    assert max(peaks_bytes[-2:]) <= GROWTH_MAX * max(peaks_bytes[:-2]), "the memory has not levelled off"


def _names(round_number: int) -> list[str]:
    return [f"tenant-{round_number}-{number}" for number in range(TENANTS)]


def _password(made: Cluster) -> str:
    return (made.directory / "security/admin-password").read_text(encoding="utf-8").strip()


@cache
def _trust(made: Cluster) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=made.directory / AUTHORITY)


def _connect(made: Cluster) -> Client:
    url = f"https://localhost:{made.nodes[0].port}"
    return Client(url, user="admin", password=_password(made), tls=_trust(made), timeout_s=WAIT_S)


def _move_in(made: Cluster, name: str) -> ExitStack:
    """Create a topic, two groups and a queue, and use them. The stack ends the clients, the groups and the topic."""
    with ExitStack() as stack:
        kraft = stack.enter_context(_connect(made))
        kraft.create_topic(name, partitions=PARTITIONS)
        stack.callback(kraft.api.delete_topic, name)
        kraft.send(name, "job")
        kraft.work(name, lambda _: None, group=f"{name}-queue", drain=True)
        stack.callback(kraft.api.delete_consumer_group, f"{name}-python")
        member = stack.enter_context(kraft.consume(name, group=f"{name}-python"))
        assert member.poll(WAIT_S)
        member.commit()
        for _ in range(IDLE_CLIENTS):
            stack.enter_context(_connect(made)).api.get_topic(name)

        login: dict[str, Any] = {
            "bootstrap.servers": f"localhost:{kafka_port(made.nodes[0])}",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(made.directory / AUTHORITY),
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "admin",
            "sasl.password": _password(made),
            "client.id": name,
            "log_level": 0,
        }
        producer = Producer(login | {"enable.idempotence": True})
        stack.callback(producer.flush, WAIT_S)  # the stack keeps the producer, and so its connections
        for partition in range(PARTITIONS):
            producer.produce(name, b"event", partition=partition)
        stack.callback(kraft.api.delete_consumer_group, f"{name}-kafka")
        reading = {"group.id": f"{name}-kafka", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 5_000}
        consumer = Consumer(login | reading)
        stack.callback(consumer.close)
        consumer.subscribe([name])
        assert len(consumer.consume(PARTITIONS + 1, WAIT_S)) == PARTITIONS + 1
        return stack.pop_all()
