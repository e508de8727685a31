"""The floods of Kafka clients. They follow a partition to its new leader, as real clients do."""

import asyncio
import struct
import time
import zlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import ClassVar, Final
from uuid import UUID

from crc32c import crc32c
from msgspec.structs import replace

from kraft_log import Client, Refused
from scripts.bench.kafka_producer import produce_request
from scripts.bench.overload.flood import (
    AGENT,
    BACKOFF_S,
    LONG_TIMEOUT_S,
    PARTITIONS,
    TOPIC,
    VALUE,
    Flood,
    Pace,
    running,
)
from scripts.bench.overload.links import KafkaLink, Link, Network
from wire.compression import Compression
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.end_txn import EndTxnRequest, EndTxnResponse
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.messages.find_coordinator import GROUP, TRANSACTION, FindCoordinatorRequest, FindCoordinatorResponse
from wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from wire.messages.produce import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from wire.record_batch import ATTRIBUTES_AT, CRC_AT, EPOCH_AT, HEADER_BYTES, LENGTH_AT, build_batch

PRODUCE_VERSION: Final = 7
PRODUCE_RESPONSE: Final = struct.Struct(f">4xi{14 + len(TOPIC)}xh28x")
"""The correlation id and the error code. In version 7, every response for one partition has the same length."""
IN_FLIGHT: Final = 64
"""The requests in flight of a producer that measures the capacity."""
TICK_S: Final = 0.05
"""How often a producer of a flood sends the requests that have become due."""
TRANSACTION_TIMEOUT_MS: Final = 60_000
"""The default of Kafka's producers."""
BATCH_RECORDS: Final = 5000
GROUP_SIZE: Final = 6
SESSION_MS: Final = 10_000
HEARTBEAT_S: Final = 3.0
SUBSCRIPTION: Final = struct.pack(f">hih{len(TOPIC)}si", 0, 1, len(TOPIC), TOPIC.encode(), -1)


class Leaders:
    """Where the partitions of a topic are led, as one application knows it."""

    def __init__(self, network: Network, topic: str, client_id: str) -> None:
        self.topic_id = UUID(int=0)
        self.ports: dict[int, int] = {}
        self._request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        self._links = [KafkaLink(network, port, client_id) for port in network.target.kafka_ports]
        self._is_asking = False

    async def refresh(self) -> None:
        """Ask the next node, unless another client is doing that. After a failure, the old leaders remain."""
        if self._is_asking:
            return
        self._is_asking = True
        self._links.append(self._links.pop(0))
        try:
            with suppress(OSError), self._links[0] as link:
                response = await link.ask(ApiKey.METADATA, self._request, MetadataResponse, timeout_s=5)
                ports = {broker.node_id: broker.port for broker in response.brokers}
                (topic,) = response.topics
                self.topic_id = topic.topic_id
                self.ports |= {p.partition_index: ports[p.leader_id] for p in topic.partitions if p.leader_id in ports}
        finally:
            self._is_asking = False

    async def wait_for(self, partitions: int) -> None:
        """Return when the leaders of so many partitions are known."""
        async with asyncio.timeout(LONG_TIMEOUT_S):
            while len(self.ports) < partitions:
                await self.refresh()
                await asyncio.sleep(BACKOFF_S)


class KafkaFlood(Flood):
    """A flood whose clients share their knowledge of the leaders."""

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._leaders = Leaders(network, TOPIC, AGENT)

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        await self._leaders.wait_for(PARTITIONS)
        yield

    async def _find_coordinator(self, key: str, number: int, key_type: int = GROUP) -> KafkaLink:
        request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])
        ports = self.target.kafka_ports
        with KafkaLink(self.network, ports[number % len(ports)], AGENT) as link:
            while True:
                found = await link.ask(
                    ApiKey.FIND_COORDINATOR, request, FindCoordinatorResponse, timeout_s=LONG_TIMEOUT_S
                )
                if not found.coordinators[0].error_code:
                    return KafkaLink(self.network, found.coordinators[0].port, AGENT)
                await asyncio.sleep(5 * BACKOFF_S)

    async def _produce(self, link: KafkaLink, partition: int, batch: bytes, transactional_id: str | None = None) -> int:
        """Write a batch with `acks=all`, and return its base offset. Raise OSError if that fails."""
        request = produce_request(self._leaders.topic_id, [partition], batch, -1)
        request = replace(request, transactional_id=transactional_id)
        while True:
            response = await link.ask(ApiKey.PRODUCE, request, ProduceResponse, timeout_s=LONG_TIMEOUT_S)
            written = response.responses[0].partition_responses[0]
            if written.error_code != ErrorCode.CONCURRENT_TRANSACTIONS:
                _check(written.error_code)
                return written.base_offset
            await asyncio.sleep(BACKOFF_S)


