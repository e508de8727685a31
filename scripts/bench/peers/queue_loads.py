"""Workers of a queue: 20 connections, each of which takes up to 50 jobs of 100 bytes, accepts them, and takes more."""

import asyncio
import json
import os
import time
import uuid
from abc import ABC, abstractmethod
from typing import Any, Final

from confluent_kafka.admin import AdminClient
from confluent_kafka.admin._config import AlterConfigOpType, ConfigEntry, ConfigResource

from scripts.bench.kafka_producer import Leaders
from scripts.bench.peers import kafka_loads
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import Work, connect, fail
from wire.connection import ClientConnection
from wire.messages import ApiKey
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.share_acknowledge import AcknowledgementBatch, AcknowledgePartition, AcknowledgeTopic
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from wire.record_batch import build_batch

WORKERS: Final = 20
HELD: Final = 50
VALUE_BYTES: Final = 100
ACCEPT: Final = 1
START_S_MAX: Final = 120
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def _value() -> bytes:
    return os.urandom(VALUE_BYTES // 2).hex().encode()


class JobQueue(ABC):
    """A round ends before the jobs do, so no worker waits."""

    backlog = 200_000

    def __init__(self, server: Server, port: int) -> None:
        self.server = server
        self._port = port
        self._left = 0
        self._end_s = 0.0

    def fill(self) -> None:
        """Bring the waiting jobs up to `backlog`."""
        if (count := (self.backlog - self._left) // HELD * HELD) > 0:
            self._add(count)
            self._left += count

    def work(self, *, seconds: float) -> Work:
        """Returns the jobs that were accepted."""
        before = self._left
        began_s = time.perf_counter()
        self._end_s = began_s + seconds
        asyncio.run(self._run_workers())
        return Work(before - self._left, time.perf_counter() - began_s)

    async def _run_workers(self) -> None:
        async def run() -> None:
            reader, writer = await asyncio.open_connection("127.0.0.1", self._port, limit=1 << 20)
            await self._work(reader, writer)
            writer.close()
            await writer.wait_closed()

        async with asyncio.timeout(self._end_s - time.perf_counter() + START_S_MAX):
            await asyncio.gather(*(run() for _ in range(WORKERS)))

    def _goes_on(self) -> bool:
        return self._left > 2 * WORKERS * HELD and time.perf_counter() < self._end_s

    @abstractmethod
    def _add(self, count: int) -> None: ...

    @abstractmethod
    async def _work(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None: ...


class ShareQueue(JobQueue):
    """A share group of Kraft or Kafka on one partition, whose batches have as many records as a worker takes."""

    def __init__(self, server: Server, name: str) -> None:
        super().__init__(server, server.port)
        self.name = kafka_loads.create_topic(server, name, retention_bytes=-1)
        self._topic_id = Leaders(("127.0.0.1", server.port), name).topic_id
        self.configure(ConfigResource.Type.GROUP, name, "share.auto.offset.reset", "earliest")
        self._join()
        if server.name == "Kafka":
            self.configure(ConfigResource.Type.TOPIC, "__share_group_state", "flush.messages", "1")

    def configure(self, kind: Any, name: str, key: str, value: str) -> None:
        admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{self.server.port}"})
        entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
        for answer in admin.incremental_alter_configs(
            [ConfigResource(kind, name, incremental_configs=[entry])]
        ).values():
            answer.result(timeout=30)

    def _join(self) -> None:
        """One member gets the partition; neither server asks whether the others are members."""
        epoch = 0
        deadline_s = time.monotonic() + START_S_MAX
        with connect(self.server.port) as connection:
            while time.monotonic() < deadline_s:
                kafka_loads.ask(connection, ApiKey.FIND_COORDINATOR, 3, FindCoordinatorRequest(self.name))
                request = ShareGroupHeartbeatRequest(self.name, "A" * 22, epoch, None, [self.name])
                answer: Any = kafka_loads.ask(connection, ApiKey.SHARE_GROUP_HEARTBEAT, 1, request)[1]
                if answer.assignment is not None and answer.assignment.topic_partitions:
                    return
                epoch = 0 if answer.error_code else answer.member_epoch
                time.sleep(0.2)
        fail(f"{self.server.name} assigns no partition to a share group")

    def _add(self, count: int) -> None:
        batch = bytes(build_batch([(None, _value(), (), time.time_ns() // 1_000_000) for _ in range(HELD)]))
        kafka_loads.produce(
            self.server, self.name, batch, records=HELD, acks=-1, in_flight=50, seconds=600, most=count // HELD
        )

    async def _work(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """As Kafka's clients do, it sends its acknowledgements with the next fetch."""
        wire = ClientConnection("bench")
        epoch = 0
        held = list[AcknowledgementBatch]()
        member_id = uuid.uuid4().hex[:21] + "A"
        while epoch >= 0:
            epoch = epoch if not epoch or self._goes_on() else -1
            named = [AcknowledgeTopic(self._topic_id, [AcknowledgePartition(0, held)])]
            wanted = 0 if epoch < 0 else HELD
            request = ShareFetchRequest(self.name, member_id, epoch, 100, 1, 1 << 20, wanted, wanted, topics=named)
            writer.writelines(wire.send(ApiKey.SHARE_FETCH, 2, request)[1])
            size = await reader.readexactly(4)
            answer: Any = next(iter(wire.receive(size + await reader.readexactly(int.from_bytes(size)))))[1]
            parts = [part for topic in answer.responses for part in topic.partitions]
            if answer.error_code or any(part.error_code or part.acknowledge_error_code for part in parts):
                fail(f"{self.server.name} answered {answer}")
            self._left -= sum(batch.last_offset - batch.first_offset + 1 for batch in held)
            spans = (span for part in parts for span in part.acquired_records)
            held = [AcknowledgementBatch(span.first_offset, span.last_offset, [ACCEPT]) for span in spans]
            epoch += epoch >= 0


class HttpQueue(ShareQueue):
    backlog = 100_000

    def __init__(self, server: Server, name: str) -> None:
        super().__init__(server, name)
        self._port = server.other_port

    async def post(self, streams: Streams, action: str, document: object) -> Any:
        reader, writer = streams
        body = json.dumps(document).encode()
        head = f"POST /v3/clusters/-/share-groups/{self.name}/records:{action} HTTP/1.1\r\nHost: localhost\r\n"
        writer.write(f"{head}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
        answer = await reader.readuntil(b"\r\n\r\n")
        content = await reader.readexactly(int(answer.lower().partition(b"content-length:")[2].split()[0]))
        if not answer.startswith(b"HTTP/1.1 20") or (found := json.loads(content)).get("failures"):
            fail(f"Kraft answered {content[:300]!r}")
        return found

    async def _work(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while self._goes_on():
            wanted = {"topics": [self.name], "max_records": HELD, "timeout": 100}
            receipts = [job["receipt"] for job in (await self.post((reader, writer), "acquire", wanted))["records"]]
            await self.post((reader, writer), "acknowledge", {"accept": receipts})
            self._left -= len(receipts)
