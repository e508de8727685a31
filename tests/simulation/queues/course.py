"""Runs in which workers take the records of transactions as jobs, while they and the cluster fail (Q1 to Q5)."""

from contextlib import ExitStack
from typing import Any, Final
from unittest.mock import patch

from broker.groups.host import OFFSETS_TOPIC
from broker.groups.share import updates
from broker.groups.share.state import SharedPartition
from broker.shares.dead_letters import HEADER_PREFIX
from metadata import group_configs as keys
from metadata.requests import AlterGroupConfigsRequest, ConfigChange, CreateTopicRequest
from metadata.topic_configs import TAKES_DEAD_LETTERS
from tests.simulation.harness.course import HEALED_WITHIN_S
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.queues.ledger import DELAY_MS, DELIVERIES_MAX, Ledger
from tests.simulation.queues.workers import GROUP, LOCK_MS, HttpWorker, Member, RenewingWorker
from tests.simulation.transactions.course import MixedFaultsCourse
from tests.simulation.transactions.faults import TransactionNemesis
from tests.simulation.transactions.topics import data_partitions, key_of, leader_of
from wire.record_batch import iterate_batches

DEAD_LETTERS: Final = "dlq.queue"
SETTINGS: Final = {
    keys.SHARE_START: "earliest",
    keys.SHARE_ISOLATION: "read_committed",
    keys.SHARE_LOCK_DURATION: LOCK_MS,
    keys.SHARE_DELAYS: DELAY_MS,
    keys.SHARE_DELIVERY_LIMIT: DELIVERIES_MAX,
    keys.SHARE_LOCKS_MAX: 30,
    keys.DEAD_LETTER_TOPIC: DEAD_LETTERS,
}
WORKERS: Final = (Member, HttpWorker, RenewingWorker) * 2


class QueueNemesis(TransactionNemesis):
    """Aims at the group's coordinator and at the leader of its dead letters."""

    def __init__(self, cluster: SimulatedCluster, **how: Any) -> None:
        super().__init__(cluster, **how)
        self._faults["move dead letters"] = lambda: self._move(DEAD_LETTERS)

    def _coordinator(self) -> int:
        return leader_of(self.cluster, self.rng.choice([OFFSETS_TOPIC, OFFSETS_TOPIC, DEAD_LETTERS]), 0)


class QueueCourse(MixedFaultsCourse):
    ledger_type = Ledger

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        self._settings = dict(SETTINGS)
        self._ledger = self.ledger_type(cluster, self._history, self.transactions)
        self._workers = [kind(cluster, next(self._history.client_numbers), self._ledger) for kind in WORKERS]

    async def run(self) -> None:
        """In every other run the small states of these queues get chains of updates, as large states do."""
        with ExitStack() as stack:
            if self._cluster.seed % 2:
                stack.enter_context(patch.object(updates, "REWRITTEN_BYTES_MAX", updates.RANGE_BYTES))
                stack.enter_context(patch.object(updates.Chain, "is_too_long", lambda chain, *_: chain.length >= 5))
            await self._run_and_check()

    async def _run_and_check(self) -> None:
        await super().run()
        await self._finish_jobs()

    async def _finish_jobs(self) -> None:
        for worker in self._workers:
            worker.is_calm = True
        await self._cluster.until(self._has_no_lag, "all jobs finished", self._time_to_finish_s(), promise="Q2")
        dead = self._dead_letters()
        for source in data_partitions(self._cluster):
            offsets = {offset for *partition, offset in dead if partition == [source.topic, source.partition]}
            self._ledger.check_all_ended(key_of(source), offsets)

    async def _create_dead_letters(self) -> None:
        cluster = self._cluster
        configs = ConfigChange(name=TAKES_DEAD_LETTERS, value="true"), ConfigChange(name="retention.ms", value="-1")
        cluster.ask(1, CreateTopicRequest(name=DEAD_LETTERS, partitions_count=1, replication_factor=3, configs=configs))
        await cluster.until(lambda: bool(cluster.watch.image.topic(DEAD_LETTERS)), "the dead letters created", 15)

    async def _work(self) -> None:
        """In one run of five the topic of dead letters is missing until the cluster has healed."""
        cluster = self._cluster
        if not (is_late := cluster.seed % 5 == 4):
            await self._create_dead_letters()
        changes = tuple(ConfigChange(name=name, value=str(value)) for name, value in self._settings.items())
        cluster.ask(1, AlterGroupConfigsRequest(group_id=GROUP, changes=changes))
        await cluster.until(
            lambda: all(one.node.image.group_configs for one in cluster.processes.values()), "the settings known", 15
        )
        self._start_workers()
        await super()._work()
        if is_late:
            await self._create_dead_letters()

    def _time_to_finish_s(self) -> float:
        return HEALED_WITHIN_S

    def _start_workers(self) -> None:
        for worker in self._workers:
            worker.run(worker.work(), "worker")

    def _leader(self, name: str, partition: int) -> Any:
        process = self._cluster.processes.get(leader_of(self._cluster, name, partition))
        return None if process is None else process.node

    def _has_no_lag(self) -> bool:
        """By the state that the coordinator has."""
        if (coordinator := self._leader(OFFSETS_TOPIC, 0)) is None:
            return False
        groups = [shard.core.shares.groups.get(GROUP) for shard in coordinator.groups.loaded_shards()]
        for key in map(key_of, data_partitions(self._cluster)):
            state = groups[0].state_of(SharedPartition(*key)) if any(groups) else None
            if state is None or state.start_offset < len(self._cluster.checkers(*key).committed):
                return False
        return True

    def _dead_letters(self) -> set[tuple[str, int, int]]:
        """The topic, partition and offset of each."""
        log = self._leader(DEAD_LETTERS, 0).replica(self._cluster.watch.image.topic_ids[DEAD_LETTERS], 0).log
        found, offset = set(), 0
        while offset < log.high_watermark:
            piece = log.read(offset, max_bytes=1 << 20, upper_offset=log.high_watermark)
            data, offset = piece.data, piece.next_offset
            for record in (one for batch in iterate_batches(data) for one in batch.records()):
                facts = {name.removeprefix(HEADER_PREFIX): bytes(value).decode() for name, value in record.headers}
                found.add((facts["topic"], int(facts["partition"]), int(facts["offset"])))
        return found
