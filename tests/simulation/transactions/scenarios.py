"""Orders of events that random faults seldom reach, or after which other guards hide a bug; the usual checkers judge.

Each has one producer of the old way, whose transactions all have the same epoch.
"""

from abc import abstractmethod
from collections.abc import Callable
from contextlib import suppress
from typing import Final
from unittest.mock import MagicMock, patch

from broker.calls.connection import CallConnection
from broker.controller.controller_session import ControllerSession
from broker.groups.host import OFFSETS_TOPIC
from broker.transactions.host import TRANSACTIONS_TOPIC
from logstore.files.partition_folder import folder_name
from logstore.set_aside import SET_ASIDE
from metadata.requests import ElectLeadersRequest, PartitionReassignment, ReassignPartitionsRequest
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.process import FETCH_WAIT_MS, SESSION_TIMEOUT_MS
from tests.simulation.harness.machines.transport import Transport
from tests.simulation.transactions.course import TransactionCourse
from tests.simulation.transactions.faults import calling_end, hold
from tests.simulation.transactions.history import Attempt
from tests.simulation.transactions.producer import TransactionalProducer
from tests.simulation.transactions.reader import CommittedReader
from tests.simulation.transactions.topics import (
    COORDINATORS,
    coordinator_of,
    data_partitions,
    leader_of,
    state_partition,
)
from wire.errors import RefusedError

NAME: Final = "id"
READ_S: Final = 0.5
"""Within this time readers get what is stable."""


class Scenario(TransactionCourse):
    """Begins after a first transaction, which has connected the brokers."""

    timeout_ms = 6_000

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.partitions_count = len(cluster.node_ids)  # each node leads one
        self._client = self._producer(NAME, raises_epochs=False)

    async def _work(self) -> None:
        cluster = self._cluster
        await self._do(self._client, self._client.init())
        await self._end(await self._open(), commits=True)
        self._coordinator = coordinator_of(cluster, NAME)
        led = {leader_of(cluster, one.topic, one.partition): one for one in data_partitions(cluster)}
        self._leader = min(led.keys() - {self._coordinator})
        self._partition = led[self._leader]
        await self._play()
        await self._heal_replicas()

    @abstractmethod
    async def _play(self) -> None:
        """`_leader` leads `_partition`, and is not the coordinator."""

    async def _open(self) -> Attempt:
        return await self._do(self._client, self._fill(self._client))

    async def _end(self, attempt: Attempt, *, commits: bool) -> None:
        await self._do(self._client, self._client.end(attempt, commits=commits))

    async def _try_to_write(self, attempt: Attempt, producer: TransactionalProducer | None = None) -> None:
        with suppress(RefusedError):
            await (producer or self._client).write(attempt, self._partition)

    async def _move(self, controller: int, name: str, partition: int, node_ids: set[int]) -> None:
        cluster = self._cluster
        move = PartitionReassignment(name=name, partition=partition, replicas=tuple(sorted(node_ids)))
        cluster.ask(controller, ReassignPartitionsRequest(assignments=(move,)))
        await cluster.run_for(READ_S)
        assert leader_of(cluster, name, partition) in node_ids

    def _calling_end(self, caller: int, callee: int) -> Transport:
        end = calling_end(self._cluster, caller, callee)
        assert end is not None
        return end

    async def _deliver_marker_late(self, disturb: Callable[[Transport], None]) -> None:
        """Hold a commit marker until `disturb` has caused a second one and the next transaction is open."""
        first, end = await self._open(), self._calling_end(self._coordinator, self._leader)
        release = hold(self._cluster, end.peer)
        await self._end(first, commits=True)
        disturb(end)
        second = await self._open()
        release()
        await self._cluster.run_for(READ_S)
        await self._end(second, commits=False)


class OvertakenMarker(Scenario):
    """The coordinator repeats a marker over a new connection, and the first one arrives later."""

    async def _play(self) -> None:
        await self._deliver_marker_late(lambda end: end.break_off(ConnectionResetError("reset on the way")))


