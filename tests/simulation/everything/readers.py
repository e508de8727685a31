"""The readers of committed records: one that reads anywhere, members of groups, and what the workers of a queue saw."""

import asyncio
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from broker.groups.assigning.subscriptions import Partition
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.share.state import Verdict
from broker.shares.dead_letters import HEADER_PREFIX
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.everything.ledger import TIERED, TOPICS, Ledger, Record
from tests.simulation.groups.members import Member, SimulatedClassicMember, SimulatedConsumerMember
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.clients.consumer import FETCH_VERSION
from tests.simulation.queues.ledger import Delivery
from tests.simulation.queues.workers import GROUP as QUEUE
from tests.simulation.racks.route import Route
from tests.simulation.transactions.reader import READ_COMMITTED, batches_with_outcomes
from tests.simulation.transactions.topics import data_partitions, key_of
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from wire.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from wire.record_batch import iterate_batches

READ_BYTES: Final = 1 << 20
STORE_WAIT_MS: Final = 200
RETRY_S: Final = 0.2
POLL_S: Final = 0.7


class Fetcher(Client):
    """Reports all that it gets of the run's topics to the ledger."""

    cluster: WholeCluster
    has_rack = True
    """Whether it reads from followers in runs with racks."""

    @cached_property
    def _route(self) -> Route:
        return Route(self, self.cluster.racks if self.has_rack else ())

    async def fetch(self, key: Key, offset: int, *, leader_epoch: int = -1, wait_ms: int = 0) -> Any:
        """The answer's part for the partition; None without an answer."""
        ledger = self.cluster.ledger
        name, era = ledger.names[key[0]], ledger.era
        wanted = FetchPartition(key[1], leader_epoch, offset, partition_max_bytes=READ_BYTES)
        topics = [FetchTopic(topic_id=key[0], partitions=[wanted])]
        request = FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=READ_BYTES,
            isolation_level=READ_COMMITTED,
            topics=topics,
            rack_id=self._route.rack,
        )
        try:
            answer = await self.ask(self._route.node_for(key, name), ApiKey.FETCH, FETCH_VERSION, request)
        except OSError:
            self._route.on_failure(key)
            return None
        data = answer.responses[0].partitions[0]
        self._route.on_response(key, data)
        if name in TOPICS:
            for record, is_visible in self._records_in(key, data):
                ledger.on_read(record, key, era, is_visible=is_visible)
        if name == TIERED and ledger.is_current(era) and offset >= ledger.trimmed_to[name, key[1]]:
            _check_no_gap(f"{name}-{key[1]}", offset, data)
        return data

    def delivered(self, key: Key, offset: int, data: Any) -> list[Record]:
        return [record for record, is_visible in self._records_in(key, data) if is_visible and record.offset >= offset]

    def _records_in(self, key: Key, data: Any) -> list[tuple[Record, bool]]:
        name = self.cluster.ledger.names[key[0]]
        return [
            (Record(name, key[1], record.offset, int(record.value)), is_visible)
            for batch, is_visible in batches_with_outcomes(data)
            for record in batch.records()
        ]


def _check_no_gap(partition: str, offset: int, data: Any) -> None:
    """R4: the topic keeps its records for ever, so a reader may have to wait for them, but never skips one."""
    is_below_start = data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and offset < data.log_start_offset
    if is_below_start:
        raise ViolationError("R4", f"offset {offset} of {partition} is called out of range")
    for batch in iterate_batches(data.records or b""):
        if batch.base_offset > offset:
            raise ViolationError("R4", f"a reader of {partition} jumps from offset {offset} to {batch.base_offset}")
        offset = batch.next_offset


