"""A partition's records in the cluster's store, as its replica sees them; `broker/remote/` has the implementation.

The log's start is the local one, so followers never ask the store. Invariant (R2): a leader's log continues what the
store has. If it does not, after an unclean election or a restore, the store wins.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from logstore.log_answers import LogSlice, TimestampOffset
from logstore.partition_log import PartitionLog
from metadata.remote.remote_state import StoredPartition
from wire.errors import RefusedError
from wire.record_batch import read_header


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
    """All methods but `stored` raise StoreUnavailableError (R4)."""

    def stored(self, log: PartitionLog) -> StoredPartition:
        """What the latest image says."""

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


def continues(log: PartitionLog, end_offset: int, last_leader_epoch: int) -> bool:
    """Whether the log goes on from stored records with this end; one that starts there or later counts as such."""
    if log.log_end_offset < end_offset:
        return False
    if log.log_start_offset >= end_offset or last_leader_epoch < 0:
        return True
    if not log.may_have_holes:
        return log.leader_epochs.epoch_for(end_offset - 1) == last_leader_epoch
    try:
        last = read_header(log.read(end_offset - 1, max_bytes=1, upper_offset=log.log_end_offset).data)
    except RefusedError:
        return True
    return last is None or last.base_offset >= end_offset or last.partition_leader_epoch == last_leader_epoch


def is_overruled(log: PartitionLog, stored: StoredPartition) -> bool:
    """Whether a new leader must give up its log, and start at the store's end. A damaged log stays as it is."""
    if not log.config.is_tiered or log.damaged_from is not None:
        return False
    return not continues(log, stored.next_offset, stored.last_leader_epoch if stored.has_records else -1)