class StaleCoordinator(Scenario):
    """A coordinator is paused and replaced, and its marker arrives later."""

    async def _play(self) -> None:
        await self._deliver_marker_late(lambda end: end.os_process.stop())


class LateVerification(Scenario):
    """The abort marker passes the coordinator's word that a batch belongs to the transaction."""

    async def _play(self) -> None:
        attempt = self._client.begin()
        await self._do(self._client, self._client.add([self._partition]))
        release = hold(self._cluster, self._calling_end(self._leader, self._coordinator))
        self._client.run(self._try_to_write(attempt), "late batch")
        await self._cluster.run_for(0.1)
        await self._end(attempt, commits=False)
        release()
        await self._cluster.run_for(READ_S)


class LostDecision(Scenario):
    """The coordinator loses power with a commit that no follower has; the transaction then times out."""

    async def _play(self) -> None:
        cluster, attempt = self._cluster, await self._open()
        ends = [end for node_id in cluster.node_ids for end in cluster.network.client_ends(node_id, self._coordinator)]
        fetching = [end for end in ends if not isinstance(end.get_protocol(), CallConnection)]
        for end in fetching:
            hold(cluster, end)
        self._client.run(self._client.end(attempt, commits=True), "commit")
        await cluster.run_for(0.1)
        self._client.die()
        cluster.fail_power(self._coordinator)
        for end in fetching:
            end.connection.break_off()
        await cluster.until(lambda: coordinator_of(cluster, NAME) != self._coordinator, "a new coordinator", 10)


class SilentProducer(Scenario):
    """A transaction is open for longer than partitions remember a silent producer."""

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings += ("producer.id.expiration.ms=1000",)

    async def _play(self) -> None:
        attempt = await self._open()
        await self._cluster.run_for(4)
        await self._end(attempt, commits=False)


class IdleZombie(Scenario):
    """A successor starts between two transactions, so the partitions get no marker; the predecessor goes on."""

    async def _play(self) -> None:
        successor = self._producer(NAME, raises_epochs=False)
        await self._do(successor, successor.init())
        await self._do(successor, successor.add([self._partition]))
        await self._do(self._client, self._try_to_write(self._client.begin()))


class LostEpoch(Scenario):
    """An unclean election loses the start of a producer, which keeps running beside its successor."""

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings += ("transaction.state.log.min.isr=1",)

    async def _play(self) -> None:
        cluster, partition = self._cluster, state_partition(NAME)
        (lagging,) = set(cluster.node_ids) - {self._coordinator, self._leader}
        await self._move(self._leader, TRANSACTIONS_TOPIC, partition, {self._coordinator, lagging})
        # The checkers of replication allow no lone replica and no loss, so they must leave this topic alone.
        for index in range(COORDINATORS):
            cluster.watch.partitions[cluster.watch.image.topic_ids[TRANSACTIONS_TOPIC], index] = MagicMock()
        cluster.kill(lagging)
        await self._start_successor()
        await self._end(await self._open(), commits=True)
        await cluster.run_for(READ_S)
        cluster.kill(self._coordinator)
        await self._elect_uncleanly(lagging)
        survivor = self._client
        await self._start_successor()
        attempt = self._client.begin()
        await self._do(self._client, self._client.add([self._partition]))
        await self._do(survivor, self._try_to_write(survivor.begin(), survivor))
        await self._do(self._client, self._client.write(attempt, self._partition))
        await self._end(attempt, commits=True)

    def check_set_aside(self) -> None:
        """S21: the former coordinator sets aside the records that the election has lost, and nothing else is."""
        topic_id = self._cluster.watch.image.topic_ids[TRANSACTIONS_TOPIC]
        lost = self._coordinator, folder_name(topic_id, TRANSACTIONS_TOPIC, state_partition(NAME))
        kept = {
            (node_id, path.split("/")[-2]): machine.disk.file(path).durable
            for node_id, machine in self._cluster.machines.items()
            for path in machine.disk.paths(".log")
            if f"/{SET_ASIDE}/" in path
        }
        if kept.keys() != {lost} or NAME.encode() not in kept[lost]:
            raise ViolationError("S21", f"the lost records of {lost} must be set aside, but there are {list(kept)}")

    async def _start_successor(self) -> None:
        self._client = self._producer(NAME, raises_epochs=False)
        await self._do(self._client, self._client.init())

    async def _elect_uncleanly(self, node_id: int) -> None:
        cluster, watch = self._cluster, self._cluster.watch
        cluster.start(node_id)
        await cluster.until(
            lambda: coordinator_of(cluster, NAME) == -1 and not watch.image.brokers[node_id].fenced, "no leader", 10
        )
        cluster.ask(self._leader, ElectLeadersRequest(election="UNCLEAN", leader=None))
        await cluster.until(lambda: coordinator_of(cluster, NAME) == node_id, "an unclean election", 15)


