"""Kafka clients that know only what the nodes answer, and that are as hard to send on as real ones.

They follow the source of librdkafka and of Java's client:

- They ask for leaders and coordinators at the node with which they have spoken last, as librdkafka does. That is the
  very node that has just refused them. Requests to a coordinator have a connection of their own, and do not count.
- They ask only after an error that says that they are at the wrong node. After any other error they stay.
- They ignore a leader whose epoch is older than the one that they know.
- They wait half a minute for an answer, and five minutes for a rebalance.
"""

import asyncio
import itertools
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from broker.producer import Producer
from broker.transactions.transaction import TransactionPartition
from tests.progress_checks.http_clients import WRITE_PAUSE_S
from tests.progress_checks.standstills import Step
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from tests.simulation.transactions.producer import RETRIABLE
from tests.simulation.transactions.requests import Request, Requests
from wire.answer_errors import error_codes
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.find_coordinator import GROUP, TRANSACTION, FindCoordinatorRequest
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.messages.share_acknowledge import AcknowledgementBatch, AcknowledgePartition, AcknowledgeTopic
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from wire.messages.sync_group import SyncGroupRequest
from wire.record_batch import build_batch, iterate_batches

REQUEST_TIMEOUT_MS: Final = 30_000
REBALANCE_TIMEOUT_MS: Final = 300_000
SESSION_TIMEOUT_MS: Final = 45_000
HEARTBEAT_S: Final = 3.0
FETCH_WAIT_MS: Final = 500
RETRY_S: Final = 0.5
ACCEPT: Final = 1
WRONG_LEADER: Final = {
    ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.UNKNOWN_LEADER_EPOCH,
    ErrorCode.NETWORK_EXCEPTION,
}  # fmt: skip
WRONG_COORDINATOR: Final = {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NETWORK_EXCEPTION}


