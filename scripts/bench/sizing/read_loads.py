"""Loads in which many clients read large records or a backlog. Each ends when every reader has got all its records."""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from typing import Any, Final

import aiohttp

from scripts.bench.kafka_producer import KafkaConnection, check
from scripts.bench.sizing.costs import MIB, Figure, client_of
from scripts.bench.sizing.limited_nodes import LimitedCluster, Load, kafka_port
from wire.compression import Compression
from wire.connection import ClientConnection
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import build_batch

MB: Final = 1_000_000
LOAD_S_MAX: Final = 600
CONNECT_S: Final = 2.0
"""How long the readers get to begin their waits before the first record is written."""
Reader = Callable[["_Topic"], Coroutine[Any, Any, None]]


@dataclass
class _Topic:
    """A partition that node 1 leads, with one record in each batch. HTTP clients read it through the last node."""

    made: LimitedCluster
    name: str
    records: int
    record_bytes: int
    compression: Compression = Compression.NONE
    refusals: int = 0
    finished_jobs: int = 0

    def read(self, readers: list[Reader], *, is_backlog: bool = False) -> Figure:
        """Write the records before the readers begin or while they wait, and return when the readers have them all."""

        async def run() -> None:
            async with asyncio.timeout(LOAD_S_MAX), asyncio.TaskGroup() as tasks:
                for reader in readers:
                    tasks.create_task(reader(self))
                if not is_backlog:
                    await asyncio.sleep(CONNECT_S)
                    await asyncio.to_thread(self._write)

        with client_of(self.made) as kraft:
            kraft.api.create_topic(
                {
                    "topic_name": self.name,
                    "replicas_assignments": [{"partition_id": 0, "broker_ids": [n.node_id for n in self.made.nodes]}],
                    "configs": [{"name": "max.message.bytes", "value": str(self.record_bytes + MB)}],
                }
            )
        if is_backlog:
            self._write()
        asyncio.run(run())
        load = f"{self.name}: {len(readers)} readers of {self.records} x {self.record_bytes / MB:g} MB"
        return f"MiB at the peak so far, {load}, {self.refusals} retries", self.made.peak_bytes() / MIB

    def _write(self) -> None:
        # One byte in 50 is random, because a node refuses a batch that compresses too well.
        value = os.urandom(self.record_bytes // 100).hex().encode().ljust(self.record_bytes, b"x")
        batch = bytes(build_batch([(None, value, (), time.time_ns() // 1_000_000)], compression=self.compression))
        data = [TopicProduceData(self.name, partition_data=[PartitionProduceData(0, batch)])]
        with KafkaConnection("127.0.0.1", kafka_port(self.made.nodes[0])) as connection:
            for _ in range(self.records):
                check(connection.ask(ApiKey.PRODUCE, 9, ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=data)))

    @asynccontextmanager
    async def request(self, path: str, body: object = None) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a GET, or a POST with a body. Retry for as long as the node asks for that."""
        url = f"http://127.0.0.1:{self.made.nodes[-1].port}/v3/clusters/-/{path}"
        timeout = aiohttp.ClientTimeout(LOAD_S_MAX)
        async with aiohttp.ClientSession(headers={"Accept-Encoding": "identity"}, timeout=timeout) as session:
            while True:
                async with session.request("GET" if body is None else "POST", url, json=body) as response:
                    if response.status not in (429, 503):
                        assert response.ok, await response.text()
                        yield response
                        return
                self.refusals += 1
                await asyncio.sleep(int(response.headers["Retry-After"]))


async def _consumer(topic: _Topic) -> None:
    """Fetch with the defaults of Java's consumer. Responses are only measured, so that the bench needs no memory."""
    reader, writer = await asyncio.open_connection("127.0.0.1", kafka_port(topic.made.nodes[0]), limit=MIB // 4)
    with closing(writer):
        offset = 0
        while offset < topic.records:
            partitions = [FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=MIB)]
            topics = [FetchTopic(topic.name, partitions=partitions)]
            request = FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=50 * MIB, topics=topics)
            writer.write(b"".join(ClientConnection("bench").send(ApiKey.FETCH, 12, request)[1]))
            left_bytes = int.from_bytes(await reader.readexactly(4))
            offset += left_bytes // topic.record_bytes
            while left_bytes:
                left_bytes -= len(await reader.readexactly(min(left_bytes, MIB // 4)))


async def _size_of(response: aiohttp.ClientResponse) -> int:
    return sum([len(piece) async for piece in response.content.iter_any()])


async def _stream(topic: _Topic, search: str = "") -> None:
    path = f"topics/{topic.name}/records:stream?offset=earliest&max_records={topic.records}{search}"
    async with topic.request(path) as response:
        size_bytes = await _size_of(response)
    assert size_bytes // topic.record_bytes == topic.records, f"a stream has ended after {size_bytes} bytes"


async def _search(topic: _Topic) -> None:
    await _stream(topic, "&contains=xxx")


async def _poller(topic: _Topic, route: str = "records?timeout=10000&max_records=1&") -> None:
    offset = 0
    while offset < topic.records:
        async with topic.request(f"topics/{topic.name}/partitions/0/{route}offset={offset}") as response:
            offset += await _size_of(response) // topic.record_bytes


async def _backup(topic: _Topic) -> None:
    await _poller(topic, "batches?")


async def _worker(topic: _Topic) -> None:
    path = f"share-groups/{topic.name}/records"
    while topic.finished_jobs < topic.records:
        async with topic.request(f"{path}:acquire", {"topics": [topic.name], "timeout": 2000}) as response:
            receipts = [job["receipt"] for job in (await response.json())["records"]]
        if receipts:
            async with topic.request(f"{path}:acknowledge", {"accept": receipts}):
                topic.finished_jobs += len(receipts)


def waiting_consumers(made: LimitedCluster) -> Iterator[Figure]:
    yield _Topic(made, "consumers", 1, 10 * MB).read([_consumer] * 300)


def large_streams(made: LimitedCluster) -> Iterator[Figure]:
    yield _Topic(made, "streams", 4, 8 * MB).read([_stream] * 30)


def backlog_consumers(made: LimitedCluster) -> Iterator[Figure]:
    yield _Topic(made, "small-batches", 200, MB // 20).read([_consumer] * 300, is_backlog=True)
    yield _Topic(made, "full-batches", 10, MB).read([_consumer] * 300, is_backlog=True)


def compressed_records(made: LimitedCluster) -> Iterator[Figure]:
    yield _Topic(made, "zstd", 2, 16 * MB, Compression.ZSTD).read([_stream, _search, _poller] * 10)


def large_jobs(made: LimitedCluster) -> Iterator[Figure]:
    yield _Topic(made, "jobs", 60, 8 * MB).read([_worker] * 60, is_backlog=True)


def huge_records(made: LimitedCluster) -> Iterator[Figure]:
    for reader in (_consumer, _backup, _poller, _stream, _search, _worker):
        yield _Topic(made, reader.__name__.strip("_"), 2, 50 * MB).read([reader] * 8, is_backlog=True)


def forwarded_reads(made: LimitedCluster) -> Iterator[Figure]:
    yield _Topic(made, "forwarded", 2, 8 * MB).read([_stream, _poller, _worker] * 15)
    yield _Topic(made, "forwarded-huge", 2, 50 * MB).read([_consumer, _stream, _poller] * 3)


LOADS: Final[dict[Load, int]] = {
    waiting_consumers: 1,
    large_streams: 1,
    backlog_consumers: 1,
    compressed_records: 1,
    large_jobs: 1,
    huge_records: 1,
    forwarded_reads: 3,
}
