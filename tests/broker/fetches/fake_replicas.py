"""Replicas without a log, and the `PartitionFetches` that reads them."""

import asyncio
from dataclasses import dataclass, field
from uuid import UUID

from broker.async_purgatory import AsyncPurgatory
from broker.errors import IsolatedLeaderError
from broker.fetches.fetch_set import FetchSet
from broker.fetches.fetch_values import AnswerMemory, FetchBounds, Follower, ReadPosition
from broker.fetches.partition_fetches import PartitionFetches
from broker.replication.divergence import EpochEnd
from broker.replication.replica import Fetched
from logstore.log_answers import LogSlice
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError

TOPIC = UUID(int=7)
BATCH_BYTES = 100
FOLLOWER = Follower(2, 20)


@dataclass(eq=False)
class FakeReplica:
    """A replica with batches of one record and 100 bytes each."""

    purgatory: AsyncPurgatory
    log_end_offset: int = 0
    high_watermark: int = 0
    end_once_synced: int = 0
    earliest_offset: int = 0
    is_leader: bool = True
    is_in_sync: bool = False
    is_isolated: bool = False
    refusal: RefusedError | None = None
    diverging: EpochEnd | None = None
    reads: int = 0
    acknowledged: list[int] = field(default_factory=list)
    read_again: list[int] = field(default_factory=list)
    left: list[tuple[int, bool]] = field(default_factory=list)
    high_watermark_key: object = field(default_factory=object)
    log_end_key: object = field(default_factory=object)

    def append(self, count: int = 1, *, committed: bool = True) -> None:
        self.log_end_offset += count
        self.purgatory.advance(self.log_end_key, self.log_end_offset)
        if committed:
            self.high_watermark = self.log_end_offset
            self.purgatory.advance(self.high_watermark_key, self.high_watermark)

    def confirmation(self) -> None:
        """No other broker could lead."""

    def refuses_reader_at(self, offset, *, committed_only):
        return self.is_isolated and offset >= self.high_watermark

    def isolated_error(self):
        return IsolatedLeaderError(1, "t-0")

    def is_up_to_end(self, broker_id, leader_epoch, fetch_offset):
        return self.is_leader and self.is_in_sync and self.acknowledged[-1:] == [fetch_offset] == [self.log_end_offset]

    def waits_for(self, broker_id):
        return True

    def offsets_only(self, offset):
        return Fetched(LogSlice(b"", offset, offset), self.high_watermark, 0, self.log_end_offset)

    def resign(self) -> None:
        self.is_leader = False
        self.refusal = RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "no")
        self.purgatory.fail(self.high_watermark_key, RuntimeError())
        self.purgatory.fail(self.log_end_key, RuntimeError())

    def on_follower_left(self, broker_id, *, is_disconnected):
        self.left.append((broker_id, is_disconnected))

    def fetch_now(self, offset, *, max_bytes, at_least_one, **_):
        return self._read(offset, self.high_watermark, max_bytes, at_least_one)

    def fetch_as_follower(self, *, broker_id, broker_epoch, fetch_offset, max_bytes, at_least_one, is_read_again, **_):
        assert (broker_id, broker_epoch) == FOLLOWER
        (self.read_again if is_read_again else self.acknowledged).append(fetch_offset)
        return self._read(fetch_offset, self.log_end_offset, max_bytes, at_least_one)

    def _read(self, offset, end, max_bytes, at_least_one):
        self.reads += 1
        if self.refusal is not None:
            raise self.refusal
        count = min(max_bytes // BATCH_BYTES, end - offset)
        if at_least_one and not count and offset < end:
            count = 1
        found = LogSlice(bytes(BATCH_BYTES * count), offset, offset + count)
        if self.diverging:
            found = LogSlice(b"", offset, offset)
        return Fetched(found, self.high_watermark, 0, self.log_end_offset, self.diverging)


class World:
    def __init__(self, partitions: int) -> None:
        self.purgatory = AsyncPurgatory(asyncio.get_running_loop())
        self.replicas = [FakeReplica(self.purgatory) for _ in range(partitions)]
        self.lookups = 0
        self.fetches = PartitionFetches(
            replica=self._replica,
            image=lambda: Image.empty("cluster"),
            rights=None,
            memory=AnswerMemory(),
            loop=asyncio.get_running_loop(),
            read_all_s=3600,
        )

    def _replica(self, topic_id, index):
        self.lookups += 1
        if topic_id != TOPIC:
            raise RefusedError(ErrorCode.UNKNOWN_TOPIC_ID, "gone")
        return self.replicas[index]

    def set(self, *, follower=None, offset=0, max_bytes=1 << 20) -> FetchSet:
        made = FetchSet(self.purgatory, follower=follower)
        made.add(TOPIC, [(index, ReadPosition(offset, max_bytes)) for index in range(len(self.replicas))])
        return made

    def fetch(self, fetched, *, max_bytes=1 << 20, min_bytes=1, max_wait_ms=0):
        return self.fetches.fetch(fetched, FetchBounds(max_bytes, min_bytes, max_wait_ms), lambda answers: answers)


def counts(answers) -> dict[int, int]:
    """The number of batches of each partition that has any."""
    return {
        partition.index: len(answered.fetched.slice.data) // BATCH_BYTES
        for partition, answered in answers.items()
        if answered.fetched is not None and len(answered.fetched.slice.data)
    }
