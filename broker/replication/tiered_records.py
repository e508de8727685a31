"""The interface through which a replica reaches its partition's records in the store, and checks of that copy.

`broker/remote/` has the implementation. A log's start offset is the start of the records on its disk, so followers
never ask the store.

Invariant (R2): a leader's log continues the records that the store has. If it does not, as after an unclean election or
a restore, the leader gives up its log and the store's records stay.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from logstore.log_answers import ANY_SIZE, LogSlice, TimestampOffset
from logstore.partition_log import PartitionLog
from metadata.remote.remote_state import UNKNOWN_CRC, RemoteState, UploadedPartition
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import RecordBatch, iterate_batches
from wire.record_filter import delete_horizon_ms


class CopyEnd(NamedTuple):
    """The end offset of a partition's copy in a store or backup, with the leader epoch and CRC of its last batch."""

    offset: int
    leader_epoch: int
    crc: int


class TieredRead(NamedTuple):
    """A request to read records below the local log's start. Its limits are those of `PartitionLog.read`."""

    log: PartitionLog
    leader_epoch: int
    offset: int
    max_bytes: int
    upper_offset: int
    at_least_one: bool
    max_offsets: int
    on_download: Callable[[], None]
    """Called when the read should be repeated."""
    batch_bytes_max: int = ANY_SIZE


class TieredSlice(NamedTuple):
    """The result of a read from the store.

    If the slice has no data, the records are not downloaded yet. But if its `next_offset` has moved, the read goes on
    from there, which may be in the local log.
    """

    slice: LogSlice
    aborted: tuple[tuple[int, int], ...] = ()


class TieredRecords(Protocol):
    """What a replica can ask of the store.

    All methods except `uploaded` and `may_have_forgotten` raise StoreUnavailableError if the store fails (R4).
    """

    def uploaded(self, log: PartitionLog) -> UploadedPartition:
        """Return what the latest image says about this partition's records in the store."""

    def may_have_forgotten(self, log: PartitionLog, leader_epoch: int) -> bool:
        """Whether the store may have records before a new leader's log that recovered metadata does not know.

        If so, the implementation looks for these records, and clears the replica's `awaits_store` when no reader can
        skip a record any more.
        """

    def read(self, wanted: TieredRead) -> TieredSlice:
        """Return the wanted records from the cache. If they are not cached, start their download and return no data."""

    async def find_timestamp(self, log: PartitionLog, timestamp_ms: int) -> TimestampOffset | None:
        """Return the first record at or after `timestamp_ms` if it is below the local log's start, and else None."""

    async def newest_ms(self, log: PartitionLog) -> int:
        """Return the greatest timestamp in the partition's uploaded objects, or -1 if there is no object."""

    async def trim(self, log: PartitionLog, leader_epoch: int, offset: int, *, timeout_s: float) -> None:
        """Have the quorum move the partition's start to `offset`. Raise as `Node.admin` does."""


def earliest_offset(log: PartitionLog, uploaded: UploadedPartition) -> int:
    """Return the partition's first offset as clients see it, which is in the store if the store has records."""
    return uploaded.start_offset if uploaded.has_records else max(uploaded.start_offset, log.log_start_offset)


def freed_newest_ms(log: PartitionLog, uploaded: UploadedPartition) -> int | None:
    """Return an upper bound for the timestamps of the records that are only in the store.

    The result is -1 if there are no such records, and None if no bound is known.
    """
    if earliest_offset(log, uploaded) >= log.log_start_offset:
        return -1
    return uploaded.freed_newest_ms if log.log_start_offset <= uploaded.local_start_offset else None


def uploaded_end(remote: RemoteState, log: PartitionLog) -> CopyEnd:
    """Return where the metadata says that the log's copy in the store ends. Without records, its epoch is -1."""
    uploaded = remote.partition(*log.key)
    if not uploaded.has_records:
        return CopyEnd(uploaded.next_offset, -1, UNKNOWN_CRC)
    return CopyEnd(uploaded.end_offset, uploaded.last_leader_epoch, remote.last_crc(*log.key))


def is_same_batch(batch: RecordBatch, end: CopyEnd) -> bool:
    """Whether this batch of a log is the last batch of a copy, so that log and copy are equal up to there.

    The CRC is compared too, because a cluster whose directories were put back from a backup uses its leader epochs
    again.
    """
    return (batch.next_offset, batch.partition_leader_epoch, batch.crc) == end


def last_batch(log: PartitionLog, end_offset: int) -> RecordBatch | None:
    """Return the batch that holds the offset before `end_offset`, or None if compaction has removed that batch.

    Raise as `log.read` does.
    """
    batch = next(iterate_batches(log.read(end_offset - 1, max_bytes=1, upper_offset=log.log_end_offset).data), None)
    return batch if batch is not None and batch.base_offset < end_offset else None


def is_as_written(batch: RecordBatch) -> bool:
    """Whether compaction has left the batch unchanged. Only then does the batch have the same CRC on all replicas."""
    return batch.record_count == batch.last_offset_delta + 1 and delete_horizon_ms(batch) is None


def continues(log: PartitionLog, end: CopyEnd) -> bool:
    """Whether the log has the same history as the copy that ends at `end`, so that it can continue the copy.

    A log that starts at the copy's end or later can't be compared, and counts as continuing it. Raise
    KAFKA_STORAGE_ERROR if the disk can't be read.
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
    # A batch that compaction has changed or removed proves nothing. For a compacted log the answer may then be False,
    # because such a log is only copied again. For a tiered log that was compacted earlier it must not be, because that
    # log would be set aside.
    has_crc = end.crc != UNKNOWN_CRC
    needs_same_batch = has_crc and log.config.compacts
    if batch is None:
        return not needs_same_batch
    compares_crc = needs_same_batch or (has_crc and is_as_written(batch))
    if compares_crc:
        return is_same_batch(batch, end)
    return batch.partition_leader_epoch == end.leader_epoch


def is_overruled(log: PartitionLog, remote: RemoteState) -> bool:
    """Whether a new leader must give up its log and start at the store's end, because the two do not fit (R2).

    A log that damage has stopped is never overruled.
    """
    if not log.config.is_tiered or log.stopped_from is not None:
        return False
    return not continues(log, uploaded_end(remote, log))
