"""Runs of a queue with `share.order=key`, and the checks of Q9 by what its workers saw.

`OrderedCourse` has transactions, racks, tiered records, retention, a rate limit, an operator and a seek.
`OrderedEverythingCourse` adds compaction and the runbooks.
"""

import asyncio
import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, Final
from unittest.mock import patch

from broker.errors import OutcomeUnknownError
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.share.coordinator import ShareCoordinator
from broker.groups.share.state import SharedPartition, Verdict
from broker.replication.replica import Replica
from broker.shares import calls, limits
from broker.shares.partition import SharePartition
from metadata import group_configs as keys
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.everything.course import EverythingCourse
from tests.simulation.everything.ledger import Ledger as EverythingLedger
from tests.simulation.everything.readers import Jobs
from tests.simulation.harness.checkers.shadow import CLIENT_KEY
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.course import HEALED_WITHIN_S
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.queues.course import DEAD_LETTERS, WORKERS, QueueCourse, QueueNemesis
from tests.simulation.queues.ledger import NEVER_S, Delivery, Ledger
from tests.simulation.queues.workers import GROUP, HttpWorker
from tests.simulation.racks.course import RackedTieredCluster, RackTieringCourse
from tests.simulation.tiering.faults import TieredTransactionNemesis
from tests.simulation.transactions.history import History
from tests.simulation.transactions.topics import data_partitions, key_of
from wire.errors import RefusedError

KEYS: Final = 4
RATE_PER_S: Final = 60
FAULTS_AFTER_SEEK_S: Final = 2.0
SAME_KEY: Final = "deliveries after one with the same key"
RETRIED: Final = "retried dead letters"
SEEKS: Final = "seeks"
KEPT_OPEN: Final = "queues kept in a new epoch"
LOCKS_MAX: Final = 5
SMALL_LIMITS: Final = {"LOOK_AHEAD_MAX": 8, "STRETCHES_MAX": 9, "NODE_BLOCKED_MAX": 12}
NODE_FULL: Final = "times at the node's limit of blocked jobs"
PARTITION_FULL: Final = {limit: f"times at the limit {limit.name}" for limit in limits.Limit}


class KeyLines:
    """The deliveries of each key. Once a job is delivered, no earlier job with its key may come again."""

    def __init__(self, cluster: SimulatedCluster, counts: Counter[str]) -> None:
        self.deliveries = defaultdict[tuple[Key, bytes], list[Delivery]](list)
        self._cluster = cluster
        self._counts = counts

    def add(self, delivery: Delivery, value: int, *, may_be_late: bool = False) -> None:
        if (record_key := self._cluster.key_for(value)) is None:
            return
        line = self.deliveries[delivery.key, record_key]
        self._counts[SAME_KEY] += any(one.offset != delivery.offset for one in line)
        for other in () if may_be_late else line:
            if delivery.offset < other.offset and other.received_s < delivery.asked_s:
                raise ViolationError("Q9", f"{delivery} came after {other}, which has the same key")
        line.append(delivery)


class OrderedLedger(Ledger):
    def __init__(self, cluster: SimulatedCluster, history: History, counts: Counter[str]) -> None:
        super().__init__(cluster, history, counts)
        self.retried: set[tuple[Key, int]] = set()
        """The jobs whose dead letters the operator may have retried. They may come again, and late."""
        self.hurried: set[tuple[Key, int]] = set()
        """The jobs whose delay the operator may have ended."""
        self._lines = KeyLines(cluster, counts)
        self._overtaken: dict[tuple[Key, int], Delivery] = {}
        """The jobs that no worker had ended when this later job with their key came. They must have died or expired."""

    def on_delivery(self, delivery: Delivery, value: int) -> None:
        job = self._jobs[delivery[:2]]
        if is_retried := delivery[:2] in self.retried:
            job.finished_s = NEVER_S
        if is_retried or delivery[:2] in self.hurried:
            job.delays_s.clear()
        super().on_delivery(delivery, value)
        self._lines.add(delivery, value, may_be_late=is_retried)
        for earlier in self._line_of(delivery):
            sent = self._jobs[earlier[:2]].sent
            if earlier.offset < delivery.offset and not (sent[Verdict.ACCEPT] or sent[Verdict.REJECT]):
                self._overtaken.setdefault(earlier[:2], delivery)

    def on_success(self, delivery: Delivery, verdict: Verdict, sent_s: float) -> None:
        """A renewal proves that the lock has lasted until then, so no other job with its key can have come."""
        super().on_success(delivery, verdict, sent_s)
        # Kafka's protocol ignores acknowledgements below the start offset, so only HTTP renewals are such a proof.
        for other in self._line_of(delivery) if verdict is Verdict.RENEW and delivery.has_receipt else ():
            is_gone = delivery.offset < self._cluster.checkers(*delivery.key).deleted_to
            if delivery.received_s < other.asked_s and other.received_s < sent_s and not is_gone:
                raise ViolationError("Q9", f"{other} came while {delivery}, which has the same key, was locked")

    def check_all_ended(self, key: Key, dead_offsets: set[int]) -> None:
        super().check_all_ended(key, dead_offsets)
        for (partition, offset), later in self._overtaken.items():
            if partition == key and offset not in dead_offsets and offset >= self._cluster.checkers(*key).deleted_to:
                raise ViolationError("Q9", f"{later} came before the end of offset {offset}, which has the same key")

    def _line_of(self, delivery: Delivery) -> list[Delivery]:
        return self._lines.deliveries.get((delivery.key, self._cluster.key_for(self._jobs[delivery[:2]].value)), [])


