"""A consumer of committed records and of groups' offsets. It drops aborted records as Kafka's clients do."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from broker.groups.host import OFFSETS_TOPIC
from broker.transactions.transaction import TransactionPartition
from tests.simulation.harness.checkers.shadow import values_of
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.clients.consumer import FETCH_VERSION, Consumer
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.transactions.history import History
from tests.simulation.transactions.topics import LASTING_TOPIC, data_partitions, key_of
from wire.errors import ErrorCode
from wire.identifiers import NO_OFFSET
from wire.markers import read_marker
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from wire.record_batch import RecordBatch, iterate_batches

READ_COMMITTED: Final = 1
OFFSET_FETCH_VERSION: Final = 7
PAUSE_S: Final = 0.2
WAIT_MS: Final = 400
READ_AGAIN: Final = 0.2
ALL_BYTES: Final = 1 << 16


class CommittedReader(Consumer):
    def __init__(self, cluster: SimulatedCluster, history: History) -> None:
        super().__init__(cluster, next(history.client_numbers))
        self.advances_s: list[float] = []
        """When `follow` got further."""
        self._history = history

    async def follow(self, name: str, partition: int) -> None:
        """Read the partition of whichever topic has the name, and now and then a short piece of it again."""
        while True:
            for source in data_partitions(self.cluster):
                if (source.topic, source.partition) == (name, partition) and await self._read_on(source):
                    self.advances_s.append(self.cluster.loop.time())
                    if self.rng.random() < READ_AGAIN:
                        offset = self.rng.randrange(self._positions[key_of(source)])
                        await self._fetch(source, offset, max_bytes=self.rng.choice((1, 400)), wait_ms=0)
            await asyncio.sleep(PAUSE_S)  # sleeps: virtual time

    async def read_to_the_ends(self) -> None:
        """Return when no transaction holds back a record or a group's offset."""
        while behind := [one for one in data_partitions(self.cluster) if self._is_behind(key_of(one))]:
            if not await self._read_on(behind[0]):
                await asyncio.sleep(PAUSE_S)  # sleeps: virtual time
        for group_id in list(self._history.instances):
            while not await self.fetch_offset(group_id, is_stable=True):  # noqa: ASYNC110 - as a client does
                await asyncio.sleep(PAUSE_S)  # sleeps: virtual time

    async def fetch_offset(self, group_id: str, *, is_stable: bool, node_id: int | None = None) -> bool:
        """Ask once, by default the coordinator; returns whether the answer had an offset."""
        at_least = self._history.committed_offset(group_id) if is_stable else NO_OFFSET
        request = OffsetFetchRequest(group_id, [OffsetFetchRequestTopic(LASTING_TOPIC, [0])], require_stable=is_stable)
        with suppress(OSError):
            answer = await self.ask(
                node_id or self.leader_of(0, OFFSETS_TOPIC), ApiKey.OFFSET_FETCH, OFFSET_FETCH_VERSION, request
            )
            if not answer.error_code and not (found := answer.topics[0].partitions[0]).error_code:
                # The offsets are numbers of attempts, which may lie beyond the log's end. A log loss moves those back
                # (G4), even the one that is assumed after a doubtful crash, which has lost nothing (S29).
                topic = self.cluster.watch.image.topic(LASTING_TOPIC)
                if topic is None or not topic.loss_epochs_of(0):
                    self._history.on_offset(group_id, found.committed_offset, at_least=at_least)
                return True
        return False

    def _is_behind(self, key: Key) -> bool:
        return self._positions.get(key, 0) < len(self.cluster.checkers(*key).committed)

    async def _read_on(self, source: TransactionPartition) -> bool:
        offset = self._positions.get(key := key_of(source), 0)
        self._positions[key] = await self._fetch(source, offset, max_bytes=ALL_BYTES, wait_ms=WAIT_MS)
        return self._positions[key] > offset

    async def _fetch(self, source: TransactionPartition, offset: int, *, max_bytes: int, wait_ms: int) -> int:
        """Return the next offset."""
        wanted = FetchPartition(partition=source.partition, fetch_offset=offset, partition_max_bytes=max_bytes)
        topics = [FetchTopic(topic_id=source.topic_id, partitions=[wanted])]
        request = FetchRequest(
            max_wait_ms=wait_ms, min_bytes=1, max_bytes=max_bytes, isolation_level=READ_COMMITTED, topics=topics
        )
        try:
            answer = await self.ask(
                self.leader_of(source.partition, source.topic), ApiKey.FETCH, FETCH_VERSION, request
            )
        except OSError:
            return offset
        data = answer.responses[0].partitions[0]
        if data.error_code != ErrorCode.NONE:
            return max(offset, data.log_start_offset) if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE else offset
        next_offset = self._seen(key_of(source), offset, data.records)
        self.cluster.watch.check(self._deliver, key_of(source), data)
        return next_offset

    def _deliver(self, key: Key, data: Any) -> None:
        for batch, is_visible in batches_with_outcomes(data):
            for value in values_of(batch):
                self._history.on_record(key, value, is_visible=is_visible)


def batches_with_outcomes(data: Any) -> Iterator[tuple[RecordBatch, bool]]:
    """The batches of a fetch with `read_committed`, without markers, and whether a client delivers each."""
    ahead = sorted((one.first_offset, one.producer_id) for one in data.aborted_transactions or ())
    aborting = set()
    for batch in iterate_batches(data.records or b""):
        while ahead and ahead[0][0] <= batch.last_offset:
            aborting.add(ahead.pop(0)[1])
        if not batch.is_control:
            yield batch, not (batch.is_transactional and batch.producer_id in aborting)
        elif (marker := read_marker(batch)) is not None and not marker.commits:
            aborting.discard(batch.producer_id)
