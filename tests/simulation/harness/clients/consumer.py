"""A consumer that reads the simulated topic from random offsets, and asks for the ends of its partitions.

The checkers compare the records and ends that it gets.
"""

from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.shadow import values_of
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.clients.clients import Client
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.list_offsets import (
    EARLIEST_TIMESTAMP,
    LATEST_TIMESTAMP,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from wire.record_batch import RecordBatch, iterate_batches

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

FETCH_VERSION: Final = 16
LIST_OFFSETS_VERSION: Final = 9
READ_PAUSE_S: Final = 0.06
READ_AGAIN: Final = 0.3
"""The share of reads that are followed by a read of an earlier offset."""
ENDS_ASKED_FOR: Final = 0.2
"""The share of reads that are preceded by a request for the partition's ends."""


class Consumer(Client):
    def __init__(self, cluster: "SimulatedCluster", number: int) -> None:
        super().__init__(cluster, number)
        self._ends: dict[tuple[UUID, int], tuple[int, int]] = {}
        """The newest leader epoch and the greatest end offset received."""
        self._positions: dict[tuple[UUID, int], int] = {}

    async def read(self) -> None:
        while True:
            if (topic_id := await self.learn()) is None:
                continue
            for partition in range(self.cluster.partitions_count):
                key = topic_id, partition
                try:
                    if self.rng.random() < ENDS_ASKED_FOR:
                        await self._ask_for_the_end(key)
                    at = self._positions.get(key, 0)
                    self._positions[key] = await self._read(key, at)
                    if self.rng.random() < READ_AGAIN:
                        await self._read(key, self.rng.randint(0, at))
                except OSError:
                    await self.rest()
            # Clients pause longer while a condition is overdue. That must not delay the last read, which is awaited.
            is_awaited = self.cluster.sends_are_over and not self.has_read_all()
            await self.rest(READ_PAUSE_S * (self.cluster.haste if is_awaited else 1))

    async def _read(self, key: tuple[UUID, int], offset: int) -> int:
        topic_id, partition = key
        wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=1 << 16)
        request = FetchRequest(
            max_wait_ms=50, min_bytes=1, max_bytes=1 << 16, topics=[FetchTopic(topic_id=topic_id, partitions=[wanted])]
        )
        answer = await self.ask(self.leader_of(partition), ApiKey.FETCH, FETCH_VERSION, request)
        if not answer.responses:
            return offset
        data = answer.responses[0].partitions[0]
        if data.error_code != ErrorCode.NONE:
            self.outcomes[ErrorCode(data.error_code).name] += 1
            await self.rest()
            return data.log_start_offset if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE else offset
        return self._seen(key, offset, data.records)

    def _seen(self, key: tuple[UUID, int], offset: int, data: Any) -> int:
        records = data if isinstance(data, (bytes, bytearray, memoryview)) else b"".join(data or ())
        self.cluster.watch.check(self._is_intact, key, records)
        for batch in iterate_batches(records):
            self.cluster.watch.check(self._follows, key, batch, offset)
            for at, value in enumerate(values_of(batch), batch.base_offset):
                self.cluster.watch.check(self.cluster.checkers(*key).seen, at, value)
            self.outcomes["read"] += batch.last_offset_delta + 1
            offset = max(offset, batch.next_offset)
        return offset

    def _is_intact(self, key: tuple[UUID, int], records: Any) -> None:
        """S18: readers never get damaged bytes."""
        try:
            is_intact = all(batch.crc_is_valid() for batch in iterate_batches(records))
        except RefusedError:
            is_intact = False
        if not is_intact:
            raise ViolationError("S18", f"a reader of {key} was given bytes that are no batch")

    def _follows(self, key: tuple[UUID, int], batch: RecordBatch, offset: int) -> None:
        """S12: no record is skipped."""
        if batch.base_offset > offset:
            raise ViolationError("S12", f"a read of {key} from offset {offset} starts with offset {batch.base_offset}")

    def has_read_all(self) -> bool:
        """Whether all committed records of the current topic were read."""
        topic = self.cluster.topic
        return topic is not None and all(
            self._positions.get(key, 0) >= len(self.cluster.checkers(*key).committed)
            for key in ((topic.topic_id, partition) for partition in range(len(topic.partitions)))
        )

    async def _ask_for_the_end(self, key: tuple[UUID, int]) -> None:
        """ListOffsets goes by topic name, so its answer is checked only if the name had one topic all the time."""
        partition = key[1]
        known = self._ends.get(key, (-1, 0))
        timestamp = self.rng.choice((LATEST_TIMESTAMP, LATEST_TIMESTAMP, EARLIEST_TIMESTAMP))
        wanted = ListOffsetsPartition(partition_index=partition, timestamp=timestamp)
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=TOPIC, partitions=[wanted])])
        answer = await self.ask(self.leader_of(partition), ApiKey.LIST_OFFSETS, LIST_OFFSETS_VERSION, request)
        end = answer.topics[0].partitions[0]
        if end.error_code != ErrorCode.NONE:
            self.outcomes[ErrorCode(end.error_code).name] += 1
        elif self.cluster.watch.topics_made == 1:
            self.outcomes["ends"] += 1
            self.cluster.watch.check(self._check_end, key, end, known, is_latest=timestamp == LATEST_TIMESTAMP)

    def _check_end(self, key: tuple[UUID, int], end: Any, known: tuple[int, int], *, is_latest: bool) -> None:
        """S12: the end is not above the committed records, and does not fall within known leader epochs (KIP-207)."""
        committed = len(self.cluster.checkers(*key).committed)
        if end.offset > committed:
            raise ViolationError("S12", f"{key} ends at {end.offset}, said its leader; committed is {committed}")
        if is_latest and end.leader_epoch >= known[0]:
            if end.offset < known[1]:
                raise ViolationError("S12", f"{key} ended at {known}, now at {end.leader_epoch, end.offset}")
            self._ends[key] = (end.leader_epoch, end.offset)
