"""Keeps the log of a damaged replica while the replica copies its leader's log again (S18, S21).

The leader may fail before the copy is complete, and the next leader may lack records. So the damaged log is moved to
the folder `cut-tails/` instead of being deleted. It is deleted once the new log has its last batch, and therefore all
earlier batches. Otherwise it stays for as long as any other cut tail. A damaged log is not kept if the new copy would
not fit on the disk beside it.
"""

import contextlib
from typing import NamedTuple

from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.peer_questions import BatchIdentity
from broker.replication.log_comparison import Key, batch_at
from broker.replication.replica import Replica
from logstore.partition_log import PartitionLog
from wire.errors import RefusedError


class _Kept(NamedTuple):
    folder: str
    size_bytes: int
    last_batch: BatchIdentity | None


class KeptCopies:
    """The damaged logs that this process has kept, until their replicas are in sync again."""

    def __init__(self, directories: LogDirectories) -> None:
        self._directories = directories
        self._kept: dict[Key, _Kept] = {}

    def start_empty(self, replica: Replica) -> None:
        """Empty the log of a damaged follower, and keep its records as a cut tail if possible.

        Raise OSError or RefusedError if the log can't be emptied.
        """
        log = replica.log
        size_bytes, last_batch = log.size_bytes, _batch_at(log, log.log_end_offset - 1)
        # If only the log's end is missing, as in a folder from a backup, no record is broken. The log may be the
        # operator's only copy, so it is kept even if space is short.
        may_be_a_backup = log.damaged_from == log.log_end_offset
        keeps = may_be_a_backup or self._has_space(log)
        if not keeps:
            logger().error("damaged replica deleted, its copy needs the space", log=log.name, size_bytes=size_bytes)
        folder = replica.truncate_fully_and_start_at(log.log_start_offset, keeps_as_tail=keeps)
        if folder is not None:
            self._kept[replica.key] = _Kept(folder, size_bytes, last_batch)

    def on_in_sync(self, replica: Replica) -> None:
        """Delete the kept log of a replica that is in sync again, if the new log has all records of the kept log."""
        kept = self._kept.pop(replica.key, None)
        if kept is None or kept.last_batch is None or replica.log.damaged_from is not None:
            return
        is_synced = kept.last_batch.next_offset <= replica.log.durable_end_offset
        if is_synced and kept.last_batch == _batch_at(replica.log, kept.last_batch.base_offset):
            self._directories.remove_tail(replica.key, kept.folder)

    def forget(self, key: Key) -> None:
        """Forget a replica that was removed. Its kept log stays for as long as any other cut tail."""
        self._kept.pop(key, None)

    def _has_space(self, log: PartitionLog) -> bool:
        """Whether the disk has space for a second copy of this log, besides the other copies that are under way."""
        needed_bytes = log.size_bytes + sum(kept.size_bytes for kept in self._kept.values())
        return log.disk.storage.free_bytes(log.disk.path) >= needed_bytes + log.disk.reserved_bytes


def _batch_at(log: PartitionLog, offset: int) -> BatchIdentity | None:
    """Return `batch_at(log, offset)`, or None if the disk can't be read."""
    with contextlib.suppress(RefusedError):
        return batch_at(log, offset)
    return None
