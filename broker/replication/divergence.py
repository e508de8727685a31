"""Finds the offset at which the logs of two replicas diverge, from their leader epochs (KIP-101, KIP-279, KIP-320).

The leader says where an epoch ends in its log, and the follower derives from that answer where to truncate. The module
is pure. Invariants:

- S5: two logs that both have an epoch have the same records up to the smaller of their two ends of that epoch. So a
  follower keeps all records that both logs have.
- Each truncation makes the follower's log shorter, so the exchange between follower and leader comes to an end.
"""

from dataclasses import dataclass
from typing import Protocol

from wire.identifiers import NO_EPOCH, NO_OFFSET


@dataclass(slots=True)
class EpochEnd:
    """A leader epoch and the offset after its last record."""

    epoch: int
    end_offset: int


class EpochHistory(Protocol):
    """The leader epochs of a log and their start offsets (`logstore.log.leader_epochs.LeaderEpochs`)."""

    @property
    def latest(self) -> int | None: ...

    def epoch_for(self, offset: int, /) -> int | None: ...

    def end_offset_for(self, epoch: int, log_end_offset: int, /) -> tuple[int, int]: ...


class ReplicaLog(Protocol):
    """The part of a log that the cores read (`logstore.partition_log.PartitionLog`)."""

    @property
    def log_start_offset(self) -> int: ...

    @property
    def stored_start_offset(self) -> int: ...

    @property
    def log_end_offset(self) -> int: ...

    @property
    def durable_end_offset(self) -> int: ...

    @property
    def high_watermark(self) -> int: ...

    @property
    def leader_epochs(self) -> EpochHistory: ...


def last_record_epoch(log: ReplicaLog) -> int:
    """Return the leader epoch of the log's last record, or -1 if the log is empty.

    `leader_epochs.latest` may be higher, because this broker may have led an epoch without writing a record.
    """
    if log.log_end_offset == log.log_start_offset:
        return NO_EPOCH
    epoch = log.leader_epochs.epoch_for(log.log_end_offset - 1)
    return NO_EPOCH if epoch is None else epoch


def end_of_epoch(log: ReplicaLog, epoch: int, *, leader_epoch: int, epoch_start_offset: int) -> EpochEnd:
    """Return the largest epoch in the leader's log that is at most `epoch`, and the offset at which it ends.

    This is the answer to OffsetsForLeaderEpoch. The current `leader_epoch` counts from `epoch_start_offset` on, even if
    it has no record yet. The result is (-1, -1) if `epoch` is -1 or above the current epoch.
    """
    if epoch == NO_EPOCH or epoch > leader_epoch:
        return EpochEnd(NO_EPOCH, NO_OFFSET)
    if epoch == leader_epoch:
        return EpochEnd(epoch, log.log_end_offset)
    history = log.leader_epochs
    latest = history.latest
    if latest is None:
        return EpochEnd(epoch, epoch_start_offset)
    if epoch >= latest:
        return EpochEnd(latest, epoch_start_offset)
    return EpochEnd(*history.end_offset_for(epoch, log.log_end_offset))


def has_diverged(end: EpochEnd, *, fetch_offset: int, last_fetched_epoch: int) -> bool:
    """Whether the leader's log lacks the follower's last record, so that the follower must truncate.

    That record lies just before `fetch_offset` and has `last_fetched_epoch`. `end` is the result of `end_of_epoch` for
    that epoch in the leader's log.
    """
    return end.epoch < last_fetched_epoch or end.end_offset < fetch_offset


def is_older_than_history(log: ReplicaLog, *, fetch_offset: int, last_fetched_epoch: int) -> bool:
    """Whether the logs can't be compared, because the leader has deleted all records that the follower holds.

    This is the case in which the follower's log ends exactly at the start of the leader's `log`, with an epoch that is
    older than every epoch that the leader still knows.
    """
    if fetch_offset != log.log_start_offset or last_fetched_epoch == NO_EPOCH:
        return False
    oldest = log.leader_epochs.epoch_for(log.log_start_offset)
    return oldest is None or last_fetched_epoch < oldest


def truncation_point(log: ReplicaLog, diverging: EpochEnd) -> int:
    """Return the offset to which the follower must truncate its `log`.

    `diverging` is the leader's answer: the largest epoch that the logs may share, and its end in the leader's log. If
    the follower does not have that epoch, it truncates to the end of its own next smaller epoch and fetches again
    (KIP-279).
    """
    epoch, end_offset = log.leader_epochs.end_offset_for(diverging.epoch, log.log_end_offset)
    if epoch == NO_EPOCH:
        return min(diverging.end_offset, log.log_end_offset)
    if epoch != diverging.epoch:
        return min(end_offset, log.log_end_offset)
    return min(end_offset, diverging.end_offset, log.log_end_offset)
