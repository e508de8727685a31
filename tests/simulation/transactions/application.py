"""An application that runs one transaction after another, in instances that die, stall and replace each other."""

import asyncio
from collections import Counter
from contextlib import suppress
from contextvars import Context
from random import Random
from typing import Final

from broker.transactions.transaction import TransactionPartition
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.transactions.history import Attempt, History
from tests.simulation.transactions.producer import TransactionalProducer
from tests.simulation.transactions.reader import CommittedReader
from tests.simulation.transactions.topics import data_partitions
from wire.errors import RefusedError

TIMEOUTS_MS: Final = (400, 1_500, 2_500, 2_500)
ANSWER_TIMEOUT_S: Final = 1.5
FAULT_RATE: Final = 0.06
REPLACED: Final = 0.15
"""The share of transactions during which the instance dies or becomes a zombie."""
REPLACED_AFTER_S: Final = (0.005, 0.02, 0.05)
ABORTED_EARLY: Final = 0.1
"""The share of transactions that are aborted while their writes are in flight."""
COMMITS: Final = 0.75
WITH_OFFSET: Final = 0.5
PAUSES_S: Final = (0.0, 0.0, 0.05, 0.5)


class Application:
    """Successors may use the other way of KIP-890."""

    def __init__(self, cluster: SimulatedCluster, history: History, number: int, outcomes: Counter[str]) -> None:
        self.is_calm = False
        """Its instances no longer fail, and it stops after its next commit."""
        self.is_done = False
        self._cluster = cluster
        self._history = history
        self._outcomes = outcomes
        self._rng = Random(f"{cluster.seed} application {number}")
        self._raises_epochs = number % 2 == 0
        self._reader = CommittedReader(cluster, history)
        self._current: TransactionalProducer | None = None

    def start(self, transactional_id: str | None = None) -> None:
        """Start an instance, by default with a new id."""
        self._current = producer = TransactionalProducer(
            self._cluster,
            self._history,
            transactional_id or f"id-{len(self._history.instances)}",
            raises_epochs=self._raises_epochs,
            timeout_ms=self._rng.choice(TIMEOUTS_MS),
        )
        producer.outcomes, producer.fault_rate, producer.answer_timeout_s = self._outcomes, FAULT_RATE, ANSWER_TIMEOUT_S
        producer.run(self._work(producer), "transactions")

    async def _work(self, producer: TransactionalProducer) -> None:
        await producer.init()
        partitions = data_partitions(self._cluster)
        with suppress(RefusedError):  # it is fenced
            while not self.is_done:
                if not await self._transact(producer, partitions) or producer.needs_new_epoch:
                    await producer.init()
                    partitions = data_partitions(self._cluster)
                await self._pause()
        if producer is self._current and not self.is_done:
            self.start(producer.instance.transactional_id)

    async def _transact(self, producer: TransactionalProducer, partitions: list[TransactionPartition]) -> bool:
        """Run one transaction; returns False if the producer must recover."""
        rng, attempt, is_last = self._rng, producer.begin(), self.is_calm
        if not is_last and rng.random() < REPLACED:
            after_s = rng.uniform(0, rng.choice(REPLACED_AFTER_S))
            self._cluster.loop.call_later(after_s, self._replace, producer, context=Context())
        try:
            is_whole = await self._write_all(producer, attempt, rng.sample(partitions, rng.randint(1, len(partitions))))
            is_whole &= producer.requests.raises_epochs or partitions == data_partitions(self._cluster)
            self._check_offset(attempt, is_stable=False)
            if is_whole and not is_last:
                await self._pause()
            commits = is_whole and (is_last or rng.random() < COMMITS)
            await producer.end(attempt, commits=commits)
        except RefusedError:
            return False
        self._check_offset(attempt, is_stable=True)
        self.is_done |= is_last and commits
        return partitions == data_partitions(self._cluster) and (is_whole or producer.requests.raises_epochs)

    async def _write_all(
        self, producer: TransactionalProducer, attempt: Attempt, partitions: list[TransactionPartition]
    ) -> bool:
        """Write to the partitions side by side; returns whether everything was acknowledged."""
        await producer.add(partitions)
        writes = [asyncio.create_task(self._write(producer, attempt, one)) for one in partitions]
        if self._rng.random() < WITH_OFFSET:
            writes.append(asyncio.create_task(producer.commit_offset(attempt)))
        abort_after_s = self._rng.uniform(0, 0.003) if self._rng.random() < ABORTED_EARLY else None
        await asyncio.wait(writes, timeout=abort_after_s)
        for write in writes:
            write.cancel()
        errors = [error for error in await asyncio.gather(*writes, return_exceptions=True) if error is not None]
        for error in errors:
            if not isinstance(error, RefusedError | asyncio.CancelledError):
                raise error
        producer.has_strays |= bool(errors)
        return not errors

    async def _write(self, producer: TransactionalProducer, attempt: Attempt, target: TransactionPartition) -> None:
        for _ in range(self._rng.choice((1, 1, 2))):
            await producer.write(attempt, target)

    def _check_offset(self, attempt: Attempt, *, is_stable: bool) -> None:
        if attempt.has_offset:
            self._reader.run(self._fetch_offset(attempt.instance.transactional_id, is_stable=is_stable), "offset")

    async def _fetch_offset(self, group_id: str, *, is_stable: bool) -> None:
        await self._pause()
        await self._reader.fetch_offset(group_id, is_stable=is_stable)

    async def _pause(self) -> None:
        await asyncio.sleep(self._rng.choice(PAUSES_S))  # sleeps: virtual time

    def _replace(self, producer: TransactionalProducer) -> None:
        """Start a successor; if it takes a new id, only the timeout ends what the dead instance has left."""
        if producer is not self._current or self.is_calm:
            return
        transactional_id: str | None = producer.instance.transactional_id
        if self._rng.random() < 0.5:
            self._history.counts["dead clients"] += 1
            producer.die()
            transactional_id = self._rng.choice((transactional_id, None))
        else:
            self._history.counts["zombies"] += 1
            producer.os_process.stop()
            self._cluster.loop.call_later(self._rng.choice((0.0, 0.1, 0.5)), producer.os_process.resume)
        self._raises_epochs ^= self._rng.random() < 0.2
        self.start(transactional_id)
