"""Members of one group, of both protocols. They lose answers, take their time to let go, and commit late."""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from typing import Any, Final

from broker.groups import consumer_protocol
from broker.groups.assigning.subscriptions import Partition, by_topic
from broker.groups.classic.assignors import assign_sticky
from broker.groups.group import CONSUMER
from broker.groups.host import OFFSETS_TOPIC
from tests.simulation.groups.owners import Owners
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.transactions.topics import LASTING_TOPIC
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, TopicPartitions
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment

GROUP: Final = "g"
SESSION_MS: Final = 2_000
INTERVAL_MS: Final = 200
REBALANCE_MS: Final = 2_500
LOST_ANSWERS: Final = 0.05
LETTING_GO_S: Final = (0.0, 0.0, 0.05, 0.6)
RETRIABLE: Final = {
    ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.UNRELEASED_INSTANCE_ID,
}  # fmt: skip
FENCED: Final = {
    ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.FENCED_INSTANCE_ID,
}  # fmt: skip


class Member(Client, ABC):
    group_id = GROUP
    topics: tuple[str, ...] = (LASTING_TOPIC,)

    def __init__(self, cluster: SimulatedCluster, number: int, owners: Owners) -> None:
        super().__init__(cluster, number)
        self.member_id = ""
        self.epoch = 0
        self.owned: list[Partition] = []
        self.is_calm = False
        self.stall_s = 0.0
        """How long it sends nothing before its next request, while it reads on."""
        self._owners = owners
        self._past: deque[tuple[int, Partition]] = deque(maxlen=30)
        self._coordinator: int | None = None
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        self._tasks = [self.run(self._take_part(), "member"), self.run(self._commit(), "commits")]

    def stop(self, *, leaves: bool) -> None:
        for task in self._tasks:
            task.cancel()
        self._read([])
        if leaves and self.member_id:
            self.run(self._leave(), "leave")

    @abstractmethod
    async def _take_part(self) -> None: ...

    @abstractmethod
    async def _leave(self) -> None: ...

    def _read(self, partitions: list[Partition]) -> None:
        self.owned = sorted(partitions)
        self._owners.reads(self.member_id, self.owned)

    async def _move_to(self, assigned: list[Partition]) -> None:
        if not set(self.owned) <= set(assigned):
            await asyncio.sleep(self.rng.choice(LETTING_GO_S))
        self._read(assigned)

    async def _send(self, api_key: ApiKey, request: Any) -> Any:
        """The answer; None if the client must try again. It stays with a coordinator until that fails."""
        stall_s, self.stall_s = self.stall_s, 0.0
        await asyncio.sleep(stall_s)
        if self._coordinator is None:
            self._coordinator = self.leader_of(0, OFFSETS_TOPIC)
        try:
            answer = await self.ask(self._coordinator, api_key, API[api_key].versions[-1], request)
        except OSError:
            answer = None
        if answer is None or getattr(answer, "error_code", 0) in RETRIABLE:
            self._coordinator = None
        elif self.is_calm or self.rng.random() >= LOST_ANSWERS:
            return answer
        await self.rest(0.05)
        return None

    async def _commit(self) -> None:
        """Commit a partition that it reads or has read, with the epoch of that time or with the present one."""
        while True:
            await self.rest(0.15)
            if self.owned:
                self._past.append((self.epoch, self.rng.choice(self.owned)))
            if not self._past or not self.epoch:
                continue
            member_id, (epoch, partition) = self.member_id, self.rng.choice(self._past)
            if isinstance(self, SimulatedConsumerMember) and self.rng.random() < 0.5:
                epoch = self.epoch
            offset, is_late = next(self._owners.offsets), epoch < self.epoch
            topics = [OffsetCommitRequestTopic("", partition[0], [OffsetCommitRequestPartition(partition[1], offset)])]
            request, sent_s = (
                OffsetCommitRequest(self.group_id, epoch, member_id, topics=topics),
                self.cluster.loop.time(),
            )
            try:
                answer = await self.ask(self.leader_of(0, OFFSETS_TOPIC), ApiKey.OFFSET_COMMIT, 10, request)
            except OSError:
                continue
            code = ErrorCode(answer.topics[0].partitions[0].error_code)
            self.outcomes[code.name if code else "ok"] += 1
            if not code:
                self._owners.committed(member_id, partition, offset, sent_s, is_late=is_late)


