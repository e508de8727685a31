"""Workers of one share group, of both kinds. They lose answers, outstay their locks, and stay with former leaders."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Any, Final

from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.share.state import SharedPartition, Verdict
from broker.shares.calls import CANCEL_REQUESTED, AcquiredJobs, AcquireJobs, AwaitJobs, SettleJobs, Settlement
from broker.transactions.transaction import TransactionPartition
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.queues.ledger import Delivery, Ledger
from tests.simulation.transactions.topics import data_partitions, key_of
from wire.errors import RefusedError
from wire.messages import ApiKey
from wire.messages.share_acknowledge import (
    AcknowledgementBatch,
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareAcknowledgeRequest,
)
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from wire.record_batch import iterate_batches

GROUP: Final = "queue"
LOCK_MS: Final = 400
WAIT_MS: Final = 200
ANSWER_S: Final = 2.5
LOST_ANSWERS: Final = 0.03
WORK_S: Final = (*[0.005] * 6, 0.1, 1.1 * LOCK_MS / 1000)
VERDICTS: Final = (*[Verdict.ACCEPT] * 5, Verdict.RELEASE, Verdict.RELEASE, Verdict.REJECT, Verdict.RENEW)


class Worker(Client, ABC):
    """Works on one partition at a time."""

    verdicts: tuple[Verdict, ...] = VERDICTS

    def __init__(self, cluster: SimulatedCluster, number: int, ledger: Ledger) -> None:
        super().__init__(cluster, number)
        self.is_calm = False
        self.only_source: TransactionPartition | None = None
        self.answer_timeout_s = ANSWER_S
        self._ledger = ledger
        self._leader_id = 0

    async def work(self) -> None:
        while True:
            if not (partitions := data_partitions(self.cluster)):
                await self.rest(0.03)
                continue
            source = self.only_source or self.rng.choice(partitions)
            self._leader_id = self.leader_of(source.partition, source.topic)
            held = await self._begin(source)
            while held:
                await self._judge(held)
                held = await self._acquire(source)
            await self.rest(0.03)

    async def _judge(self, held: list[Delivery]) -> None:
        while held:
            await asyncio.sleep(0 if self.is_calm else self.rng.choice(WORK_S))  # sleeps: virtual time
            some = held[: self.rng.randint(1, len(held))]
            verdict = Verdict.ACCEPT if self.is_calm else self.rng.choice(self.verdicts)
            sent_s = self.cluster.loop.time()
            for one in some:
                self._ledger.on_sent(one, verdict)
            if (succeeded := await self._settle(some, verdict)) is None:
                return
            for one in succeeded:
                self._ledger.on_success(one, verdict, sent_s)
            self._ledger.counts["refused verdicts"] += len(some) - len(succeeded)
            if verdict is not Verdict.RENEW:
                held = held[len(some) :]

    def _received(
        self, source: TransactionPartition, spans: Iterable[tuple[int, int, int]], batches: Any, asked_s: float
    ) -> list[Delivery]:
        values = {one.offset: int(one.value) for batch in iterate_batches(batches) for one in batch.records()}
        now_s, key = self.cluster.loop.time(), key_of(source)
        held = [
            Delivery(key, offset, count, self.os_process.address, asked_s, now_s, isinstance(self, HttpWorker))
            for first, end, count in spans
            for offset in range(first, end)
        ]
        assert [one.offset for one in held] == list(values)
        for one in held:
            self._ledger.on_delivery(one, values[one.offset])
        return held

    def _loses_answer(self) -> bool:
        return not self.is_calm and self.rng.random() < LOST_ANSWERS

    async def _begin(self, source: TransactionPartition) -> list[Delivery]:
        return await self._acquire(source)

    @abstractmethod
    async def _acquire(self, source: TransactionPartition) -> list[Delivery]: ...

    @abstractmethod
    async def _settle(self, held: list[Delivery], verdict: Verdict) -> list[Delivery] | None:
        """Those for which the verdict has succeeded; None if the worker gives all its records up."""


class Member(Worker):
    """Speaks Kafka's protocol, with a new session for each partition."""

    _session_epoch = 0

    async def _send(self, node_id: int, api_key: ApiKey, version: int, request: Any) -> Any:
        try:
            answer = await self.ask(node_id, api_key, version, request)
        except OSError:
            return None
        return None if answer.error_code or self._loses_answer() else answer

    async def _begin(self, source: TransactionPartition) -> list[Delivery]:
        if self.rng.random() < 0.2:
            names = sorted({one.topic for one in data_partitions(self.cluster)})
            joining = ShareGroupHeartbeatRequest(GROUP, f"m{self.os_process.address}", 0, None, names)
            await self._send(self.leader_of(0, OFFSETS_TOPIC), ApiKey.SHARE_GROUP_HEARTBEAT, 1, joining)
        self._session_epoch = 0
        return await self._acquire(source)

    async def _in_session(self, api_key: ApiKey, kind: Any, named: AcknowledgeTopic, **fields: Any) -> Any:
        """The answer's part for the partition, if it has one."""
        if self._session_epoch < 0:
            return None
        session = {"member_id": f"m{self.os_process.address}", "share_session_epoch": self._session_epoch}
        answer = await self._send(
            self._leader_id, api_key, 2, kind(group_id=GROUP, topics=[named], **session, **fields)
        )
        self._session_epoch = -1 if answer is None else self._session_epoch + 1
        return None if answer is None else next((one for topic in answer.responses for one in topic.partitions), None)

    async def _acquire(self, source: TransactionPartition) -> list[Delivery]:
        asked_s, named = (
            self.cluster.loop.time(),
            AcknowledgeTopic(source.topic_id, [AcknowledgePartition(source.partition, [])]),
        )
        wanted = {"max_records": self.rng.randint(1, 5), "max_wait_ms": WAIT_MS}
        part = await self._in_session(ApiKey.SHARE_FETCH, ShareFetchRequest, named, **wanted)
        if part is None or not part.acquired_records:
            return []
        spans = [(one.first_offset, one.last_offset + 1, one.delivery_count) for one in part.acquired_records]
        return self._received(source, spans, part.records, asked_s)

    async def _settle(self, held: list[Delivery], verdict: Verdict) -> list[Delivery] | None:
        (topic_id, partition), batches = (
            held[0].key,
            [AcknowledgementBatch(one.offset, one.offset, [verdict]) for one in held],
        )
        named = AcknowledgeTopic(topic_id, [AcknowledgePartition(partition, batches)])
        is_renewal = verdict is Verdict.RENEW
        part = await self._in_session(ApiKey.SHARE_ACKNOWLEDGE, ShareAcknowledgeRequest, named, is_renew_ack=is_renewal)
        return None if part is None else [] if part.error_code else held