class StaleOffsets(Scenario):
    """The group's coordinator is paused and replaced; a consumer asks it after a commit that it has missed."""

    async def _play(self) -> None:
        cluster, reader = self._cluster, CommittedReader(self._cluster, self._history)
        await self._do(reader, reader.read_to_the_ends())
        former = leader_of(cluster, OFFSETS_TOPIC, 0)
        await self._pause_before_a_fetch(former)
        await self._end(await self._open(), commits=True)
        cluster.processes[former].os_process.resume()
        await self._do(reader, reader.fetch_offset(NAME, is_stable=True, node_id=former))

    async def _pause_before_a_fetch(self, node_id: int) -> None:
        """The followers' next fetches wait in its sockets, so it seems to have followers when it goes on."""
        cluster = self._cluster
        ends = [end.peer for other in cluster.node_ids for end in cluster.network.client_ends(other, node_id)]
        releases = [hold(cluster, end) for end in ends]
        await cluster.run_for(1.5 * FETCH_WAIT_MS / 1000)
        cluster.processes[node_id].os_process.stop()
        for release in releases:
            release()
        await cluster.run_for(0.01)
        for other in cluster.node_ids:
            cluster.network.block(other, node_id)


class MovedOffsets(Scenario):
    """The group's partition is moved away from a coordinator that is isolated, and whose session has not ended yet."""

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings += ("broker.session.timeout.ms=6000",)

    async def _play(self) -> None:
        cluster, reader = self._cluster, CommittedReader(self._cluster, self._history)
        controller = cluster.metadata.leader_id
        assert controller is not None
        for node_ids in (set(cluster.node_ids) - {controller}, set(cluster.node_ids)):  # so another node leads
            await self._move(controller, OFFSETS_TOPIC, 0, node_ids)
        former = leader_of(cluster, OFFSETS_TOPIC, 0)
        others = set(cluster.node_ids) - {former}
        await self._move(controller, TRANSACTIONS_TOPIC, state_partition(NAME), others)
        await self._do(reader, reader.read_to_the_ends())
        for other in others:
            cluster.network.block(other, former)
        await self._move(controller, OFFSETS_TOPIC, 0, others)
        attempt = self._client.begin()
        await self._do(self._client, self._client.commit_offset(attempt))
        await self._end(attempt, commits=True)
        await self._do(reader, reader.fetch_offset(NAME, is_stable=True, node_id=former))


class NoSessions(Scenario):
    """No broker has a session, but all replicate: transactions commit, and consumers get stable offsets."""

    async def _play(self) -> None:
        reader = CommittedReader(self._cluster, self._history)
        with patch.object(ControllerSession, "on_answer", lambda *_, **__: None):
            await self._cluster.run_for(SESSION_TIMEOUT_MS / 1000)
            await self._end(await self._open(), commits=True)
            await self._do(reader, reader.read_to_the_ends())


SCENARIOS: Final[dict[str, type[Scenario]]] = {
    "overtaken-marker": OvertakenMarker,
    "stale-coordinator": StaleCoordinator,
    "late-verification": LateVerification,
    "lost-decision": LostDecision,
    "silent-producer": SilentProducer,
    "idle-zombie": IdleZombie,
    "lost-epoch": LostEpoch,
    "stale-offsets": StaleOffsets,
    "moved-offsets": MovedOffsets,
    "no-sessions": NoSessions,
}
