"""A consumer with a rack that reads one partition wherever it is sent, and checks all that it gets (S31)."""

from typing import Any, Final

from broker.transactions.transaction import TransactionPartition
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.shadow import values_of
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.clients.consumer import FETCH_VERSION, Consumer
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.racks.route import Route
from tests.simulation.transactions.history import History
from tests.simulation.transactions.reader import batches_with_outcomes
from wire.errors import ErrorCode
from wire.identifiers import NO_EPOCH
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic, PartitionData
from wire.record_batch import iterate_batches

WAIT_MS: Final = 600
PAUSE_S: Final = 0.05
READ_AGAIN: Final = 0.1
"""The share of reads that are followed by a short read of an earlier offset."""
ALL_BYTES: Final = 1 << 16


class ReaderInRack(Consumer):
    """The seed decides whether it has fetch sessions and sends leader epochs, because real clients differ in both."""

    def __init__(
        self, cluster: SimulatedCluster, number: int, source: TransactionPartition, rack: str, history: History | None
    ) -> None:
        """With a `history` it reads with read_committed."""
        super().__init__(cluster, number)
        self._name, self._partition, self._history = source.topic, source.partition, history
        self._route = Route(self, (rack,))
        self._has_sessions, self._sends_epochs = (self.rng.random() < 0.5 for _ in range(2))
        self._min_bytes = self.rng.choice((1, 1, 1, 500))
        self._sessions: dict[int, tuple[int, int, FetchTopic]] = {}
        """For each node: the session's id and next epoch, and what the session asks for."""

    @property
    def _key(self) -> Key | None:
        topic = self.cluster.watch.image.topic(self._name)
        return None if topic is None else (topic.topic_id, self._partition)

    def has_read_up_to(self, ends: dict[Key, int]) -> bool:
        return self._positions.get(self._key, 0) >= ends.get(self._key, 0)

    async def read(self) -> None:
        epochs: dict[Key, int] = {}
        while True:
            if (key := self._key) is not None:
                offset = self._positions.get(key, 0)
                self._positions[key], epochs[key] = await self._read_at(key, offset, epochs.get(key, NO_EPOCH))
                if self._positions[key] > offset and self.rng.random() < READ_AGAIN:
                    await self._read_at(key, self.rng.randint(0, offset), NO_EPOCH, self.rng.choice((1, 400)))
            await self.rest(PAUSE_S * self.cluster.haste)

    async def _read_at(self, key: Key, offset: int, epoch: int, max_bytes: int = ALL_BYTES) -> tuple[int, int]:
        """Fetch once, and return the next offset and the leader epoch of the record before it."""
        node_id, watch = self._route.node_for(key, self._name), self.cluster.watch
        state = watch.image.partition(*key) if self._sends_epochs else None
        current_epoch, last_epoch = (NO_EPOCH, NO_EPOCH) if state is None else (state.leader_epoch, epoch)
        wanted = FetchPartition(key[1], current_epoch, offset, last_epoch, partition_max_bytes=max_bytes)
        try:
            data = await self._fetch(node_id, FetchTopic(topic_id=key[0], partitions=[wanted]))
        except OSError:
            self._route.on_failure(key)
            return offset, epoch
        self._route.on_response(key, data)
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE or data.diverging_epoch.end_offset >= 0:
            watch.check(self._check_reset, key, offset, node_id, data)
            return max(offset, data.log_start_offset), NO_EPOCH
        if not data.records:
            return offset, epoch
        next_offset = self._seen(key, offset, data.records)
        if self._history is not None:
            watch.check(self._deliver, key, data)
        return next_offset, [*iterate_batches(data.records)][-1].partition_leader_epoch

    async def _fetch(self, node_id: int, topic: FetchTopic) -> Any:
        """Return the response's part for the partition, which is empty if there is nothing new. Raises OSError."""
        session_id, epoch, known = self._sessions.pop(node_id, (0, 0, None))
        if known is None or known.topic_id != topic.topic_id:
            epoch = 0 if self._has_sessions else -1
        request = FetchRequest(
            max_wait_ms=WAIT_MS,
            min_bytes=self._min_bytes,
            isolation_level=int(self._history is not None),
            session_id=session_id,
            session_epoch=epoch,
            topics=[] if topic == known else [topic],
            rack_id=self._route.rack,
        )
        response = await self.ask(node_id, ApiKey.FETCH, FETCH_VERSION, request)
        if response.session_id and not response.error_code:
            self._sessions[node_id] = response.session_id, epoch + 1, topic
        return response.responses[0].partitions[0] if response.responses else PartitionData()

    def _check_reset(self, key: Key, offset: int, node_id: int, data: Any) -> None:
        """S31: no node makes the reader give up its position, unless the records there were deleted."""
        checkers = self.cluster.checkers(*key)
        if checkers.state is not None and offset >= checkers.deleted_to:
            raise ViolationError("S31", f"node {node_id} makes a reader of {key} give up offset {offset}: {data}")

    def _deliver(self, key: Key, data: Any) -> None:
        assert self._history is not None
        for batch, is_visible in batches_with_outcomes(data):
            for value in values_of(batch):
                self._history.on_record(key, value, is_visible=is_visible)