class SimulatedConsumerMember(Member):
    """As Kafka's clients, it sends all fields after a failure, and otherwise only what has changed."""

    def __init__(self, cluster: SimulatedCluster, number: int, owners: Owners, instance_id: str | None) -> None:
        super().__init__(cluster, number, owners)
        self.member_id, self._instance_id = f"member-{number}", instance_id
        self.topics = self.rng.choice([(LASTING_TOPIC,), (LASTING_TOPIC, TOPIC), (LASTING_TOPIC, TOPIC)])
        self._assignor = self.rng.choice([None, None, None, "range"])

    async def _take_part(self) -> None:
        sent: list[Partition] | None = None
        while True:
            sent_s = self.cluster.loop.time()
            answer = await self._send(ApiKey.CONSUMER_GROUP_HEARTBEAT, self._heartbeat(sent))
            if answer is None or answer.error_code:
                sent = None
                if answer is not None:
                    assert answer.error_code in FENCED, answer
                    self.epoch = 0
                    self._read([])
                    await self.rest(0.05)
                continue
            if not self.epoch:
                self._owners.joined(self.member_id, sent_s)
            sent, self.epoch = self.owned, answer.member_epoch
            if answer.assignment is None:
                await asyncio.sleep(answer.heartbeat_interval_ms / 1000)
                continue
            topics = answer.assignment.topic_partitions
            await self._move_to([(topic.topic_id, index) for topic in topics for index in topic.partitions])

    def _heartbeat(self, sent: list[Partition] | None) -> ConsumerGroupHeartbeatRequest:
        """`sent`: the owned partitions of the last request that succeeded; it confirms each new assignment."""
        owned = [TopicPartitions(*one) for one in by_topic(self.owned).items()]
        ids = (self.group_id, self.member_id, self.epoch, self._instance_id)
        if sent is None:
            return ConsumerGroupHeartbeatRequest(*ids, None, REBALANCE_MS, [*self.topics], None, self._assignor, owned)
        return ConsumerGroupHeartbeatRequest(*ids, topic_partitions=None if sent is self.owned else owned)

    async def _leave(self) -> None:
        epoch = -1 if self._instance_id is None else -2
        request = ConsumerGroupHeartbeatRequest(self.group_id, self.member_id, epoch, self._instance_id)
        await self._send(ApiKey.CONSUMER_GROUP_HEARTBEAT, request)


class SimulatedClassicMember(Member):
    """Eager or cooperative. As the leader of a classic group it assigns, and watches the number of partitions."""

    def __init__(self, cluster: SimulatedCluster, number: int, owners: Owners) -> None:
        super().__init__(cluster, number, owners)
        self._is_eager = self.rng.random() < 0.4
        self._assigned_counts: dict[str, int] | None = None

    async def _take_part(self) -> None:
        while True:
            code = await self._join()
            while code in (None, ErrorCode.NONE) and self._assigned_counts in (None, self._partition_counts()):
                await asyncio.sleep(INTERVAL_MS / 1000)
                answer = await self._send(ApiKey.HEARTBEAT, HeartbeatRequest(self.group_id, self.epoch, self.member_id))
                code = None if answer is None else answer.error_code
            if code in FENCED:
                self._read([])
                self.member_id = "" if code == ErrorCode.UNKNOWN_MEMBER_ID else self.member_id
            else:
                assert code in (None, ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS), code

    async def _join(self) -> int:
        """REBALANCE_IN_PROGRESS: it must join again."""
        again, sent_s = ErrorCode.REBALANCE_IN_PROGRESS, self.cluster.loop.time()
        if self._is_eager:
            await self._move_to([])
        joined = await self._send(ApiKey.JOIN_GROUP, self._join_request())
        if joined is not None and joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = joined.member_id
            return again
        if joined is None or joined.error_code:
            return again if joined is None else int(joined.error_code)
        self.epoch = joined.generation_id
        assignments = self._assign(joined)
        request = SyncGroupRequest(
            self.group_id, self.epoch, self.member_id, None, CONSUMER, joined.protocol_name, assignments
        )
        synced = await self._send(ApiKey.SYNC_GROUP, request)
        if synced is None or synced.error_code:
            return again if synced is None else int(synced.error_code)
        topic_ids, named = self.cluster.watch.image.topic_ids, consumer_protocol.decode_assignment(synced.assignment)
        assigned = [(topic_ids[name], index) for name, index in named if name in topic_ids]
        if not self.owned:
            self._owners.joined(self.member_id, sent_s)
        has_lost = not set(self.owned) <= set(assigned)
        await self._move_to(assigned)
        return again if has_lost else ErrorCode.NONE

    def _join_request(self) -> JoinGroupRequest:
        topic_ids, indexes = self.cluster.watch.image.topic_ids, by_topic(self.owned)
        owned = [
            consumer_protocol._TopicPartitions(name, [*indexes.get(topic_ids.get(name), ())]) for name in self.topics
        ]
        subscription = consumer_protocol._encoded(consumer_protocol._Subscription([*self.topics], None, owned))
        protocols = [JoinGroupRequestProtocol("cooperative-sticky", subscription)]
        return JoinGroupRequest(self.group_id, SESSION_MS, REBALANCE_MS, self.member_id, None, CONSUMER, protocols)

    def _assign(self, joined: Any) -> list[SyncGroupRequestAssignment]:
        self._assigned_counts = self._partition_counts() if joined.leader == self.member_id else None
        members = {one.member_id: consumer_protocol.decode_subscription(one.metadata) for one in joined.members}
        assigned = assign_sticky(members, self._partition_counts())
        return [
            SyncGroupRequestAssignment(one, consumer_protocol.encode_assignment(own)) for one, own in assigned.items()
        ]

    def _partition_counts(self) -> dict[str, int]:
        topics = filter(None, map(self.cluster.watch.image.topic, self.topics))
        return {topic.name: len(topic.partitions) for topic in topics}

    async def _leave(self) -> None:
        await self._send(ApiKey.LEAVE_GROUP, LeaveGroupRequest(self.group_id, members=[MemberIdentity(self.member_id)]))
