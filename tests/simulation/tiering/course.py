"""Runs with tiered topics: the usual ones, then a store that is down alone, the last sweep, and a last read."""

from collections import Counter
from typing import Final

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.clients.consumer import Consumer
from tests.simulation.harness.course import HEALED_WITHIN_S, ReplicationCourse
from tests.simulation.tiering.cluster import TieredCluster
from tests.simulation.transactions.course import MixedFaultsCourse

WRITES_GO_ON_WITHIN_S: Final = 3.0


async def _settle_store(cluster: TieredCluster) -> None:
    """L1: everything gets uploaded and the disks are freed; R3: the sweep deletes all that is not needed."""

    def is_uploaded() -> bool:
        image = cluster.watch.image
        return all(
            image.remote.partition(*replica.key).next_offset == replica.last_stable_offset
            and replica.log.size_bytes
            <= replica.log.config.local_retention_bytes + 2 * replica.log.config.segment_bytes
            for _, replica in cluster.replicas()
            if replica.is_leader and replica.log.damaged_from is None
        )

    await cluster.until(is_uploaded, "all records stored and the disks freed", HEALED_WITHIN_S)
    await cluster.until(
        lambda: not cluster.store_checkers.garbage(), "all other files deleted", HEALED_WITHIN_S, promise="R3"
    )


def _with_counts(cluster: TieredCluster, outcomes: Counter[str]) -> Counter[str]:
    return outcomes + cluster.simulated_store.counts + Counter({"new replicas": cluster.store_checkers.new_replicas})


class _HastyConsumer(Consumer):
    """It pauses no longer while a condition is overdue, since a fetch from the store gets one small object."""

    async def rest(self, seconds: float = 0.02) -> None:
        await super().rest(min(seconds, 0.005) * self.cluster.haste)


class TieredCourse(ReplicationCourse):
    _cluster: TieredCluster

    def outcomes(self) -> Counter[str]:
        return _with_counts(self._cluster, super().outcomes())

    async def run(self) -> None:
        cluster = self._cluster
        with cluster.watched():
            await self._use_it_while_all_fails()
            await self._heal_replicas()
            await self._write_without_store()
            await self._heal()
            await _settle_store(cluster)
            await self._replace_a_disk()
            reader = _HastyConsumer(cluster, next(self._numbers))
            reader.run(reader.read(), "last reader")
            await cluster.until(reader.has_read_all, "everything read again", HEALED_WITHIN_S)
        for checkers in cluster.watch.partitions.values():
            checkers.healed()

    async def _replace_a_disk(self) -> None:
        """S13: its replicas begin when the producers' last batches may be only in the store."""
        cluster = self._cluster
        await cluster.until(lambda: cluster.metadata.all_count, "all voters up to date", HEALED_WITHIN_S)
        await cluster.until(cluster.is_fully_replicated, "all replicas in sync", HEALED_WITHIN_S)
        cluster.answers_are_due = False
        await cluster.run_for(0.5)  # for those that were due
        node_id = min(node_id for node_id, replica in cluster.replicas() if not replica.is_leader)
        cluster.replace_disk(node_id)
        await cluster.run_for(0.1)
        cluster.start(node_id)
        await cluster.run_for(1.0)
        cluster.answers_are_due = True
        await cluster.until(cluster.is_fully_replicated, "the new replicas in sync", HEALED_WITHIN_S)
        for log in [replica.log for owner_id, replica in cluster.replicas() if owner_id == node_id]:
            cluster.processes[node_id].os_process.context.run(cluster.store_checkers.check_new_replica, log)

    async def _write_without_store(self) -> None:
        """R4: writes go on while only the store is down."""
        cluster = self._cluster
        self._slow_readers.catch_up()
        await self._soon(self._memory.all_is_given_back, "the memory of all answers given back")
        cluster.simulated_store.is_down = True
        await cluster.run_for(1.0)
        before = super().outcomes()["ok"]
        await cluster.run_for(WRITES_GO_ON_WITHIN_S / 3)
        if super().outcomes()["ok"] == before and cluster.is_fully_replicated():
            await cluster.run_for(WRITES_GO_ON_WITHIN_S)
            if super().outcomes()["ok"] == before:
                raise ViolationError("R4", "no write is acknowledged while the store is down")


class TieredTransactionsCourse(MixedFaultsCourse):
    """The last reader begins when all that can be is only in the store."""

    _cluster: TieredCluster

    def outcomes(self) -> Counter[str]:
        return _with_counts(self._cluster, super().outcomes())

    async def run(self) -> None:
        with self._cluster.watched():
            await super().run()

    async def _work(self) -> None:
        await super()._work()
        await _settle_store(self._cluster)
