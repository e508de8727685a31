"""Compares a replica's log with its leader's log by content, if their leader epochs can't show a difference (S6).

That is so if the log may come from a restored backup, because after a restore the cluster may have given the same epoch
to another leader (S22). It is also so after a log loss, if the log is compacted or retention has emptied it (S25). The
replica follows only after the comparison.

Two logs that share an identical batch have the same history up to that batch, so a binary search finds the last shared
batch. All later records are set aside (S21). If either log was compacted on account of such later records, the logs may
differ before that batch too, and the whole log is set aside.
"""

import asyncio
from collections.abc import Callable
from typing import Final
from uuid import UUID

from broker.event_log import logger
from broker.peer_questions import BatchIdentity, IdentifyBatch, LeaderBatch, ask
from broker.replication.replica import Replica
from kraft.errors import QuorumError
from kraft.quorum import MetadataQuorum
from logstore.partition_log import PartitionLog
from metadata.image import Partition
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import iterate_batches

TIMEOUT_S: Final = 3.0
RETRY_S: Final = 0.1

Key = tuple[UUID, int]


def batch_at(log: PartitionLog, offset: int) -> BatchIdentity | None:
    """Return the identity of the batch at or after `offset`, or None if there is no such batch or it is damaged.

    Raise KAFKA_STORAGE_ERROR if the disk can't be read.
    """
    try:
        found = log.read(offset, max_bytes=1, upper_offset=log.log_end_offset)
    except RefusedError as refused:
        if refused.code is ErrorCode.KAFKA_STORAGE_ERROR:
            raise
        return None
    batch = next(iterate_batches(found.data), None)
    if batch is None:
        return None
    return BatchIdentity(
        base_offset=batch.base_offset,
        next_offset=batch.next_offset,
        leader_epoch=batch.partition_leader_epoch,
        crc=batch.crc,
    )


class LogComparisons:
    """Compares replicas' logs with their leaders' logs, one log at a time. Start `run` as a task."""

    def __init__(self, quorum: MetadataQuorum, *, on_compared: Callable[[Key, int], None]) -> None:
        """`on_compared` is called after each comparison, with the partition and the comparison's leader epoch."""
        self._quorum = quorum
        self._on_compared = on_compared
        self._wanted: dict[Key, tuple[Replica, Partition]] = {}
        self._has_work = asyncio.Event()

    def begin(self, replica: Replica, state: Partition) -> None:
        """Schedule the comparison of this replica with its leader. The replica must not follow until that has ended."""
        self._wanted[replica.key] = replica, state
        self._has_work.set()

    def is_pending(self, key: Key) -> bool:
        return key in self._wanted

    def cancel(self, key: Key) -> None:
        """Drop the comparison of a replica whose role has changed, and leave its log as it is."""
        self._wanted.pop(key, None)

    async def run(self) -> None:
        """Compare until cancelled; a leader that does not answer is asked again."""
        while True:
            await self._has_work.wait()
            self._has_work.clear()
            for key in list(self._wanted):
                await self._compare(key)
            if self._wanted:
                self._has_work.set()
                await asyncio.sleep(RETRY_S)

    async def _compare(self, key: Key) -> None:
        if (wanted := self._wanted.get(key)) is None:
            return
        replica, state = wanted
        try:
            if replica.log.log_end_offset:
                end_offset, leader = await self._common_end(key, wanted)
                if self._wanted.get(key) is not wanted:
                    return
                _truncate_to_common(replica, end_offset, leader)
        # The replica stays in `_wanted`, so `run` tries again.
        except (QuorumError, OSError):
            return
        except RefusedError as refused:
            if refused.code is not ErrorCode.UNSUPPORTED_VERSION:
                return
            logger().warning("log not compared with its leader", log=replica.name, reason=refused.message)
        self.cancel(key)
        self._on_compared(key, state.leader_epoch)

    async def _common_end(self, key: Key, wanted: tuple[Replica, Partition]) -> tuple[int, LeaderBatch]:
        """Return the end offset of the last batch that the leader has too, or the log's start if there is none.

        Also return the leader's last answer.
        """
        replica, state = wanted
        log = replica.log
        leader_id = state.leader
        common_end = low = log.log_start_offset
        high = log.log_end_offset
        # The search begins with the last batch, so a log that has not diverged needs only one question.
        offset = max(low, high - 1)
        while True:
            own = batch_at(log, offset)
            question = IdentifyBatch(topic_id=log.topic_id, partition=log.partition, offset=offset)
            leader = await ask(self._quorum, leader_id, question, LeaderBatch, timeout_s=TIMEOUT_S)
            if own is not None and own == leader.batch:
                common_end = low = own.next_offset
            else:
                high = offset if own is None else min(offset, own.base_offset)
                low = max(low, leader.log_start_offset)
            if low >= high or self._wanted.get(key) is not wanted:
                return common_end, leader
            offset = (low + high) // 2


def _truncate_to_common(replica: Replica, common_end_offset: int, leader: LeaderBatch) -> None:
    """Remove all records from the replica's log that may differ from those of the leader."""
    log = replica.log
    # If the logs share no batch, the leader's records before this log's start may be of another history too.
    shares_no_batch = log.log_start_offset <= common_end_offset <= log.next_start_offset
    starts_too_late = shares_no_batch and log.next_start_offset > leader.log_start_offset
    # The leader's basis counts too. The leader may have removed a key together with its tombstone since this log was
    # backed up, or it may have been elected while it was still copying a compacted log.
    differs_within_basis = common_end_offset < max(log.basis.end_offset, leader.basis_end_offset)
    if starts_too_late or differs_within_basis:
        replica.copy_again()
    elif common_end_offset < log.log_end_offset:
        replica.truncate_to(common_end_offset, may_be_committed=True, leader_start_offset=leader.log_start_offset)
