"""The upload state of a partition with remote storage that this broker leads. The state lasts for one leader epoch."""

import asyncio
import math
from dataclasses import dataclass, field
from typing import NamedTuple

from archive.manifests import SHORTENING_INTERVAL_MS, Entry
from broker.remote.context import RemoteContext
from broker.replication.replica import Replica
from broker.replication.tiered_records import CopyEnd, continues, uploaded_end
from logstore.partition_log import PartitionLog
from logstore.tiered_log import bytes_from, position_of
from metadata.remote.remote_state import UploadedPartition
from wire.errors import ErrorCode, RefusedError


class TieredLoss(NamedTuple):
    """Records that neither the store nor the disk has."""

    reason: str
    end_offset: int
    """The offset after the lost records. A trim of the partition up to this offset ends the loss."""
    check_again_s: float


class OldestObject(NamedTuple):
    """The first object of a manifest."""

    manifest: str
    entry: Entry
    basis_offset: int = 0
    """The manifest's field of that name, or 0 if it has none."""


@dataclass(slots=True, eq=False)
class LedPartition:
    context: RemoteContext
    replica: Replica
    leader_epoch: int
    upload: asyncio.Task[None] | None = None
    wanted_offset: int = 0
    """The offset up to which a checkpoint waits for the records to be uploaded, or 0 if no checkpoint waits."""
    is_retention_due: bool = False
    """Whether the uploaded objects are due for a check of retention. The log on the disk is checked separately."""
    untimed_object: str | None = None
    """The name of the last object that retention has kept because it may have untimed batches (E2)."""
    oldest: OldestObject | None = None
    """The name of the latest manifest, and the entry of its first object.

    With it, a check of retention needs no request to the store until that object expires.
    """
    copied_clean_end: int = 0
    """The offset up to which the cleaner had compacted the log when the present copy began."""
    copied_removals: int = -1
    """The log's `removals_count` at that moment, or -1 if it is not known, as after a restart or a failover."""
    renew_at_s: float = 0.0
    """The loop's time before which the copy is not replaced only for its age."""
    shorten_at_ms: float = -math.inf
    """The monotonic time from which the first object may be written again without its trimmed records."""
    checks_asked: int = 0
    checks_done: int = 0
    """How many of the `checks_asked` requests to check the partition's files in the store have been served.

    While it is lower than `checks_asked`, the store may have lost a file, so the next upload checks all files first.
    """
    damaged_objects: set[str] = field(default_factory=set)
    """The names of the objects that failed when they were read back. A listing does not show such damage."""
    loss: TieredLoss | None = None
    broken_manifest: str | None = None
    """The manifest of a compacted log's copy that has lost a file. A fresh copy of the whole log must replace it."""
    failure: str | None = None
    failures_count: int = 0
    retry_at_s: float = 0.0
    waiting_bytes: int = 0
    """The bytes of the log that were not uploaded yet at the last call of `measure`."""
    _position: tuple[int, int, int] = field(default=(-1, 0, 0), init=False)
    """The cache of `bytes_from`: an offset, the log's start at that time, and the offset's position in its segment."""
    _continued: tuple[CopyEnd, int] | None = field(default=None, init=False)
    """The cache of `continues_store`: the copy's end and the log's generation at the last positive answer."""

    @property
    def log(self) -> PartitionLog:
        return self.replica.log

    @property
    def uploaded(self) -> UploadedPartition:
        return self.context.uploaded(self.replica.key)

    @property
    def is_current(self) -> bool:
        """Whether this broker leads the partition in the same leader epoch, and the topic still has remote storage."""
        log = self.replica.log
        return self.replica.leader_epoch == self.leader_epoch and log.config.remote_storage_enable and not log.is_closed

    @property
    def is_check_due(self) -> bool:
        if self.checks_done < self.checks_asked:
            return True
        loss = self.loss
        return loss is not None and (self.context.now_s >= loss.check_again_s or not self.has_lost_records)

    @property
    def has_lost_records(self) -> bool:
        return self.loss is not None and self.uploaded.start_offset < self.loss.end_offset

    @property
    def may_have_removed_records(self) -> bool:
        """Whether the cleaner may have removed records since the copy began. A new leader must assume that it has."""
        return self.log.compaction.removals_count != self.copied_removals

    @property
    def may_shorten(self) -> bool:
        return self.context.node.clock.monotonic_ms() >= self.shorten_at_ms

    def postpone_shortening(self) -> None:
        self.shorten_at_ms = self.context.node.clock.monotonic_ms() + SHORTENING_INTERVAL_MS

    def check_current(self) -> None:
        if not self.is_current:
            raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this broker no longer stores {self.log.name}")

    def continues_store(self) -> bool:
        """Return whether the log continues the history of the uploaded records (R2).

        Raises KAFKA_STORAGE_ERROR. The comparison reads a batch and is needed every second. So a positive answer is
        cached until the copy's end or the log's generation changes.
        """
        compared = uploaded_end(self.context.image.remote, self.log), self.log.generation
        if self._continued != compared and continues(self.log, compared[0]):
            self._continued = compared
        return self._continued == compared

    def measure(self) -> None:
        """Update `waiting_bytes`. Raises OSError and KAFKA_STORAGE_ERROR."""
        is_copied = not self.log.config.remote_log_copy_disable
        self.waiting_bytes = self.bytes_from(self.uploaded.next_offset) if is_copied else 0

    def bytes_from(self, offset: int) -> int:
        """Return the size of the log from `offset` to its end. Raises OSError and KAFKA_STORAGE_ERROR."""
        log = self.log
        offset = max(offset, log.log_start_offset)
        if offset >= log.log_end_offset:
            return 0
        if self._position[:2] != (offset, log.log_start_offset):
            self._position = offset, log.log_start_offset, position_of(log, offset)
        return bytes_from(log, offset, self._position[2])