def _check(error_code: int) -> None:
    if error_code:
        raise OSError(ErrorCode(error_code).name)


class NumberedProduce:
    """Encodes requests with one record, whose number is also the correlation id. It takes about a microsecond."""

    def __init__(self, partition: int, acks: int) -> None:
        batch = bytes(build_batch([(None, VALUE % 0, (), time.time_ns() // 1_000_000)]))
        data = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(partition, batch)])
        request = ProduceRequest(acks=acks, timeout_ms=round(1000 * LONG_TIMEOUT_S), topic_data=[data])
        frame = b"".join(ClientConnection(AGENT).send(ApiKey.PRODUCE, PRODUCE_VERSION, request)[1])
        checked_at = len(frame) - len(batch) + ATTRIBUTES_AT
        self._start = frame[:8]
        self._middle = frame[12 : checked_at - 4]
        self._before, _, self._after = frame[checked_at:].partition(VALUE % 0)

    def encode(self, number: int) -> bytes:
        checked = self._before + VALUE % number + self._after
        return b"".join((self._start, number.to_bytes(4), self._middle, crc32c(checked).to_bytes(4), checked))


class Producers(KafkaFlood):
    """150 producers with `acks=1` and one record in each request.

    Like librdkafka without idempotence, a producer does not limit its requests in flight. Its backlog fills the socket.
    """

    unit = "writes"
    few_clients = (6, 24)
    many_clients = 150
    acks: ClassVar[int] = 1

    async def run_client(self, number: int, pace: Pace) -> None:
        partition = number % PARTITIONS
        requests = NumberedProduce(partition, self.acks)
        await pace.wait()
        while True:
            link = Link(self.network, self._leaders.ports[partition])
            try:
                await self._send(link, requests, 1 if pace.interval_s else IN_FLIGHT)
                async with running([self._keep_sending(link, requests, pace.interval_s)] if pace.interval_s else []):
                    reason = await self._receive(link, None if pace.interval_s else requests)
            except* OSError as errors:
                reason = repr(errors.exceptions[0])
            finally:
                link.close(resets=True)
            await self._fail(reason)
            await self._leaders.refresh()

    async def _send(self, link: Link, requests: NumberedProduce, count: int) -> None:
        self.tally.sent += count
        await link.send(b"".join([requests.encode(next(self._numbers)) for _ in range(count)]))

    async def _keep_sending(self, link: Link, requests: NumberedProduce, interval_s: float) -> None:
        began_s = time.monotonic()
        sent = 0
        while True:
            await asyncio.sleep(TICK_S)
            count = min(int((time.monotonic() - began_s) / interval_s) - sent, 1000)
            await self._send(link, requests, count)
            sent += count

    async def _receive(self, link: Link, replacements: NumberedProduce | None) -> str:
        """Count the responses, and return the first error. With `replacements`, send a request for each response."""
        data = b""
        while True:
            data += await link.receive()
            count = len(data) // PRODUCE_RESPONSE.size
            whole_bytes = count * PRODUCE_RESPONSE.size
            whole = data[:whole_bytes]
            data = data[whole_bytes:]
            for number, error in PRODUCE_RESPONSE.iter_unpack(whole):
                if error:
                    return ErrorCode(error).name
                self.tally.useful += 1
                self.acknowledged.append(number)
            if replacements is not None:
                await self._send(link, replacements, count)


class DurableProducers(Producers):
    """The same producers with `acks=all`."""

    acks = -1


class NumberedBatches:
    """Builds gzip batches whose last record has a number as its key, so that no compaction removes that record.

    The records before it are compressed only once, because the clients would otherwise lack CPU time.
    """

    def __init__(self, values: list[bytes]) -> None:
        now_ms = time.time_ns() // 1_000_000
        records = [(b"user-%d" % n, value, (), now_ms) for n, value in enumerate(values)]
        records.append((VALUE % 0, b"last", (), now_ms))
        self._header = build_batch(records, compression=Compression.GZIP)[:HEADER_BYTES]
        before, _, self._after = bytes(build_batch(records)[HEADER_BYTES:]).rpartition(VALUE % 0)
        self._compressor = zlib.compressobj(wbits=31)  # with gzip's header
        self._before = self._compressor.compress(before) + self._compressor.flush(zlib.Z_SYNC_FLUSH)

    def encode(self, number: int) -> bytes:
        rest = self._compressor.copy()
        batch = self._header + self._before + rest.compress(VALUE % number + self._after) + rest.flush()
        batch[LENGTH_AT:EPOCH_AT] = (len(batch) - EPOCH_AT).to_bytes(4)
        batch[CRC_AT:ATTRIBUTES_AT] = crc32c(batch[ATTRIBUTES_AT:]).to_bytes(4)
        return bytes(batch)


class CompactedLoad(KafkaFlood):
    """120 producers that load a compacted topic with gzip batches of 5,000 records, which a thread must check."""

    unit = "batches"
    few_clients = (12,)
    many_clients = 120
    topic_configs: ClassVar = {"cleanup.policy": "compact"}

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._batches = NumberedBatches([VALUE % self._chance.getrandbits(32) for _ in range(BATCH_RECORDS - 1)])
        self._positions: dict[int, tuple[int, int]] = {}
        """The partition and offset of each acknowledged batch's last record."""

    def count_lost(self, client: Client) -> int:
        """Read only the last record of each batch, because the topic has millions of others."""
        lost_count = 0
        for number, (partition, offset) in self._positions.items():
            try:
                page = client.api.fetch_records(TOPIC, partition, offset=str(offset), max_records=1, format="string")
            except Refused:  # the log ends before this offset
                lost_count += 1
            else:
                keys = [record["key"] for record in page["records"]]
                lost_count += [key and key["data"] for key in keys] != [(VALUE % number).decode()]
        return lost_count

    async def run_client(self, number: int, pace: Pace) -> None:
        partition = number % PARTITIONS
        while True:
            try:
                with KafkaLink(self.network, self._leaders.ports[partition], AGENT) as link:
                    while True:
                        await pace.wait()
                        self.tally.sent += 1
                        batch_number = next(self._numbers)
                        base_offset = await self._produce(link, partition, self._batches.encode(batch_number))
                        self._positions[batch_number] = partition, base_offset + BATCH_RECORDS - 1
                        self.acknowledged.append(batch_number)
                        self.tally.useful += 1
            except OSError as error:
                await self._fail(error)
                await self._leaders.refresh()


class Transactions(KafkaFlood):
    """600 producers that commit one record in each transaction (KIP-890), while every fsync takes 20 ms longer."""

    unit = "transactions"
    few_clients = (192,)
    warm_up_s = 4.0
    many_clients = 600
    sync_delay_s = 0.02

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        async with super().connected():
            await asyncio.gather(*map(self._reset, range(self.many_clients)))
            yield
        # The producers were stopped anywhere, and their open transactions would hide the later records.
        await asyncio.gather(*map(self._reset, range(self.many_clients)))

    async def _reset(self, number: int) -> None:
        """Create the producer's transactional id, or abort its open transaction."""
        with await self._find_coordinator(name := f"producer-{number}", number, TRANSACTION) as link:
            await self._initialize(link, name)

    async def run_client(self, number: int, pace: Pace) -> None:
        while True:
            try:
                await self._commit_all(f"producer-{number}", number % PARTITIONS, pace)
            except OSError as error:
                await self._fail(error)
                await self._leaders.refresh()

    async def _initialize(self, link: KafkaLink, name: str) -> tuple[int, int]:
        request = InitProducerIdRequest(name, TRANSACTION_TIMEOUT_MS)
        async with asyncio.timeout(LONG_TIMEOUT_S):
            while True:
                found = await link.ask(
                    ApiKey.INIT_PRODUCER_ID, request, InitProducerIdResponse, timeout_s=LONG_TIMEOUT_S
                )
                if not found.error_code:
                    return found.producer_id, found.producer_epoch
                await asyncio.sleep(BACKOFF_S)

    async def _commit_all(self, name: str, partition: int, pace: Pace) -> None:
        with (
            await self._find_coordinator(name, partition, TRANSACTION) as coordinator,
            KafkaLink(self.network, self._leaders.ports[partition], AGENT) as leader,
        ):
            producer_id, epoch = await self._initialize(coordinator, name)
            while True:
                await pace.wait()
                self.tally.sent += 1
                record = None, VALUE % (number := next(self._numbers)), (), time.time_ns() // 1_000_000
                batch = build_batch(
                    [record], producer_id=producer_id, producer_epoch=epoch, base_sequence=0, is_transactional=True
                )
                await self._produce(leader, partition, bytes(batch), name)
                commit = EndTxnRequest(name, producer_id, epoch, committed=True)
                ended = await coordinator.ask(ApiKey.END_TXN, commit, EndTxnResponse, timeout_s=LONG_TIMEOUT_S)
                _check(ended.error_code)
                producer_id = ended.producer_id
                epoch = ended.producer_epoch
                self.tally.useful += 1
                self.acknowledged.append(number)


class Consumers(KafkaFlood):
    """600 consumers in 100 classic groups with sessions of 10 s. Each fetches a backlog, 16 KiB at a time.

    A rebalance is counted for each generation of a group in which a member's heartbeat fails or comes too late.
    """

    unit = "fetches"
    many_clients = 600
    backlog = 10_000

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        self._generations: dict[int, int] = {}
        """By member, the generation in which its last heartbeat has succeeded."""
        self._ended_generations: set[tuple[str, int]] = set()
        async with super().connected(), running(map(self._run_member, range(self.many_clients))):
            async with asyncio.timeout(2 * LONG_TIMEOUT_S):
                while not self._are_groups_stable():  # noqa: ASYNC110 - nothing is measured yet
                    await asyncio.sleep(BACKOFF_S)
            ended_before = len(self._ended_generations)
            yield
            self.rebalances = len(self._ended_generations) - ended_before

    def _are_groups_stable(self) -> bool:
        generations = {(member // GROUP_SIZE, generation) for member, generation in self._generations.items()}
        return len(self._generations) == self.many_clients == GROUP_SIZE * len(generations)

    async def run_client(self, number: int, pace: Pace) -> None:
        partition = number % PARTITIONS
        wanted = FetchPartition(partition, fetch_offset=100 * (number % 90), partition_max_bytes=16 << 10)
        request = FetchRequest(max_wait_ms=500, min_bytes=1, topics=[FetchTopic("", self._leaders.topic_id, [wanted])])
        while True:
            with KafkaLink(self.network, self._leaders.ports[partition], AGENT) as link:
                reason = await self._fetch(link, request, pace)
            await self._fail(reason)
            await self._leaders.refresh()

    async def _fetch(self, link: KafkaLink, request: FetchRequest, pace: Pace) -> object:
        """Fetch until that fails, and return the reason."""
        while True:
            await pace.wait()
            self.tally.sent += 1
            try:
                response = await link.ask(ApiKey.FETCH, request, FetchResponse, timeout_s=LONG_TIMEOUT_S)
            except OSError as error:
                return error
            if response.error_code or not response.responses[0].partitions[0].records:
                return response
            self.tally.useful += 1

    async def _run_member(self, number: int) -> None:
        group = f"group-{number // GROUP_SIZE}"
        member_id = ""
        while True:
            with suppress(OSError), await self._find_coordinator(group, number) as link:
                member_id, generation = await self._join(link, group, member_id)
                if generation is not None:
                    with suppress(OSError):
                        await self._send_heartbeats(link, HeartbeatRequest(group, generation, member_id), number)
                    self._generations.pop(number, None)
                    self._ended_generations.add((group, generation))
            await asyncio.sleep(BACKOFF_S)

    async def _join(self, link: KafkaLink, group: str, member_id: str) -> tuple[str, int | None]:
        """Return the member's id, and its generation unless it must join again. The bench assigns the partitions."""
        protocols = [JoinGroupRequestProtocol("range", SUBSCRIPTION)]
        join = JoinGroupRequest(group, SESSION_MS, 2 * SESSION_MS, member_id, None, "consumer", protocols)
        joined = await link.ask(ApiKey.JOIN_GROUP, join, JoinGroupResponse, timeout_s=LONG_TIMEOUT_S)
        if joined.error_code:
            return joined.member_id if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED else "", None
        sync = SyncGroupRequest(group, joined.generation_id, joined.member_id, None, "consumer", "range", [])
        synced = await link.ask(ApiKey.SYNC_GROUP, sync, SyncGroupResponse, timeout_s=LONG_TIMEOUT_S)
        return joined.member_id, None if synced.error_code else joined.generation_id

    async def _send_heartbeats(self, link: KafkaLink, request: HeartbeatRequest, number: int) -> None:
        """Return when a heartbeat gets an error."""
        pace = Pace(HEARTBEAT_S, time.monotonic() + self._chance.uniform(0, HEARTBEAT_S))
        while True:
            await pace.wait()
            if (await link.ask(ApiKey.HEARTBEAT, request, HeartbeatResponse, timeout_s=SESSION_MS / 1000)).error_code:
                return
            self._generations[number] = request.generation_id
