"""Runs of queues whose topics have `retention.queue`, so that leaders delete the finished jobs (Q10)."""

from collections import Counter
from typing import Any, Final
from unittest.mock import patch

from broker.groups.share.state import SharedPartition
from broker.shares.coordinator_driver import ShareCoordinatorDriver
from broker.shares.retention import finished_jobs
from metadata.group_configs import DEAD_LETTER_COPY
from metadata.requests import AlterConfigsRequest, ConfigChange
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.queues.course import QueueCourse
from tests.simulation.queues.workers import GROUP
from tests.simulation.transactions.topics import data_partitions, key_of

TRIMS: Final = "trims of finished jobs"


class TrimmedCourse(QueueCourse):
    """In one run of four, the dead letters have no copies, and so keep their jobs."""

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        self._has_copies = cluster.seed % 4 != 3
        self._settings[DEAD_LETTER_COPY] = self._has_copies
        self._stored_starts = Counter[Key]()
        """The first unfinished job of each partition, by the states that a coordinator has committed."""

    async def run(self) -> None:
        save, trim = ShareCoordinatorDriver.save, finished_jobs.trim

        async def watched_save(driver: ShareCoordinatorDriver, call: Any) -> list[bool]:
            outcomes = await save(driver, call)
            for share, is_saved in zip(call.shares, outcomes, strict=True):
                if is_saved:
                    self._on_stored(driver, share.partition)
            return outcomes

        async def watched_trim(replica: Any, offset: int, **how: Any) -> int:
            self._on_trim(replica.key, offset)
            return await trim(replica, offset, **how)

        with (
            patch.object(ShareCoordinatorDriver, "save", watched_save),
            patch.object(finished_jobs, "trim", watched_trim),
            patch.object(finished_jobs, "POLL_INTERVAL_S", 0.1),
        ):
            self._cluster.settings += ("log.retention.check.interval.ms=200",)
            await super().run()

    def _on_stored(self, driver: ShareCoordinatorDriver, partition: SharedPartition) -> None:
        for shard in driver._groups.loaded_shards():
            if (group := shard.core.shares.groups.get(GROUP)) and (state := group.state_of(partition)):
                self._stored_starts[partition] = max(self._stored_starts[partition], state.start_offset)

    def _on_trim(self, key: Key, offset: int) -> None:
        if offset > (stored := self._stored_starts[key]):
            raise ViolationError("Q10", f"{key} is trimmed to {offset}, but only the jobs before {stored} are stored")
        checkers = self._cluster.checkers(*key)
        self._ledger.trimmed[key] |= {*range(checkers.deleted_to, offset)}
        checkers.deleted_to = max(checkers.deleted_to, offset)
        self.transactions[TRIMS] += 1

    async def _work(self) -> None:
        change = ConfigChange(name="retention.queue", value=GROUP)
        for name in sorted({one.topic for one in data_partitions(self._cluster)}):
            self._cluster.ask(1, AlterConfigsRequest(name=name, changes=(change,)))
        await super()._work()

    async def _finish_jobs(self) -> None:
        await super()._finish_jobs()
        sources = {(one.topic, one.partition): key_of(one) for one in data_partitions(self._cluster)}
        for name, partition, offset in () if self._has_copies else self._dead_letters():
            # A letter may be older than the topic that has the name now.
            key = sources[name, partition]
            if offset in self._ledger.trimmed[key] and self._ledger.is_rejected(key, offset):
                raise ViolationError("Q10", f"the job at {offset} of {key} is trimmed, and its letter has no copy")
