"""Consumers whose sockets fill: they request more than the kernels hold, and read it slowly, late, or in pieces.

Most of them are idle afterwards, as consumers of a quiet topic are, which must not slow down other clients (L1).
"""

import asyncio
from typing import TYPE_CHECKING, Final
from uuid import UUID

from tests.simulation.harness.clients.client_connection import PipelinedConnection, connect
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.process import port_of, tls_port_of
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

FETCH_VERSION: Final = 16
CONNECTIONS: Final = 12
WINDOW_BYTES: Final = 4 * 1024
FETCHES: Final = (1, 3, 6)
"""Requests sent at once; each answer has up to a segment."""
PACE_S: Final = (0.002, 0.01, 0.05)
LATE_S: Final = (0.0, 0.0, 0.0, 0.5, 3.0)
NEXT_S: Final = 0.1
ASKS_AGAIN: Final = 0.1
"""The probability that an idle connection sends requests when it is drawn."""


class SlowConnection(PipelinedConnection):
    """Reads what the kernel holds, pauses, and continues."""

    def __init__(self, pace_s: float) -> None:
        super().__init__()
        self._pace_s = pace_s
        self._hurries = False

    def hurry(self) -> None:
        """Read without pauses from now on."""
        self._hurries = True
        self._read_on()

    def rest(self, seconds: float) -> None:
        if self._transport is not None and not self._hurries:
            self._transport.pause_reading()
            asyncio.get_running_loop().call_later(seconds, self._read_on)

    def _read_on(self) -> None:
        if self._transport is not None:
            self._transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        self.rest(self._pace_s)


class SlowReaders(Client):
    """A client with many connections, half of them over TLS."""

    def __init__(self, cluster: "SimulatedCluster", number: int) -> None:
        super().__init__(cluster, number)
        self._readers: list[SlowConnection | None] = [None] * CONNECTIONS
        self._is_over = False

    def catch_up(self) -> None:
        """Send no more requests, and read all answers without pauses."""
        self._is_over = True
        for reader in filter(None, self._readers):
            self.cluster.loop.call_soon(reader.hurry, context=self.os_process.context)

    async def read(self) -> None:
        while not self._is_over:
            await self.rest(NEXT_S)
            at = self.rng.randrange(CONNECTIONS)
            reader = self._readers[at]
            if reader is not None and reader.is_open and self.rng.random() >= ASKS_AGAIN:
                continue
            if (topic_id := await self.learn()) is None:
                continue
            partition = self.rng.randrange(self.cluster.partitions_count)
            if reader is None or not reader.is_open:
                try:
                    reader = self._readers[at] = await self._connect(self.leader_of(partition))
                except OSError:
                    continue
            if not self._is_over:
                self._ask(reader, topic_id, partition)

    def _ask(self, reader: SlowConnection, topic_id: UUID, partition: int) -> None:
        reader.rest(self.rng.choice(LATE_S))
        for _ in range(self.rng.choice(FETCHES)):
            wanted = FetchPartition(partition=partition, fetch_offset=0, partition_max_bytes=1 << 20)
            topics = [FetchTopic(topic_id=topic_id, partitions=[wanted])]
            request = FetchRequest(max_wait_ms=0, min_bytes=1, max_bytes=1 << 20, topics=topics)
            reader.send(ApiKey.FETCH, FETCH_VERSION, request)

    async def _connect(self, node_id: int) -> SlowConnection:
        port = self.rng.choice([port_of, tls_port_of])(node_id)
        pace_s = self.rng.choice(PACE_S)
        reader = await connect(port, lambda: SlowConnection(pace_s), window_bytes=WINDOW_BYTES)
        assert isinstance(reader, SlowConnection)
        return reader
