"""Scripted tests of one partition on simulated nodes that are each in a rack of their own (KIP-392)."""

import asyncio
import contextlib
import inspect
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from typing import Any

from broker.fetches.rack_reader import RETURN_MS
from broker.metrics import FOLLOWERS
from broker.record_deletion import delete_records
from broker.replication.fetched import Fetched, visible_batches
from broker.replication.replica import ACKS_ALL, Replica
from logstore.log_answers import LogSlice
from metadata.requests import AdminRequest, ConfigChange, CreateTopicRequest, ElectLeadersRequest, PartitionName
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.cluster import SimulatedCluster, simulated_cluster
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from tests.simulation.harness.run import EventLog
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic, PartitionData
from wire.record_batch import build_batch, iterate_batches

LEADER, NEAR, FAR, SPARE = 1, 2, 3, 4
"""The nodes by their first role. The consumers are in the rack of `NEAR`, and `SPARE` has no replica."""
RACK = f"rack-{NEAR}"
PROMPT_S = 0.1
"""Far less than any wait of a fetch."""
LONG_WAIT_MS = 30_000
RETURN_S = RETURN_MS / 1000
WRITTEN = [b"0", b"1", b"2"]
"""The records with which each test begins."""


class InRacks(SimulatedCluster):
    """The nodes have the default times of a real cluster."""

    def config_of(self, node_id):
        return replace(super().config_of(node_id), rack=f"rack-{node_id}")


class WholeInRacks(WholeCluster):
    def config_of(self, node_id):
        return replace(super().config_of(node_id), rack=f"rack-{node_id}")


def election_of(node_id: int, kind: str = "DESIGNATED") -> ElectLeadersRequest:
    return ElectLeadersRequest(election=kind, leader=node_id, partitions=(PartitionName(name=TOPIC, partition=0),))


def values(data: PartitionData) -> list[bytes]:
    """Return the values that a consumer shows its application."""
    aborted = tuple((one.producer_id, one.first_offset) for one in data.aborted_transactions or ())
    fetched = Fetched(LogSlice(data.records or b"", 0, 0), 0, 0, 0, aborted=aborted)
    return [record.value for batch in visible_batches(fetched) for record in batch.records()]


def outcome(data: PartitionData) -> ErrorCode | int | list[bytes]:
    """Return the error, or else the broker that is named, or else the values."""
    assert not (data.records and (data.error_code or data.preferred_read_replica >= 0))
    if data.error_code:
        return ErrorCode(data.error_code).name
    return data.preferred_read_replica if data.preferred_read_replica >= 0 else values(data)


class Consumer(Client):
    """A client with a rack. With `has_session` it keeps a fetch session at each node, and sends only changes."""

    def __init__(self, zones: "Zones", *, rack: str = RACK, has_session: bool = False, committed_only: bool = False):
        super().__init__(zones.cluster, 0)
        self.answer_timeout_s = LONG_WAIT_MS / 1000 + 5
        self.seen: list[bytes] = []
        self.served_by: list[int] = []
        """The node from which each of `seen` came."""
        self.throttle_ms = 0
        self._zones = zones
        self._shared = {"rack_id": rack, "isolation_level": int(committed_only), "min_bytes": 1}
        self._has_session = has_session
        self._sessions: dict[int, tuple[int, int, FetchPartition | None]] = {}

    async def data(self, node_id: int, offset: int, *, wait_ms=0, version=16, **fields: int) -> PartitionData:
        """Send one fetch. A response without the partition gives an empty result."""
        asked = FetchPartition(fetch_offset=offset, partition_max_bytes=1 << 20, **fields)
        session_id, epoch, known = self._sessions.pop(node_id, (0, 0 if self._has_session else -1, None))
        topics = [] if asked == known else [FetchTopic(TOPIC, self._zones.key[0], [asked])]
        request = FetchRequest(
            max_wait_ms=wait_ms, session_id=session_id, session_epoch=epoch, topics=topics, **self._shared
        )
        response = await self.cluster.loop.create_task(
            self.ask(node_id, ApiKey.FETCH, version, request), context=self.os_process.context
        )
        assert not response.error_code
        self.throttle_ms = response.throttle_time_ms
        if response.session_id:
            self._sessions[node_id] = response.session_id, epoch + 1, asked
        return response.responses[0].partitions[0] if response.responses else PartitionData()

    async def fetch(self, node_id: int, offset: int, **options: int) -> ErrorCode | int | list[bytes]:
        return outcome(await self.data(node_id, offset, **options))

    async def begin_wait(self, node_id: int, offset: int) -> asyncio.Task:
        """Begin a long poll that finds nothing yet, and return the task of its outcome."""
        assert await self.fetch(node_id, offset) == []
        waiting = asyncio.ensure_future(self.fetch(node_id, offset, wait_ms=LONG_WAIT_MS))
        await self.cluster.run_for(PROMPT_S)
        assert not waiting.done()
        return waiting

    def start(self, offset: int = 0) -> "Consumer":
        """Read for ever, and fail at a response after which some real client would reset its position."""
        self.run(self._consume(offset), "consumer")
        return self

    async def _consume(self, offset: int) -> None:
        node_id = self._zones.state.leader
        while True:
            data = None
            with contextlib.suppress(OSError):
                data = await self.data(node_id, offset, wait_ms=500)
            if data is None or data.error_code:
                assert data is None or data.error_code != ErrorCode.OFFSET_OUT_OF_RANGE, (node_id, offset)
                await asyncio.sleep(PROMPT_S)  # sleeps: virtual time
                node_id = self._zones.state.leader
            elif data.preferred_read_replica >= 0:
                node_id = data.preferred_read_replica
            elif data.records:
                self.seen += (found := values(data))
                self.served_by += [node_id] * len(found)
                offset = max(batch.next_offset for batch in iterate_batches(data.records))

    async def gets(self, expected: Iterable[bytes], within_s: float = 10) -> None:
        """Wait until it has as many records as `expected`, and check that they are those."""
        expected = list(expected)
        await self.cluster.until(lambda: len(self.seen) >= len(expected), "all records read", within_s)
        assert self.seen == expected, self.seen


