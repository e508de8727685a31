"""The partitions that a client fetches, and which of them have changed since they were last read.

A set watches its partitions in the purgatory, and wakes the fetch that waits for them. `partition_fetches.py` reads it.
"""

from collections.abc import Iterable, Iterator
from uuid import UUID

from broker.access.identity import Identity
from broker.async_purgatory import AsyncPurgatory
from broker.fetches.catch_up import CatchUp  # noqa: TC001 - the compiler needs it
from broker.fetches.fetch_values import Follower, ReadPosition
from broker.fetches.rack_reader import RackReader  # noqa: TC001 - the compiler needs it
from broker.fetches.refills import Refills
from broker.replication.fetched import Load
from broker.replication.replica import Fetched, Replica
from broker.steps import PARTITION_BYTES_MAX
from logstore.log_answers import ANY_SIZE

TopicKey = UUID | str
"""Names a topic in a fetch: by its id, or by its name in older versions of the protocol.

A name is resolved to an id again whenever the partition's replica is looked up (S17).
"""


class FetchWait:
    """The interface through which a `FetchSet` wakes the fetch that waits for its partitions.

    It is a base class, because a `Protocol` would make each call slower in compiled code.
    """

    __slots__ = ("is_idle",)

    def __init__(self, *, is_idle: bool) -> None:
        self.is_idle = is_idle
        """Whether this is the long wait of a follower that has nothing to copy."""

    def on_change(self) -> None:
        """Read the changed partitions soon."""
        raise NotImplementedError

    def end_soon(self) -> None:
        """Answer in the next iteration of the loop, also without records."""
        raise NotImplementedError

    def finish(self) -> None:
        """Answer with the available records."""
        raise NotImplementedError


class FetchedPartition:
    """One partition of a `FetchSet`, with its read position, its replica, and the offsets last sent to the client."""

    __slots__ = (
        "_fetch_set",
        "_loading",
        "index",
        "position",
        "replica",
        "sent_high_watermark",
        "sent_log_start_offset",
        "topic",
    )

    def __init__(self, fetch_set: "FetchSet", topic: TopicKey, index: int, position: ReadPosition) -> None:
        self._fetch_set = fetch_set
        self.topic = topic
        self.index = index
        self.position = position
        self.replica: Replica | None = None
        self.sent_high_watermark = -1
        self.sent_log_start_offset = -1
        self._loading: Load | None = None

    def is_behind(self, fetched: Fetched) -> bool:
        """Whether `fetched` has a high watermark or log start offset that the client has not been sent yet."""
        return (
            fetched.high_watermark != self.sent_high_watermark or fetched.log_start_offset != self.sent_log_start_offset
        )

    def awaits(self, high_watermark: int) -> bool:
        """Whether the client is a follower that lacks this high watermark, and whose consumers wait for it."""
        known = self.position.high_watermark
        return known is not None and high_watermark > max(known, self.sent_high_watermark)

    def read_for_follower(
        self, replica: Replica, max_bytes: int, *, at_least_one: bool, is_read_again: bool
    ) -> Fetched:
        """Count a follower's fetch and return its next records, within the budget if no write waits for it."""
        follower = self._fetch_set.follower
        position = self.position
        assert follower is not None
        catch_up = None if replica.waits_for(follower.broker_id) else self._fetch_set.catch_up
        paced_bytes = read_bytes = min(max_bytes, PARTITION_BYTES_MAX)
        if catch_up is not None:
            paced_bytes = catch_up.allow(self, bytes_in=replica.bytes_in, max_bytes=read_bytes)
        found = replica.fetch_as_follower(
            broker_id=follower.broker_id,
            broker_epoch=follower.broker_epoch,
            current_leader_epoch=position.current_leader_epoch,
            fetch_offset=position.fetch_offset,
            last_fetched_epoch=position.last_fetched_epoch,
            max_bytes=paced_bytes,
            log_start_offset=position.log_start_offset,
            at_least_one=at_least_one or paced_bytes == read_bytes < max_bytes,
            batch_bytes_max=ANY_SIZE if at_least_one else max_bytes,
            takes_records=position.max_bytes > 0,
            is_read_again=is_read_again,
        )
        if catch_up is not None:
            has_more = found.slice.next_offset < found.log_end_offset and found.loading is None
            catch_up.on_read(self, len(found.slice.data), is_limited=has_more and paced_bytes < read_bytes)
        return found

    def count_if_at_rest(self, follower: Follower) -> bool:
        """If the follower has all records and offsets of this partition, count its fetch without reading the log.

        Return whether the fetch was counted.
        """
        replica = self.replica
        position = self.position
        if (
            replica is None
            or not self.sent_high_watermark == replica.high_watermark == position.fetch_offset
            or self.sent_log_start_offset != replica.log.log_start_offset
            or not replica.is_up_to_end(follower.broker_id, position.current_leader_epoch, position.fetch_offset)
        ):
            return False
        replica.on_fetch_repeated(follower.broker_id)
        return True

    def on_change(self) -> None:
        """Mark this partition as unread, and wake the fetch that waits for it."""
        self._fetch_set.unread.setdefault(self)
        waiting = self._fetch_set.waiting
        if waiting is not None and waiting.is_idle:
            waiting.end_soon()
        elif waiting is not None:
            waiting.on_change()

    def wake_after(self, loading: Load) -> None:
        """Wake the waiting fetch when a thread has loaded this partition's next records from the disk."""
        if loading is not self._loading:
            self._loading = loading
            loading.add_done_callback(self._on_loaded)

    def _on_loaded(self, _: object) -> None:
        # A partition with records to send stays unread, so any other has been read since or was dropped from the set.
        if self in self._fetch_set.unread:
            self.on_change()

    def on_quiet_change(self) -> None:
        """Note a change that a follower can get with its next answer, such as a new high watermark.

        A waiting fetch is not woken, unless it is the wait of an idle follower, whose next answer would be seconds
        away, or of a follower with consumers.
        """
        fetched = self._fetch_set
        follower = self._fetch_set.follower
        replica = self.replica
        position = self.position
        if (
            follower is not None
            and replica is not None
            and replica.is_up_to_end(follower.broker_id, position.current_leader_epoch, position.fetch_offset)
        ):
            fetched.moved[self] = None
        else:
            fetched.unread.setdefault(self)
        if fetched.waiting is not None and (fetched.waiting.is_idle or position.high_watermark is not None):
            fetched.waiting.end_soon()


