"""A share group's state as a checkpoint keeps it: without locks, epochs and members."""

from collections.abc import Iterator

from archive.group_offsets import GroupOffset, QueueCopy, UnfinishedJobs
from broker.groups.share.group import ShareGroup
from broker.groups.share.state import NOT_STARTED, RecordState, StoredRange


def copies_of(group: ShareGroup) -> Iterator[GroupOffset]:
    """One for each partition in which the group has started."""
    for partition, state in group.partitions():
        if state.next_offset != NOT_STARTED:
            queue = QueueCopy(
                next_offset=state.next_offset,
                unfinished=tuple(map(_unlocked, state.ranges)),
                dead_count=state.dead_count,
                dropped_count=state.dropped_count,
                expired_count=state.expired_count,
                has_presets=None if group.presets is None else bool(group.presets),
            )
            yield GroupOffset(state.topic_name, partition.partition, state.start_offset, queue=queue)


def _unlocked(one: StoredRange) -> UnfinishedJobs:
    """A delivery that was under way does not count."""
    if one.state == RecordState.ACQUIRED:
        return UnfinishedJobs(one.first_offset, one.count, one.delivery_count - 1, "available", 0)
    return UnfinishedJobs(
        one.first_offset, one.count, one.delivery_count, RecordState(one.state).name.lower(), one.wait_ms
    )
