"""Runs in which a client cancels random jobs by their references, and the checks of Q2 for those jobs.

Even seeds have an ordered queue. Two seeds in three have no limit of locks, so that delayed jobs do not count.
"""

from collections import Counter
from typing import Any, Final

from broker.groups.host import OFFSETS_TOPIC
from broker.groups.share.state import SharedPartition, Verdict
from broker.shares import calls
from metadata import group_configs as keys
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.shadow import CLIENT_KEY
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.queues.course import QueueCourse
from tests.simulation.queues.ledger import NEVER_S, Delivery, Ledger
from tests.simulation.queues.ordering import KEYS, OrderedLedger
from tests.simulation.queues.workers import GROUP, HttpWorker
from tests.simulation.transactions.history import History
from tests.simulation.transactions.topics import data_partitions, key_of

CANCELLED: Final = {state: f"cancels of {state} jobs" for state in ("unreached", "waiting", "delayed", "running")}
CANCELLED_BLOCKED: Final = "cancels of blocked jobs"
CANCELS: Final = "acknowledged cancels"
OTHER_DIGEST: Final = "0" * 16


class CancelLedger(Ledger):
    def __init__(self, cluster: SimulatedCluster, history: History, counts: Counter[str]) -> None:
        super().__init__(cluster, history, counts)
        self.asked: set[tuple[Key, int]] = set()
        """The jobs for which a cancel was sent. Only these may end without a worker's accept or a dead letter."""
        self.final: set[tuple[Key, int]] = set()
        self.acknowledged_s: dict[tuple[Key, int], float] = {}

    def on_delivery(self, delivery: Delivery, value: int) -> None:
        if (since_s := self.acknowledged_s.get(delivery[:2], NEVER_S)) < delivery.asked_s:
            raise ViolationError("Q2", f"{delivery} came after its cancel at {since_s}")
        super().on_delivery(delivery, value)

    def on_first_renewal(self, key: Key, offsets: range, sent_s: float) -> None:
        for offset in offsets:
            if self.acknowledged_s.get((key, offset), NEVER_S) < sent_s:
                raise ViolationError("Q2", f"offset {offset} of {key} may begin after its cancel")

    def check_all_ended(self, key: Key, dead_offsets: set[int]) -> None:
        for partition, offset in self.acknowledged_s:
            if partition == key and offset in dead_offsets:
                raise ViolationError("Q2", f"offset {offset} of {key} was cancelled, and has a dead letter")
        asked = {offset for partition, offset in self.asked if partition == key}
        super().check_all_ended(key, dead_offsets | asked)
        self.counts["dead letters"] -= len(asked - dead_offsets)

    def check_count(self, key: Key, cancelled_count: int) -> None:
        """A job whose cancel was only requested counts unless it was accepted."""
        certain = [
            job
            for job in self.acknowledged_s
            if job[0] == key and (job in self.final or not self._jobs[job].sent[Verdict.ACCEPT])
        ]
        if not len(certain) <= cancelled_count <= sum(job[0] == key for job in self.asked):
            raise ViolationError("Q2", f"{key} counts {cancelled_count} cancelled jobs, and not {len(certain)}")


class OrderedCancelLedger(CancelLedger, OrderedLedger):
    pass


class Canceller(HttpWorker):
    """Cancels jobs with the calls of the HTTP routes. Some of its references name a record that is not there."""

    _ledger: CancelLedger

    async def work(self) -> None:
        while not self.is_calm:
            await self.rest(0.03)
            if partitions := data_partitions(self.cluster):
                await self._cancel_a_job(self.rng.choice(partitions))

    async def _cancel_a_job(self, source: Any) -> None:
        key, self._leader_id = key_of(source), self.leader_of(source.partition, source.topic)
        partition = SharedPartition(*key)
        if (listing := await self._call(calls.ListJobs(GROUP, [partition], None, 30))) is None:
            return
        reached = {job.offset for job in listing.jobs}
        newest = len(self.cluster.checkers(*key).committed) - self.rng.randint(1, 10)
        offset = self.rng.choice(sorted(reached)) if reached and self.rng.random() < 0.6 else max(0, newest)
        await self._cancel(key, offset, reached)

    async def _cancel(self, key: Key, offset: int, reached: set[int]) -> None:
        partition = SharedPartition(*key)
        page = await self._call(calls.SearchRecords(partition, [], offset, offset + 1))
        if page is None or (digest := dict(page.matches).get(offset)) is None:
            return
        if self.rng.random() < 0.2:
            report = await self._call(calls.CancelRef(GROUP, partition, offset, OTHER_DIGEST))
            # Without the record, the leader can't compare the digest, and the job may have been resent.
            is_deleted = offset < self.cluster.checkers(*key).deleted_to
            if report is not None and report.job.state not in (("gone", "unknown") if is_deleted else ("gone",)):
                raise ViolationError("Q2", f"the reference of another record has found {report}")
            return
        before = await self._call(calls.FindRef(GROUP, partition, offset, digest))
        if before is None or self.is_calm:
            return
        self._ledger.asked.add((key, offset))
        report = await self._call(calls.CancelRef(GROUP, partition, offset, digest))
        if report is None:
            return
        if not report.is_cancelled:
            if report.job.state in CANCELLED and report.refusal is None:
                raise ViolationError("Q2", f"a cancel has left {report} alone")
            return
        self._ledger.acknowledged_s.setdefault((key, offset), self.cluster.loop.time())
        self._ledger.counts[CANCELS] += 1
        if report.job.state != "running":
            self._ledger.final.add((key, offset))
        if (state := before.job.state) in CANCELLED:
            self._ledger.counts[CANCELLED["unreached" if state == "waiting" and offset not in reached else state]] += 1
            self._ledger.counts[CANCELLED_BLOCKED] += before.job.blocked_by_offset is not None


class KeyedCluster(SimulatedCluster):
    def key_for(self, value: int) -> bytes | None:
        return CLIENT_KEY + b"%d" % key if (key := value // 3 % (KEYS + 1)) else None


class CancellingCourse(QueueCourse):
    _ledger: CancelLedger

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        self.ledger_type = CancelLedger if cluster.seed % 2 else OrderedCancelLedger
        super().__init__(cluster, nemesis)
        if not cluster.seed % 2:
            self._settings[keys.SHARE_ORDER] = "key"
        if cluster.seed % 3:
            del self._settings[keys.SHARE_LOCKS_MAX]
        self._workers.append(Canceller(cluster, next(self._history.client_numbers), self._ledger))

    async def _finish_jobs(self) -> None:
        await super()._finish_jobs()
        (shard,) = self._leader(OFFSETS_TOPIC, 0).groups.loaded_shards()
        for key in map(key_of, data_partitions(self._cluster)):
            state = shard.core.shares.groups[GROUP].state_of(SharedPartition(*key))
            self._ledger.check_count(key, state.cancelled_count)
