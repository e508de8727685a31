"""The base class for a broker's coordinators of one kind, such as the coordinators of groups.

A host keeps a `Shard` for each partition of the coordinators' internal topic that this broker leads. It creates that
topic at the first use, and finds the partition for a key, such as a group id or a transactional id. A broker that
becomes the leader of a partition reads the partition's log, and then coordinates its keys. A broker that loses the
leadership stops at once.

The host's errors make clients try again or look for the coordinator again: COORDINATOR_NOT_AVAILABLE (no topic yet, or
too few brokers for its replicas), NOT_COORDINATOR and COORDINATOR_LOAD_IN_PROGRESS.

Invariant: a shard answers only in its leader epoch (S7), and only after it has read its log.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from functools import lru_cache, partial
from typing import Any, Final, Generic, TypeVar

from broker.coordination.shard import LogEvents, Shard, not_coordinator
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from metadata.delta import Delta
from metadata.image import Broker, Image, Topic
from metadata.requests import ConfigChange, CreateTopicRequest
from wire.errors import ErrorCode, RefusedError

CREATE_TIMEOUT_S: Final = 10.0
RESTART_S: Final = 1.0
"""The pause before a shard that has stopped by itself is replaced. The image has usually named a new leader by then."""
MAX_MESSAGE_BYTES: Final = 10 << 20
"""The `max.message.bytes` of the coordinators' topics. It is large because one record holds a whole group with the
metadata and assignments of all members, or all partitions of a transaction."""

ShardType = TypeVar("ShardType", bound=Shard[Any])
FindLeader = Callable[[Image, Topic, int], Broker | None]


@lru_cache(maxsize=10_000)
def key_hash(key: str) -> int:
    """Return Java's `String.hashCode` of the key, made non-negative, so that its partition is the same as in Kafka."""
    value = 0
    units = key.encode("utf-16-be", "surrogatepass")
    for at in range(0, len(units), 2):
        value = (31 * value + (units[at] << 8 | units[at + 1])) & 0xFFFFFFFF
    signed = value - (1 << 32) if value >= 1 << 31 else value
    return 0 if signed == -(1 << 31) else abs(signed)


def internal_topic(name: str, *, partitions: int, replicas: int, configs: Mapping[str, object]) -> CreateTopicRequest:
    """The request that creates a coordinator's topic."""
    usual = {"cleanup.policy": "compact", "compression.type": "producer", "max.message.bytes": MAX_MESSAGE_BYTES}
    return CreateTopicRequest(
        name=name,
        partitions_count=partitions,
        replication_factor=replicas,
        configs=tuple(ConfigChange(name=key, value=str(value)) for key, value in {**usual, **configs}.items()),
        internal=True,
    )