class FetchSet:
    """The partitions that a client fetches, and which of them may have changed since they were read.

    A set exists for one request, or until `close` as a fetch session (KIP-227) or a `KeptFetchSet`.
    """

    def __init__(
        self, purgatory: AsyncPurgatory, *, follower: Follower | None, identity: Identity | None = None
    ) -> None:
        """`identity` is the consumer whose rights are checked. It is None for a follower, which may read everything."""
        self.follower = follower
        self.identity = identity
        self.committed_only = False
        self.rack_reader: RackReader | None = None
        """Set if the consumer's current request names a rack."""
        self.unread: dict[FetchedPartition, None] = {}
        """Partitions that may have changed since their last read, the longest waiting first."""
        self.moved: dict[FetchedPartition, None] = {}
        """Partitions of which a follower has all records, and lacks only the latest high watermark or log start."""
        self.refills = Refills()
        self.catch_up: CatchUp | None = None
        """Set for a follower's session. Without a session, no round could be measured."""
        self.read_all_at_s = 0.0
        self.waiting: FetchWait | None = None
        self._topics: dict[TopicKey, dict[int, FetchedPartition]] = {}
        self.purgatory = purgatory
        self._is_watching = False
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[FetchedPartition]:
        for partitions in self._topics.values():
            yield from partitions.values()

    @property
    def topics(self) -> Iterable[TopicKey]:
        return self._topics

    @property
    def is_follower_session(self) -> bool:
        """Whether this set is the fetch session of a follower.

        Ask before the fetch begins to wait. The answer relies on the set being watched, and a waiting fetch watches a
        set without a session too.
        """
        return self.follower is not None and self._is_watching

    def add(self, topic: TopicKey, positions: Iterable[tuple[int, ReadPosition]]) -> None:
        """Add these partitions to the set, or give them new positions, and mark them as unread."""
        partitions = self._topics.setdefault(topic, {})
        unread = self.unread
        for index, position in positions:
            partition = partitions.get(index)
            if partition is None:
                partition = partitions[index] = FetchedPartition(self, topic, index, position)
                self._count += 1
            else:
                partition.position = position
            unread[partition] = None
        if not partitions:
            del self._topics[topic]

    def drop(self, topic: TopicKey, indexes: Iterable[int]) -> None:
        """Remove these partitions from the set. A partition that is not in the set is ignored."""
        partitions = self._topics.get(topic)
        if partitions is None:
            return
        for index in indexes:
            if (partition := partitions.pop(index, None)) is not None:
                self._count -= 1
                self.unread.pop(partition, None)
                self.moved.pop(partition, None)
                self._unwatch(partition)
                self._report_departure(partition, is_disconnected=False)
        if not partitions:
            del self._topics[topic]

    def drop_all_but_unread(self) -> None:
        """Remove the partitions that are not marked as unread."""
        if len(self.unread) != self._count:
            for partition in [candidate for candidate in self if candidate not in self.unread]:
                self.drop(partition.topic, [partition.index])

    def look_up_again(self, topic: TopicKey) -> None:
        """Forget the replicas of a topic, so that the next read looks them up and checks the client's rights again.

        A waiting fetch is woken for that read.
        """
        for partition in self._topics[topic].values():
            self.set_replica(partition, None)
            partition.on_change()

    def end(self, *, is_disconnected: bool) -> None:
        """Close the set because its client has stopped fetching, and report a follower's departure to its leaders.

        `is_disconnected` says that the client's connection has ended.
        """
        for partition in self:
            self._report_departure(partition, is_disconnected=is_disconnected)
        self.close()

    def _report_departure(self, partition: FetchedPartition, *, is_disconnected: bool) -> None:
        if self.follower is not None and partition.replica is not None:
            partition.replica.on_follower_left(self.follower.broker_id, is_disconnected=is_disconnected)

    def close(self) -> None:
        """Stop watching the partitions."""
        if self._is_watching:
            for partition in self:
                self._unwatch(partition)
        self._is_watching = False
        self.waiting = None

    def set_isolation(self, *, committed_only: bool) -> None:
        """Set whether a consumer reads only committed records. Each request of a session states that again."""
        if committed_only != self.committed_only:
            if self.waiting is not None:
                self.waiting.finish()
            self.committed_only = committed_only
            self.mark_all_unread()

    def mark_all_unread(self) -> None:
        for partition in self:
            self.unread.setdefault(partition)

    def begin_full_read(self, now_s: float) -> None:
        """Mark all partitions as unread, so that the current request reads them.

        The exception is a partition of which a follower already has everything. Its fetch is counted without a read,
        because most partitions of a large cluster are at rest and reading them would be most of the work.
        """
        self.read_all_at_s = now_s
        follower = self.follower
        for partition in self:
            if partition not in self.unread and (follower is None or not partition.count_if_at_rest(follower)):
                self.unread[partition] = None

    def on_read(self, partition: FetchedPartition, *, had_its_turn: bool, has_more: bool) -> None:
        """Note that a partition was read. Unless it `has_more` records, it is skipped until it changes.

        A partition that has more records moves behind the other unread partitions if it `had_its_turn`, and otherwise
        keeps its position.
        """
        if had_its_turn or not has_more:
            self.unread.pop(partition, None)
        if has_more:
            self.unread.setdefault(partition)  # behind the others, or where it was

    def watch(self) -> None:
        """Watch the partitions in the purgatory, including those added later, so that changes mark them as unread."""
        if not self._is_watching:
            self._is_watching = True
            for partition in self:
                self._watch(partition)

    def set_replica(self, partition: FetchedPartition, replica: Replica | None) -> None:
        """Set the replica from which the partition is read; None if there is none."""
        if partition.replica is not replica:
            self._unwatch(partition)
            partition.replica = replica
            if self._is_watching:
                self._watch(partition)

    def _watch(self, partition: FetchedPartition) -> None:
        replica = partition.replica
        purgatory = self.purgatory
        if replica is None:
            return
        if self.follower is None:
            purgatory.watch(replica.high_watermark_key, partition.on_change)
        else:
            # A follower gets a new high watermark with the next records, or at the end of its wait.
            purgatory.watch(replica.log_end_key, partition.on_change)
            purgatory.watch(replica.high_watermark_key, partition.on_quiet_change)

    def _unwatch(self, partition: FetchedPartition) -> None:
        replica = partition.replica
        purgatory = self.purgatory
        if replica is None or not self._is_watching:
            return
        purgatory.unwatch(replica.high_watermark_key, partition.on_change)
        purgatory.unwatch(replica.high_watermark_key, partition.on_quiet_change)
        purgatory.unwatch(replica.log_end_key, partition.on_change)