class Historian(Fetcher):
    """Reads old records again, from the disks and from the store."""

    async def browse(self) -> None:
        ends: defaultdict[Key, int] = defaultdict(int)
        while True:
            await self.rest(POLL_S)
            if partitions := data_partitions(self.cluster):
                key = key_of(self.rng.choice(partitions))
                data = await self.fetch(
                    key, self.rng.choice((0, self.rng.randint(0, ends[key]))), wait_ms=STORE_WAIT_MS
                )
                ends[key] = ends[key] if data is None else max(0, data.last_stable_offset)

    async def read_topics(self, names: tuple[str, ...]) -> set[Record]:
        """The committed records of these topics, once no transaction holds back what they have now."""
        return {
            record
            for name in names
            for key, offset, data in await self._read_topic(name)
            for record in self.delivered(key, offset, data)
        }

    async def read_dead_letters(self, name: str) -> set[tuple[str, int, int]]:
        """The topic, partition and offset of each."""
        batches = [batch for *_, data in await self._read_topic(name) for batch in iterate_batches(data.records or b"")]
        origins = [
            {header.removeprefix(HEADER_PREFIX): bytes(value).decode() for header, value in record.headers}
            for batch in batches
            for record in batch.records()
        ]
        return {(origin["topic"], int(origin["partition"]), int(origin["offset"])) for origin in origins}

    async def _read_topic(self, name: str) -> list[tuple[Key, int, Any]]:
        topic, answers = self.cluster.watch.image.topic(name), []
        while topic is None:
            await asyncio.sleep(RETRY_S)  # sleeps: virtual time
            topic = self.cluster.watch.image.topic(name)
        for key in ((topic.topic_id, index) for index in range(len(topic.partitions))):
            offset, end_offset = 0, None
            while end_offset is None or offset < end_offset:
                data = await self.fetch(key, offset, wait_ms=STORE_WAIT_MS)
                if data is None or data.error_code:
                    offset = offset if data is None else max(offset, data.log_start_offset)
                    await asyncio.sleep(RETRY_S)  # sleeps: virtual time
                    continue
                end_offset = data.high_watermark if end_offset is None else end_offset
                answers.append((key, offset, data))
                offset = max((batch.next_offset for batch in iterate_batches(data.records or b"")), default=offset)
        return answers


@dataclass(slots=True)
class Position:
    offset: int
    record_epoch: int
    """The leader epoch of the record before `offset`."""
    leader_epoch: int = -1
    """Of the leader that has confirmed the position."""
    is_committed: bool = True


class _Unwatched:
    """Stands for `Owners`: who reads which partition is judged in runs of the kind `groups`."""

    def reads(self, *_: object) -> None: ...

    def joined(self, *_: object) -> None: ...


