"""One instance of a transactional producer: it retries as Kafka's clients do, and reports its answers to the history.

It also loses answers, and sends late copies of its requests. In the old way all transactions of an epoch look alike, so
no broker can keep a late EndTxn, TxnOffsetCommit or unwritten batch out of the next one. A producer of that way raises
its epoch first if such a request may be under way (`has_strays`). Copies of written batches need no new epoch.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from broker.producer import Producer
from broker.transactions.transaction import TransactionPartition
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.clients.client_connection import connect
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.process import port_of
from tests.simulation.transactions.history import Attempt, History, Witness
from tests.simulation.transactions.requests import NO_PRODUCER, Request, Requests
from tests.simulation.transactions.topics import key_of
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey

LATE_S: Final = (0.0, 0.002, 0.01, 0.1, 0.5)
PAUSE_S_MAX: Final = 0.3
RETRIABLE: Final = {
    ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.KAFKA_STORAGE_ERROR,
}  # fmt: skip


class TransactionalProducer(Client):
    """Its methods raise RefusedError for an answer that a retry cannot change."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        history: History,
        transactional_id: str,
        *,
        raises_epochs: bool,
        timeout_ms: int,
    ) -> None:
        super().__init__(cluster, next(history.client_numbers))
        self.instance = history.new_instance(transactional_id)
        self.requests = Requests(transactional_id, raises_epochs, key_for=cluster.key_for)
        self.fault_rate = 0.0
        """The share of answers that are lost, and of requests that are copied."""
        self.has_strays = False
        self._history = history
        self._timeout_ms = timeout_ms
        self._sequences = Counter[TransactionPartition]()

    async def init(self) -> None:
        """Start, or abort and go on in a new epoch (KIP-360)."""
        answer = await self._call(self.requests.init(self._timeout_ms))
        self._history.fence_predecessors(self.instance)
        self._enter_epoch(answer)

    def begin(self) -> Attempt:
        return self._history.new_attempt(self.instance)

    async def add(self, partitions: Sequence[TransactionPartition]) -> None:
        if not self.requests.raises_epochs:
            await self._call(self.requests.add_partitions(partitions))

    async def write(self, attempt: Attempt, target: TransactionPartition) -> None:
        """Send one batch until it is acknowledged."""
        watch, key = self.cluster.watch, key_of(target)
        checkers = watch.of(key)
        values = [self._history.new_value(attempt, key) for _ in range(self.rng.choice((1, 1, 3)))]
        (checkers.sent if self.requests.raises_epochs else watch.sent_by_name).update(values)
        request, sent_after = self.requests.produce(target, self._sequences[target], values), checkers.last_acknowledged
        self._sequences[target] += len(values)
        base_offset = (await self._call(request)).responses[0].partition_responses[0].base_offset
        for other in watch.partitions.values():
            if other is not checkers and any(one[1] == values[0] for one in other.committed[base_offset:]):
                raise RefusedError(ErrorCode.UNKNOWN_TOPIC_ID, "another topic of the same name has the batch")
        self.outcomes["ok"] += 1
        for offset, value in enumerate(values, base_offset):
            checkers.acknowledge(offset, value, sent_after=sent_after)
            attempt.offsets[value] = offset

    async def commit_offset(self, attempt: Attempt) -> None:
        if not self.requests.raises_epochs:
            await self._call(self.requests.add_offsets())
        await self._call(self.requests.commit_offset(attempt.number))
        attempt.has_offset = True
        self._history.counts["with offsets"] += 1

    async def end(self, attempt: Attempt, *, commits: bool) -> None:
        """Commit or abort; now and then ask for the opposite afterwards, which the coordinator must refuse (T2)."""
        attempt.may_commit |= commits
        answer = await self._call(self.requests.end(commits=commits))
        self._history.on_outcome(attempt, Witness.END_TXN, commits=commits)
        if self.rng.random() < self.fault_rate and not self.needs_new_epoch:
            with suppress(RefusedError):
                await self._retry(self.requests.end(commits=not commits))
                self._history.on_outcome(attempt, Witness.END_TXN, commits=not commits)
        if self.requests.raises_epochs:
            self._enter_epoch(answer)

    @property
    def needs_new_epoch(self) -> bool:
        return self.has_strays and not self.requests.raises_epochs

    def die(self) -> None:
        self.cluster.loop.keep_unfinished(self.os_process)
        self.os_process.kill()
        self.cluster.network.died(self.os_process, silently=False)

    def _enter_epoch(self, answer: Any) -> None:
        if self.requests.producer.producer_id not in (NO_PRODUCER.producer_id, answer.producer_id):
            self._history.counts["epoch overflows"] += 1
        self.requests = self.requests._replace(producer=Producer(answer.producer_id, answer.producer_epoch))
        self._sequences.clear()
        self.has_strays = False

    # ---- requests

    async def _call(self, request: Request) -> Any:
        is_zombie = self.instance.is_fenced
        self._history.counts["requests of zombies"] += is_zombie
        if self.rng.random() < self.fault_rate:
            self._on_stray(request)
            self.run(self._send_copy(request), "late copy")
        answer = await self._retry(request)
        if is_zombie and request.api_key not in (ApiKey.ADD_PARTITIONS_TO_TXN, ApiKey.ADD_OFFSETS_TO_TXN):
            raise ViolationError(
                "T4", f"{request.api_key.name} of {self.requests} succeeds after its successor's start"
            )
        return await self._repeat(request, answer) if self.rng.random() < self.fault_rate else answer

    async def _repeat(self, request: Request, lost: Any) -> Any:
        self._history.counts["repeats after lost answers"] += 1
        await asyncio.sleep(self.rng.choice(LATE_S))  # sleeps: virtual time
        try:
            answer = await self._retry(request)
        except RefusedError as refused:
            self._compare(request, lost, refused.code)
            raise
        self._compare(request, lost, answer)
        return answer

    def _compare(self, request: Request, first: object, second: object) -> None:
        is_recovery = request.api_key is ApiKey.INIT_PRODUCER_ID and self.requests.producer != NO_PRODUCER
        if is_recovery or (request.api_key is ApiKey.END_TXN and not self.needs_new_epoch):
            self._history.check_repeat(self.instance, first, second)

    async def _retry(self, request: Request) -> Any:
        pause_s = 0.02
        while True:
            node_id = self.leader_of(request.partition, request.topic)
            try:
                answer = await self.ask(node_id, request.api_key, request.version, request.message)
            except ConnectionRefusedError:
                pass
            except OSError:
                self.outcomes["unknown"] += 1
                self._on_stray(request)
            else:
                if (code := ErrorCode(request.code_of(answer))) is ErrorCode.NONE:
                    return answer
                self.outcomes[code.name] += 1
                if code not in RETRIABLE:
                    raise RefusedError(code, f"{request.api_key.name} of {self.requests}: {code.name}")
            await asyncio.sleep(pause_s)  # sleeps: virtual time
            pause_s = min(3 * pause_s, PAUSE_S_MAX)

    def _on_stray(self, request: Request) -> None:
        self.has_strays |= request.api_key is not ApiKey.PRODUCE
        if self.requests.producer == NO_PRODUCER:
            self._history.lost_starts.add(self.instance.transactional_id)

    async def _send_copy(self, request: Request) -> None:
        await asyncio.sleep(self.rng.choice(LATE_S))  # sleeps: virtual time
        with suppress(OSError):
            connection = await connect(port_of(self.leader_of(request.partition, request.topic)))
            self._history.counts["late copies"] += 1
            await connection.send(request.api_key, request.version, request.message)
            connection.close()
