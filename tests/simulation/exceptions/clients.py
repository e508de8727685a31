"""A Kafka client and an HTTP client that retry as real clients do, and the requests that several scenarios send."""

import asyncio
import json
from collections.abc import Iterator
from typing import Final

from tests.simulation.budget.main_requests import JoiningConnection
from tests.simulation.harness.clients.client_connection import connect
from tests.simulation.harness.machines.process import http_port_of, port_of
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import build_batch, iterate_batches

TOPIC: Final = "t"
GROUPS: Final = "__consumer_offsets"
TRANSACTIONS: Final = "__transaction_state"
CLUSTER: Final = "/v3/clusters/-"
REQUEST_TIMEOUT_S: Final = 30
HTTP_TIMEOUT_S: Final = 45
RETRIES_S: Final = 90
"""A client that has retried for this long is blocked."""
RETRIABLE: Final = frozenset(
    {
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
    }
)


class BlockedError(Exception):
    """A client has retried in vain for `RETRIES_S`."""


class FinalError(Exception):
    """A client has got an error that it does not retry."""


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def pause(seconds: float) -> None:
    await asyncio.sleep(seconds)  # sleeps: virtual time


def attempts(*failure: object) -> Iterator[float]:
    """Yield a growing backoff for each attempt, and raise BlockedError with these arguments after `RETRIES_S`."""
    deadline_s = now_s() + RETRIES_S
    backoff_s = 0.05
    while now_s() < deadline_s:
        backoff_s = min(1.0, 2 * backoff_s)
        yield backoff_s
    raise BlockedError(*failure)


def error_codes(value) -> set[ErrorCode]:
    """Return all error codes in a response, at any depth."""
    if isinstance(value, list):
        return {code for entry in value for code in error_codes(entry)}
    codes = set()
    for name in getattr(value, "__struct_fields__", ()):
        field = getattr(value, name)
        if isinstance(field, list):
            codes |= error_codes(field)
        elif name.endswith("error_code") and field:
            codes.add(ErrorCode(field))
    return codes


