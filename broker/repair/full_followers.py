"""Lets a follower whose disk is full copy a compacted log again, because nothing else would free that log (L12, S21).

Retention reaches a full follower as its leader's log start, but compaction does not reach it at all. The tombstones
that its own cleaner needs lie behind records that it can't store. So the follower asks how large its leaders' logs are.
If they would fit, it takes the steps of a damaged replica (`whole_copies.py`). Invariants:

- S3, S21: the follower deletes its log only after the controller has confirmed `can_drop_copy`. It does not fetch
  meanwhile, and the controller's decision ends the leader epoch, so no earlier fetch can bring it back in sync.
- S21: the leader has counted a fetch of that log, so no record in it is of a history that the leader lacks.
- Copies do not repeat for ever. Until the follower is in sync again, each copy is at most half as large as the last.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple
from uuid import UUID

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.disks.disk_space import DiskSpace
from broker.disks.growth import in_mib
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.repair.whole_copies import WholeCopies, report_loss
from broker.replication.replica import Replica
from broker.steps import Pace
from metadata.deciding.lost_replicas import can_drop_copy
from metadata.delta import Delta
from metadata.image import Image, Partition
from metadata.topic_configs import min_in_sync_replicas
from wire.errors import RefusedError

POLL_INTERVAL_S: Final = 5.0
OWN_CLEANING_MS: Final = 20_000
"""How long a follower is full and out of sync before it acts. By default its own cleaner has had a round by then."""
GROWTH_PARTS: Final = 10
"""A copy must leave space for its log to grow by one in so many parts, or the next few writes would undo it."""
SMALL_COPY_BYTES: Final = 1 << 20
"""A copy of this size may always be repeated. Nearly all that it frees was fetched after the last copy."""

Key = tuple[UUID, int]


class LogSizes(BrokerCall[list[int | None]], frozen=True):
    """Asks a leader for the bytes of some logs, each given by its topic id, its partition and the leader epoch.

    A size is None unless the broker leads in that epoch, and has counted a fetch of this follower in it.
    """

    follower_id: int
    partitions: list[tuple[UUID, int, int]]


class _Copy(NamedTuple):
    """A copy that a follower could make of its leader's log."""

    replica: Replica
    leader_epoch: int
    size_bytes: int
    gained_bytes: int