class KafkaClient(Client):
    def __init__(self, cluster: SimulatedCluster, number: int, first_id: int) -> None:
        super().__init__(cluster, number)
        self.answer_timeout_s = REQUEST_TIMEOUT_MS / 1000
        self._last_id = first_id
        self._leaders: dict[TransactionPartition, tuple[int, int]] = {}
        """The id and the epoch of each partition's leader."""
        self._coordinator_id = -1
        self._to_coordinator = Client(cluster, number)
        self._to_coordinator.answer_timeout_s = REBALANCE_TIMEOUT_MS / 1000

    async def _attempt(self, client: Client, node_id: int, *request: Any) -> tuple[ErrorCode, Any]:
        """Return the answer's error code, and the answer. Without an answer the code is NETWORK_EXCEPTION."""
        if node_id != -1:
            with suppress(OSError):
                answer = await client.ask(node_id, *request)
                return ErrorCode(next(filter(None, error_codes(answer)), 0)), answer
        return ErrorCode.NETWORK_EXCEPTION, None

    def _epoch_of(self, target: TransactionPartition) -> int:
        return self._leaders.get(target, (-1, -1))[1]

    async def _at_leader(self, target: TransactionPartition, *request: Any) -> tuple[ErrorCode, Any]:
        """Make one attempt. After an error, ask for the leader if a real client would, and pause."""
        leader_id = self._leaders.get(target, (-1, -1))[0]
        code, answer = await self._attempt(self, leader_id, *request)
        self._last_id = leader_id if answer else self._last_id
        if code in WRONG_LEADER:
            await self._find_leader(target)
        await self._note(code)
        return code, answer

    async def _find_leader(self, target: TransactionPartition) -> None:
        request = MetadataRequest(topics=[MetadataRequestTopic(name=target.topic)], allow_auto_topic_creation=False)
        _, answer = await self._attempt(self, self._last_id, ApiKey.METADATA, 12, request)
        for found in answer.topics[0].partitions if answer else ():
            if found.partition_index == target.partition and found.leader_epoch >= self._epoch_of(target):
                self._leaders[target] = found.leader_id, found.leader_epoch

    async def _at_coordinator(self, key: str, key_type: int, *request: Any) -> tuple[ErrorCode, Any]:
        code, answer = await self._attempt(self._to_coordinator, self._coordinator_id, *request)
        if code in WRONG_COORDINATOR:
            question = FindCoordinatorRequest(key=key, key_type=key_type)
            _, found = await self._attempt(self, self._last_id, ApiKey.FIND_COORDINATOR, 2, question)
            self._coordinator_id = found.node_id if found else -1
        await self._note(code)
        return code, answer

    async def _note(self, code: ErrorCode) -> None:
        self.outcomes["ok" if code is ErrorCode.NONE else code.name] += 1
        if code not in (ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS):
            await asyncio.sleep(RETRY_S)  # sleeps: virtual time

    # ---- the programs, each of which runs for ever

    async def produce(self, target: TransactionPartition, step: Step) -> None:
        data = [PartitionProduceData(target.partition, bytes(build_batch([(None, b"1", (), MACHINE_EPOCH_MS)])))]
        topics = [TopicProduceData(topic_id=target.topic_id, partition_data=data)]
        request = ProduceRequest(acks=-1, timeout_ms=REQUEST_TIMEOUT_MS, topic_data=topics)
        while True:
            if (await self._at_leader(target, ApiKey.PRODUCE, 13, request))[0] is ErrorCode.NONE:
                step()
                await asyncio.sleep(WRITE_PAUSE_S)  # sleeps: virtual time

    async def consume(self, target: TransactionPartition, step: Step, *, wait_ms: int) -> None:
        """Read committed records."""
        offset = 0
        while True:
            wanted = FetchPartition(target.partition, self._epoch_of(target), offset, partition_max_bytes=1 << 20)
            topics = [FetchTopic(topic_id=target.topic_id, partitions=[wanted])]
            request = FetchRequest(max_wait_ms=wait_ms, min_bytes=1, isolation_level=1, topics=topics)
            code, answer = await self._at_leader(target, ApiKey.FETCH, 15, request)
            assert code is ErrorCode.NONE or code in WRONG_LEADER, code
            for batch in () if code else iterate_batches(answer.responses[0].partitions[0].records):
                offset = batch.next_offset
                step()

    async def transact(self, name: str, targets: list[TransactionPartition], step: Step, *, is_new: bool) -> None:
        """Commit transactions over all partitions, in the new way of KIP-890 or in the old way."""
        requests = Requests(name, raises_epochs=is_new)
        answer = await self._insist(name, requests.init(60_000))
        for sequence in itertools.count():
            if is_new or not sequence:
                requests = requests._replace(producer=Producer(answer.producer_id, answer.producer_epoch))
            if not is_new:
                await self._insist(name, requests.add_partitions(targets))
            for target in self.rng.sample(targets, len(targets)):
                await self._insist(name, requests.produce(target, 0 if is_new else sequence, [1]), target)
            answer = await self._insist(name, requests.end(commits=True))
            step()
            await asyncio.sleep(WRITE_PAUSE_S)  # sleeps: virtual time

    async def _insist(self, name: str, request: Request, target: TransactionPartition | None = None) -> Any:
        sent = request.api_key, request.version, request.message
        while True:
            asking = self._at_leader(target, *sent) if target else self._at_coordinator(name, TRANSACTION, *sent)
            code, answer = await asking
            if code is ErrorCode.NONE:
                return answer
            assert code in RETRIABLE | WRONG_LEADER, f"{request.api_key.name} of {name}: {code.name}"

    async def take_part(self, group_id: str, step: Step, *, is_restless: bool) -> None:
        """Stay in a classic group. A restless member starts one rebalance after another, so it is mostly waiting."""
        member_id, changes = "", itertools.count()

        def ask(*request: Any) -> Any:
            return self._at_coordinator(group_id, GROUP, *request)

        while True:
            protocols = [JoinGroupRequestProtocol("any", b"%d" % (next(changes) * is_restless))]
            join = JoinGroupRequest(group_id, SESSION_TIMEOUT_MS, REBALANCE_TIMEOUT_MS, member_id, None, "x", protocols)
            code, joined = await ask(ApiKey.JOIN_GROUP, 5, join)
            if code in (ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED, ErrorCode.UNKNOWN_MEMBER_ID):
                member_id = "" if code is ErrorCode.UNKNOWN_MEMBER_ID else joined.member_id
            if not code:
                code, _ = await ask(ApiKey.SYNC_GROUP, 3, SyncGroupRequest(group_id, joined.generation_id, member_id))
            if code:
                continue
            step()
            await asyncio.sleep(RETRY_S if is_restless else HEARTBEAT_S)  # sleeps: virtual time
            if not is_restless:
                await self._stay(lambda beat: ask(ApiKey.HEARTBEAT, 3, beat), group_id, joined, step)

    async def _stay(self, send: Callable[[HeartbeatRequest], Any], group_id: str, joined: Any, step: Step) -> None:
        """Send heartbeats until the member must join again."""
        while True:
            code, _ = await send(HeartbeatRequest(group_id, joined.generation_id, joined.member_id))
            if code is ErrorCode.NONE:
                step()
                await asyncio.sleep(HEARTBEAT_S)  # sleeps: virtual time
            elif code not in WRONG_COORDINATOR:
                return

    async def work(self, group_id: str, target: TransactionPartition, step: Step, *, wait_ms: int) -> None:
        """Take the jobs of one partition, and accept them with the next fetch."""
        member_id, session_epoch, accepted = f"worker-{self.os_process.address}", 0, []
        joining = ShareGroupHeartbeatRequest(group_id, member_id, 0, None, [target.topic])
        while (await self._at_coordinator(group_id, GROUP, ApiKey.SHARE_GROUP_HEARTBEAT, 1, joining))[0]:
            pass
        while True:
            topics = [AcknowledgeTopic(target.topic_id, [AcknowledgePartition(target.partition, accepted)])]
            request = ShareFetchRequest(group_id, member_id, session_epoch, wait_ms, max_records=20, topics=topics)
            code, answer = await self._at_leader(target, ApiKey.SHARE_FETCH, 2, request)
            spans = [] if code else answer.responses[0].partitions[0].acquired_records
            accepted = [AcknowledgementBatch(span.first_offset, span.last_offset, [ACCEPT]) for span in spans]
            session_epoch = 0 if code else session_epoch + 1
            if spans:
                step()