class Operator(HttpWorker):
    """Retries dead letters, ends delays and cancels jobs, with the calls of the HTTP routes."""

    _ledger: OrderedLedger

    async def work(self) -> None:
        while not self.is_calm:
            await self.rest(0.3)
            if partitions := data_partitions(self.cluster):
                await self.rng.choice([self._retry, self._act_on_a_job])(self.rng.choice(partitions))

    async def _retry(self, source: Any) -> None:
        if (topic := self.cluster.watch.image.topic(DEAD_LETTERS)) is None:
            return
        self._leader_id = self.leader_of(0, DEAD_LETTERS)
        page = await self._call(calls.ReadDeadLetters(GROUP, SharedPartition(topic.topic_id, 0), 0, None))
        own = [one for one in page.letters if one[2:4] == (source.topic, source.partition)] if page else []
        if own and not self.is_calm:
            letter, self._leader_id = own[-1], self.leader_of(source.partition, source.topic)
            self._ledger.retried.add((key_of(source), letter.job_offset))
            claims, partition = [calls.LetterClaim(letter.job_offset, letter.seal)], SharedPartition(*key_of(source))
            fates = await self._call(calls.ReviewLetters(GROUP, partition, calls.LetterAction.RETRY, claims, False))  # noqa: FBT003 - a field
            self._ledger.counts[RETRIED] += fates == [calls.LetterFate.CLEARED]

    async def _act_on_a_job(self, source: Any) -> None:
        partition, self._leader_id = SharedPartition(*key_of(source)), self.leader_of(source.partition, source.topic)
        listing = await self._call(calls.ListJobs(GROUP, [partition], None, 10))
        if listing is None or not listing.jobs:
            return
        job = self.rng.choice(listing.jobs)
        if job.state == "delayed" and self.rng.random() < 0.7:
            self._ledger.hurried.add((key_of(source), job.offset))
            await self._call(calls.RunJobsNow(GROUP, partition, [(job.offset, job.delivery_count)]))
        elif self.rng.random() < 0.2:
            key = CLIENT_KEY + b"%d" % self.rng.randint(1, KEYS)
            await self._call(calls.CancelKey(GROUP, partition, key, job.offset + 10, "the operator"))
        else:
            await self._call(calls.CancelJob(GROUP, partition, job.offset, job.delivery_count, "the operator"))


class KeyedCluster(RackedTieredCluster):
    def key_for(self, value: int) -> bytes | None:
        """Keys alternate in some phases, and in the others one key has long stretches."""
        key = value % (KEYS + 1) if value // 20 % 3 else 1
        return CLIENT_KEY + b"%d" % key if key else None


class OrderedNemesis(QueueNemesis, TieredTransactionNemesis):
    pass


