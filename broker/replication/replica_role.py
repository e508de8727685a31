"""A replica's role as leader or follower, with its in-sync replicas and its high watermark.

The committed metadata decides the role. `ReplicaRole` drives the leader's core and wakes the requests that wait for the
high watermark, and `Replica` adds appends and fetches.

Invariants: the high watermark moves only as the leader says (S2), and a request for another leader epoch is refused
(S7). The last stable offset passes records only when the high watermark moves, so readers of committed records wait
under the same purgatory key as other readers.
"""

import asyncio
from functools import partial
from typing import TYPE_CHECKING
from uuid import UUID

from broker.event_log import logger
from broker.replication.divergence import last_record_epoch
from broker.replication.incomplete_logs import lacks_records_after_truncation
from broker.replication.leader import FollowerState, PartitionLeader
from broker.replication.replica_context import Leadership, ReplicaContext
from broker.replication.tiered_records import TieredRecords, earliest_offset
from broker.replication.write_admission import is_isolated
from logstore.partition_log import PartitionLog
from logstore.set_aside import permanent_folder, tail_folder
from metadata.image import Partition
from metadata.requests import InSyncReplicasChange
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH

if TYPE_CHECKING:
    from collections.abc import Callable


class DiskSuspicion:
    """Decides for which records a leader checks the CRC before it sends them to a follower (S18).

    The check costs as much as the rest of a fetch, and the follower repeats it anyway. So the leader skips it for
    records of the current leader epoch, which were checked at their append and are still in memory. It checks older
    records, because they come from the disk. It also checks when a follower fetches the same offset twice, because that
    follower may have received broken records. The check then lets the leader's log find the damage.
    """

    __slots__ = ("_given",)

    def __init__(self) -> None:
        self._given: dict[int, int] = {}

    def clear(self) -> None:
        """Forget all followers: a new leader epoch begins."""
        self._given.clear()

    def should_check(self, broker_id: int, fetch_offset: int, *, epoch_start_offset: int) -> bool:
        """Whether to check the records from `fetch_offset` on before they go to follower `broker_id`."""
        is_repeated = self._given.get(broker_id) == fetch_offset
        self._given[broker_id] = fetch_offset
        return is_repeated or fetch_offset < epoch_start_offset


