"""One consumer instance of v2: a group member that runs at the group's coordinator for an HTTP client.

For each assigned partition, the instance holds a *position*, which is the next offset to deliver. It also holds the
positions from before the last poll. The records below those count as *consumed*, and automatic commits cover them.

The instance refuses (409) to have a subscription and a manual assignment at once. It also refuses to commit or seek a
partition that it does not own, because after a rebalance another member continues from the committed offset, and a late
commit must not move that offset.

Invariants:
- A position moves only past delivered records, or by a seek. With `numbered.requests`, it moves back if the
  client has not received those records (P3).
- A partition that the instance gets again in the very next generation keeps its position, because no other member had
  it. Otherwise the partition starts at the committed offset.
- Positions and commits belong to a topic's id. The instance is lost once a topic that it has read is recreated (S17).
- `latest` means the end offset at the time of the subscription, however late the first poll comes. It applies only to a
  topic in which the group had no offset then, and it never moves a position past a record that the log still has.
- An automatic commit never covers the records of the last poll, unless the client deletes the instance.
- A partition does not start while a transaction may still change its committed offset, at this coordinator or at a
  successor (T5).
- With `rebalance.timeout.ms`, the instance keeps its partitions in a rebalance until its client releases them (G5). It
  also commits where a partition starts before it delivers from it, so the next owner never starts further on. So does
  an instance that commits automatically under a dialect.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final, NamedTuple

from api.http.consumers.request_order import RequestOrder
from api.http.protocol.errors import RETRIABLE, ApiError, bad_request, partition_not_found, topic_not_found
from api.http.protocol.group_errors import (
    MUST_RELEASE,
    NOT_ASSIGNED,
    OTHER_PROTOCOL,
    SUBSCRIBED_OTHERWISE,
    coordinator_error,
    instance_not_found,
)
from api.http.topics.partitions import offsets_at_leader
from broker.groups.membership import Identity, Membership
from broker.groups.offsets import ChangeResult, Codes, CommittedOffset, OffsetsToCommit, TopicPartition, first_error
from broker.groups.stored_members import Claim, StoredMember
from broker.now_or_later import result_of
from broker.steps import Pace, gather
from runtime.background.backoff import wait_for_event
from wire.errors import ErrorCode
from wire.identifiers import NO_GENERATION, NO_MEMBER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping
    from uuid import UUID

    from api.http.consumers.instance_settings import InstanceSettings
    from api.http.routing.context import Context
    from broker.groups.prepared_offsets import PreparedOffsets
    from metadata.image import Topic

AUTO_COMMIT_INTERVAL_S: Final = 5.0
"""The shortest time between the automatic commits of polls. It is the default of Kafka's `auto.commit.interval.ms`."""
AT_ONCE: Final = 16
"""For how many partitions the leaders are asked at the same time."""
REBALANCE_WAIT_S: Final = 5.0
"""How long a commit waits for a rebalance to end, and how long `_bounds_of` goes on asking further leaders."""
OUT_OF_RANGE: Final = 416


class Bounds(NamedTuple):
    """The first readable offset of a partition, and the offset after its last readable record."""

    earliest: int
    latest: int


def topic_of(context: Context, partition: TopicPartition) -> Topic | ApiError:
    """Return the partition's topic, or the error (404) if it was deleted, or recreated without the partition."""
    topic = context.node.image.topic(partition.topic)
    if topic is None:
        return topic_not_found(partition.topic)
    if partition.partition >= len(topic.partitions):
        return partition_not_found(topic.name, partition.partition, len(topic.partitions))
    return topic


