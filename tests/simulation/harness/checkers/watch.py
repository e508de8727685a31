"""Reports every append, truncation, high watermark and role change of every node to the checkers.

Wraps methods of the real classes during a run; the wrappers do not change what the methods do.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from typing import Any, Final
from unittest.mock import patch
from uuid import UUID

from broker.replication.replica import Fetched, Replica
from logstore.files.partition_folder import folder_name
from logstore.log_answers import AppendResult
from logstore.log_directory import LogDirectory
from logstore.partition_log import PartitionLog
from metadata import codec
from metadata.applying.apply import apply
from metadata.commands import ChangePartitions
from metadata.deciding.clock_comparison import APART_MS_MAX
from metadata.image import Image, Partition
from metadata.topic_configs import MIRROR_SOURCE
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers import metadata_checkers
from tests.simulation.harness.checkers.disk_checkers import DiskCheckers
from tests.simulation.harness.checkers.fetch_checkers import FetchCheckers
from tests.simulation.harness.checkers.partition_checkers import PartitionCheckers
from tests.simulation.harness.checkers.shadow import Shadow
from tests.simulation.harness.machines.machine import Clock
from tests.simulation.harness.machines.virtual_loop import current_process
from wire.errors import ErrorCode, RefusedError

TOPIC: Final = "pay"
"""The name of the topic that clients write to; its id may change."""
Key = tuple[UUID, int]


class Watch:
    def __init__(self, node_ids: tuple[int, ...], *, min_in_sync_replicas: int, cluster_id: str) -> None:
        self.image = Image.empty(cluster_id)
        self.partitions: dict[Key, PartitionCheckers] = {}
        self.violation: ViolationError | None = None
        self.elections = 0
        self.topics_made = 0
        """Topics created with the name `TOPIC`."""
        self.copies: set[UUID] = set()
        """Restored topics, whose logs have holes: `backups/course.py` checks them."""
        self.sent_by_name: set[int] = set()
        """Values in requests without a topic id: they may reach any topic that has the name."""
        self.doubted_folders: set[str] = set()
        """The folders of the partitions that have got a leader with a torn frame, without a comparison (S29)."""
        self.only_clocks_jump = False
        self.has_clock_jumped = False
        self.unreadable: set[int] = set()
        """Nodes with a failed or scheduled read error of the disk."""
        self.failing_syncs: set[int] = set()
        """Nodes with a failed or scheduled sync error; what the sync covered is not on disk."""
        self.knows_topic: Callable[[int, UUID], bool] = lambda _node_id, _topic_id: True
        """Whether the image of this node has a topic."""
        self.on_point: Callable[[str, Collection[int]], None] = lambda _point, _node_ids: None
        """Called when an outcome is in doubt: the kind of moment, and the nodes involved."""
        self.wrong_clock_ids: set[int] = set()
        """The nodes whose clocks have been far from the majority's, in runs in which only clocks jump."""
        self.majority_errors_ms = {0}
        """By how much the clocks of a majority have been wrong together, in runs in which only clocks jump."""
        self._clocks_ms = Counter[int]()
        """The latest wall-clock time at which each node has appended."""
        self._node_ids = node_ids
        self._min_in_sync_replicas = min_in_sync_replicas

    def of(self, key: Key) -> PartitionCheckers:
        checkers = self.partitions.get(key)
        if checkers is None:
            checkers = self.partitions[key] = PartitionCheckers(
                self._node_ids, self._min_in_sync_replicas, self.sent_by_name
            )
        return checkers

    def check(self, check: Callable[..., None], *of: Any, **by: Any) -> None:
        """Run a check and keep the first violation, which no code in between can catch."""
        if self.violation is None:
            try:
                check(*of, **by)
            except ViolationError as violation:
                self.violation = violation

    # ---- metadata

    def committed(self, index: int, command: bytes) -> None:
        """Apply a committed entry of the metadata log."""
        before, proposal = self.image, codec.decode_proposal(command)
        applied = apply(before, index, proposal)
        self.image = applied.image
        self.check(metadata_checkers.compared_and_set, before, self.image, proposal.command)
        if self.only_clocks_jump:
            self.check(metadata_checkers.stays_calm, before, self.image, self.wrong_clock_ids)
        if applied.image.topics is before.topics:
            return
        for topic_id in before.topics.keys() - applied.image.topics.keys():
            for partition in range(len(before.topics[topic_id].partitions)):
                self.of((topic_id, partition)).deleted()
        epochs = {broker.broker_id: broker.epoch for broker in applied.image.brokers.values()}
        for topic_id, topic in applied.image.topics.items():
            known = before.topics.get(topic_id)
            self.doubted_folders.update(folder_name(topic_id, topic.name, one) for one in topic.doubtful_epochs or ())
            if MIRROR_SOURCE in topic.configs:
                self.copies.add(topic_id)
            if known is topic or topic_id in self.copies:
                continue
            self.topics_made += known is None and topic.name == TOPIC
            for index_of, state in enumerate(topic.partitions):
                old = None if known is None else before.partition(topic_id, index_of)
                if old != state:
                    self.check(self.of((topic_id, index_of)).state_changed, state, epochs)
                    if old is not None:
                        self._moved_on(old, state)

    def _moved_on(self, old: Partition, new: Partition) -> None:
        if old.leader_epoch != new.leader_epoch:
            self.elections += 1
            self.on_point("elected", {old.leader, new.leader} - {-1} or {*new.replicas})
        before, after = {*old.in_sync_replicas}, {*new.in_sync_replicas}
        for point, about in (("joins", after - before), ("leaves", before - after)):
            if about:
                self.on_point(point, about | {new.leader} - {-1})

    def proposed(self, command: bytes) -> None:
        """Handle a proposal that the quorum's leader has accepted and not committed yet."""
        decoded = codec.decode_proposal(command).command
        if isinstance(decoded, ChangePartitions) and "in-sync" in decoded.cause:
            for change in decoded.changes:
                self.on_point("wants change", {current_process().address, change.leader, *change.in_sync_replicas})

    # ---- processes

    def opened(self, log: PartitionLog) -> None:
        node_id = current_process().address
        self.check(
            self.of(log.key).opened,
            node_id,
            log,
            is_readable=node_id not in self.unreadable,
            may_have_holes=node_id in self.failing_syncs,
        )

    def left(self, node_id: int, *, keeps_unsynced: bool) -> None:
        """Handle the end of a process by a kill or a power failure."""
        for checkers in self.partitions.values():
            checkers.shadows[node_id].left(keeps_unsynced=keeps_unsynced)
            checkers.lost(node_id, -1, counted=False)

    def rotten(self, node_id: int, key: Key, offsets: range) -> None:
        self.of(key).rotten(node_id, offsets)

    def wiped(self, node_id: int) -> None:
        broker = self.image.brokers.get(node_id)
        for checkers in self.partitions.values():
            checkers.shadows[node_id].wiped()
            checkers.was_emptied(node_id)
            checkers.lost(node_id, -1 if broker is None else broker.epoch, counted=True)

    def _is_of_a_known_topic(self, log: PartitionLog) -> None:
        """S17: a leader does not append to a topic that it knows to be deleted, whichever topic has the name now."""
        if not self.knows_topic(current_process().address, log.key[0]):
            raise ViolationError(
                "S17", f"node {current_process().address} appends to {log.name}, which it knows to be deleted"
            )

    # ---- the wrappers

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for owner, name, wrapper in (
                (PartitionLog, "append", self._append),
                (PartitionLog, "append_marker", self._append),
                (PartitionLog, "write", self._write),
                (PartitionLog, "append_replicated", self._append_replicated),
                (PartitionLog, "truncate_to", self._truncate_to),
                (PartitionLog, "truncate_fully_and_start_at", self._start_at),
                (PartitionLog, "begin_sync", self._begin_sync),
                (PartitionLog, "close", self._close),
                (LogDirectory, "delete_log", self._delete_log),
                (LogDirectory, "run_retention", self._run_retention),
                (Replica, "__init__", self._replica_made),
                (Replica, "lead", self._lead),
                (Replica, "advance_high_watermark", self._committed),
                (Replica, "fetch_as_follower", self._fetch_as_follower),
                (Replica, "_show_high_watermark", self._show_high_watermark),
                *FetchCheckers(self.check).wrappers(),
                *DiskCheckers(self.check).wrappers(),
            ):
                stack.enter_context(patch.object(owner, name, wrapper(getattr(owner, name))))
            yield

    def _shadow(self, log: PartitionLog) -> tuple[PartitionCheckers, Shadow] | None:
        checkers = self.partitions.get(log.key)
        if checkers is None:
            return None
        shadow = checkers.shadows[current_process().address]
        return (checkers, shadow) if shadow.log is log else None

    def _write(self, real: Any) -> Any:
        def write(log: PartitionLog, buffer: Any, *args: Any) -> None:
            real(log, buffer, *args)
            if (known := self._shadow(log)) is not None:
                known[1].add(buffer)

        return write

    def _append(self, real: Any) -> Any:
        def append(log: PartitionLog, *args: Any, **kwargs: Any) -> AppendResult:
            self._clocks_ms[current_process().address] = max(
                self._clocks_ms[current_process().address], kwargs["now_ms"]
            )
            end_offset = log.log_end_offset
            appended: AppendResult = real(log, *args, **kwargs)
            if (known := self._shadow(log)) is not None and log.log_end_offset > end_offset:
                self.check(known[0].appended, current_process().address, end_offset)
                self.check(known[0].led_append, current_process(), end_offset)
                self.check(self._is_of_a_known_topic, log)
            return appended

        return append

    def _append_replicated(self, real: Any) -> Any:
        def append_replicated(log: PartitionLog, buffer: Any, **kwargs: Any) -> AppendResult | None:
            end_offset = log.log_end_offset
            self._clocks_ms[current_process().address] = max(
                self._clocks_ms[current_process().address], kwargs["now_ms"]
            )
            appended: AppendResult | None = real(log, buffer, **kwargs)
            if (known := self._shadow(log)) is not None and appended is not None:
                self.check(known[0].appended, current_process().address, end_offset)
            return appended

        return append_replicated

    def _truncate_to(self, real: Any) -> Any:
        def truncate_to(log: PartitionLog, offset: int, **how: Any) -> None:
            known = self._shadow(log)
            if known is not None and offset < log.log_end_offset:
                self.check(known[0].will_truncate, current_process().address, offset)
                known[1].truncating_to = min(offset, known[0].matching(current_process().address))
                self.on_point("truncates", {current_process().address})
            try:
                real(log, offset, **how)
            finally:  # a full disk may interrupt it
                if known is not None:
                    known[1].end_truncation()
            if known is not None:
                known[0].was_truncated(current_process().address)

        return truncate_to

    def _start_at(self, real: Any) -> Any:
        def truncate_fully_and_start_at(log: PartitionLog, offset: int, **how: Any) -> str | None:
            known = self._shadow(log)
            if known is not None:
                self.check(known[0].will_start_at, current_process().address, offset)
                known[1].truncating_to = 0
            try:
                kept_in: str | None = real(log, offset, **how)
            finally:  # a full disk may interrupt it
                if known is not None:
                    known[1].end_truncation()
            if known is not None:
                known[0].was_truncated(current_process().address)
            return kept_in

        return truncate_fully_and_start_at

    def _begin_sync(self, real: Any) -> Any:
        def begin_sync(log: PartitionLog) -> Any:
            sync = real(log)
            if sync is not None and log.key in self.partitions:
                self.on_point("syncs", {current_process().address})
            return sync

        return begin_sync

    def _close(self, real: Any) -> Any:
        def close(log: PartitionLog) -> None:
            known = self._shadow(log)
            real(log)
            if known is not None:
                known[1].left(keeps_unsynced=True)

        return close

    def _delete_log(self, real: Any) -> Any:
        def delete_log(directory: LogDirectory, *key: Any) -> bool:
            checkers, node_id = self.partitions.get(key), current_process().address
            if checkers is not None:
                checkers.shadows[node_id].wiped()
            is_deleted = bool(real(directory, *key))
            if checkers is not None:
                checkers.was_emptied(node_id)
            return is_deleted

        return delete_log

    def _run_retention(self, real: Any) -> Any:
        """S20: retention deletes nothing while the clock shows an earlier time than before, or not the majority's."""

        def run_retention(directory: LogDirectory, now_ms: int, on_moved: Any) -> int:
            starts = {key: log.next_start_offset for key, log in directory.logs.items()}
            freed_bytes: int = real(directory, now_ms, on_moved)
            for key, log in directory.logs.items():
                if log.next_start_offset > starts[key]:
                    self.check(self._may_be_old, log, now_ms)
                    checkers = self.of(key)
                    checkers.deleted_to = max(checkers.deleted_to, log.next_start_offset)
            return freed_bytes

        return run_retention

    def _may_be_old(self, log: PartitionLog, now_ms: int) -> None:
        address = current_process().address
        if log.config.retention_bytes >= 0:
            return  # a size limit needs no clock, and `retention_checker.py` judges the deletion
        # In a run that outlasts its retention, records also expire by a clock that has been put right.
        may_have_expired = 0 <= log.config.retention_ms < 1000 * asyncio.get_running_loop().time()
        if now_ms < self._clocks_ms[address] and not may_have_expired:
            raise ViolationError("S20", f"the clock of node {address} jumped back, and it deletes up to {log}")
        if self.only_clocks_jump:
            error_ms = now_ms - Clock(asyncio.get_running_loop()).wall_ms()
            if all(abs(error_ms - agreed_ms) > APART_MS_MAX for agreed_ms in self.majority_errors_ms):
                raise ViolationError("S20", f"node {address} alone is {error_ms} ms ahead, and deletes up to {log}")

    def _replica_made(self, real: Any) -> Any:
        def make(replica: Replica, log: PartitionLog, *args: Any) -> None:
            real(replica, log, *args)
            if log.topic_id not in self.copies:
                self.opened(log)

        return make

    def _lead(self, real: Any) -> Any:
        def lead(replica: Replica, state: Partition, **kwargs: Any) -> None:
            is_news = replica.leader_epoch != state.leader_epoch
            if is_news and (known := self._shadow(replica.log)) is not None:
                self.check(known[0].leads, current_process().address, state.leader_broker_epoch, state.leader_epoch)
                self.on_point("leads", {current_process().address})
            real(replica, state, **kwargs)

        return lead

    def _committed(self, real: Any) -> Any:
        def committed(replica: Replica, high_watermark: int) -> None:
            real(replica, high_watermark)
            if (known := self._shadow(replica.log)) is not None:
                self.check(known[0].watermark_moved, current_process().address)

        return committed

    def _fetch_as_follower(self, real: Any) -> Any:
        def fetch_as_follower(replica: Replica, **kwargs: Any) -> Fetched:
            known = self._shadow(replica.log)
            fetch = kwargs["broker_id"], kwargs["broker_epoch"], replica.leader_epoch
            failed_reads = replica.counts.failed_fetches
            try:
                fetched: Fetched = real(replica, **kwargs)
            except RefusedError as refused:
                is_unreadable = replica.counts.failed_fetches > failed_reads  # damage has the code of a handover
                if known is not None and (is_unreadable or refused.code == ErrorCode.KAFKA_STORAGE_ERROR):
                    known[0].fetched(*fetch)  # the leader has handled it, though its disk cannot answer
                raise
            if known is not None:
                self.check(known[0].answers_in, replica.leader_epoch, kwargs["current_leader_epoch"], fetch)
                if fetched.diverging is None:
                    known[0].fetched(*fetch)
            return fetched

        return fetch_as_follower

    def _show_high_watermark(self, real: Any) -> Any:
        def show(replica: Replica, leader: Any) -> None:
            before = replica.log.high_watermark
            known = self._shadow(replica.log)
            if known is not None and leader.high_watermark > before:
                enough = len(leader.in_sync_replicas) >= known[0].min_in_sync_replicas
                maximal = frozenset(leader.maximal_in_sync_replicas)
                replica.log.advance_high_watermark(leader.high_watermark)
                self.check(known[0].led_watermark_moved, current_process().address, maximal, enough=enough)
                replica.log.high_watermark = before
            real(replica, leader)

        return show
