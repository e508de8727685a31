"""The requests of a backup and a restore, without HTTP: they are late, lose their answers and are repeated."""

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import Context
from random import Random
from typing import Any, Final, TypeVar
from uuid import UUID

from broker.backups import copied_batches, next_object
from broker.errors import ExpectedOffsetError, MirrorStateError, OutcomeUnknownError
from broker.node import Node
from broker.record_deletion import delete_records
from broker.replication.replica import Replica
from cli.terminal.failure import Failure
from logstore.log_answers import OffsetOutOfRangeError
from tests.simulation.harness.machines.cluster import SimulatedCluster
from wire.errors import RefusedError

T = TypeVar("T")
OBJECT_BYTES: Final = 900
ANSWER_S: Final = 0.7
ATTEMPTS: Final = 6
DELAYS_S: Final = (*[0.002] * 30, 0.2, 1.0)
LOST_ANSWERS: Final = 0.05


class SimulatedRoutes:
    """A `PartitionReader` and a `PartitionWriter`."""

    def __init__(self, cluster: SimulatedCluster, rng: Random, topic_id: UUID, partition: int) -> None:
        self._cluster = cluster
        self._rng = rng
        self._key = topic_id, partition

    async def read_object(self, offset: int, last: next_object.LastBatch | None) -> next_object.NextObject | None:
        async def read(_: Node, replica: Replica) -> next_object.NextObject | None:
            try:
                return await next_object.read_next_object(replica, offset, last, max_bytes=OBJECT_BYTES)
            except OffsetOutOfRangeError:
                return None

        return await self._ask(read)

    async def append(self, expected_offset: int, batches: bytearray) -> int:
        return await self._ask(
            lambda _, replica: copied_batches.append_batches(replica, batches, expected_offset=expected_offset)
        )

    async def end_at(self, expected_offset: int, end_offset: int) -> None:
        await self._ask(
            lambda node, replica: copied_batches.end_log_at(
                replica,
                end_offset,
                expected_offset=expected_offset,
                producer_ids=node.producer_ids,
                now_ms=node.clock.wall_ms(),
            )
        )

    async def start_at(self, start_offset: int) -> None:
        await self._ask(
            lambda node, replica: delete_records(
                replica, start_offset, image=lambda: node.image, purgatory=node.purgatory, timeout_s=ANSWER_S
            )
        )

    async def committed_end(self) -> int:
        async def read(_: Node, replica: Replica) -> int:
            return replica.high_watermark

        return await self._ask(read)

    async def trim_mirror(self, start_offset: int) -> None:
        await self._ask(
            lambda node, replica: delete_records(
                replica,
                start_offset,
                image=lambda: node.image,
                purgatory=node.purgatory,
                timeout_s=ANSWER_S,
                only_mirror=True,
            )
        )

    async def _ask(self, work: Callable[[Node, Replica], Awaitable[T]]) -> T:
        """Ask a broker that takes itself for the leader, which may be a former one."""
        for _ in range(ATTEMPTS):
            answer: asyncio.Future[Any] = self._cluster.loop.create_future()
            self._cluster.loop.call_later(self._rng.choice(DELAYS_S), self._arrive, work, answer, context=Context())
            await asyncio.wait([answer], timeout=ANSWER_S)
            if answer.done() and self._rng.random() >= LOST_ANSWERS:
                result, error = answer.result()
                if isinstance(error, ExpectedOffsetError):
                    raise error
                if isinstance(error, MirrorStateError):
                    break
                if error is None:
                    return result
            await asyncio.sleep(0.05)  # sleeps: virtual time
        raise Failure("no answer")

    def _arrive(self, work: Callable[[Node, Replica], Awaitable[Any]], answer: "asyncio.Future[Any]") -> None:
        leaders = [
            process
            for _, process in sorted(self._cluster.processes.items())
            if process.node is not None
            and any(one.key == self._key and one.is_leader for one in process.node.replicas())
        ]
        if not leaders:
            return
        process = self._rng.choice(leaders)

        async def handle(node: Node) -> None:
            try:
                answer.set_result((await work(node, node.replica(*self._key)), None))
            except (RefusedError, OutcomeUnknownError) as error:
                answer.set_result((None, error))
            except Exception as bug:  # noqa: BLE001 - HTTP would answer 500
                self._cluster.failed(node.broker_id, bug)

        self._cluster.loop.create_task(handle(process.node), context=process.os_process.context)