class ReplicaRole:
    """A partition's log in its current role; `Replica` is its only subclass."""

    __slots__ = (
        "_context",
        "_holders",
        "_leader",
        "_led_since_epoch",
        "_suspicion",
        "awaits_store",
        "bytes_in",
        "bytes_out",
        "counts",
        "doubtful_epoch",
        "high_watermark_key",
        "is_copying",
        "is_electable",
        "log",
        "log_end_key",
        "loss_epoch",
        "must_be_copied",
        "on_durable",
        "on_start_moved",
        "rack_bytes_out",
        "read_until_ms",
        "repair",
        "safe_key",
    )

    def __init__(self, log: PartitionLog, context: ReplicaContext) -> None:
        self.log = log
        self.high_watermark_key = object()  # its hash costs nothing, that of a topic id does
        """The purgatory key under which readers wait for this replica's high watermark."""
        self.safe_key = f"{log.topic_id}-{log.partition} safe"  # the same for each `Replica` of this partition
        """The purgatory key under which writers with acks=all wait until their last offset is committed.

        They go on waiting after a change of the leader, for as long as this log has their records.
        """
        self.log_end_key = object()
        """The purgatory key under which followers wait for new records at the log's end."""
        self.on_durable: Callable[[ReplicaRole], None] | None = None
        """Called when a follower's log has been synced."""
        self.on_start_moved: Callable[[], None] | None = None
        """Called when the start of a follower's log has moved."""
        self.is_copying: Callable[[], bool] | None = None
        """Returns whether a follower is in sync and gets the records of its leader. None if it follows no leader."""
        self.read_until_ms = 0
        """The monotonic time until which a follower counts as having consumers, or 0 if it never had any."""
        self.awaits_store = False
        """Whether the store may have records before this leader's log that the metadata has forgotten (R4)."""
        self.is_electable = False
        """Whether the image has this replica in sync or eligible. The reconciler keeps it up to date."""
        self.loss_epoch = NO_EPOCH
        """The first leader epoch after the partition's last log loss (G4). The reconciler keeps it up to date."""
        self.doubtful_epoch = NO_EPOCH
        """The leader may lack committed records from before this epoch (S29). The reconciler keeps it up to date."""
        self.must_be_copied = False
        """Whether the log waits as damaged for `copy_again`, because the replica was still electable (S25)."""
        self.repair: asyncio.Future[None] | None = None
        """The end of the next attempt to repair the log's inner gaps, or None if no such repair is under way."""
        self._context = context
        self.counts = context.counts.topic(log.topic_name)
        self.bytes_in = 0
        self.bytes_out = 0
        """This partition's part of the topic's `counts`, from which `kraft partition balance` computes its traffic."""
        self.rack_bytes_out = 0
        """The part of `bytes_out` for consumers in this broker's rack, who stay here whichever replica leads."""
        self._leader: PartitionLeader | None = None
        self._led_since_epoch = NO_EPOCH
        """The first of the consecutive epochs in which this replica has led without a break."""
        self._holders: tuple[object, ...] = ()
        """The handovers that hold this leader's writes. Several can be under way at once."""
        self._suspicion = DiskSuspicion()
        log.on_durable = self._on_synced
        log.on_damaged = partial(context.on_damage, self)  # also if the log itself finds the damage (S18)
        log.on_repaired = self._on_repaired
        log.on_start_moved = self._on_start_moved
        log.is_follower = True

    def __repr__(self) -> str:
        return f"Replica({self.name}, {'leader' if self._leader else 'follower'})"

    @property
    def key(self) -> tuple[UUID, int]:
        return self.log.key

    @property
    def name(self) -> str:
        return self.log.name

    @property
    def topic(self) -> str:
        return self.log.topic_name

    @property
    def partition(self) -> int:
        return self.log.partition

    @property
    def is_leader(self) -> bool:
        return self._leader is not None

    @property
    def leader_epoch(self) -> int:
        """The leader epoch in which this broker leads the partition, or -1 if it does not lead."""
        return -1 if self._leader is None else self._leader.leader_epoch

    def has_led_since(self, leader_epoch: int) -> bool:
        """Return whether this replica has led without a break since that epoch, and its log has only grown."""
        leader = self._leader
        if leader is None:
            return False
        return leader.leader_epoch == leader_epoch or max(self._led_since_epoch, self.loss_epoch) <= leader_epoch

    @property
    def high_watermark(self) -> int:
        return self.log.high_watermark

    @property
    def last_stable_offset(self) -> int:
        return self.log.last_stable_offset

    @property
    def earliest_offset(self) -> int:
        """The partition's first offset as clients see it. For a tiered topic it may be below the local log's start."""
        log = self.log
        if self.awaits_store and (start_offset := self.store.uploaded(log).start_offset) < log.log_start_offset:
            return start_offset
        return earliest_offset(log, self.store.uploaded(log)) if log.config.is_tiered else log.log_start_offset

    @property
    def store(self) -> TieredRecords:
        store = self._context.store
        assert store is not None, f"{self.name} is stored, on a broker without a store"
        return store

    @property
    def end_once_synced(self) -> int:
        """The value that the high watermark will have once the leader has synced its log (`wait_for_leader_syncs`)."""
        leader = self._leader
        log = self.log
        if leader is None or log.durable_end_offset == log.log_end_offset:
            return log.high_watermark
        return leader.end_once_durable(log.log_end_offset)

    @property
    def knows_high_watermark(self) -> bool:
        """Whether this leader's high watermark has reached the start of its epoch.

        Only then is it certain to include everything that the previous leader committed.
        """
        return self._leader is not None and self.log.high_watermark >= self._leader.epoch_start_offset

    def latest_offset(self, *, committed_only: bool) -> int:
        """Return the offset after the last readable record. Just after an election, raise OFFSET_NOT_AVAILABLE.

        The high watermark of a new leader may be below that of its predecessor, so a client would see the latest offset
        go back (KIP-207).
        """
        if self.knows_high_watermark:
            return self.log.readable_end_offset(committed_only=committed_only)
        raise RefusedError(
            ErrorCode.OFFSET_NOT_AVAILABLE,
            f"the new leader of {self.topic}-{self.partition} does not know the latest offset yet: try again",
        )

    @property
    def has_enough_in_sync(self) -> bool:
        """Whether writes with acks=all are admitted (`min.insync.replicas`)."""
        return self._leader is not None and self._leader.has_enough_in_sync

    @property
    def is_isolated(self) -> bool:
        """Whether this leader may have been replaced, and so serves only committed records (`write_admission.py`)."""
        return self._leader is not None and is_isolated(self._leader, self._context)

    @property
    def may_be_replaced(self) -> bool:
        """Whether another broker may lead by now, because this one has not been in contact with the controller.

        Unlike `is_isolated`, this does not trust fetches of followers: they may have been sent before this process was
        paused.
        """
        return self._leader is not None and bool(self._leader.electable_replicas) and not self._context.is_up_to_date()

    def confirmation(self) -> asyncio.Future[bool] | None:
        """Begin to confirm that no other broker had become the leader before this call (S23).

        Return a future of the result, or None if no confirmation is needed. Call this method before an answer that
        clients take as final and that no committed write proves. If the result is true, everything that was
        acknowledged before the call is part of what this replica knew at the call or learns later in this epoch.
        """
        leader = self._leader
        if leader is None:
            refused: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
            refused.set_result(False)
            return refused
        # A replica whose return to the in-sync replicas was requested may have been accepted, and then elected.
        successors = (leader.maximal_in_sync_replicas | leader.electable_replicas) - {self._context.broker_id}
        return self._context.confirm(Leadership(self.key, leader.leader_epoch, successors)) if successors else None

    async def is_confirmed(self) -> bool:
        """Return whether a new `confirmation` succeeds. In a healthy cluster that takes about a millisecond."""
        confirmation = self.confirmation()
        return confirmation is None or await confirmation

    async def confirm(self) -> None:
        """Confirm that this broker still leads the partition, and raise NOT_LEADER_OR_FOLLOWER if that fails (S23)."""
        if not await self.is_confirmed():
            raise self.unconfirmed_error()

    def unconfirmed_error(self) -> RefusedError:
        return RefusedError(
            ErrorCode.NOT_LEADER_OR_FOLLOWER,
            f"broker {self._context.broker_id} can't confirm that it still leads {self.name}: nothing was done, ask "
            "again for its leader",
        )

    def follower_states(self) -> tuple[FollowerState, ...]:
        """Return the progress of each follower as this leader sees it, or nothing if this broker does not lead."""
        return () if self._leader is None else self._leader.follower_states()

    def followers_behind(self) -> dict[int, int] | None:
        """Return the log end of each follower that lacks records, by its id, or None if this broker does not lead."""
        return None if self._leader is None else self._leader.followers_behind(self.log.log_end_offset)

    def waits_for(self, broker_id: int) -> bool:
        """Whether this leader's writes wait for that follower, because it is in sync or about to join."""
        leader = self._leader
        return leader is not None and (broker_id in leader.maximal_in_sync_replicas or leader.is_joining(broker_id))

    def readable_followers(self, offset: int) -> list[int]:
        """Return the followers to which this leader may send a consumer at `offset` (KIP-392).

        A leader without contact to the controller names none, because its followers probably lack that contact too.
        """
        if self._leader is None or not self._context.is_up_to_date():
            return []
        return self._leader.readable_followers(offset, now_ms=self._now_ms())

    def on_consumer_sent(self, broker_id: int) -> None:
        """Note that this leader has sent a consumer to a follower."""
        if self._leader is not None:
            self._leader.on_consumer_sent(broker_id, now_ms=self._now_ms())

    @property
    def must_recall_consumers(self) -> bool:
        """Whether this leader needs a new epoch, because a follower with consumers is no longer in sync (S31)."""
        return self._leader is not None and self._leader.must_recall_consumers

    @property
    def is_readable_follower(self) -> bool:
        """Whether this replica may serve consumers as a follower: it hears from its leader and the controller (S31)."""
        return self.is_copying is not None and self.is_copying() and self._context.is_up_to_date()

    # ---- roles

    def lead(self, state: Partition, *, min_in_sync_replicas: int) -> None:
        """Become the leader with this partition state.

        In the same leader epoch, only update the leader's state (S4).
        """
        leader = self._leader
        if leader is not None and leader.leader_epoch == state.leader_epoch:
            self._context.counts.on_in_sync_replicas(leader.in_sync_replicas, state.in_sync_replicas, state.replicas)
            leader.on_partition_change(state, min_in_sync_replicas=min_in_sync_replicas)
            self._show_high_watermark(leader)
            self.announce_change()
            self._context.on_in_sync_change_wanted(self)  # another one may be due since the last request
            return
        self.resign()
        log = self.log
        log.is_follower = False
        log.keep_from(0)  # only the former leader has seen the queues' latest resets and retries (S37)
        self.on_durable = None
        if leader is None:  # else only the epoch is new, and a handover may be under way
            self._holders = ()
        if leader is None or state.leader_epoch != leader.leader_epoch + 1:  # another broker may have led in between
            self._led_since_epoch = state.leader_epoch
        self._suspicion.clear()
        store = self._context.store
        self.awaits_store = store is not None and store.may_have_forgotten(log, state.leader_epoch)
        self._leader = PartitionLeader(
            broker_id=self._context.broker_id,
            state=state,
            min_in_sync_replicas=min_in_sync_replicas,
            high_watermark=log.high_watermark,
            log_start_offset=log.log_start_offset,
            log_end_offset=log.log_end_offset,
            durable_end_offset=log.durable_end_offset,
            lag_time_max_ms=self._context.lag_time_max_ms,
            now_ms=self._now_ms(),
            epoch_in_service=self._context.epoch_in_service,
            disk_speeds=self._context.disk_speeds,
            may_report_port=self._context.may_report_port,
            rejoin_waits=self._context.rejoin_waits,
        )
        self._show_high_watermark(self._leader)

    def resign(self) -> None:
        """Stop leading. Readers get an error; writers keep waiting, since the next leader may commit their records."""
        if self._leader is None:
            return
        self._leader = None
        self.log.is_follower = True
        self.awaits_store = False
        lost = self._context.lost_leadership_error(self.name)
        self._context.purgatory.fail(self.high_watermark_key, lost)
        self._context.purgatory.fail(self.log_end_key, lost)

    def abandon(self) -> None:
        """Stop leading, and answer the waiting writers with an unknown outcome (S15)."""
        self.resign()
        self.fail_writers()

    def fail_writers(self) -> None:
        """Answer waiting writers with an unknown outcome; idempotent producers retry at the next leader."""
        self._context.purgatory.fail(self.safe_key, self._context.lost_leadership_error(self.name))

    def _require_leader(self, current_leader_epoch: int = NO_EPOCH) -> PartitionLeader:
        """Return the leader's core, or raise NOT_LEADER_OR_FOLLOWER if this broker does not lead.

        Also refuse a `current_leader_epoch` that is not this leader's epoch, unless it is -1 (S7).
        """
        leader = self._leader
        if leader is None:
            raise RefusedError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER,
                f"broker {self._context.broker_id} does not lead {self.name}: ask its leader",
            )
        if current_leader_epoch != NO_EPOCH:
            leader.check_leader_epoch(current_leader_epoch)
        return leader

    # ---- following

    def advance_high_watermark(self, high_watermark: int) -> None:
        """Raise a follower's high watermark, and wake its consumers and the writers from this broker's leadership.

        The follower's log must be a prefix of the leader's log.
        """
        assert self._leader is None, self
        if self.log.advance_high_watermark(high_watermark):
            self._context.purgatory.advance(self.safe_key, self.log.high_watermark)
            if self.read_until_ms:
                self.announce_change()

    def wake_follower_readers(self) -> None:
        """Make the consumers that wait at this follower read again, because it may have to send them to the leader."""
        if self.read_until_ms and self._leader is None:
            self.announce_change()

    def truncate_to(self, offset: int, *, may_be_committed: bool = False, leader_start_offset: int = -1) -> None:
        """Remove a follower's records from `offset` on, because the leader lacks them.

        Waiting writers get an unknown outcome. The records are set aside if `offset` is below the high watermark or if
        they `may_be_committed` (S21). Otherwise they are kept for some days as a truncated tail. They may have been
        committed after all, because a follower learns the high watermark a round late and stores it only once a minute.

        If the rest of the log would lack records that the leader has, call `copy_again` instead (S25).
        """
        if lacks_records_after_truncation(self.log, offset, leader_start_offset=leader_start_offset):
            self.copy_again()
            return
        self._context.purgatory.fail(self.safe_key, self._context.lost_leadership_error(self.name))
        log = self.log
        now_ms = self._context.clock.wall_ms()
        first_removed_offset = max(offset, log.log_start_offset)
        first_removed_epoch = log.leader_epochs.epoch_for(first_removed_offset) or 0
        is_doubted = first_removed_epoch < self.doubtful_epoch
        is_committed = offset < log.high_watermark
        must_set_aside = is_committed or may_be_committed or is_doubted
        if not must_set_aside:
            log.truncate_to(offset, destination=tail_folder(now_ms))
            return
        end_offset = log.log_end_offset
        folder = permanent_folder("cut", now_ms)
        log.truncate_to(offset, destination=folder)
        logger().error("records set aside", log=self.name, offset=offset, end_offset=end_offset, place=folder)
        self._context.on_set_aside()

    def copy_again(self) -> None:
        """Set a follower's whole log aside, so that the follower copies the leader's log from its start (S25).

        An electable replica must not become empty (S3). It is reported as damaged instead, and this method raises
        KAFKA_STORAGE_ERROR. The reconciler calls it again when the controller no longer counts on the replica.
        """
        log = self.log
        if self.is_electable:
            self.must_be_copied = True
            log.mark_damaged(log.log_start_offset)
            raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self.name} must be copied from its leader again")
        self.fail_writers()
        end_offset = log.log_end_offset
        has_records = log.log_start_offset < end_offset
        folder = permanent_folder("cut", self._context.clock.wall_ms()) if has_records else None
        # If the leader's log starts later, the first fetch moves this log's start there.
        kept_in = log.truncate_fully_and_start_at(0, destination=folder)
        if kept_in is not None:
            logger().error("log set aside, to be copied again", log=self.name, end_offset=end_offset, place=folder)
            self._context.on_set_aside()
        self.must_be_copied = False

    def truncate_fully_and_start_at(self, offset: int, *, keeps_as_tail: bool = False) -> str | None:
        """Remove all records of a follower, because they are damaged or beyond retention, and start at `offset`.

        With `keeps_as_tail` the records move to a folder in `cut-tails/`. Return that folder, or None if nothing was
        kept.
        """
        self._context.purgatory.fail(self.safe_key, self._context.lost_leadership_error(self.name))
        folder = tail_folder(self._context.clock.wall_ms()) if keeps_as_tail else None
        return self.log.truncate_fully_and_start_at(offset, destination=folder)

    def skip_to_leaders_start(self, offset: int, *, has_agreed: bool) -> None:
        """Empty a follower's log, because the leader's disk has none of its offsets, and start at `offset`.

        The records have usually expired, or are in the store. But if a log loss followed, the store may have other
        records at their offsets, and the leader no longer has the epochs that would show that. The log is then set
        aside (S21), unless it `has_agreed` with this leader's log at an earlier fetch.
        """
        log = self.log
        epoch_after_loss = max(self.loss_epoch, self.doubtful_epoch)
        is_before_loss = NO_EPOCH < last_record_epoch(log) < epoch_after_loss
        may_differ_from_store = log.config.is_tiered and is_before_loss and not has_agreed
        if may_differ_from_store:
            self.start_at_uploaded_end(offset, start_offset=self.store.uploaded(log).start_offset)
        else:
            self.truncate_fully_and_start_at(offset)

    def start_at_uploaded_end(self, offset: int, *, start_offset: int) -> None:
        """Give up a log that does not continue the records in the store, and start an empty log at `offset`.

        The old log is set aside if it reaches beyond the partition's `start_offset`, because retention would have kept
        those records (S21).
        """
        self.abandon()
        log = self.log
        end_offset = log.log_end_offset
        has_retained_records = end_offset > start_offset
        folder = permanent_folder("cut", self._context.clock.wall_ms()) if has_retained_records else None
        kept_in = log.truncate_fully_and_start_at(offset, destination=folder)
        if kept_in is not None:
            logger().error("records set aside", log=self.name, stored_to=offset, end_offset=end_offset, place=folder)
            self._context.on_set_aside()

    async def wait_for_trim_iteration(self) -> None:
        """Return in an iteration of the loop in which no other trim of this broker begins."""
        async with self._context.trim_iteration:
            await asyncio.sleep(0)

    def require_start(self, offset: int) -> None:
        """Let no follower join the in-sync replicas that lacks this start, because a trim to it has succeeded (S36)."""
        self._require_leader().require_start(offset)

    def announce_start(self) -> None:
        """Make waiting fetches and the coordinators of groups notice that a trim has moved the log's start."""
        self.announce_change()
        self._context.on_start_moved()

    def announce_change(self) -> None:
        """Make the waiting fetches read again, as when the log's start has moved or a download has ended."""
        self._context.purgatory.advance(self.high_watermark_key, self.log.high_watermark)

    def hold_writes(self, holder: object) -> None:
        """Refuse writes, so that the successor has every acknowledged record.

        The hold lasts until `resume_writes` is called with the same `holder`, or until this broker stops leading.
        """
        if holder not in self._holders:
            self._holders = (*self._holders, holder)

    def resume_writes(self, holder: object) -> None:
        """End the hold of `holder`. A replica that still leads accepts writes again when no other hold is left."""
        self._holders = tuple(other for other in self._holders if other is not holder)

    # ---- in-sync replicas

    def on_follower_left(self, broker_id: int, *, is_disconnected: bool) -> None:
        """Note that a follower has stopped fetching this partition. If it is disconnected, schedule a check of it."""
        if self._leader is not None:
            self._leader.on_follower_left(broker_id, is_disconnected=is_disconnected, now_ms=self._now_ms())
            if is_disconnected:
                self._context.on_follower_disconnected(self)

    def on_follower_blocked(self, broker_id: int) -> None:
        """Note that a follower reports that it gets no records from this broker, and schedule a check of it (L7)."""
        if self._leader is not None:
            self._leader.on_follower_blocked(broker_id, now_ms=self._now_ms())
            self._context.on_follower_disconnected(self)

    def wanted_in_sync_change(self) -> InSyncReplicasChange | None:
        """Return the change of the in-sync replicas that is due, or None.

        It counts as requested until answered (S2).
        """
        leader = self._leader
        if leader is None:
            return None
        now_ms = self._now_ms()
        leader.review_consumers(allows_follower_reads=self._context.allows_follower_reads(), now_ms=now_ms)
        change = leader.wanted_change(log_end_offset=self.log.log_end_offset, now_ms=now_ms)
        self._show_high_watermark(leader)
        return None if change is None else change.as_request(*self.key)

    def on_in_sync_change_refused(self, change: InSyncReplicasChange, code: ErrorCode) -> None:
        """Note that the controller has refused a requested change of the in-sync replicas with this error code."""
        if (leader := self._leader) is not None and leader.leader_epoch == change.leader_epoch:
            leader.on_change_refused(code, partition_epoch=change.partition_epoch)
            self._show_high_watermark(leader)

    def on_in_sync_change_unknown(self, change: InSyncReplicasChange) -> None:
        """Note that the answer to a requested change of the in-sync replicas was lost, so its outcome is unknown."""
        if (leader := self._leader) is not None and leader.leader_epoch == change.leader_epoch:
            leader.on_change_unknown(partition_epoch=change.partition_epoch)

    # ---- progress

    def _on_repaired(self, offset: int) -> None:
        logger().warning("leader epoch of a batch repaired", log=self.name, offset=offset)

    def _on_start_moved(self) -> None:
        """Let the other side of the replication know the new start, even if the partition is idle (S34)."""
        if self._leader is not None:
            self.announce_change()
        elif self.on_start_moved is not None:
            self.on_start_moved()  # a request for a trim waits until the leader knows this start

    def _on_synced(self) -> None:
        leader = self._leader
        if leader is None:
            if self.on_durable is not None:
                self.on_durable(self)
        elif leader.on_synced(self.log.durable_end_offset, now_ms=self._now_ms()):
            self._show_high_watermark(leader)

    def _show_high_watermark(self, leader: PartitionLeader) -> None:
        """Copy the core's high watermark to the log, and wake the writers and readers that wait for it."""
        if self.log.advance_high_watermark(leader.high_watermark):
            purgatory = self._context.purgatory
            high_watermark = self.log.high_watermark
            purgatory.advance(self.safe_key, high_watermark)
            purgatory.advance(self.high_watermark_key, high_watermark)

    def _now_ms(self) -> int:
        return int(self._context.clock.monotonic_ms())
