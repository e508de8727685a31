"""Finds the offsets that a leader needs to open a queue: where a new group starts, and how far a stored state holds."""

from broker.groups.share.settings import ShareSettings
from broker.replication.epoch_search import find_epoch_end
from broker.replication.replica import Replica
from metadata.image import Topic


async def find_start_offset(replica: Replica, settings: ShareSettings, wall_ms: int) -> int:
    """Return the offset at which the group's settings make it start in a partition that it has not read yet.

    Raises RefusedError while the log can't answer that.
    """
    age_ms = settings.start_age_ms
    committed_only = settings.committed_only
    if age_ms is None:
        return replica.earliest_offset
    latest = replica.latest_offset(committed_only=committed_only)
    found = await replica.find_timestamp(max(0, wall_ms - age_ms), committed_only=committed_only) if age_ms else None
    return latest if found is None else found.offset


async def find_shared_end(replica: Replica, topic: Topic | None, *, log_epoch: int, leader_epoch: int) -> int:
    """Return the offset up to which this log has the same records as the leader that stored a state in `log_epoch`.

    After a log loss, as in a recovery, other records may have the later offsets. Raises RefusedError if this replica
    does not lead, or if remote storage is needed and fails.
    """
    end_offset = replica.end_offset_for_epoch(log_epoch).end_offset
    end_offset = replica.log.log_end_offset if end_offset < 0 else end_offset
    if log_epoch < 0 or topic is None:
        return end_offset
    if any(log_epoch < loss_epoch <= leader_epoch for loss_epoch in topic.loss_epochs_of(replica.partition)):
        end_offset = await find_epoch_end(replica, log_epoch)
    return topic.before_forks(replica.partition, log_epoch, end_offset)