class HttpWorker(Worker):
    """Makes the calls of the HTTP routes, through any node."""

    _lock_id = (0, 0)
    renews_first = False
    verdicts = (*VERDICTS, Verdict.SNOOZE)  # which Kafka's protocol lacks

    async def _call(self, call: BrokerCall[Any]) -> Any:
        cluster = self.cluster
        ready = [process for _, process in sorted(cluster.processes.items()) if process.is_ready]
        ready = [process for process in ready if process.machine.address in cluster.node_ids]
        if not ready:
            return None
        process, answer, leader_id = self.rng.choice(ready), cluster.loop.create_future(), self._leader_id

        async def forward(node: Any) -> None:
            try:
                answer.set_result(await node.shares.context.ask_leader(leader_id, call, ANSWER_S))
            except (RefusedError, OutcomeUnknownError):
                answer.set_result(None)
            except Exception as bug:  # noqa: BLE001 - HTTP would answer 500
                cluster.failed(node.broker_id, bug)

        cluster.loop.create_task(forward(process.node), context=process.os_process.context)
        await asyncio.wait([answer], timeout=ANSWER_S)
        return answer.result() if answer.done() and not self._loses_answer() else None

    async def _acquire(self, source: TransactionPartition) -> list[Delivery]:
        partitions, count = [SharedPartition(*key_of(source))], self.rng.randint(1, 5)
        if not await self._call(AwaitJobs(GROUP, partitions, {}, count, WAIT_MS)):
            return []
        asked_s = self.cluster.loop.time()
        acquired = await self._call(
            AcquireJobs(
                GROUP,
                partitions,
                {},
                count,
                1 << 20,
                None,
                has_records=False,
                is_busy=False,
                renews_first=self.renews_first,
            )
        )
        if acquired is None or not acquired.jobs:
            return []
        self._lock_id = acquired.jobs[0].lock_id
        if not await self._may_start(acquired.jobs[0]):
            return []
        return self._received(source, acquired.jobs[0].spans, acquired.jobs[0].batches, asked_s)

    async def _may_start(self, jobs: AcquiredJobs) -> bool:
        return True

    async def _settle(self, held: list[Delivery], verdict: Verdict) -> list[Delivery] | None:
        """Receipts outlive a leader, so it asks the next one too."""
        partition = SharedPartition(*held[0].key)
        settlements = [Settlement(partition, self._lock_id, verdict, one.offset, one.offset + 1) for one in held]
        failures = await self._call(SettleJobs(GROUP, settlements, None))
        if (topic := self.cluster.watch.image.topics.get(partition.topic_id)) is None:
            return None
        failures = failures and [one for one in failures if one.code != CANCEL_REQUESTED]
        if failures is None or failures:
            self._leader_id = self.leader_of(partition.partition, topic.name)
        failed = range(len(held)) if failures is None else [one.settlement for one in failures]
        return [one for index, one in enumerate(held) if index not in failed]


class RenewingWorker(HttpWorker):
    """Sends `renews_first`, as Kraft's own worker does. Its jobs count as delivered once it has renewed their locks."""

    renews_first = True

    async def _may_start(self, jobs: AcquiredJobs) -> bool:
        renewals = [Settlement(jobs.partition, jobs.lock_id, Verdict.RENEW, first, end) for first, end, _ in jobs.spans]
        sent_s = self.cluster.loop.time()
        is_renewed = await self._call(SettleJobs(GROUP, renewals, None)) == []
        for first, end, _ in jobs.spans if is_renewed else ():
            self._ledger.on_first_renewal(tuple(jobs.partition), range(first, end), sent_s)
        self._ledger.counts["first renewals" if is_renewed else "failed first renewals"] += 1
        return is_renewed