class CoordinatorHost(ABC, Generic[ShardType]):
    """Starts and stops this broker's shards of one internal topic, and finds the shard for a key.

    Call its methods on the node's loop.
    """

    def __init__(self, node: NodeContext, topic: CreateTopicRequest, events: LogEvents) -> None:
        self._node = node
        self._topic = topic
        self._events = events
        self._shards: dict[int, ShardType] = {}
        self._due: set[int] = set()
        """The partitions for which `_work` has yet to check whether a shard must start."""
        self._not_served: set[int] = set()
        """The partitions whose replica could not be used for a shard, so that the warning is logged only once."""
        self._tasks = node.tasks.child()
        self._loading = asyncio.Lock()
        """Lets one shard at a time read its log. If fifty shards read together, each loop iteration would take fifty
        steps of reading. Each kind of coordinator has its own lock, so that transactions do not wait for groups."""
        self._working: asyncio.Task[None] | None = None
        self._creating: asyncio.Task[None] | None = None
        self._is_closing = False
        self._log = logger()

    @abstractmethod
    def _new_shard(self, replica: Replica) -> ShardType:
        """Create the shard for a partition that this broker has begun to lead."""

    @abstractmethod
    def _on_loaded(self, shard: ShardType, seconds: float) -> None:
        """Called when a shard has read its log."""

    # ---- finding the coordinator

    def _topic_in(self, image: Image) -> Topic | None:
        return image.topic(self._topic.name)

    def partition_of(self, key: str) -> int | None:
        """Return the partition of the internal topic that stores the key, or None if the topic does not exist yet."""
        topic = self._topic_in(self._node.image)
        return None if topic is None else key_hash(key) % len(topic.partitions)

    def coordinator_of(self, key: str, find_leader: FindLeader | None = None) -> Broker:
        """The broker that coordinates the key; raises RefusedError(COORDINATOR_NOT_AVAILABLE).

        `find_leader` is used instead of `NodeContext.presumed_leader`.
        """
        image = self._node.image
        topic = self._topic_in(image)
        if topic is None:
            raise _not_available_error(f"there is no topic {self._topic.name} yet")
        broker = (find_leader or self._node.presumed_leader)(image, topic, key_hash(key) % len(topic.partitions))
        if broker is None:
            raise _not_available_error(f"its partition of {self._topic.name} has no leader now")
        return broker

    @property
    def has_topic(self) -> bool:
        return self._topic_in(self._node.image) is not None

    async def make_topic(self) -> None:
        """Create the internal topic. Callers that arrive together share one request to the controller.

        Raises RefusedError(COORDINATOR_NOT_AVAILABLE) with the reason if this broker's image lacks the topic
        afterwards.
        """
        if self._creating is None:
            self._creating = self._tasks.start(self._create(), f"create {self._topic.name}", may_raise=(RefusedError,))
            self._creating.add_done_callback(self._on_created)
        await asyncio.shield(self._creating)
        if not self.has_topic:  # another broker has created it, and this broker's image is behind
            raise _not_available_error(f"{self._topic.name} is being created")

    def _on_created(self, _: asyncio.Task[None]) -> None:
        self._creating = None

    async def _create(self) -> None:
        try:
            await self._node.admin(self._topic, timeout_s=CREATE_TIMEOUT_S, fail_fast=True)
        except RefusedError as refused:
            if refused.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                raise self._creation_error(f"cannot be created yet: {refused.message}") from refused
        except OutcomeUnknownError as unknown:
            raise self._creation_error(f"is being created: {unknown.message}") from unknown

    def _creation_error(self, state: str) -> RefusedError:
        """Return the error for a topic that could not be created, and note the refusal for health (H2)."""
        reason = f"{self._topic.name} {state}"
        self._node.unserved.on_refusal(self._topic.name, reason, now_ms=self._node.clock.monotonic_ms())
        return _not_available_error(reason)

    def shard(self, key: str) -> ShardType:
        """The shard that coordinates the key. Raises as `shard_at`, or COORDINATOR_NOT_AVAILABLE for a paused key."""
        partition = self.partition_of(key)
        if partition is None:
            raise not_coordinator()
        shard = self.shard_at(partition)
        if key in shard.paused_keys and self._node.loop.time() < shard.paused_keys[key]:
            reason = f"a request for this id has met a bug at node {self._node.broker_id}: see its log, and retry"
            raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, reason)
        return shard

    def shard_at(self, partition: int) -> ShardType:
        """Return the shard of a partition. Raises RefusedError: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS."""
        shard = self._shards.get(partition)
        if self._is_closing or (shard is not None and shard.replica.is_isolated):
            raise not_coordinator()
        if shard is not None and shard.leads:
            if shard.is_loaded:
                return shard
        else:
            self._check_soon({partition})
            if not self._leads_by_image(partition):
                raise not_coordinator()
        # This broker leads the partition, but its shard is loading or has yet to start. Health reports that if it lasts
        # (H2).
        name = f"{self._topic.name}-{partition}"
        reason = f"the coordinator of {name} has not read its log: it needs min.insync.replicas replicas, and its disk"
        self._node.unserved.on_refusal(name, reason, now_ms=self._node.clock.monotonic_ms())
        raise _loading_error()

    def shards(self) -> list[ShardType]:
        """All shards of this broker; raises RefusedError(COORDINATOR_LOAD_IN_PROGRESS) while any is loading."""
        leading = {partition: shard for partition, shard in self._shards.items() if shard.leads}
        # Every change of a broker makes all partitions due. Only those that this broker has gained lack a shard.
        is_starting = any(map(self._leads_by_image, self._due - leading.keys()))
        if is_starting or not all(shard.is_loaded for shard in leading.values()):
            raise _loading_error()
        return list(leading.values())

    def loaded_shards(self) -> list[ShardType]:
        """Return the shards that still lead and have read their logs. Unlike `shards`, this never raises."""
        return [shard for shard in self._shards.values() if shard.leads and shard.is_loaded]

    # ---- leadership

    def on_image_change(self, image: Image, delta: Delta) -> None:
        """Stop shards whose partition has another leader, and start those of newly led partitions."""
        topic = self._topic_in(image)
        if topic is None:
            for shard in self._shards.values():
                shard.resign()
            self._shards.clear()
            return
        changed = set(delta.changed_partitions.get(topic.topic_id, ()))
        # A leadership also depends on the leader's broker epoch, so a changed broker can affect any partition.
        if delta.changed_brokers:
            changed.update(range(len(topic.partitions)))
        for partition in changed & self._shards.keys():
            if not self._leads_by_image(partition):
                self._resign(partition)
        self._check_soon(changed)

    def resign(self) -> None:
        """Stop all shards because this broker is about to stop. Waiting clients then look for the next coordinator."""
        self._is_closing = True
        for partition in list(self._shards):
            self._resign(partition)

    async def close(self) -> None:
        """Resign and cancel all tasks."""
        self.resign()
        await self._tasks.close()

    def _leads_by_image(self, partition: int) -> bool:
        """Whether the image names this broker, with its current broker epoch, as the leader of the partition."""
        image = self._node.image
        topic = self._topic_in(image)
        if topic is None or partition >= len(topic.partitions):
            return False
        leader = image.leader_of(topic, partition)
        if leader is None or leader.broker_id != self._node.broker_id:
            return False
        return leader.epoch == self._node.broker_epoch

    def _resign(self, partition: int) -> None:
        self._shards.pop(partition).resign()

    def _check_soon(self, partitions: set[int]) -> None:
        """Have a background task start a shard for each of these partitions that this broker leads without one."""
        self._due |= partitions
        if self._due and self._working is None:
            self._working = self._tasks.start(self._work(), f"lead {self._topic.name}")
            self._working.add_done_callback(self._on_work_done)

    async def _work(self) -> None:
        await self._node.wait_for_roles()
        while self._due:
            self._start_shard(self._due.pop())

    def _on_work_done(self, task: asyncio.Task[None]) -> None:
        self._working = None
        if not task.cancelled() and task.exception() is None:
            # More partitions may have become due between the end of the task and this callback.
            self._check_soon(set())

    def _start_shard(self, partition: int) -> None:
        """Start a shard and its loading if this broker leads the partition and has no shard for this leader epoch."""
        topic = self._topic_in(self._node.image)
        if topic is None or self._is_closing or not self._leads_by_image(partition):
            return
        try:
            replica = self._node.replica(topic.topic_id, partition)
        except RefusedError as refused:
            if partition not in self._not_served:
                self._not_served.add(partition)
                self._log.warning(self._events.not_served, partition=partition, reason=refused.message)
            return
        self._not_served.discard(partition)
        former = self._shards.get(partition)
        if not replica.is_leader or (former is not None and former.leads):
            return
        if former is not None:
            self._resign(partition)
        shard = self._shards[partition] = self._new_shard(replica)
        if former is not None and former.is_dropped:
            shard.succeed(former)
        shard.on_resign = partial(self._on_resign, partition)
        self._tasks.start(self._load(shard), f"load {replica.name}")

    def _on_resign(self, partition: int) -> None:
        """Replace a shard that has stopped although the image still names this broker as its partition's leader.

        That happens after a bug (L11), and to a leader that was isolated for a while and not replaced. No request may
        come to start the next shard, but schedules and the timeouts of transactions need one.
        """

        async def restart() -> None:
            await asyncio.sleep(RESTART_S)
            self._check_soon({partition})

        if partition in self._shards:  # this host takes a shard out before it stops that shard
            self._tasks.start(restart(), f"lead {self._topic.name} again")

    async def _load(self, shard: ShardType) -> None:
        began_s = self._node.loop.time()
        try:
            await shard.load(self._loading)
        except (RefusedError, OutcomeUnknownError) as error:
            self._log.warning(self._events.failed_loading, log=shard.replica.name, reason=error.message)
            shard.resign()
        if shard.is_loaded:
            self._on_loaded(shard, round(self._node.loop.time() - began_s, 3))


def _not_available_error(reason: str) -> RefusedError:
    return RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"there is no coordinator yet: {reason}")


def _loading_error() -> RefusedError:
    return RefusedError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "the coordinator is still reading its log: try again")
