"""Runs of whole nodes with a short default retention, which must spare only what is new or needed (S37)."""

import asyncio
import json
from collections import Counter
from collections.abc import Coroutine
from random import Random
from typing import Any, Final

import aiohttp

from tests.broker.replication.model_checkers import ViolationError
from tests.faults.harness.clients.expiring_jobs import ExpiringJobs, RetentionError
from tests.simulation.everything.cluster import OPERATOR_ADDRESS, WholeCluster
from tests.simulation.everything.faults import MachineFaults
from tests.simulation.harness.course import Course
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.harness.machines.virtual_loop import OsProcess

RETENTION_S: Final = 3
SHORT_RETENTION: Final = (f"log.retention.ms={RETENTION_S * 1000}", "log.retention.check.interval.ms=1000")
TIERED: Final = {"remote.storage.enable": "true", "local.retention.ms": "1"}
CHECKS: Final = "checks after an expiry"
ROUNDS: Final = 2
ROUND_S: Final = 12


class SimulatedWorld:
    """The HTTP API and the command of a simulated cluster. Close `session` after use."""

    def __init__(self, cluster: WholeCluster) -> None:
        self.session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(), timeout=aiohttp.ClientTimeout(total=4))
        self._cluster = cluster
        self._chance = Random(f"{cluster.seed} nodes")

    async def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        node_id = self._chance.choice(sorted(self._cluster.nodes()) or self._cluster.node_ids)
        url = f"http://127.0.0.1:{http_port_of(node_id)}/v3/clusters/-{path}"
        try:
            async with self.session.request(method, url, json=body) as response:
                return response.status, json.loads(await response.read() or "{}")
        except (aiohttp.ClientError, TimeoutError):
            return 503, {}
        finally:
            self._cluster.check()

    async def kraft(self, *arguments: str) -> None:
        finished = await self._cluster.kraft(*arguments)
        assert finished.exit_code == 0, (arguments, finished)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)  # sleeps: virtual time

    def now_s(self) -> float:
        return self._cluster.loop.time()


async def as_client(cluster: WholeCluster, work: Coroutine[Any, Any, None]) -> None:
    """Run `work` in a process of its own, which a `SimulatedWorld` needs."""
    await cluster.loop.create_task(work, context=OsProcess(OPERATOR_ADDRESS).context)


class ExpiryFaults(MachineFaults):
    """Also fills disks, on which followers apply retention, and moves the replicas of the run's topics."""

    def __init__(self, cluster: WholeCluster, **how: Any) -> None:
        super().__init__(cluster, **how)
        self._faults |= {"disk full": self._fill_disk, "move": self._move_any, "move again": self._move_any}

    def _move_any(self) -> str | None:
        return self._move(self.rng.choice(sorted(self.cluster.watch.image.topic_ids)))


class ExpiringCourse(Course):
    """In every other run the topics are tiered, and their disks keep nothing."""

    _cluster: WholeCluster
    _nemesis: ExpiryFaults

    def outcomes(self) -> Counter[str]:
        return Counter(ok=self.transactions["expired records"])

    async def run(self) -> None:
        cluster = self._cluster
        cluster.settings += SHORT_RETENTION
        cluster.heal()
        await cluster.until(cluster.is_ready, "all nodes ready", 20)
        await as_client(cluster, self._run_clients())

    async def _run_clients(self) -> None:
        cluster = self._cluster
        world = SimulatedWorld(cluster)
        jobs = ExpiringJobs(world, "jobs", Random(f"{cluster.seed} jobs"), retention_s=RETENTION_S, patience_s=60)
        jobs.counts = self.transactions
        try:
            await jobs.begin(TIERED if cluster.seed % 2 else {})
            for _ in range(ROUNDS):
                await self._round(jobs, world)
            await cluster.until(cluster.is_ready, "all nodes ready again", 30)
            await jobs.finish()
        except RetentionError as error:
            raise ViolationError("S37", str(error)) from None
        finally:
            await world.session.close()

    async def _round(self, jobs: ExpiringJobs, world: SimulatedWorld) -> None:
        """The faults end in the middle of a round, so that retention also meets what they have left."""
        end_s = world.now_s() + ROUND_S
        self._nemesis.begin()
        while world.now_s() < end_s:
            await jobs.step()
            await world.sleep(0.15)
        self._nemesis.end()