class GroupReader(Fetcher, Member):
    """A member that reads its partitions and commits, as Kafka's clients do with `auto.offset.reset=earliest`.

    With each new leader it asks where the epoch of its last record ends, and goes back if that is earlier (KIP-320).
    """

    commits_epochs = True

    def _begin(self) -> None:
        self.topics = TOPICS
        self.positions: dict[Partition, Position] = {}
        self.was_served = False

    def _read(self, partitions: list[Partition]) -> None:
        super()._read(partitions)
        self.positions = {key: position for key, position in self.positions.items() if key in partitions}

    async def _commit(self) -> None:
        while True:
            await self.rest(POLL_S)
            for key in self.owned:
                if key[0] in self.cluster.watch.image.topics:
                    with suppress(OSError):
                        await self._read_on(key)
            with suppress(OSError):
                await self._commit_positions()

    async def _read_on(self, key: Key) -> None:
        position = self.positions.get(key) or await self._fetch_commit(key)
        if position is None or not await self._confirm(key, position):
            return
        wait_ms = 0
        while data := await self.fetch(key, position.offset, leader_epoch=position.leader_epoch, wait_ms=wait_ms):
            if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                position.offset, position.record_epoch = max(0, data.log_start_offset), -1
            self.was_served |= not data.error_code
            batches = list(iterate_batches(data.records or b""))
            if not batches and not wait_ms and not data.error_code and position.offset < data.last_stable_offset:
                wait_ms = STORE_WAIT_MS  # the leader has begun to read these records from the store
                continue
            if not batches or self.positions.get(key) is not position:
                return
            values = {record.value for record in self.delivered(key, position.offset, data)}
            self.cluster.ledger.received[self.group_id] |= values
            position.offset, position.record_epoch = batches[-1].next_offset, batches[-1].partition_leader_epoch
            position.is_committed = False
            if position.offset >= data.last_stable_offset:
                return

    async def _fetch_commit(self, key: Key) -> Position | None:
        topics = [OffsetFetchRequestTopic(self.cluster.ledger.names[key[0]], [key[1]])]
        request = OffsetFetchRequest(self.group_id, topics, require_stable=True)
        answer = await self.ask(self.leader_of(0, OFFSETS_TOPIC), ApiKey.OFFSET_FETCH, 7, request)
        if answer.error_code or (commit := answer.topics[0].partitions[0]).error_code or key not in self.owned:
            return None
        self.cluster.say(f"group {self.group_id} reads {topics[0].name}-{key[1]} from {commit.committed_offset}")
        self.positions[key] = Position(max(0, commit.committed_offset), commit.committed_leader_epoch)
        return self.positions[key]

    async def _confirm(self, key: Key, position: Position) -> bool:
        """Whether the partition's present leader has confirmed the position."""
        name, state = self.cluster.ledger.names[key[0]], self.cluster.watch.image.partition(*key)
        if state is None or state.leader == -1:
            return False
        if position.record_epoch >= 0 and position.leader_epoch != state.leader_epoch:
            wanted = OffsetForLeaderPartition(key[1], state.leader_epoch, position.record_epoch)
            request = OffsetForLeaderEpochRequest(-1, [OffsetForLeaderTopic(name, [wanted])])
            end = (await self.ask(state.leader, ApiKey.OFFSET_FOR_LEADER_EPOCH, 4, request)).topics[0].partitions[0]
            if end.error_code:
                return False
            if end.end_offset < position.offset:
                position.offset, position.record_epoch = max(0, end.end_offset), end.leader_epoch
        position.leader_epoch = state.leader_epoch
        return True

    async def _commit_positions(self) -> None:
        due = [(key, position) for key, position in self.positions.items() if not position.is_committed]
        if not due:
            return
        topics = [
            OffsetCommitRequestTopic(
                "",
                key[0],
                [OffsetCommitRequestPartition(key[1], at.offset, at.record_epoch if self.commits_epochs else -1)],
            )
            for key, at in due
        ]
        request = OffsetCommitRequest(self.group_id, self.epoch, self.member_id, topics=topics)
        answer = await self.ask(self.leader_of(0, OFFSETS_TOPIC), ApiKey.OFFSET_COMMIT, 10, request)
        if not any(part.error_code for topic in answer.topics for part in topic.partitions):
            for _, position in due:
                position.is_committed = True


class ConsumerReader(GroupReader, SimulatedConsumerMember):
    group_id = "consumer"

    def __init__(self, cluster: WholeCluster, number: int) -> None:
        super().__init__(cluster, number, _Unwatched(), None)
        self._begin()


class ClassicReader(GroupReader, SimulatedClassicMember):
    """Its commits have no leader epoch, as those of older clients and of the HTTP API."""

    group_id = "classic"
    commits_epochs = False

    def __init__(self, cluster: WholeCluster, number: int) -> None:
        super().__init__(cluster, number, _Unwatched())
        self._begin()


class Jobs:
    """Stands for the ledger of runs of the kind `queues`: a job has reached the queue when a worker accepts it."""

    def __init__(self, ledger: Ledger) -> None:
        self.counts = ledger.counts
        self._ledger = ledger
        self._values: dict[Delivery, int] = {}

    def on_delivery(self, delivery: Delivery, value: int) -> None:
        self._values[delivery] = value
        self.counts["deliveries"] += 1

    def on_sent(self, delivery: Delivery, verdict: Verdict) -> None:
        if verdict is Verdict.ACCEPT:
            self._ledger.received[QUEUE].add(self._values[delivery])

    def on_first_renewal(self, *_: object) -> None: ...

    def on_success(self, *_: object) -> None: ...
