"""Where the logs of two replicas diverge, computed from their leader epochs (pure; KIP-101, KIP-279, KIP-320).

The leader answers where an epoch ends in its log; the follower derives where to truncate. Invariants:
- S5: two logs that hold the same epoch hold the same records up to the smaller end of that epoch. So a follower keeps
  all records that both logs have.
- Each truncation is below the follower's log end, so the exchange ends.
"""

from typing import NamedTuple, Protocol

from wire.identifiers import NO_EPOCH, NO_OFFSET


class EpochEnd(NamedTuple):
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
    def log_end_offset(self) -> int: ...

    @property
    def durable_end_offset(self) -> int: ...

    @property
    def high_watermark(self) -> int: ...

    @property
    def leader_epochs(self) -> EpochHistory: ...


def last_record_epoch(log: ReplicaLog) -> int:
    """The leader epoch of the log's last record; -1 for an empty log.

    `leader_epochs.latest` may be higher: this broker may have led an epoch without writing a record.
    """
    if log.log_end_offset == log.log_start_offset:
        return NO_EPOCH
    epoch = log.leader_epochs.epoch_for(log.log_end_offset - 1)
    return NO_EPOCH if epoch is None else epoch


def end_of_epoch(log: ReplicaLog, epoch: int, *, leader_epoch: int, epoch_start_offset: int) -> EpochEnd:
    """The largest epoch <= `epoch` in the leader's log, and its end offset (OffsetsForLeaderEpoch).

    The current `leader_epoch` counts from its start on, even without records. (-1, -1) if unknown: no epoch is given,
    or one above the current.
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
    """Whether the follower's last record, of `last_fetched_epoch` before `fetch_offset`, is not in the leader's log."""
    return end.epoch < last_fetched_epoch or end.end_offset < fetch_offset


def is_older_than_history(log: ReplicaLog, *, fetch_offset: int, last_fetched_epoch: int) -> bool:
    """Whether the leader has deleted all records that the follower holds, and so can't compare the logs.

    The follower's last record is then the one before the leader's log start, of an epoch older than any known.
    """
    if fetch_offset != log.log_start_offset or last_fetched_epoch == NO_EPOCH:
        return False
    oldest = log.leader_epochs.epoch_for(log.log_start_offset)
    return oldest is None or last_fetched_epoch < oldest


def truncation_point(log: ReplicaLog, diverging: EpochEnd) -> int:
    """The offset to which the follower truncates, given the end of the largest common epoch in the leader's log.

    If the follower does not have that epoch, it truncates to the end of its next smaller one and fetches again
    (KIP-279).
    """
    epoch, end_offset = log.leader_epochs.end_offset_for(diverging.epoch, log.log_end_offset)
    if epoch == NO_EPOCH:
        return min(diverging.end_offset, log.log_end_offset)
    if epoch != diverging.epoch:
        return min(end_offset, log.log_end_offset)
    return min(end_offset, diverging.end_offset, log.log_end_offset)
