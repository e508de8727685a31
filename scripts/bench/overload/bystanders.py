"""Small clients, probes and a monitor beside a flood, and what they see.

They run in a process of their own, so that the flood's clients do not add to their waits.
"""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from scripts.bench.kafka_producer import produce_request
from scripts.bench.nodes import Node
from scripts.bench.overload.flood import BACKOFF_S, CLUSTER, LONG_TIMEOUT_S, RETRY_AFTER_S, running
from scripts.bench.overload.kafka_floods import Leaders
from scripts.bench.overload.links import HttpLink, KafkaLink, Network, Target
from scripts.bench.raw_http import partition_records
from wire.messages import ApiKey
from wire.messages.produce import ProduceResponse
from wire.record_batch import build_batch

SMALL_TOPIC: Final = "small"
"""It has one partition for each node."""
SMALL_HTTP: Final = "small HTTP client"
SMALL_KAFKA: Final = "small Kafka client"
PROBE: Final = "/healthz"
LOOKALIKE_PROBE: Final = "/healthz with the flood's TLS hello"
TRUE_DIAGNOSES: Final = frozenset({"node_busy", "node_overloaded"})
PAUSE_S: Final = 0.5
NORMAL_WAIT_S: Final = 0.5
"""A longer wait means that the cluster is not back to normal."""
CALM_S: Final = 4.0
"""How long the cluster must stay normal. It is longer than a node's session, so that a late fence shows."""
RECOVERY_S_MAX: Final = 20.0


@dataclass(slots=True)
class Observations:
    longest_waits_s: dict[str, float] = field(default_factory=dict)
    """By kind of client, the longest time from a first attempt to a success."""
    conditions: dict[str, str] = field(default_factory=dict)
    """The first message of each condition that health has reported."""
    peak_bytes: dict[int, int] = field(default_factory=dict)
    """By node id, the most resident memory."""
    recovery_s: float = 0.0
    """From the flood's end to the last long wait or unhealthy report. From `RECOVERY_S_MAX` on, it is a lower bound."""


def observe(target: Target, nodes: list[Node], flood_end_s: float) -> Observations:
    """Watch from now until the cluster is back to normal after the flood, or `RECOVERY_S_MAX` has passed."""

    async def run() -> Observations:
        with Network(target, is_other_program=True) as network, Network(target) as lookalike:
            return await Bystanders(network, nodes).watch(flood_end_s, lookalike)

    return asyncio.run(run())


class Bystanders:
    """For each node: a small writer over HTTP and one over Kafka, a probe, and a reader of health and of memory."""

    def __init__(self, network: Network, nodes: list[Node]) -> None:
        self._network = network
        self._target = network.target
        self._nodes = nodes
        self._seen = Observations()
        self._leaders = Leaders(network, SMALL_TOPIC, "small")
        self._waiting_since_s: dict[object, float] = {}
        self._abnormal_s = 0.0
        """When the cluster was last seen not to be normal."""

    async def watch(self, flood_end_s: float, lookalike: Network) -> Observations:
        clients = []
        for index, port in enumerate(self._target.http_ports):
            clients += [
                self._repeat(SMALL_HTTP, partial(self._write_http, HttpLink(self._network, port), index)),
                self._repeat(PROBE, partial(self._probe, self._network, port)),
                self._repeat("health", partial(self._read_health, HttpLink(self._network, port))),
            ]
            if self._target.password is None:  # these links can't log in with SASL
                await self._leaders.wait_for(len(self._nodes))
                link = KafkaLink(self._network, self._leaders.ports[index], "small")
                clients.append(self._repeat(SMALL_KAFKA, partial(self._write_kafka, link, index)))
            else:
                clients.append(self._repeat(LOOKALIKE_PROBE, partial(self._probe, lookalike, port)))
        async with running(clients):
            while (now_s := time.monotonic()) < max(flood_end_s, self._abnormal_s) + CALM_S:
                if now_s - min(self._waiting_since_s.values(), default=now_s) > NORMAL_WAIT_S:
                    self._abnormal_s = now_s
                if self._abnormal_s > flood_end_s + RECOVERY_S_MAX:
                    break
                for node in self._nodes:
                    peaks = self._seen.peak_bytes
                    peaks[node.node_id] = max(peaks.get(node.node_id, 0), node.rss_bytes() if node.is_running() else 0)
                await asyncio.sleep(0.05)
        self._seen.recovery_s = max(0.0, self._abnormal_s - flood_end_s)
        return self._seen

    async def _repeat(self, kind: str, attempt: Callable[[], Awaitable[bool]]) -> None:
        """Retry each request until it succeeds, and note how long that took, also if the watch ends first."""
        waits_s = self._seen.longest_waits_s
        while True:
            self._waiting_since_s[attempt] = time.monotonic()
            try:
                while True:
                    with suppress(OSError):
                        if await attempt():
                            break
                    await asyncio.sleep(BACKOFF_S)
            finally:
                waits_s[kind] = max(waits_s.get(kind, 0), time.monotonic() - self._waiting_since_s.pop(attempt))
            await asyncio.sleep(PAUSE_S)

    async def _write_http(self, link: HttpLink, partition: int) -> bool:
        body = b'{"value":{"type":"STRING","data":"small"}}'
        request = self._target.request("small", "POST", partition_records(SMALL_TOPIC, partition), body)
        response = await link.ask(request, timeout_s=LONG_TIMEOUT_S)
        if response.status == 429:
            await asyncio.sleep(RETRY_AFTER_S - BACKOFF_S)
        return response.status == 200

    async def _write_kafka(self, link: KafkaLink, partition: int) -> bool:
        batch = bytes(build_batch([(None, b"small", (), time.time_ns() // 1_000_000)]))
        request = produce_request(self._leaders.topic_id, [partition], batch, -1)
        with suppress(OSError):
            response = await link.ask(ApiKey.PRODUCE, request, ProduceResponse, timeout_s=LONG_TIMEOUT_S)
            if not response.responses[0].partition_responses[0].error_code:
                return True
        link.close()
        await self._leaders.refresh()
        link.port = self._leaders.ports[partition]
        return False

    async def _probe(self, network: Network, port: int) -> bool:
        """Ask on a new connection and without a login, as Kubernetes does."""
        request = self._target._replace(password=None).request("probe", "GET", "/healthz")
        with HttpLink(network, port) as link:
            return (await link.ask(request, timeout_s=LONG_TIMEOUT_S)).status == 200

    async def _read_health(self, link: HttpLink) -> bool:
        request = self._target.request("monitor", "GET", f"{CLUSTER}/health")
        response = await link.ask(request, timeout_s=LONG_TIMEOUT_S, keeps_body=True)
        if "conditions" not in (health := json.loads(response.body)):
            return False
        for condition in health["conditions"]:
            self._seen.conditions.setdefault(condition["name"], condition["message"])
        if not health["healthy"]:
            self._abnormal_s = time.monotonic()
        return True