class OrderedCourse(RackTieringCourse, QueueCourse):
    """Odd seeds have a rate limit. Even seeds end with a seek to the start, whose records only remote storage has.

    Two seeds in three have limits so small that the queue reaches them all.
    """

    ledger_type = OrderedLedger

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        self._settings |= {keys.SHARE_ORDER: "key", keys.SHARE_RATE_LIMIT: f"{RATE_PER_S}/s" * (cluster.seed % 2)}
        if cluster.seed % 3:
            self._settings[keys.SHARE_LOCKS_MAX] = LOCKS_MAX
        self._workers.append(Operator(cluster, next(self._history.client_numbers), self._ledger))

    async def _run_and_check(self) -> None:
        small_limits = self._with_small_limits() if self._cluster.seed % 3 else contextlib.nullcontext()
        with self._counting_kept_queues(), small_limits:
            await super()._run_and_check()
            if not self._cluster.seed % 2:
                await self._seek_and_work_again()

    @contextlib.contextmanager
    def _counting_kept_queues(self) -> Iterator[None]:
        """Count how often Q3 is put to the test by a leader that keeps its locks in a new epoch."""
        has_led_since, kept = Replica.has_led_since, set()

        def count(replica: Replica, leader_epoch: int) -> bool:
            if (has_led := has_led_since(replica, leader_epoch)) and replica.leader_epoch != leader_epoch:
                kept.add((replica.key, replica.leader_epoch))
                self.transactions[KEPT_OPEN] = len(kept)
            return has_led

        with patch.object(Replica, "has_led_since", count):
            yield

    @contextlib.contextmanager
    def _with_small_limits(self) -> Iterator[None]:
        """Shrink the limits of the look-ahead, and count how often each of them stops a queue."""
        free_count = SharePartition.free_count

        def count(core: SharePartition) -> int:
            if (free := free_count(core)) <= 0:
                limit = PARTITION_FULL[core.limits.nearest(core.backlog())]
                self.transactions[limit if core.limits.look_ahead_max else NODE_FULL] += 1
            return free

        with patch.multiple(limits, **SMALL_LIMITS), patch.object(SharePartition, "free_count", count):
            yield

    async def _seek_and_work_again(self) -> None:
        cluster = self._cluster
        for worker in self._workers:
            cluster.loop.keep_unfinished(worker.os_process)
            worker.os_process.kill()
            cluster.network.died(worker.os_process, silently=False)
        # A real operator would wait until the sessions of the workers have expired.
        with patch.object(ShareCoordinator, "check_unused"):
            while not await self._seek():
                await cluster.run_for(0.5)
        self.transactions[SEEKS] += 1
        self._ledger = OrderedLedger(cluster, self._history, self.transactions)
        self._workers = [kind(cluster, next(self._history.client_numbers), self._ledger) for kind in WORKERS]
        self._start_workers()
        await cluster.run_for(0.5)
        cluster.kill(leader_id := self._leader(data_partitions(cluster)[0].topic, 0).broker_id)
        await cluster.run_for(FAULTS_AFTER_SEEK_S)
        cluster.start(leader_id)
        await self._heal_replicas()
        await self._finish_jobs()

    async def _seek(self) -> bool:
        cluster, node = self._cluster, self._leader(OFFSETS_TOPIC, 0)
        starts = {SharedPartition(*key_of(one)): 0 for one in data_partitions(cluster)}

        async def seek() -> bool:
            with contextlib.suppress(RefusedError, OutcomeUnknownError):
                await node.shares.coordinator.reset(GROUP, starts, None)
                return True
            return False

        task = cluster.loop.create_task(seek(), context=cluster.processes[node.broker_id].os_process.context)
        await cluster.until(task.done, "the seek done", HEALED_WITHIN_S)
        return task.result()


class OrderedJobs(Jobs):
    """Checks the order within each era, because a destructive step may make finished jobs come again."""

    def __init__(self, cluster: SimulatedCluster, ledger: EverythingLedger) -> None:
        super().__init__(ledger)
        self._cluster = cluster
        self._eras: dict[int | None, tuple[float, KeyLines]] = {}

    def on_delivery(self, delivery: Delivery, value: int) -> None:
        super().on_delivery(delivery, value)
        now_s, era = asyncio.get_running_loop().time(), self._ledger.era
        since_s, lines = self._eras.setdefault(era, (now_s, KeyLines(self._cluster, self.counts)))
        if era is not None and delivery.asked_s > since_s:
            lines.add(delivery, value)


class OrderedEverythingCourse(EverythingCourse):
    async def _begin(self, *, is_tiered_late: bool) -> None:
        jobs = OrderedJobs(self._cluster, self._cluster.ledger)
        for worker in self._clients.workers:
            worker._ledger = jobs
        with patch.dict("tests.simulation.queues.course.SETTINGS", {keys.SHARE_ORDER: "key"}):
            await super()._begin(is_tiered_late=is_tiered_late)
