"""Runs in which an operator backs partitions up and restores them, while transactions go on and everything fails.

Commands fail or are interrupted and run again, sometimes twice at once. In the end each replica of each restored topic
must have exactly the records of its copy that clients know as committed (R5).
"""

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any, Final, NamedTuple
from unittest.mock import Mock, patch
from uuid import UUID

from archive import manifests, objects
from archive.checkpoints import PartitionCopy
from archive.names import Writer
from archive.partition_files import PartitionFiles
from archive.store import StoreError
from cli.backups import archived_records, partition_backup
from cli.backups.partition_backup import PartitionBackup
from cli.backups.partition_restore import PartitionRestore
from cli.terminal.failure import ExitCode, Failure
from logstore.partition_log import PartitionLog
from metadata.requests import AdminRequest, AlterConfigsRequest, ConfigChange, CreateTopicRequest
from metadata.topic_configs import MIRROR_SOURCE
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.backups.requests import SimulatedRoutes
from tests.simulation.harness.checkers.shadow import BROKERS_VALUE_MAX, values_of
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.course import HEALED_WITHIN_S
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.tiering.store import SimulatedStore
from tests.simulation.transactions.course import MixedFaultsCourse
from tests.simulation.transactions.faults import TransactionNemesis
from tests.simulation.transactions.topics import data_partitions, key_of
from wire.record_batch import NO_PRODUCER_ID, iterate_batches

SMALL_SIZES: Final = (
    (objects, "BLOCK_BYTES", 50),
    (archived_records, "BLOCK_BYTES", 50),
    (manifests, "PAGE_ENTRIES", 3),
    (partition_backup, "SAVE_S", 0.1),
)
INTERRUPTED_AFTER_S: Final = (0.05, 0.2, 5.0, 5.0)
RESTORES_MAX: Final = 2
"""Of each partition."""


class BackupNemesis(TransactionNemesis):
    """Destroys no disk: only for the topics that `Watch` follows does it know which replica is the last good one."""

    def __init__(self, cluster: SimulatedCluster, **how: Any) -> None:
        super().__init__(cluster, **how)
        for name in ("disk error", "unreadable disk", "lost disk", "bit rot", "delete topic"):
            del self._faults[name]
        self.store = SimulatedStore(cluster.loop, Random(f"{cluster.seed} store"))
        self._faults["store down"] = lambda: self._fail_store(is_down=True)
        self._faults["store without answers"] = lambda: self._fail_store(unanswered_share=0.4)

    def _fail_store(self, **how: object) -> str:
        vars(self.store).update(how)
        self._later(for_s := self.rng.choice([0.2, 1.0]), self.store.heal)
        return f"for {for_s} s"

    def stop(self) -> None:
        super().stop()
        self.store.heal()


class Restored(NamedTuple):
    source: Key
    copy: PartitionCopy
    topic_id: UUID


