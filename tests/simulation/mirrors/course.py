"""Runs in which mirrors copy each partition into another topic, while transactions go on and everything fails.

A mirror fetches over the simulated network, and writes with the simulated requests of a restore. It is killed and
started again, sometimes beside a second one. A producer tries the copy all the time, which is promoted meanwhile. Each
replica must have exactly the source's committed records (M1) without producers (M3), and then only the producer's (M2).
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from random import Random
from typing import Any, Final
from unittest.mock import Mock, patch
from uuid import UUID

from broker.node import Node
from broker.replication.replica import ACKS_ALL, Replica
from cli.mirroring import fetcher, mirror_run
from cli.mirroring.mirror_run import MirrorChoices, MirrorRun
from cli.mirroring.source import Source
from cli.mirroring.source_connection import Address
from cli.mirroring.source_login import SourceLogin
from cli.mirroring.topics import MirroredTopic
from cli.terminal.failure import Failure
from logstore.partition_log import PartitionLog
from metadata.requests import AlterConfigsRequest, ConfigChange, CreateTopicRequest
from metadata.topic_configs import MIRROR_SOURCE
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.backups.course import BackupCourse
from tests.simulation.backups.requests import SimulatedRoutes
from tests.simulation.harness.checkers.shadow import BROKERS_VALUE_MAX, values_of
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.machines.machine import MACHINE_EPOCH_MS
from tests.simulation.harness.machines.process import port_of
from wire.record_batch import NO_PRODUCER_ID, build_batch, iterate_batches

SHORT_TIMES: Final = ((fetcher, "FETCH_BYTES", 400), (fetcher, "ROUND_S", 0.05), (fetcher, "ANSWER_S", 1.5))
KILLED_AFTER_S: Final = (0.05, 0.3, 1.0, 3.0)
PROMOTED_AFTER_S: Final = (1.5, 3.0, 6.0)
OWN_VALUE: Final = 10**9
"""Of the records that the producer sends to the copy."""


@dataclass
class Mirrored:
    source: Key
    topic_id: UUID
    copied_to: int = 0
    """The highest end that a mirror has taken for committed."""
    is_promoting: bool = False
    own_count: int = 0


class SimulatedDestination:
    leader_id = None

    def __init__(self, routes: SimulatedRoutes, *_: object) -> None:
        self._routes = routes

    @contextlib.asynccontextmanager
    async def borrow_routes(self) -> AsyncIterator[SimulatedRoutes]:
        yield self._routes


class MirrorCourse(BackupCourse):
    async def run(self) -> None:
        with contextlib.ExitStack() as stack:
            for module, name, value in (*SHORT_TIMES, (mirror_run, "TargetPartition", SimulatedDestination)):
                stack.enter_context(patch.object(module, name, value))
            await super().run()

    async def _operate(self, rng: Random, key: Key) -> None:
        cluster, name = self._cluster, f"mirrored-{next(self._numbers)}"
        configs = (*cluster.topic_configs, ConfigChange(name=MIRROR_SOURCE, value="a source"))
        creation = CreateTopicRequest(name=name, partitions_count=1, replication_factor=3, configs=configs)
        await self._administer(rng, creation, lambda: cluster.watch.image.topic(name) is not None)
        mirrored = Mirrored(key, cluster.watch.image.topic_ids[name])
        routes = SimulatedRoutes(cluster, rng, mirrored.topic_id, 0)
        work = [self._mirror_again(rng, mirrored, routes) for _ in range(rng.choice([1, 1, 2]))]
        tasks = [asyncio.ensure_future(one) for one in (*work, self._produce(mirrored, routes))]

        async def until(is_done: Any) -> None:
            while not is_done():
                await asyncio.wait(tasks, timeout=0.1)
                for task in filter(asyncio.Future.done, tasks):
                    task.result()

        promotion_s = cluster.loop.time() + rng.choice(PROMOTED_AFTER_S)
        await until(lambda: cluster.loop.time() > promotion_s)
        mirrored.is_promoting = True
        opening = AlterConfigsRequest(name=name, changes=(ConfigChange(name=MIRROR_SOURCE, operation="DELETE"),))
        topic_id = mirrored.topic_id
        await self._administer(rng, opening, lambda: MIRROR_SOURCE not in cluster.watch.image.topics[topic_id].configs)
        await until(lambda: mirrored.own_count >= 2)
        for task in tasks:
            task.cancel()
        self._restored.append(mirrored)

    async def _mirror_again(self, rng: Random, mirrored: Mirrored, routes: SimulatedRoutes) -> None:
        while True:
            addresses = [Address("127.0.0.1", port_of(node_id)) for node_id in rng.sample(self._cluster.node_ids, 2)]
            source = Source(addresses, SourceLogin())
            with contextlib.closing(source), contextlib.suppress(TimeoutError, Failure):
                async with asyncio.timeout(rng.choice(KILLED_AFTER_S)):
                    await self._mirror(source, mirrored, routes)
            self.transactions["mirrors killed"] += 1
            await asyncio.sleep(0.05)  # sleeps: virtual time

    async def _mirror(self, source: Source, mirrored: Mirrored, routes: Any) -> None:
        await source.refresh()
        topic_id, partition = mirrored.source
        if (there := source.topics.get(self._cluster.watch.image.topics[topic_id].name)) is None:
            return
        choices = MirrorChoices(is_topic_selected=bool, is_group_selected=bool, timeout_s=1)
        run = MirrorRun(source, routes, Mock(), choices)

        async def watch() -> None:
            row = {"partition_id": partition, "leader_id": None, "log_end_offset": None}
            run.start_feed(MirroredTopic(source=there, topic_id=""), row)
            feed = run.feeds[there.name, partition]
            while True:
                await asyncio.sleep(0.02)  # sleeps: virtual time
                if feed.mirror is not None:
                    mirrored.copied_to = max(mirrored.copied_to, feed.mirror.end_offset)
                if feed.is_stopped:
                    run.troubles.show()
                    raise ViolationError("M1", f"the source has lost nothing, but: {run.troubles.shown}")

        await run.supervise(watch())

    async def _produce(self, mirrored: Mirrored, routes: SimulatedRoutes) -> None:
        async def write(node: Node, replica: Replica) -> None:
            batch = build_batch([(None, b"%d" % OWN_VALUE, (), MACHINE_EPOCH_MS)])
            await replica.append(batch, acks=ACKS_ALL, timeout_ms=500)
            if not mirrored.is_promoting:
                self._cluster.failed(node.broker_id, ViolationError("M2", "a producer has written to a mirror"))

        while True:
            with contextlib.suppress(Failure):
                await routes._ask(write)
                mirrored.own_count += 1
            await asyncio.sleep(0.2)  # sleeps: virtual time

    def _check(self, mirrored: Any) -> None:
        cluster = self._cluster
        checkers = cluster.checkers(*mirrored.source)
        outcomes = {
            (offset, value): self._history.is_committed(value)
            for offset, (_, value) in enumerate(checkers.committed)
            if value > BROKERS_VALUE_MAX
        }
        for node_id in cluster.watch.image.topics[mirrored.topic_id].partitions[0].replicas:
            log = cluster.processes[node_id].node.replica(mirrored.topic_id, 0).log
            found = _records_in(log)
            promoted_at = next(offset for offset, value in found if value == OWN_VALUE)
            if late := [one for one in found if one[0] > promoted_at and one[1] != OWN_VALUE]:
                raise ViolationError("M2", f"{log} of node {node_id} has copies after its promotion: {late}")
            copied = [one for one in found if one[0] < promoted_at]
            wrong = [one for one in copied if outcomes.get(one, False) is False]
            kept = range(checkers.deleted_to, promoted_at)
            missing = [one for one, outcome in outcomes.items() if outcome and one[0] in kept and one not in copied]
            if wrong or missing or promoted_at < mirrored.copied_to or log.log_start_offset > checkers.deleted_to:
                finding = f"was copied to {mirrored.copied_to}, ends at {promoted_at}, has {wrong} and lacks {missing}"
                raise ViolationError("M1", f"{log} of node {node_id} {finding}")
        self.transactions["mirrored records"] += len(copied)


def _records_in(log: PartitionLog) -> list[tuple[int, int]]:
    """(offset, value) of each record."""
    found, offset = [], log.log_start_offset
    while offset < log.log_end_offset:
        piece = log.read(offset, max_bytes=1 << 20, upper_offset=log.log_end_offset)
        data, offset = piece.data, piece.next_offset
        for batch in iterate_batches(data):
            if not batch.is_control:
                if batch.producer_id != NO_PRODUCER_ID or batch.is_transactional:
                    raise ViolationError("M3", f"{log} has {batch} with a producer")
                found += [
                    one for one in enumerate(values_of(batch), batch.base_offset) if one[0] >= log.log_start_offset
                ]
    return found