class FullFollowers:
    """Both sides of `LogSizes`, and the choice of the logs that are copied again. Start `run` as a task."""

    def __init__(
        self, node: NodeContext, calls: BrokerCalls, reconciler: Reconciler, copies: WholeCopies, space: DiskSpace
    ) -> None:
        self._node = node
        self._calls = calls
        self._reconciler = reconciler
        self._copies = copies
        self._space = space
        self._behind_since_ms: dict[Replica, float] = {}
        """The followers of compacted logs that are out of sync on a full disk."""
        self._stuck: list[Replica] = []
        """Those of them that the last round has not helped."""
        self._copied_bytes: dict[Key, int] = {}
        """The size of the last copy of each log that has not been in sync since."""
        calls.incoming.serve(LogSizes, self._log_sizes)

    def on_image_change(self, image: Image, _: Delta) -> None:
        for key in list(self._copied_bytes):
            state = image.partition(*key)
            own_id = self._node.broker_id
            if state is None or own_id in state.in_sync_replicas or own_id not in state.replicas:
                del self._copied_bytes[key]

    async def run(self) -> None:
        """Look for logs to copy while a disk is full, until cancelled."""
        while True:
            if not self._behind_since_ms:
                await self._space.has_full_disk.wait()
            await asyncio.sleep(POLL_INTERVAL_S)
            overdue = await self._overdue_replicas()
            by_disk = defaultdict[str, list[_Copy]](list)
            for copy in await self._possible_copies(overdue):
                by_disk[copy.replica.log.disk.path].append(copy)
            for copies in by_disk.values():
                with suppress(RefusedError, OutcomeUnknownError, OSError):  # a later round tries again
                    await self._free_disk(copies)
            self._stuck = [replica for replica in overdue if replica in self._behind_since_ms]

    async def _overdue_replicas(self) -> list[Replica]:
        """Return the followers of compacted logs that have been full and out of sync for `OWN_CLEANING_MS`."""
        now_ms = self._node.clock.monotonic_ms()
        pace = Pace()
        since_ms = {}
        for replica in self._node.replicas():
            if self._state_if_behind(replica) is not None:
                since_ms[replica] = self._behind_since_ms.get(replica, now_ms)
            await pace.pause_if_due()
        self._behind_since_ms = since_ms
        return [replica for replica, began_ms in since_ms.items() if now_ms - began_ms >= OWN_CLEANING_MS]

    def _state_if_behind(self, replica: Replica) -> Partition | None:
        """Return the partition's state if this is an intact follower of a compacted log, full and out of sync."""
        log = replica.log
        if not (log.disk.is_full and log.config.compacts and log.is_usable and not log.gaps):
            return None
        state = self._node.image.partition(*log.key)
        own_id = self._node.broker_id
        if state is None or state.leader == -1 or own_id in state.in_sync_replicas or own_id not in state.replicas:
            return None
        return state

    def _droppable_state(self, replica: Replica) -> Partition | None:
        """Return the partition's state if this node's image allows the replica to delete its log."""
        node = self._node
        state = node.image.partition(*replica.key)
        if state is None:
            return None
        is_intact = replica.log.is_usable and not replica.log.gaps
        if not is_intact or self._reconciler.is_doubted(replica.key):
            return None
        minimum = min_in_sync_replicas(node.image.topics[replica.log.topic_id].configs, node.topic_defaults)
        return state if can_drop_copy(state, node.broker_id, minimum) else None

    async def _possible_copies(self, replicas: list[Replica]) -> list[_Copy]:
        """Ask the leaders for their logs' sizes, and return the copies that would free space."""
        by_leader = defaultdict[int, dict[Replica, int]](dict)
        for replica in replicas:
            if (state := self._droppable_state(replica)) is not None:
                by_leader[state.leader][replica] = state.leader_epoch
        copies = []
        for leader_id, epochs in by_leader.items():
            call = LogSizes(self._node.broker_id, [(*replica.key, epoch) for replica, epoch in epochs.items()])
            try:
                sizes = await self._calls.call(leader_id, call)
            except (RefusedError, OutcomeUnknownError):
                continue
            for (replica, epoch), size_bytes in zip(epochs.items(), sizes, strict=True):
                if size_bytes is None or self._repeats_last_copy(replica.key, size_bytes):
                    continue
                gained_bytes = replica.log.size_bytes - size_bytes - size_bytes // GROWTH_PARTS
                if gained_bytes > 0:
                    copies.append(_Copy(replica, epoch, size_bytes, gained_bytes))
        return copies

    def _repeats_last_copy(self, key: Key, size_bytes: int) -> bool:
        """Whether a copy of about this size has already failed to bring the replica back in sync."""
        last_bytes = self._copied_bytes.get(key)
        return last_bytes is not None and size_bytes > max(last_bytes // 2, SMALL_COPY_BYTES)

    async def _free_disk(self, copies: list[_Copy]) -> None:
        """Make as few of one disk's copies as end its shortage, or none if even all of them would not end it."""
        lacking_bytes = copies[0].replica.log.disk.lacking_bytes()
        if sum(copy.gained_bytes for copy in copies) < lacking_bytes:
            return
        for copy in sorted(copies, key=lambda copy: copy.gained_bytes, reverse=True):
            if lacking_bytes <= 0:
                return
            was_emptied = await self._empty(copy)
            if was_emptied:
                lacking_bytes -= copy.gained_bytes

    async def _empty(self, copy: _Copy) -> bool:
        """Empty a follower's log if that is safe now, and return whether it was emptied."""
        replica = copy.replica
        log = replica.log
        source = await self._copies.intact_source(replica, self._droppable_state)
        state = self._droppable_state(replica)
        if source is None or state is None or state.leader_epoch != copy.leader_epoch:
            return False
        # A truncation needs a checkpoint. If none fits, each round would end a leader epoch in vain.
        log.disk.write_checkpoints(must_succeed=True)
        with self._reconciler.without_fetches(replica.key):
            await report_loss(self._node, replica, "FULL")
            state = self._droppable_state(replica)
            # The report has ended one epoch. Any further one may have begun with a log loss.
            if state is None or state.leader_epoch != copy.leader_epoch + 1 or state.leader != source.broker_id:
                return False
            logger().warning(
                "full follower starts empty, to copy its leader's smaller log",
                log=log.name,
                size_bytes=log.size_bytes,
                leader_size_bytes=copy.size_bytes,
            )
            self._behind_since_ms.pop(replica, None)
            generation = log.generation
            try:
                replica.truncate_fully_and_start_at(log.log_start_offset)
            finally:
                if log.generation != generation:  # a refusal may come before or after the records are deleted
                    self._copied_bytes[replica.key] = copy.size_bytes
        return True

    async def _log_sizes(self, call: LogSizes) -> list[int | None]:
        return await Pace().collect(self._log_size(call.follower_id, *partition) for partition in call.partitions)

    def _log_size(self, follower_id: int, topic_id: UUID, partition: int, leader_epoch: int) -> int | None:
        replica = self._reconciler.replicas.get((topic_id, partition))
        if replica is None or replica.leader_epoch != leader_epoch:
            return None
        counted_ids = [follower.broker_id for follower in replica.follower_states() if follower.log_end_offset >= 0]
        return replica.log.size_bytes if follower_id in counted_ids else None

    def findings(self) -> Iterator[Finding]:
        """Yield what helps the largest log that no copy can free."""
        stuck = [(replica, state) for replica in self._stuck if (state := self._state_if_behind(replica)) is not None]
        if not stuck:
            return
        replica, state = max(stuck, key=lambda pair: pair[0].log.size_bytes)
        others = f" and {len(stuck) - 1} more" if len(stuck) > 1 else ""
        reason = "a new copy would not free enough space"
        if self._droppable_state(replica) is None:
            reason = "too few other replicas are in sync to risk a new copy"
        yield Finding(
            Condition.DISK_FULL,
            f"node {self._node.broker_id} is too full to follow the compacted partition {replica.name} "
            f"({in_mib(replica.log.size_bytes)}){others}, and {reason}: enlarge its disk, or take the replica off "
            f"that node with `{self._move_command(replica, state)}`",
        )

    def _move_command(self, replica: Replica, state: Partition) -> str:
        """Return the reassignment that replaces this replica, or only removes it if no other broker has space."""
        node = self._node
        target_ids = [broker_id for broker_id in state.replicas if broker_id != node.broker_id]
        unfit_ids = {*state.replicas, *node.short_disks.full_ids}
        serving_ids = {broker.broker_id for broker in node.image.brokers.values() if not broker.fenced}
        target_ids += sorted(serving_ids - unfit_ids)[:1]
        targets = ",".join(map(str, target_ids))
        return f"kraft partition move {replica.topic}:{replica.partition} --to {targets} -r {len(target_ids)}"
