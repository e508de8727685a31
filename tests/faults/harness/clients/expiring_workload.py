"""Runs `ExpiringJobs` against real nodes, in a thread of its own."""

import asyncio
import json
import random
import time
from collections.abc import Sequence
from typing import Any, Final

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.clients.expiring_jobs import ExpiringJobs, RetentionError
from tests.faults.harness.cluster import HEALED_S, Cluster, Node

RETENTION_S: Final = 5
SHORT_RETENTION: Final = (f"log.retention.ms={RETENTION_S * 1000}", "log.retention.check.interval.ms=1000")
"""The nodes' settings. Every other topic of such a cluster needs `retention.ms=-1`."""


class _RealWorld:
    """Its coroutines block, because each has a thread and a loop to itself."""

    def __init__(self, cluster: Cluster, nodes: Sequence[Node], chance: random.Random) -> None:
        self._cluster = cluster
        self._nodes = nodes
        self._chance = chance

    async def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        content = None if body is None else json.dumps(body).encode()
        try:
            with self._chance.choice(self._nodes).client(timeout_s=5) as client:
                response = client.request(method, f"/v3/clusters/-{path}", content)
        except (NotSentError, DoubtfulError):
            return 503, {}
        return response.status, json.loads(response.body or "{}")

    async def kraft(self, *arguments: str) -> None:
        self._cluster.kraft(*arguments)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)  # sleeps: records must age

    def now_s(self) -> float:
        return time.monotonic()


class ExpiringWorkload(ClientThreads):
    def __init__(self, cluster: Cluster, nodes: Sequence[Node], name: str, chance: random.Random) -> None:
        super().__init__(chance)
        world = _RealWorld(cluster, nodes, chance)
        self.jobs = ExpiringJobs(world, name, chance, retention_s=RETENTION_S, patience_s=2 * HEALED_S)
        self.jobs.checks_age = False  # the campaign moves the nodes' clocks
        self._name = name

    def start(self) -> None:
        asyncio.run(self.jobs.begin({"segment.bytes": "1024", "min.insync.replicas": "2"}))
        self._begin(self._step, 1)

    def _step(self, _name: str, _chance: random.Random) -> None:
        while not self._stopping.wait(0.3):
            asyncio.run(self.jobs.step())

    def judge(self) -> list[Violation]:
        """When the cluster is well."""
        try:
            self.stop()
            asyncio.run(self.jobs.finish())
        except RetentionError as error:
            return [Violation("S37", self._name, str(error))]
        return []