class BackupCourse(MixedFaultsCourse):
    _nemesis: BackupNemesis

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        self._restored: list[Restored] = []
        self._numbers = itertools.count()

    async def run(self) -> None:
        with contextlib.ExitStack() as stack:
            for module, name, value in SMALL_SIZES:
                stack.enter_context(patch.object(module, name, value))
            await super().run()
        await self._cluster.run_for(1.5)  # requests that are still under way must write nothing
        for restored in self._restored:
            self._check(restored)

    async def _work(self) -> None:
        cluster, operators = self._cluster, []
        for key in map(key_of, data_partitions(cluster)):
            client = Client(cluster, next(self._history.client_numbers))
            operators.append(client.run(self._operate(client.rng, key), "operator"))
        await super()._work()
        await cluster.until(lambda: all(one.done() for one in operators), "all restores complete", HEALED_WITHIN_S)

    async def _operate(self, rng: Random, key: Key) -> None:
        files = PartitionFiles(self._nemesis.store, *key)
        writer, routes, copy = Writer(UUID(int=0), rng.getrandbits), SimulatedRoutes(self._cluster, rng, *key), None

        async def back_up() -> None:
            nonlocal copy
            backup = PartitionBackup(files, writer, copy, name=str(key))
            try:
                await backup.run(routes, Mock())
            finally:
                copy = backup.copy

        for _ in range(RESTORES_MAX):
            for _ in range(3):
                await asyncio.sleep(rng.uniform(0, 0.6))  # sleeps: virtual time
                await self._repeat(rng, back_up)
                self.transactions["backups"] += 1
            await self._restore(rng, files, copy)

    async def _restore(self, rng: Random, files: PartitionFiles, copy: PartitionCopy) -> None:
        cluster, name = self._cluster, f"restored-{next(self._numbers)}"
        configs = (*cluster.topic_configs, ConfigChange(name=MIRROR_SOURCE, value="a backup"))
        creation = CreateTopicRequest(name=name, partitions_count=1, replication_factor=3, configs=configs)
        await self._administer(rng, creation, lambda: cluster.watch.image.topic(name) is not None)
        topic_id = cluster.watch.image.topic_ids[name]
        routes = SimulatedRoutes(cluster, rng, topic_id, 0)

        def restore() -> Awaitable[None]:
            return self._repeat(rng, lambda: PartitionRestore(files, copy, routes, name=name).run(Mock()))

        commands = [asyncio.ensure_future(restore()) for _ in range(rng.choice([1, 1, 2]))]
        _, others = await asyncio.wait(commands, return_when=asyncio.FIRST_COMPLETED)
        for command in commands:
            command.cancel() if command in others else command.result()
        opening = AlterConfigsRequest(name=name, changes=(ConfigChange(name=MIRROR_SOURCE, operation="DELETE"),))
        await self._administer(rng, opening, lambda: MIRROR_SOURCE not in cluster.watch.image.topics[topic_id].configs)
        self._restored.append(Restored((files.topic_id, files.partition), copy, topic_id))
        self.transactions["restores"] += 1

    async def _repeat(self, rng: Random, command: Callable[[], Awaitable[None]]) -> None:
        """Run a command until it succeeds."""
        while True:
            try:
                async with asyncio.timeout(rng.choice(INTERRUPTED_AFTER_S)):
                    return await command()
            except (TimeoutError, Failure, StoreError) as error:
                if type(error) not in {TimeoutError, Failure, StoreError} or (
                    isinstance(error, Failure) and error.exit_code is ExitCode.CONFLICT
                ):
                    raise ViolationError("R5", f"a command can't go on: {error}") from error
                self.transactions["commands cut short"] += 1
            await asyncio.sleep(0.05)  # sleeps: virtual time

    async def _administer(self, rng: Random, request: AdminRequest, is_done: Callable[[], bool]) -> None:
        while not is_done():
            if ready := [node_id for node_id, process in sorted(self._cluster.processes.items()) if process.is_ready]:
                self._cluster.ask(rng.choice(ready), request)
            await asyncio.sleep(0.1)  # sleeps: virtual time

    def _check(self, restored: Restored) -> None:
        copy, cluster = restored.copy, self._cluster
        committed = cluster.checkers(*restored.source).committed
        outcomes = {
            (offset, value): self._history.is_committed(value)
            for offset, (_, value) in enumerate(committed[copy.start_offset : copy.end_offset], copy.start_offset)
            if value > BROKERS_VALUE_MAX
        }
        for node_id in cluster.watch.image.topics[restored.topic_id].partitions[0].replicas:
            log = cluster.processes[node_id].node.replica(restored.topic_id, 0).log
            found = _records_in(log, copy.start_offset)
            wrong = [one for one in found if outcomes.get(one, False) is False]
            missing = [one for one, is_committed in outcomes.items() if is_committed and one not in found]
            if wrong or missing or log.log_end_offset != copy.end_offset or log.log_start_offset > copy.start_offset:
                raise ViolationError("R5", f"{log} of node {node_id}, from {copy}, has {wrong} and lacks {missing}")
        self.transactions["restored records"] += len(found)


def _records_in(log: PartitionLog, start_offset: int) -> list[tuple[int, int]]:
    """(offset, value) of each record from the start on."""
    found, offset = [], max(start_offset, log.log_start_offset)
    while offset < log.log_end_offset:
        piece = log.read(offset, max_bytes=1 << 20, upper_offset=log.log_end_offset)
        data, offset = piece.data, piece.next_offset
        for batch in iterate_batches(data):
            if not batch.is_control:
                if batch.producer_id != NO_PRODUCER_ID or batch.is_transactional:
                    raise ViolationError("R5", f"{log} has {batch} with a producer")
                found += [one for one in enumerate(values_of(batch), batch.base_offset) if one[0] >= start_offset]
    return found
