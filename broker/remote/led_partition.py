"""A stored partition that this broker leads, in one leader epoch: what waits for the store, and what is under way."""

import asyncio
from dataclasses import dataclass, field
from typing import NamedTuple

from archive.manifests import Entry
from broker.remote.context import RemoteContext
from broker.replication.replica import Replica
from broker.replication.stored_records import CopyEnd, continues, stored_end
from logstore.partition_log import PartitionLog
from logstore.tiered_log import bytes_from, position_of
from metadata.remote.remote_state import StoredPartition
from wire.errors import ErrorCode, RefusedError


class Loss(NamedTuple):
    """Records that neither the store nor the disk has."""

    reason: str
    end_offset: int
    """A trim up to here ends the loss."""
    check_again_s: float


@dataclass(slots=True, eq=False)
class LedPartition:
    context: RemoteContext
    replica: Replica
    leader_epoch: int
    upload: asyncio.Task[None] | None = None
    wanted_offset: int = 0
    """A checkpoint waits for the records below it."""
    is_retention_due: bool = False
    """For the objects; the log has its own check."""
    oldest: tuple[str, Entry] | None = None
    """A manifest's name and its first object, so that retention makes no request until that expires."""
    copied_clean_end: int = 0
    """Of a compacted log: how far the cleaner was when the last fresh copy began."""
    checks_asked: int = 0
    checks_done: int = 0
    """While this is lower, the store may have lost a file, and the next upload begins with a check of all files."""
    loss: Loss | None = None
    broken_manifest: str | None = None
    """Of a compacted log: a copy that has lost a file, and is to be replaced by a fresh one."""
    failure: str | None = None
    failures_count: int = 0
    retry_at_s: float = 0.0
    waiting_bytes: int = 0
    """As last measured."""
    _position: tuple[int, int, int] = field(default=(-1, 0, 0), init=False)
    _continued: tuple[CopyEnd, int] | None = field(default=None, init=False)
    """The store's end from which the log was last seen to go on, and the log's generation at that time."""

    @property
    def log(self) -> PartitionLog:
        return self.replica.log

    @property
    def stored(self) -> StoredPartition:
        return self.context.stored(self.replica.key)

    @property
    def is_current(self) -> bool:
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
        return self.loss is not None and self.stored.start_offset < self.loss.end_offset

    def check_current(self) -> None:
        if not self.is_current:
            raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this broker no longer stores {self.log.name}")

    def continues_store(self) -> bool:
        """Whether the log goes on from the stored records (R2); raises KAFKA_STORAGE_ERROR.

        This is asked every second and reads a batch, so a positive answer is kept until the store's end moves.
        """
        compared = stored_end(self.context.image.remote, self.log), self.log.generation
        if self._continued != compared and continues(self.log, compared[0]):
            self._continued = compared
        return self._continued == compared

    def measure(self) -> None:
        """Update `waiting_bytes`; raises as `bytes_from`."""
        is_copied = not self.log.config.remote_log_copy_disable
        self.waiting_bytes = self.bytes_from(self.stored.next_offset) if is_copied else 0

    def bytes_from(self, offset: int) -> int:
        """Of the log, from `offset` to its end; raises OSError and KAFKA_STORAGE_ERROR."""
        log = self.log
        offset = max(offset, log.log_start_offset)
        if offset >= log.log_end_offset:
            return 0
        if self._position[:2] != (offset, log.log_start_offset):
            self._position = offset, log.log_start_offset, position_of(log, offset)
        return bytes_from(log, offset, self._position[2])