class ConsumerInstance:
    """A consumer that the node runs for an HTTP client, with its subscription or assignment, positions and commits.

    It is used only on the node's loop, and serves one poll at a time.
    """

    def __init__(
        self,
        context: Context,
        identity: Identity,
        settings: InstanceSettings,
        now_s: float,
        *,
        owner: str,
        origin: str | None = None,
    ) -> None:
        """Create an instance that reads nothing yet. `owner` is the principal whose request creates it.

        `origin` is that of the earlier instance which this instance is going to resume.
        """
        self.owner = owner
        self.group_id = identity.group_id
        self.instance_id = identity.client_id
        self.settings = settings
        self.last_used_s = now_s
        self.order = RequestOrder(origin, take_back=self._take_back, wake=self.wake) if settings.is_numbered else None
        self.polling = asyncio.Lock()
        self.changed = asyncio.Event()
        """The event that wakes a waiting poll after a new assignment, a seek or the end of the instance.

        `wake` sets the event and then replaces it, so a waiter must keep the event that it saw before it waited.
        """
        self.positions: dict[TopicPartition, int] = {}
        """The next offset to deliver, for each assigned partition whose start is known."""
        self.first_positions: dict[TopicPartition, int] = {}
        """For each partition, the offset at which the instance began to read, or to which it last sought.

        It takes the place of the committed offset while the group has none.
        """
        self.names_blocked = True
        """Whether the next poll first reports a blocked partition, before it delivers records of other partitions."""
        self.is_over = False
        self.has_delivered = False
        self.has_client_committed = False
        """Whether the client has ever asked for a commit, directly or in an atomic batch."""
        self._end_offsets: dict[tuple[UUID, int], int | None] = {}
        """The end offsets at the time of the subscription, for `latest`. None for a leader that did not answer."""
        self._consumed: dict[TopicPartition, int] = {}
        """The offsets that the next automatic commit writes: mostly the positions from before the last poll."""
        self._committed_s = now_s
        self._committed: dict[TopicPartition, int] = {}
        """The offsets that this instance has last committed, so that it does not commit them again."""
        self._context = context
        self._shard = context.node.groups.shard(self.group_id)
        self._restarts_count = self._shard.offsets.log_losses.restarts[self.group_id]
        self._assigned: frozenset[TopicPartition] = frozenset()
        """The partitions that the client has assigned by hand, instead of subscribing."""
        self._revoked: tuple[int, dict[TopicPartition, int]] = (NO_GENERATION, {})
        """The generation in which the partitions were last revoked, and their positions at that time."""
        self._topic_ids: dict[str, UUID | None] = {}
        """The id that each topic had when the instance got its first position there, or None if it was deleted then."""
        self._checked_index = -1
        """The `applied_index` of the last image with which `_topic_ids` was compared."""
        self._has_recreated_topic = False
        self._membership: Membership | None = None
        self._identity = identity

    # ---- subscription and assignment

    @property
    def topics(self) -> list[str]:
        return [] if self._membership is None else sorted(self._membership.topics)

    @property
    def assignment(self) -> frozenset[TopicPartition]:
        return self._assigned if self._membership is None else self._membership.assignment

    @property
    def member_ids(self) -> list[str]:
        """The id of the instance's member in its group, or nothing if the instance has not joined."""
        return [] if self._membership is None or not self._membership.known_id else [self._membership.known_id]

    @property
    def _generation(self) -> tuple[str, int] | None:
        """The instance's member id and generation in its group, or None if the instance is not subscribed."""
        return None if self._membership is None else (self._membership.member_id, self._membership.generation_id)

    @property
    def has_work(self) -> bool:
        """Whether the instance has a subscription, or partitions that the client has assigned."""
        return self._membership is not None or bool(self._assigned)

    @property
    def must_release(self) -> bool:
        """Whether the group's rebalance waits until the client calls `release`."""
        return self._membership is not None and self._membership.must_release

    @property
    def is_lost(self) -> bool:
        """Whether the instance is unusable: it has ended, its coordinator has changed, or records are gone (G4)."""
        moved = self.is_over or self._shard.is_over or (self._membership is not None and self._membership.is_over)
        has_log_loss = self._shard.offsets.log_losses.restarts[self.group_id] != self._restarts_count
        return moved or has_log_loss or not self._shard.leads or self._is_a_topic_recreated()

    def _is_a_topic_recreated(self) -> bool:
        """Whether a new topic has taken the name of a topic whose offsets the instance or its client may hold (S17)."""
        image = self._context.node.image
        if not self._has_recreated_topic and image.applied_index != self._checked_index:
            ids = image.topic_ids
            self._checked_index = image.applied_index
            self._has_recreated_topic = any(ids.get(name, known) != known for name, known in self._topic_ids.items())
        return self._has_recreated_topic

    def _note_topic_ids(self, partitions: Iterable[TopicPartition]) -> None:
        """Tie these partitions to their topics' present ids. Call it before their offsets are looked up."""
        ids = self._context.node.image.topic_ids
        for name in {partition.topic for partition in partitions}:
            self._topic_ids.setdefault(name, ids.get(name))

    @property
    def is_overtaken(self) -> bool:
        """Whether the client has given up the numbered request that is running, and waits for a later one."""
        return self.order is not None and self.order.is_overtaken

    async def record_end_offsets(self, partitions: Iterable[TopicPartition]) -> None:
        """Remember the current end offsets of these partitions, if `auto.offset.reset` is `latest`.

        Call it before the subscription or assignment is answered, so that the client gets every record that is written
        after that answer. Topics in which the group has an offset are left out, so their other partitions are read from
        the start.
        """
        if self.settings.auto_offset_reset != "latest":
            return
        begun = self._shard.offsets.committed(self.group_id).by_topic
        unread = (partition for partition in partitions if partition.topic not in begun)
        named = {self._topic_id_and_partition(partition): partition for partition in unread}
        missing = {named[key]: key for key in named.keys() - self._end_offsets.keys() if key is not None}
        bounds = await self._bounds_of(missing)
        for partition, key in missing.items():
            found = bounds[partition]
            self._end_offsets[key] = None if isinstance(found, ApiError) else found.latest

    def subscribe(self, topics: Iterable[str]) -> None:
        if self._assigned:
            raise self._conflict("was assigned its partitions: POST assignments with none first")
        self._membership = self._membership or self._new_membership()
        self._membership.subscribe(frozenset(topics))

    def resume(self, stored: StoredMember, topics: Iterable[str], positions: Mapping[TopicPartition, int]) -> None:
        """Go on as this member of the group (G7). A partition without a position starts at its committed offset."""
        self._membership = self._new_membership()
        self._membership.resume(stored, frozenset(topics))
        self.seek(positions)

    def _new_membership(self) -> Membership:
        node = self._context.node
        return Membership(
            node,
            node.groups,
            self._shard,
            self._identity,
            revoking=self._on_revoke,
            changed=self._on_membership_change,
            release_timeout_ms=self.settings.rebalance_timeout_ms,
            claim=None if self.order is None else Claim(self.instance_id, self.owner, self.order.origin),
        )

    async def unsubscribe(self) -> None:
        """End the subscription or the assignment, after an automatic commit if enabled, and forget all positions."""
        if self._membership is not None:
            await self._on_revoke()
            await self._membership.leave()
            self._membership = None
        elif self.settings.auto_commit:
            await self._commit_consumed()
        self._assigned = frozenset()
        self._end_offsets.clear()
        self._topic_ids.clear()
        self._forget_positions(frozenset())

    def release(self) -> None:
        """Take back the delivered records that are not committed, and let a rebalance go on if one waits for that."""
        self.rewind([*self.positions, *self._revoked[1]])
        if self._membership is not None:
            self._membership.release()

    def check_not_rebalancing(self) -> None:
        """Raise 409 if the group waits for this instance, because more records would keep the group waiting."""
        if self.must_release:
            message = (
                f"group {self.group_id!r} is rebalancing and waits for this instance: commit the records that you have"
                " finished, drop the others, POST release, and poll again"
            )
            raise ApiError(409, MUST_RELEASE, message)

    def assign(self, partitions: Collection[TopicPartition]) -> None:
        if self._membership is not None:
            raise self._conflict("is subscribed: DELETE its subscription first")
        self._assigned = frozenset(partitions)
        self._forget_positions(self._assigned)

    def _conflict(self, what: str) -> ApiError:
        return ApiError(409, SUBSCRIBED_OTHERWISE, f"instance {self.instance_id!r} {what}")

    async def close(self) -> None:
        """End the instance at its client's request.

        All delivered records count as consumed for the automatic commit.
        """
        self._consumed = dict(self.positions)
        await self.unsubscribe()
        self.is_over = True
        self.wake()

    async def abandon(self) -> None:
        """End the instance without a commit, because it has timed out or is lost, or the node stops."""
        if self._membership is not None:
            await self._membership.leave()
        self.is_over = True
        self.wake()

    def detach(self) -> None:
        """End the instance, but leave its member in the group, for the instance that resumes it."""
        if self._membership is not None:
            self._membership.detach()
        self.is_over = True
        self.wake()

    def wake(self) -> None:
        """Wake a waiting poll, so that it checks the assignment and the positions again."""
        self.changed.set()
        self.changed = asyncio.Event()

    def _on_membership_change(self) -> None:
        membership = self._membership
        if membership is not None and membership.is_joined:
            generation_id, kept = self._revoked
            # If no generation lay in between, no other member can have read these partitions.
            if membership.generation_id == generation_id + 1:
                self.positions = {
                    partition: at for partition, at in kept.items() if partition in membership.assignment
                } | self.positions
            else:
                self.first_positions.clear()
            self._forget_positions(membership.assignment)
        self.wake()

    async def _on_revoke(self) -> None:
        """Before the partitions are given up, make an automatic commit if enabled, and set the positions aside."""
        membership = self._membership
        if membership is None or not membership.is_joined:
            return
        if self.settings.auto_commit:
            await self._commit_consumed()
        self._revoked = (membership.generation_id, dict(self.positions))
        self.positions = {}

    def _forget_positions(self, but: frozenset[TopicPartition]) -> None:
        """Forget the positions and offsets of all partitions except those in `but`."""
        for known in (self.positions, self.first_positions, self._consumed, self._committed):
            for partition in known.keys() - but:
                del known[partition]
        self.wake()

    async def wait_until_assigned(self, timeout_s: float) -> bool:
        """Wait until the group has given the instance its assignment. Return False if that takes over `timeout_s`.

        An instance without a subscription does not wait. Raise ApiError if the group refuses the member or the instance
        is lost.
        """
        loop = asyncio.get_running_loop()
        until_s = loop.time() + timeout_s
        while (membership := self._membership) is not None and not membership.is_joined:
            self.check()
            if membership.refusal is not None:
                raise self._refusal_error(membership.refusal)
            left_s = until_s - loop.time()
            if left_s <= 0 or self.is_overtaken:
                return False
            if not await wait_for_event(self.changed, left_s, clears=False):
                return False
        self.check()
        return True

    def check(self) -> None:
        """Raise 404 if the instance is lost, so that the client creates a new instance."""
        if self.is_lost:
            raise instance_not_found(self.group_id, self.instance_id)

    def check_topics(self) -> None:
        """Raise 404 if a topic was recreated, because a read by its name may then have found the new topic (S17)."""
        if self._is_a_topic_recreated():
            raise instance_not_found(self.group_id, self.instance_id)

    def _refusal_error(self, code: ErrorCode) -> ApiError:
        if code is ErrorCode.INCONSISTENT_GROUP_PROTOCOL:
            if self.group_id in self._shard.core.shares.groups:
                message = f"group {self.group_id!r} is a queue (a share group), not a consumer group"
                return ApiError(409, OTHER_PROTOCOL, f"{message}: run a worker for its jobs, or use another name")
            message = "the members of this group share no protocol with HTTP consumers: let one of them use range,"
            return ApiError(409, OTHER_PROTOCOL, message + " roundrobin or cooperative-sticky, or use another group")
        if code is ErrorCode.GROUP_MAX_SIZE_REACHED:
            return ApiError(409, OTHER_PROTOCOL, "the group has as many members as group.max.size allows")
        return coordinator_error(code, self.group_id)

    # ---- positions

    def seek(self, offsets: Mapping[TopicPartition, int]) -> None:
        self.check_owned(offsets)
        self._note_topic_ids(offsets)
        self.positions.update(offsets)
        self.first_positions.update(offsets)
        self._consumed.update(offsets)
        self.wake()

    def deliver(self, partition: TopicPartition, next_offset: int) -> None:
        """Move a position past the records that go into the answer of a poll."""
        if self.order is not None:
            self.order.delivered[partition] = self.positions[partition], next_offset
        self.positions[partition] = next_offset
        self.has_delivered = True

    def _take_back(self, partition: TopicPartition, before: int, after: int) -> None:
        """Undo `deliver`, because the client has not received the answer (P3)."""
        if self.positions.get(partition) == after:  # otherwise an atomic batch has rewound the partition
            self.positions[partition] = before

    def rewind(self, partitions: Iterable[TopicPartition]) -> None:
        """Forget the positions of these partitions, so that the next poll starts again at their committed offsets.

        A partition without a committed offset starts again at its entry in `first_positions`.
        """
        for partition in partitions:
            for known in (self.positions, self._consumed, self._revoked[1]):
                known.pop(partition, None)
        self.wake()

    def on_pending_commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Prepare for a transaction that may commit these offsets.

        A position below its partition's pending offset is forgotten. The partition then waits until the transaction has
        ended, and continues at the committed offset.
        """
        self.has_client_committed = True
        for partition in offsets:
            self._committed.pop(partition, None)
        if behind := [
            partition for partition, offset in offsets.items() if self.positions.get(partition, offset) < offset
        ]:
            self.rewind(behind)

    @property
    def lacks_positions(self) -> bool:
        return not self.positions.keys() >= self.assignment

    async def seek_to(self, partitions: Collection[TopicPartition], where: str) -> None:
        """Move the positions of these partitions to the start (`earliest`) or the end (`latest`) of their logs."""
        self.check_owned(partitions)
        self._note_topic_ids(partitions)
        offsets = {}
        for partition, bounds in (await self._bounds_of(partitions)).items():
            if isinstance(bounds, ApiError):
                raise bounds
            offsets[partition] = bounds.earliest if where == "earliest" else bounds.latest
        self.seek(offsets)

    def check_owned(self, partitions: Iterable[TopicPartition]) -> None:
        own = self.assignment
        for partition in partitions:
            if partition not in own:
                by_hand = self._membership is None
                how = "assign it first" if by_hand else "its group has assigned it to another member, or is about to"
                message = f"partition {partition.partition} of topic {partition.topic!r} is not this instance's: {how}"
                details = {"topic": partition.topic, "partition": partition.partition}
                raise ApiError(409, NOT_ASSIGNED, message, details=details)

    async def find_positions(self) -> dict[TopicPartition, ApiError]:
        """Give each assigned partition that lacks a position its committed offset, or else apply `auto.offset.reset`.

        Return an error for each partition that got no position because its leader does not answer, or because this node
        can't confirm that it is still the coordinator. The other partitions can be read. A partition with an offset
        that is pending in a transaction gets no position either, but that is no error.
        """
        fresh = [partition for partition in self.assignment if partition not in self.positions]
        if not fresh:
            return {}
        self._note_topic_ids(fresh)
        found: dict[TopicPartition, int | ApiError] = {}
        commits_starts = self._membership is not None and self.settings.commits_starts
        if commits_starts:
            found |= await self._commit_starts(fresh)
        generation = self._generation
        stable = self._stable_offsets(fresh)
        if commits_starts:
            stable = {partition: committed for partition, committed in stable.items() if committed is not None}
        found |= {
            partition: self.first_positions[partition] for partition in stable if partition in self.first_positions
        }
        found |= {partition: committed.offset for partition, committed in stable.items() if committed is not None}
        found |= await self._find_start([partition for partition in stable if partition not in found])
        if any(isinstance(offset, int) for offset in found.values()) and (doubt := await self._confirm_offsets()):
            return dict.fromkeys(found, doubt)
        if self._generation != generation:
            return {}  # the partitions may have moved to other members and back meanwhile
        # Leave out the partitions whose committed offset has changed or become pending during the awaits above.
        unchanged = self._stable_offsets(self.assignment & found.keys()).items() & stable.items()
        for partition, committed in unchanged:
            if not isinstance(offset := found[partition], ApiError):
                self.positions.setdefault(partition, offset)
                self.first_positions.setdefault(partition, offset)
                self._consumed.setdefault(partition, offset)
                if committed is None:
                    self._note_start(partition)
        return {partition: error for partition, error in found.items() if isinstance(error, ApiError)}

    def _note_start(self, partition: TopicPartition) -> None:
        """Say where this instance begins without a commit, so that the coordinator knows which records wait for it."""
        reader = self.instance_id if self._membership is None else self._membership.member_id
        watch = self._context.node.coordinators.lag_watch
        watch.note_start(self.group_id, partition, reader, self.positions[partition])

    async def _commit_starts(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, ApiError]:
        """Commit the start of each of these partitions that has no committed offset. Return the errors.

        With `latest`, the next owner would otherwise start at a later end, and skip what this one has not finished.
        """

        def without_commit(among: Iterable[TopicPartition]) -> list[TopicPartition]:
            return [partition for partition, committed in self._stable_offsets(among).items() if committed is None]

        generation = self._generation
        new = without_commit(partitions)
        starts: dict[TopicPartition, int | ApiError] = {}
        starts |= {partition: self.first_positions[partition] for partition in new if partition in self.first_positions}
        starts |= await self._find_start([partition for partition in new if partition not in starts])
        errors = {partition: error for partition, error in starts.items() if isinstance(error, ApiError)}
        prepared = await self._prepare(
            {partition: CommittedOffset(at) for partition, at in starts.items() if isinstance(at, int)}
        )
        # Check again, because the partitions may have moved or got a commit while their leaders were asked.
        still_new = without_commit(self.assignment & starts.keys()) if self._generation == generation else []
        offsets = {
            partition: CommittedOffset(at)
            for partition in still_new
            if isinstance(at := starts[partition], int) and self._exists(partition)
        }
        if offsets and (code := first_error(await self._commit_at_coordinator(offsets, prepared))):
            message = f"group {self.group_id!r} could not commit its starting offsets ({code.name}): retry"
            errors |= dict.fromkeys(offsets, ApiError(503, RETRIABLE, message))
        return errors

    def _stable_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, CommittedOffset | None]:
        """Return the committed offset, or None, of each partition for which no commit is under way."""
        self.check()
        return self._shard.offsets.stable_offsets(self.group_id, partitions)

    async def _confirm_offsets(self) -> ApiError | None:
        """Confirm that this node still coordinates the group, so that the offsets just read are current (T5).

        Return None if it does, and otherwise the error for the client.
        """
        if await result_of(self._context.node.groups.confirm_offsets(self._shard, stable=True)):
            message = f"this node can't confirm that it still coordinates group {self.group_id!r}: retry"
            return ApiError(503, RETRIABLE, message)
        return None

    async def _find_start(self, partitions: Collection[TopicPartition]) -> Mapping[TopicPartition, int | ApiError]:
        """Return where `auto.offset.reset` starts each partition, or the error from its leader.

        Raise 400 for `none`.
        """
        where = self.settings.auto_offset_reset
        if where == "none" and partitions:
            partition = min(partitions)
            raise bad_request(
                f"the group has not committed partition {partition.partition} of topic {partition.topic!r}, and"
                " auto.offset.reset is none: seek (POST positions), or reset the group's offsets"
            )
        found: dict[TopicPartition, int | ApiError] = {}
        all_bounds = await self._bounds_of(partitions)
        pace = Pace()
        for partition, bounds in all_bounds.items():
            await pace.pause_if_due()
            if isinstance(bounds, ApiError):
                found[partition] = bounds
            else:
                found[partition] = bounds.earliest if where == "earliest" else self._latest(partition, bounds)
        return found

    def _latest(self, partition: TopicPartition, now: Bounds) -> int:
        """Return the start for `latest`: the end offset when the client subscribed, kept within the log's bounds.

        A partition without such an end is read from its start: it was created since then, or the group had begun its
        topic. If the leader did not answer at that time, the current end is used.
        """
        key = self._topic_id_and_partition(partition)
        end = now.earliest if key is None else self._end_offsets.get(key, now.earliest)
        return now.latest if end is None else max(now.earliest, min(end, now.latest))

    def _topic_id_and_partition(self, partition: TopicPartition) -> tuple[UUID, int] | None:
        """Return the topic's id and the partition's number (S17), or None if the topic was deleted."""
        topic = self._context.node.image.topic(partition.topic)
        return None if topic is None else (topic.topic_id, partition.partition)

    async def _bounds_of(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, Bounds | ApiError]:
        """Ask the leaders for the earliest and latest offset of each partition.

        A failure is returned for its partition and not raised, so that the other partitions can still be read.
        """
        loop = asyncio.get_running_loop()
        slots = asyncio.Semaphore(AT_ONCE)
        ask_until_s = loop.time() + REBALANCE_WAIT_S

        async def ask(partition: TopicPartition) -> Bounds | ApiError:
            async with slots:
                topic = topic_of(self._context, partition)
                if isinstance(topic, ApiError):
                    return topic
                if loop.time() > ask_until_s:
                    return ApiError(503, RETRIABLE, f"the leaders of topic {partition.topic!r} do not respond: retry")
                try:
                    found, _ = await offsets_at_leader(
                        self._context, topic, partition.partition, isolation=self.settings.isolation
                    )
                except ApiError as error:
                    return error
            return Bounds(int(found["earliest_offset"]), int(found["latest_offset"]))

        wanted = list(partitions)
        return dict(zip(wanted, await gather(map(ask, wanted)), strict=True))

    def reset_position(self, partition: TopicPartition, error: ApiError) -> None:
        """Move a position that is out of range to its `reset_offset`."""
        self.positions[partition] = self.first_positions[partition] = self._consumed[partition] = self.reset_offset(
            partition, error
        )

    def reset_offset(self, partition: TopicPartition, error: ApiError) -> int:
        """Return where a position that is out of range moves. Raise `error` if `auto.offset.reset` is `none`.

        A position that retention or a trim has overtaken moves to the oldest record, also with `latest`.
        """
        where = self.settings.auto_offset_reset
        if where == "latest" and self.positions.get(partition, math.inf) < error.details.get("earliest_offset", 0):
            where = "earliest"
        if where == "none" or f"{where}_offset" not in error.details:
            error.details |= {"topic": partition.topic, "partition": partition.partition}
            raise error
        return int(error.details[f"{where}_offset"])

    # ---- commits

    def begin_poll(self) -> None:
        """Count the records of the previous poll as consumed, because the client has come back for more."""
        self._consumed = dict(self.positions)

    async def commit_if_due(self) -> None:
        now_s = asyncio.get_running_loop().time()
        if self.settings.auto_commit and now_s - self._committed_s >= AUTO_COMMIT_INTERVAL_S:
            await self._commit_consumed()

    async def _commit_consumed(self) -> None:
        """Commit the consumed offsets. A failure is ignored, because the next commit repeats them, as in Kafka."""
        self._committed_s = asyncio.get_running_loop().time()
        fresh = self._uncommitted(self._consumed)
        if (prepared := await self._prepare(fresh)) is not None:
            fresh = self._uncommitted(self._consumed)  # a seek or a rebalance may have come between the steps
        if fresh and not self.is_lost:
            codes = await self._commit_at_coordinator(fresh, prepared)
            self._committed |= {
                partition: fresh[partition].offset for partition in fresh if codes.get(partition) is ErrorCode.NONE
            }

    def _uncommitted(self, positions: Mapping[TopicPartition, int]) -> dict[TopicPartition, CommittedOffset]:
        """Return those of the `positions` that differ from this instance's last commit, as offsets to commit.

        Deleted topics are left out, because a new topic of the same name would inherit the offset (S17).
        """
        fresh = {partition: at for partition, at in positions.items() if self._committed.get(partition) != at}
        return {partition: CommittedOffset(at) for partition, at in fresh.items() if self._exists(partition)}

    def _exists(self, partition: TopicPartition) -> bool:
        return self._context.node.image.topic(partition.topic) is not None

    async def commit(self, offsets: Mapping[TopicPartition, CommittedOffset] | None) -> None:
        """Commit all of these offsets or none, after waiting for a rebalance to end. Raise ApiError on failure.

        If `offsets` is None, commit the current positions, which cover all delivered records.
        """
        self.has_client_committed = True
        if prepared := await self._prepare(self._uncommitted(self.positions) if offsets is None else offsets):
            self.check()
        if not await self.wait_until_assigned(REBALANCE_WAIT_S):
            message = f"group {self.group_id!r} is rebalancing: retry; only a partition's new owner can commit it"
            raise ApiError(503, RETRIABLE, message)
        if offsets is None:
            offsets = self._uncommitted(self.positions)
        elif (gone := next((partition for partition in offsets if not self._exists(partition)), None)) is not None:
            raise topic_not_found(gone.topic)
        if self._membership is not None:
            self.check_owned(offsets)
        if not offsets:
            return
        refused = first_error(await self._commit_at_coordinator(offsets, prepared))
        if refused in (ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION):
            raise ApiError(503, RETRIABLE, f"group {self.group_id!r} has begun to rebalance: retry")
        if refused is ErrorCode.UNKNOWN_MEMBER_ID and self._membership is not None:
            message = f"group {self.group_id!r} has lost this instance, which is rejoining: retry"
            raise ApiError(503, RETRIABLE, message)
        if refused is not ErrorCode.NONE:
            raise coordinator_error(refused, self.group_id)
        offsets_committed = {partition: committed_offsets.offset for partition, committed_offsets in offsets.items()}
        self._committed |= offsets_committed
        self._consumed |= offsets_committed  # otherwise the next automatic commit would undo this one

    def commit_of(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> OffsetsToCommit:
        """Return the offsets as a commit by this member in its current generation."""
        member = self._membership
        who = (NO_MEMBER, None, NO_GENERATION)
        if member is not None:
            who = (member.member_id, None, member.generation_id)
        return OffsetsToCommit(self.group_id, *who, offsets)

    async def _prepare(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> PreparedOffsets | None:
        return await self._context.node.groups.prepare(self.commit_of(offsets))

    async def _commit_at_coordinator(
        self, offsets: Mapping[TopicPartition, CommittedOffset], prepared: PreparedOffsets | None = None
    ) -> Codes:
        answer = self._context.node.groups.commit(self.commit_of(offsets), prepared=prepared)
        codes: ChangeResult = await result_of(answer)
        return dict.fromkeys(offsets, codes) if isinstance(codes, ErrorCode) else codes

    async def committed_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, CommittedOffset]:
        """Return the group's committed offsets for those of the partitions that have a committed offset."""
        self.check()
        offsets = self._shard.offsets.committed(self.group_id)
        committed = {partition: found for partition in partitions if (found := offsets.get(partition)) is not None}
        if (doubt := await self._confirm_offsets()) is not None:
            raise doubt
        return committed
