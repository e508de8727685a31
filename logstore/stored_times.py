"""Passes the time at which records were stored from a leader to a follower that catches up (S37).

The default retention counts a segment's age from its file's time. A copy would otherwise begin that count again, so a
new replica could keep twice the records, and replacing nodes every week would stop retention.

An error only leaves a later time, which keeps records longer. No file gets an earlier time than it had, so a leader
with a wrong clock can't age the records that the follower has stored itself.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from logstore.partition_log import PartitionLog


def stored_ms_of(log: PartitionLog, offset: int) -> int:
    """Return a time at which the log had the record at `offset`, or 0 if that is unknown or does not matter."""
    if log.config.total_retention.waits:
        with suppress(OSError, StopIteration):
            return next(log.segments.from_offset(offset)).modified_ms
    return 0


def prepare_copy(log: PartitionLog, stored_ms: int) -> int:
    """Return the time for `adopt_stored_ms` after an append of records that the leader had stored at `stored_ms`.

    If the active segment is much older, it is closed first, because the new records would make all its records young
    again. Raises OSError or KAFKA_STORAGE_ERROR.
    """
    active = log.segments.active
    if active is None or not active.size_bytes:
        return stored_ms
    written_ms = active.modified_ms
    if stored_ms - written_ms > min(log.config.roll_ms, log.config.large_roll_ms):
        log.check_writable()
        log.roll()
    return max(stored_ms, written_ms)


def adopt_stored_ms(log: PartitionLog, stored_ms: int) -> None:
    """Give the active segment's file this time."""
    active = log.segments.active
    if active is not None:
        with suppress(OSError):
            log.disk.storage.set_modified(log.disk.open_files.handle(active.file), stored_ms)
