"""A partition's records in the cluster's store, as its replica sees them; `broker/remote/` has the implementation.

The log's start is the local one, so followers never ask the store. Invariant (R2): a leader's log continues what the
store has. If it does not, after an unclean election or a restore, the store wins.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from logstore.log_answers import LogSlice, TimestampOffset
from logstore.partition_log import PartitionLog
from metadata.remote.remote_state import UNKNOWN_CRC, RemoteState, StoredPartition
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import RecordBatch, iterate_batches
from wire.record_filter import delete_horizon_ms


class CopyEnd(NamedTuple):
    """Where the copy of a partition ends, in the cluster's store or in a backup, and with which batch."""

    offset: int
    leader_epoch: int
    crc: int


class StoredRead(NamedTuple):
    """A read below the log's start; the limits are those of `PartitionLog.read`."""

    log: PartitionLog
    leader_epoch: int
    offset: int
    max_bytes: int
    upper_offset: int
    at_least_one: bool
    max_offsets: int
    on_download: Callable[[], None]
    """Called when the read should be repeated."""


class StoredSlice(NamedTuple):
    """Without data the records are not downloaded yet, or the log has the next ones if `next_offset` has moved."""

    slice: LogSlice
    aborted: tuple[tuple[int, int], ...] = ()


class StoredRecords(Protocol):
    """All methods but the first two raise StoreUnavailableError (R4)."""

    def stored(self, log: PartitionLog) -> StoredPartition:
        """What the latest image says."""

    def may_have_forgotten(self, log: PartitionLog, leader_epoch: int) -> bool:
        """Whether the store may have records before a new leader's log that recovered metadata does not know.

        If so, the store's side finds out, and clears the replica's `awaits_store` when no reader can skip a record.
        """

    def read(self, wanted: StoredRead) -> StoredSlice:
        """Read from the cache, or start the download."""

    async def find_timestamp(self, log: PartitionLog, timestamp_ms: int) -> TimestampOffset | None:
        """The first record at or after a time, if it is below the log's start."""

    async def newest_ms(self, log: PartitionLog) -> int:
        """The greatest timestamp of the objects below the log's start."""

    async def trim(self, log: PartitionLog, leader_epoch: int, offset: int, *, timeout_s: float) -> None:
        """Have the quorum move the partition's start; raises as `Node.admin`."""


def earliest_offset(log: PartitionLog, stored: StoredPartition) -> int:
    """The start that clients see."""
    return stored.start_offset if stored.has_records else max(stored.start_offset, log.log_start_offset)


def freed_newest_ms(log: PartitionLog, stored: StoredPartition) -> int | None:
    """A time that no record below the log's start is newer than: -1 without such records, None if none is known."""
    if earliest_offset(log, stored) >= log.log_start_offset:
        return -1
    return stored.freed_newest_ms if log.log_start_offset <= stored.local_start_offset else None


def stored_end(remote: RemoteState, log: PartitionLog) -> CopyEnd:
    """The end of the log's copy by the metadata; its leader epoch is -1 if the store has none of its records."""
    stored = remote.partition(*log.key)
    if not stored.has_records:
        return CopyEnd(stored.next_offset, -1, UNKNOWN_CRC)
    return CopyEnd(stored.end_offset, stored.last_leader_epoch, remote.last_crc(*log.key))


def is_same_batch(batch: RecordBatch, end: CopyEnd) -> bool:
    """Whether a batch of the log is the last one of a copy. If it is, the two are equal up to there.

    The leader epoch alone does not show that, because a cluster whose directories were put back uses its epochs again.
    """
    return (batch.next_offset, batch.partition_leader_epoch, batch.crc) == end


def last_batch(log: PartitionLog, end_offset: int) -> RecordBatch | None:
    """The batch with the offset before `end_offset`; None if compaction has removed it. Raises as `log.read`."""
    batch = next(iterate_batches(log.read(end_offset - 1, max_bytes=1, upper_offset=log.log_end_offset).data), None)
    return batch if batch is not None and batch.base_offset < end_offset else None


def is_as_written(batch: RecordBatch) -> bool:
    """Whether the cleaner has not changed the batch. Only then does it have the same CRC on all replicas."""
    return batch.record_count == batch.last_offset_delta + 1 and delete_horizon_ms(batch) is None


def continues(log: PartitionLog, end: CopyEnd) -> bool:
    """Whether the log goes on from the stored records; a log that starts at their end or later counts as such.

    Raises KAFKA_STORAGE_ERROR.
    """
    if log.log_end_offset < end.offset:
        return False
    if log.log_start_offset >= end.offset or end.leader_epoch < 0:
        return True
    if end.crc == UNKNOWN_CRC and not log.may_have_holes:
        return log.leader_epochs.epoch_for(end.offset - 1) == end.leader_epoch
    try:
        batch = last_batch(log, end.offset)
    except RefusedError as refused:
        if refused.code is ErrorCode.KAFKA_STORAGE_ERROR:
            raise
        return True  # the batch is damaged, and the replica reports that itself (S18)
    # A batch that the cleaner has changed or removed proves nothing. A compacted log may answer "no" in that doubt,
    # since it is only copied again. A tiered log that was compacted earlier must not, since it would be set aside.
    if end.crc != UNKNOWN_CRC and (log.config.compacts or (batch is not None and is_as_written(batch))):
        return batch is not None and is_same_batch(batch, end)
    return batch is None or batch.partition_leader_epoch == end.leader_epoch


def is_overruled(log: PartitionLog, remote: RemoteState) -> bool:
    """Whether a new leader must give up its log, and start at the store's end. A damaged log stays as it is."""
    return log.config.is_tiered and log.damaged_from is None and not continues(log, stored_end(remote, log))