class KafkaClient:
    """One connection to the leader of a topic's partition 0, which for an internal topic is the coordinator."""

    def __init__(self, world, topic: str = TOPIC) -> None:
        self._world = world
        self._topic = topic
        self._connection = None
        self._node_id = None
        self._connecting = asyncio.Lock()

    async def _connect(self):
        async with self._connecting:
            node_id = self._world.leader_of(self._topic)
            if self._connection is None or not self._connection.is_open or node_id != self._node_id:
                self._connection = await connect(port_of(node_id), JoiningConnection)
                self._node_id = node_id
                self._world.connections.append(self._connection)
            return self._connection

    async def ask_once(self, key: ApiKey, version: int, request):
        """Return the response, or None if the connection has ended."""
        connection = None
        try:
            connection = await self._connect()
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                return await connection.send(key, version, request)
        except TimeoutError:
            self._world.note_silence(key.name)
        except OSError:
            pass
        if connection is not None:
            connection.close()
        await pause(0.1)
        return None

    async def ask(self, key: ApiKey, version: int, request, *expected: ErrorCode):
        """Retry until the response has no error but the expected ones."""
        for backoff_s in attempts(key.name):
            response = await self.ask_once(key, version, request)
            codes = error_codes(response)
            if response is not None and not codes & RETRIABLE:
                break
            await pause(backoff_s)
        if codes - set(expected):
            raise FinalError(f"{key.name} {codes}")
        return response

    async def write(self, *values: str, version: int = 11, transactional_id: str | None = None, **producer) -> int:
        """Write one batch to partition 0, and return its offset."""
        request = produce_request(self._topic, values, transactional_id, **producer)
        for backoff_s in attempts("a batch stays out of order"):
            response = await self.ask(ApiKey.PRODUCE, version, request, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
            if not error_codes(response):
                break
            await pause(backoff_s)  # an earlier batch of the pipeline is being retried
        return response.responses[0].partition_responses[0].base_offset


class HttpClient:
    def __init__(self, world, headers: str = "") -> None:
        self.status = 0
        self._world = world
        self._headers = headers
        self._streams = None

    async def _exchange(self, request: bytes):
        if self._streams is None:
            self._streams = await asyncio.open_connection("127.0.0.1", http_port_of(self._world.http_node_id))
            self._world.connections.append(self._streams[1])
        reader, writer = self._streams
        writer.write(request)
        async with asyncio.timeout(HTTP_TIMEOUT_S):
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            length = head.partition(b"content-length:")[2].split()
            content = await reader.readexactly(int(length[0])) if length else b""
        if b"connection: close" in head:
            self._close()
        self.status = int(head.split()[1])
        return json.loads(content) if content[:1] in (b"{", b"[") else content

    def _close(self) -> None:
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None

    async def ask(self, method: str, path: str, body: dict | bytes = b"", headers: str = "", expected=()):
        """Retry until the status is a success or in `expected`, and return the body."""
        kind = "application/json" if isinstance(body, dict) else "text/plain"
        content = json.dumps(body).encode() if isinstance(body, dict) else body
        head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {kind}\r\n{headers}{self._headers}"
        request = f"{head}Content-Length: {len(content)}\r\n\r\n".encode() + content
        for backoff_s in attempts(method, path):
            try:
                response = await self._exchange(request)
                if not _is_retriable(self.status, response):
                    break
            except (OSError, EOFError) as error:
                if isinstance(error, TimeoutError):
                    self._world.note_silence(f"{method} {path}")
                self._close()
            await pause(backoff_s)
        if self.status >= 300 and self.status not in expected:
            raise FinalError(f"{method} {path} {self.status} {response}")
        return response


def _is_retriable(status: int, response) -> bool:
    failures = response.get("failures", ()) if isinstance(response, dict) else ()
    return status >= 500 or status == 429 or any(str(failure["error_code"])[0] == "5" for failure in failures)


def text(value: str) -> dict:
    return {"type": "STRING", "data": value}


def produce_request(topic: str, values, transactional_id: str | None = None, **producer) -> ProduceRequest:
    batch = bytes(build_batch([(None, value.encode(), (), MACHINE_EPOCH_MS) for value in values], **producer))
    data = TopicProduceData(topic, partition_data=[PartitionProduceData(0, batch)])
    return ProduceRequest(transactional_id, -1, 5000, [data])


def fetch_request(topic: str, offset: int) -> FetchRequest:
    partition = FetchPartition(0, fetch_offset=offset, partition_max_bytes=1 << 20)
    return FetchRequest(isolation_level=1, topics=[FetchTopic(topic, partitions=[partition])])


def commit_request(group_id: str, offset: int, generation: int = -1, member_id: str = "") -> OffsetCommitRequest:
    topic = OffsetCommitRequestTopic(TOPIC, partitions=[OffsetCommitRequestPartition(at, offset) for at in (0, 1)])
    return OffsetCommitRequest(group_id, generation, member_id, topics=[topic])


async def read_committed(world, topic: str = TOPIC) -> tuple[dict[int, str], bool]:
    """Return the committed values of partition 0 by offset, and whether a transaction is open there."""
    client = KafkaClient(world, topic)
    values = {}
    offset = 0
    while True:
        data = (await client.ask(ApiKey.FETCH, 12, fetch_request(topic, offset))).responses[0].partitions[0]
        aborted = data.aborted_transactions or ()
        aborting = set()
        for batch in iterate_batches(data.records or b""):
            aborting |= {entry.producer_id for entry in aborted if entry.first_offset == batch.base_offset}
            records = batch.records()
            offset = batch.base_offset + len(records)
            if batch.is_control:
                aborting.discard(batch.producer_id)
            elif batch.producer_id not in aborting:
                values.update(enumerate((bytes(record.value).decode() for record in records), batch.base_offset))
        if offset >= data.last_stable_offset:
            return values, data.last_stable_offset < data.high_watermark


async def committed_offsets(world, group_id: str) -> list[int]:
    request = OffsetFetchRequest(group_id, [OffsetFetchRequestTopic(TOPIC, [0, 1])], require_stable=True)
    response = await KafkaClient(world, GROUPS).ask(ApiKey.OFFSET_FETCH, 7, request)
    return [partition.committed_offset for partition in response.topics[0].partitions]
