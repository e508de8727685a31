"""The smallest listener from which followers can fetch; tests/api/kafka has those of the real one.

It answers Fetch only, in full and without sessions; a long poll reads the replicas repeatedly.
"""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import astuple
from typing import Any
from uuid import UUID

from broker.replication.replica import Fetched, Replica
from cli.local.ports import free_ports
from logstore.log_answers import OffsetOutOfRangeError
from metadata.image import Endpoint
from wire.connection import RequestFrame, ServerConnection
from wire.errors import RefusedError
from wire.messages.fetch import (
    EpochEndOffset,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    PartitionData,
)


class FetchListener:
    """A listener that the test can close, pause and make refuse requests."""

    def __init__(self, find: Callable[[UUID, int], Replica]) -> None:
        """`find` raises RefusedError for an unknown replica."""
        self.find = find
        self.asked: list[FetchRequest] = []
        self.may_answer = asyncio.Event()
        self.may_answer.set()
        self.refuses_with = 0
        self.connections: set[FetchConnection] = set()
        self.port = 0
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def listeners(self) -> dict[str, Endpoint]:
        return {"PLAINTEXT": Endpoint("127.0.0.1", self.port)}

    async def open(self) -> None:
        """Listen, on the same port each time."""
        self.port = self.port or free_ports(1)[0]
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: FetchConnection(self), "127.0.0.1", self.port)

    async def close(self) -> None:
        """Stop listening and close all connections."""
        if self._server is not None:
            self._server.close()
            for connection in list(self.connections):
                connection.close()
            await self._server.wait_closed()
            self._server = None
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def run(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


class FetchConnection(asyncio.Protocol):
    """A follower's connection."""

    def __init__(self, listener: "FetchListener") -> None:
        self._listener = listener
        self._wire = ServerConnection(1 << 20)
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._listener.connections.add(self)

    def connection_lost(self, error: Exception | None) -> None:
        self._listener.connections.discard(self)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        for frame in self._wire.receive(data):
            self._listener.run(self._answer(frame))

    async def _answer(self, frame: RequestFrame) -> None:
        request = frame.request()
        assert isinstance(request, FetchRequest), request
        self._listener.asked.append(request)
        deadline_s = asyncio.get_running_loop().time() + request.max_wait_ms / 1000
        is_again = False
        while True:
            topics = [
                FetchableTopicResponse(
                    topic_id=topic.topic_id,
                    partitions=[self._one(request, topic.topic_id, p, is_again=is_again) for p in topic.partitions],
                )
                for topic in request.topics
            ]
            news = any(
                p.records or p.error_code or p.diverging_epoch.end_offset >= 0 for t in topics for p in t.partitions
            )
            if news or asyncio.get_running_loop().time() > deadline_s:
                break
            is_again = True
            await asyncio.sleep(0.002)
        await self._listener.may_answer.wait()
        if self._transport is not None and not self._transport.is_closing():
            response = FetchResponse(error_code=self._listener.refuses_with, responses=topics)
            self._transport.writelines(self._wire.respond(frame, response))

    def _one(self, request: FetchRequest, topic_id: UUID, asked: FetchPartition, *, is_again: bool) -> PartitionData:
        try:
            found = self._fetch(request, topic_id, asked, is_again=is_again)
        except OffsetOutOfRangeError as refused:
            return PartitionData(
                partition_index=asked.partition, error_code=refused.code, log_start_offset=refused.earliest
            )
        except RefusedError as refused:
            return PartitionData(partition_index=asked.partition, error_code=refused.code)
        diverging = EpochEndOffset() if found.diverging is None else EpochEndOffset(*astuple(found.diverging))
        return PartitionData(
            partition_index=asked.partition,
            high_watermark=found.high_watermark,
            log_start_offset=found.log_start_offset,
            diverging_epoch=diverging,
            records=found.slice.data,
        )

    def _fetch(self, request: FetchRequest, topic_id: UUID, asked: FetchPartition, *, is_again: bool) -> Fetched:
        replica = self._listener.find(topic_id, asked.partition)
        return replica.fetch_as_follower(
            broker_id=request.replica_state.replica_id,
            broker_epoch=request.replica_state.replica_epoch,
            current_leader_epoch=asked.current_leader_epoch,
            fetch_offset=asked.fetch_offset,
            last_fetched_epoch=asked.last_fetched_epoch,
            max_bytes=asked.partition_max_bytes,
            takes_records=asked.partition_max_bytes > 0,
            is_read_again=is_again,
        )
