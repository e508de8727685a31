"""The state of one partition's log: segments, leader epochs, offsets, and what waits for a sync.

`log_start_offset <= high_watermark <= log_end_offset`, `synced_end_offset <= durable_end_offset <= log_end_offset`. The
operations on a log (rolling, truncation, retention, reading, noting damage) take a `LogState`; `PartitionLog` adds the
methods that a broker calls. Everything runs on the owner's thread except fdatasync (`begin_sync`, `finish_sync`).
Invariant: no offset is durable before its sync, unless the topic's flush settings allow it.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from logstore.files.checkpoints import PartitionKey, RecoveryPoint
from logstore.files.disk import read_refusal, storage_refusal
from logstore.log.leader_epochs import known_leader_epochs
from logstore.log.log_sync import LogSync
from logstore.segments.segment import Segment
from logstore.storage import OUT_OF_DESCRIPTORS
from wire.identifiers import uuid_to_text

if TYPE_CHECKING:
    from collections.abc import Callable
    from uuid import UUID

    from logstore.files.disk import Disk
    from logstore.flusher import Flusher
    from logstore.log.compaction_state import CompactionState
    from logstore.log.leader_epochs import LeaderEpochs
    from logstore.log_config import LogConfig
    from logstore.producers.log_producers import LogProducers
    from logstore.segments.segments import Segments

UNSYNCED_BYTES_MAX: Final = 64 << 20
"""Sync at this size even if the flush settings allow more, so that a restart does not scan a whole segment."""
UNSYNCED_BYTES_BEFORE_ROLL: Final = 4 << 20
"""The same limit near a segment's end, since the roll waits for a sync on the owner's thread."""
SMALL_SYNC_BYTES_MAX: Final = 256 << 10
"""The kernel writes a `SyncQueue`'s pages on the owner's core, so more than this is left to a thread."""


class LogState:
    """The state of a log; `PartitionLog` is its only subclass."""

    __slots__ = (
        "_checkpoint_name",
        "_flusher",
        "_leader_epochs",
        "_unsynced",
        "_unsynced_directories",
        "_unsynced_paths",
        "checkpointed_point",
        "compaction",
        "config",
        "damaged_from",
        "disk",
        "durable_end_offset",
        "folder",
        "generation",
        "high_watermark",
        "is_closed",
        "log_end_offset",
        "log_start_offset",
        "on_damaged",
        "on_durable",
        "on_repaired",
        "partition",
        "positions",
        "producers",
        "recovery_point",
        "segments",
        "topic_id",
        "topic_name",
    )

    def __init__(
        self,
        *,
        topic_id: UUID,
        topic_name: str,
        partition: int,
        folder: str,
        config: LogConfig,
        disk: Disk,
        flusher: Flusher,
        segments: Segments,
        log_start_offset: int,
        log_end_offset: int,
        high_watermark: int,
        recovery_point: RecoveryPoint,
        producers: LogProducers,
        compaction: CompactionState,
        damaged_from: int | None = None,
    ) -> None:
        assert 0 <= log_start_offset <= log_end_offset
        self.topic_id = topic_id
        self.topic_name = topic_name
        self.partition = partition
        self.folder = folder
        self.config = config
        self.disk = disk
        self.segments = segments
        self.log_start_offset = log_start_offset
        self.log_end_offset = log_end_offset
        counts_unsynced = damaged_from is not None or not config.syncs_every_append
        synced_end_offset = max(min(recovery_point.offset, log_end_offset), log_start_offset)
        self.durable_end_offset = log_end_offset if counts_unsynced else synced_end_offset
        # A high watermark checkpointed under relaxed flush settings may be above the durable end (S2). Records up there
        # become readable again, unchanged (S12), when recovery's sync ends and calls `on_durable`.
        self.high_watermark = min(max(high_watermark, log_start_offset), self.durable_end_offset)
        self.recovery_point = recovery_point
        self.producers = producers
        self.compaction = compaction
        self.damaged_from = damaged_from
        self.generation = 0
        self.is_closed = False
        self.on_durable: Callable[[], object] | None = None
        self.on_damaged: Callable[[], object] | None = None
        self.on_repaired: Callable[[int], object] | None = None
        """Called with the base offset of a batch whose leader epoch was repaired."""
        self.positions: dict[int, tuple[int, int]] | None = None
        self.checkpointed_point: RecoveryPoint | None = recovery_point
        self._checkpoint_name = f"{uuid_to_text(topic_id)} {partition}"
        self._flusher = flusher
        self._leader_epochs: LeaderEpochs | None = None
        self._unsynced: list[Segment] = []
        self._unsynced_paths: list[str] = []
        self._unsynced_directories: list[str] = []

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name}, {self.log_start_offset}..{self.log_end_offset})"

    @property
    def name(self) -> str:
        return f"{self.topic_name}-{self.partition}"

    @property
    def key(self) -> PartitionKey:
        return self.topic_id, self.partition

    @property
    def size_bytes(self) -> int:
        return self.segments.size_bytes

    @property
    def synced_end_offset(self) -> int:
        """The end of what fdatasync has confirmed, independent of the flush settings."""
        return self.recovery_point.offset

    @property
    def leader_epochs(self) -> LeaderEpochs:
        if self._leader_epochs is None:
            try:
                self._leader_epochs = known_leader_epochs(
                    self.disk.storage, self.folder, self.segments, self.log_end_offset
                )
            except OSError as error:
                raise read_refusal(self.folder, error) from error
        return self._leader_epochs

    @leader_epochs.setter
    def leader_epochs(self, epochs: LeaderEpochs) -> None:
        self._leader_epochs = epochs

    @property
    def leader_epochs_are_dirty(self) -> bool:
        return self._leader_epochs is not None and self._leader_epochs.is_dirty

    # ---- appending

    def admit_append(self, size_bytes: int, now_ms: int) -> None:
        """Refuse an append of `size_bytes` that the log or the disk cannot take."""
        if self.is_closed or self.damaged_from is not None:
            self.check_writable()
        self.disk.admit(size_bytes, now_ms, self.topic_name)

    def admit_markers(self) -> None:
        """As `admit_append`, but markers may use the disk's reserve: readers and the cleaner wait for them (T3)."""
        self.check_writable()
        if self.disk.failure is not None:
            self.disk.refuse_offline()

    def check_writable(self) -> None:
        if self.is_closed:
            raise storage_refusal(f"the log of {self.name} is closed")
        if self.damaged_from is not None:
            raise storage_refusal(
                f"the log of {self.name} is damaged from offset {self.damaged_from} on (see `kraft log verify`):"
                " intact records can be read, nothing can be appended"
            )

    def allow_holes(self) -> None:
        """Allow missing offsets between batches, for ever, and store that before the first hole is written.

        Raises KAFKA_STORAGE_ERROR if the disk has no space for the checkpoint.
        """
        compaction = self.compaction
        compaction.may_have_holes = True
        for segment in self.segments:
            segment.may_have_holes = True
        if not compaction.holes_are_written and not self.config.compacts:
            self.disk.write_checkpoints(must_succeed=True)

    def new_segment(self, base_offset: int) -> Segment:
        """Create the file of an empty segment; the next sync makes its name durable."""
        segment = Segment(
            self.disk,
            self.folder,
            base_offset,
            size_bytes=0,
            next_offset=base_offset,
            config=self.config,
            may_have_holes=self.config.compacts or self.compaction.may_have_holes,
        )
        try:
            segment.create_file()
        except OSError as error:
            self.disk.refuse_or_fail(error, f"no space for a new segment of {self.name}")
        if self.folder not in self._unsynced_directories:
            self._unsynced_directories.append(self.folder)
        return segment

    def restart_at(self, offset: int) -> None:
        """Continue an empty log at `offset`, which the name of its first segment stores."""
        assert not len(self.segments)
        self.log_start_offset = self.log_end_offset = self.durable_end_offset = self.high_watermark = offset
        self.segments.add(self.new_segment(offset))
        self.disk.attempt(partial(self.disk.storage.fsync_directory, self.folder))

    # ---- durability

    def sync_appended(self, segment: Segment) -> None:
        """Request a sync after an append to the active segment, as the topic's flush settings say."""
        if not self._unsynced or self._unsynced[-1] is not segment:
            self._unsynced.append(segment)
        config = self.config
        if config.flush_messages <= 1:
            self._flusher.request(self)
            return
        self.durable_end_offset = self.log_end_offset
        unsynced_bytes = self._unsynced_bytes(segment)
        is_due = self.log_end_offset - self.synced_end_offset >= config.flush_messages
        ends_soon = config.roll_bytes - segment.size_bytes < UNSYNCED_BYTES_MAX
        if is_due or unsynced_bytes >= (UNSYNCED_BYTES_BEFORE_ROLL if ends_soon else UNSYNCED_BYTES_MAX):
            self._flusher.request(self)
        else:
            self._flusher.request_by_timer(self)

    def _unsynced_bytes(self, segment: Segment) -> int:
        point = self.recovery_point
        return segment.size_bytes - (point.position if point.segment_base_offset == segment.base_offset else 0)

    def sync_later(self, *, paths: list[str], directories: list[str]) -> None:
        """Add names and small files to the next sync."""
        self._unsynced_paths += paths
        self._unsynced_directories += directories

    def sync_again(self) -> None:
        """Sync the active segment although nothing was appended, because the log was truncated during a sync."""
        active = self.segments.active
        if active is not None and active not in self._unsynced:
            self._unsynced.append(active)
        self._flusher.request(self)

    def sync_segments(self, segments: list[Segment]) -> None:
        """Sync segments that recovery read, whose bytes may be in the page cache only."""
        self._unsynced = segments
        self._unsynced_directories.append(self.folder)
        self._flusher.request(self)

    def is_sync_small(self) -> bool:
        """Whether the next sync would be one fdatasync of a few bytes, and nothing else."""
        return (
            len(self._unsynced) == 1
            and not (self._unsynced_paths or self._unsynced_directories or self.disk.proof.unsynced_sequence)
            and self._unsynced_bytes(self._unsynced[0]) <= SMALL_SYNC_BYTES_MAX
        )

    def begin_sync(self) -> LogSync | None:
        """Collect everything unsynced for one sync; None if there is nothing."""
        active = self.segments.active
        if self.is_closed or active is None or not (self._unsynced or self._unsynced_directories):
            return None
        try:
            handles = self.disk.open_files.pin_all([segment.file for segment in self._unsynced])
        except OSError as error:
            if error.errno in OUT_OF_DESCRIPTORS:
                self._flusher.request_at_next_tick(self)
            else:
                self.disk.fail(error)
            return None
        sync = LogSync(
            self,
            storage=self.disk.storage,
            generation=self.generation,
            point=RecoveryPoint(self.log_end_offset, active.base_offset, active.size_bytes),
            segments=self._unsynced,
            handles=handles,
            paths=self._unsynced_paths,
            directories=self._unsynced_directories,
        )
        proof = self.disk.proof
        if proof.unsynced_sequence:  # S22: no record is durable before the proof of the metadata that it depends on
            sync.proof_sequence = proof.unsynced_sequence
            sync.paths.append(proof.path)
        self._unsynced, self._unsynced_paths, self._unsynced_directories = [], [], []
        return sync

    def finish_sync(self, sync: LogSync) -> None:
        """Apply the result of a sync, on the owner's thread: offsets become durable, or the directory goes offline."""
        for segment in sync.segments:
            self.disk.open_files.unpin(segment.file)
        if sync.lacked_descriptors:
            self._sync_at_next_tick(sync)
        elif sync.error is not None:
            self.disk.fail(sync.error)
        elif sync.proof_sequence and sync.is_done:
            self.disk.proof.on_synced(sync.proof_sequence)
        if not sync.is_done or self.is_closed or self.damaged_from is not None:
            return
        if self.disk.failure is not None:
            return  # the kernel reports an error once per descriptor, so this sync may have hidden one (S3, S19)
        if sync.generation != self.generation:
            self.sync_again()
            return
        assert self.recovery_point.offset <= sync.point.offset <= self.log_end_offset
        self.recovery_point = sync.point
        self.durable_end_offset = max(self.durable_end_offset, sync.point.offset)
        if self.on_durable is not None:
            self.on_durable()

    def _sync_at_next_tick(self, sync: LogSync) -> None:
        """Repeat a sync that lacked a descriptor; no fsync failed."""
        known = [segment for segment in sync.segments if segment in list(self.segments)]
        self._unsynced = [*known, *(segment for segment in self._unsynced if segment not in known)]
        self._unsynced_paths = [*sync.paths, *self._unsynced_paths]
        self._unsynced_directories = [*sync.directories, *self._unsynced_directories]
        if not self.is_closed:
            self._flusher.request_at_next_tick(self)

    def advance_high_watermark(self, offset: int) -> bool:
        """Raise the high watermark to what the replica has committed (S2); returns whether it moved."""
        if offset <= self.high_watermark:
            return False
        assert offset <= self.log_end_offset, f"high watermark {offset} beyond the log end {self.log_end_offset}"
        self.high_watermark = offset
        return True

    def forget_unsynced(self, removed: list[Segment]) -> None:
        """Remove deleted segments from the next sync."""
        self._unsynced = [segment for segment in self._unsynced if segment not in removed]

    def begin_generation(self, removed: list[Segment]) -> None:
        """Invalidate running syncs and known positions, after the end of the log was truncated."""
        self.forget_unsynced(removed)
        self.generation += 1
        self.positions = None

    # ---- closing and checkpoints

    def checkpoint_lines(self) -> tuple[str, str, str, str]:
        """This log's lines in the checkpoints: recovery point and producers' end, log start, high watermark, clean end.

        The first one ends with a 1 if the log has transactions. The last one is empty if the log was never compacted.
        """
        name, point = self._checkpoint_name, self.recovery_point
        producers = f"{self.producers.end_offset}{' 1' if self.producers.has_transactions else ''}"
        return (
            f"{name} {point.offset} {point.segment_base_offset} {point.position} {producers}",
            f"{name} {self.log_start_offset}",
            f"{name} {self.high_watermark}",
            f"{name} {self.compaction.clean_end_offset}" if self.has_cleaner_line else "",
        )

    @property
    def has_cleaner_line(self) -> bool:
        return self.config.compacts or self.compaction.may_have_holes or self.compaction.holes_are_written

    def flush_indexes(self) -> None:
        active = self.segments.active
        if active is not None:
            active.flush_indexes()
            transactions = self.producers.transactions
            if transactions is not None and transactions.first_abort_offset >= 0:
                active.aborts.flush(min(self.synced_end_offset, active.next_offset))

    def close(self) -> None:
        """Close the files. Unsynced data stays unsynced; `LogDirectory.close` syncs first."""
        self.is_closed = True
        self._flusher.forget(self)
        for segment in self.segments:
            segment.close()