class Zones:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.run_for = cluster.run_for

    async def begin(self, configs: dict[str, str]) -> None:
        cluster = self.cluster
        cluster.heal()
        await self.until(lambda: all(one.is_ready for one in cluster.processes.values()), 30)
        await self.run_for(1)
        changes = tuple(ConfigChange(name=name, value=value) for name, value in configs.items())
        await self.admin(CreateTopicRequest(name=TOPIC, replicas_assignments=((LEADER, NEAR, FAR),), configs=changes))
        self.key = (cluster.topic.topic_id, 0)
        await self.write(*WRITTEN)
        await self.run_for(1)

    @property
    def state(self):
        return self.cluster.states()[0]

    def node(self, node_id: int):
        return self.cluster.processes[node_id].node

    def replica(self, node_id: int) -> Replica:
        return self.node(node_id).replica(*self.key)

    def replication_requests(self) -> int:
        return self.node(self.state.leader).counts.requests[FOLLOWERS].count

    async def until(self, condition: Callable[[], object], within_s: float = 10) -> None:
        await self.cluster.until(condition, inspect.getsource(condition).strip(), within_s)

    async def at(self, node_id: int, work: Callable[[], Any]) -> Any:
        """Call `work` in this node's process, and return its result."""

        async def call() -> Any:
            return await result if inspect.isawaitable(result := work()) else result

        return await self.cluster.loop.create_task(call(), context=self.cluster.processes[node_id].os_process.context)

    async def admin(self, request: AdminRequest, *, at: int = LEADER) -> None:
        await self.at(at, lambda: self.node(at).admin(request, timeout_s=10))
        await self.run_for(0.3)

    async def write(self, *written: bytes, acks: int = ACKS_ALL, key: bytes = b"k", **producer: int) -> None:
        """Append each value as a batch of its own. With a producer's id, epoch and sequence it is in a transaction."""
        replica, options = self.replica(self.state.leader), {"acks": acks, "in_transaction": bool(producer)}
        for value in written:
            batch = build_batch([(key, value, (), MACHINE_EPOCH_MS)], is_transactional=bool(producer), **producer)
            await self.at(self.state.leader, lambda batch=batch: replica.append(batch, timeout_ms=10_000, **options))

    async def trim(self, offset: int) -> None:
        node, replica = self.node(self.state.leader), self.replica(self.state.leader)
        services = {"image": lambda: node.image, "purgatory": node.purgatory}
        await self.at(node.broker_id, lambda: delete_records(replica, offset, timeout_s=10, **services))

    async def fetch(self, node_id: int, offset: int, *, rack: str = RACK, **options: int):
        """Send one fetch on a new connection, and return its `outcome`."""
        return await Consumer(self, rack=rack).fetch(node_id, offset, **options)

    def block_links(self, node_id: int, *other_ids: int) -> None:
        for other_id in other_ids:
            self.cluster.network.block(node_id, other_id)
            self.cluster.network.block(other_id, node_id)


def scenario(
    *settings: str, make: type[SimulatedCluster] = InRacks, nodes_count: int = 3, **configs: str
) -> Callable[[Callable[..., Awaitable[None]]], Callable[..., None]]:
    """Make a test of a coroutine that takes a `Zones` and any fixtures. In `configs` an underscore stands for a dot."""

    def make_test(play: Callable[..., Awaitable[None]]) -> Callable[..., None]:
        async def live(zones: Zones, fixtures: dict[str, Any]) -> None:
            await zones.begin({name.replace("_", "."): value for name, value in configs.items()})
            await play(zones, **fixtures)
            zones.cluster.check()

        def test(**fixtures: Any) -> None:
            sizes = {"nodes_count": nodes_count, "voters_count": 5 if nodes_count == 5 else 3}
            with simulated_cluster(1, make, **sizes) as cluster, EventLog(cluster).installed():
                cluster.settings = settings
                cluster.watch.check = lambda *_, **__: None  # the checkers know only the records of their own producers
                cluster.loop.run_until_complete(live(Zones(cluster), fixtures))

        test.__signature__ = inspect.Signature(list(inspect.signature(play).parameters.values())[1:])
        return test

    return make_test
