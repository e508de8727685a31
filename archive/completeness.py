"""What a checkpoint lacks: how that is recorded, what it means for the groups' offsets, and how it is worded.

A checkpoint is complete if it has every record that was below its partition's high watermark after the groups' offsets
were read. A program writes its results before it commits its input, so then no group is ahead of its results (R5).
"""

from collections.abc import Iterable, Iterator
from typing import Final
from uuid import UUID

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, Gap, GapCause, TopicCopy
from archive.group_offsets import GroupOffset
from metadata.remote.topic_rules import TAKE_OVER_MARK

_PASSING_CAUSES: Final = frozenset({GapCause.UNANSWERED, GapCause.TRANSACTION})
"""These leave out recent results by accident, so the groups are held back. A topic that is being restored takes no
results, and an operator who has switched copying off does not want all groups to stand still for that."""
_NAME_CHARACTERS_MAX: Final = 100


def with_gaps(topic: TopicCopy, gaps: Iterable[Gap]) -> TopicCopy:
    """Record gaps; a partition keeps its first one. Release 0.2.0 knows only `stale_partitions`, and warns of those."""
    by_partition = {gap.partition: gap for gap in reversed((*topic.gaps, *gaps))}
    partitions = tuple(sorted(by_partition))
    return replace(topic, gaps=tuple(by_partition[index] for index in partitions), stale_partitions=partitions)


def gaps_of(topic: TopicCopy) -> tuple[Gap, ...]:
    """The topic's gaps, also in a checkpoint of release 0.2.0."""
    return topic.gaps or tuple(Gap(partition=index, cause=GapCause.UNANSWERED) for index in topic.stale_partitions)


def names_restore(mirror_source: str) -> bool:
    """Whether a topic with this `mirror.source` is being restored; any other value is that of a mirror."""
    return mirror_source.startswith(("store:", TAKE_OVER_MARK)) or ":checkpoint:" in mirror_source


def is_half_restored(topic: TopicCopy) -> bool:
    return any(gap.cause == GapCause.RESTORING for gap in topic.gaps)


def is_complete(checkpoint: Checkpoint) -> bool:
    return not checkpoint.has_earlier_groups and not any(topic.stale_partitions for topic in checkpoint.topics)


# ---- the groups


def may_lack_results(checkpoint: Checkpoint) -> bool:
    """Whether a group may have committed input whose results the checkpoint lacks; see `hold_groups_back`."""
    return bool(checkpoint.groups and _passing_gaps(checkpoint))


def hold_groups_back(checkpoint: Checkpoint, previous: Checkpoint | None) -> Checkpoint:
    """Replace the groups' offsets by those of the previous checkpoint, if this one has their results (R5).

    Kraft does not know which group wrote the missing records, so this concerns all groups. An offset that `previous`
    does not have becomes the partition's start: without any offset, a consumer would usually begin at the end.
    """
    topics = {topic.name: topic for topic in checkpoint.topics}
    earlier: dict[tuple[str, str, int], GroupOffset] = {}
    if previous is not None and _has_records_of(checkpoint, previous):
        same = {
            topic.name
            for topic in previous.topics
            if topic.name in topics and topics[topic.name].topic_id == topic.topic_id
        }
        # If some transaction is open at every checkpoint, only the withheld offsets let the groups ever move on.
        is_released = previous.withheld_groups and _has_filled_gaps(checkpoint, previous)
        earlier = {
            (group_id, offset.topic, offset.partition): offset
            for group_id, offsets in (previous.withheld_groups if is_released else previous.groups).items()
            for offset in offsets
            if offset.topic in same
        }

    def held_back(group_id: str, current: GroupOffset) -> GroupOffset:
        copies = topics[current.topic].partitions if current.topic in topics else ()
        start_offset = copies[current.partition].start_offset if current.partition < len(copies) else 0
        return _earlier_offset(current, earlier.get((group_id, current.topic, current.partition)), start_offset)

    groups = {
        group_id: tuple(held_back(group_id, offset) for offset in offsets)
        for group_id, offsets in checkpoint.groups.items()
    }
    return replace(checkpoint, groups=groups, withheld_groups=checkpoint.groups, has_earlier_groups=True)


def _earlier_offset(current: GroupOffset, earlier: GroupOffset | None, start_offset: int) -> GroupOffset:
    if earlier is not None and (earlier.queue is None) == (current.queue is None):
        if earlier.offset > current.offset:
            return current  # an operator has moved the group back since
        # A consumer whose offset is below the start is reset, usually to the end. A queue just skips what is gone.
        if earlier.queue is not None or earlier.offset >= start_offset:
            return earlier
    if current.offset < start_offset:
        return current
    queue = None if current.queue is None else replace(current.queue, next_offset=start_offset, unfinished=())
    return GroupOffset(current.topic, current.partition, start_offset, queue=queue)


def _passing_gaps(checkpoint: Checkpoint) -> dict[tuple[UUID, int], tuple[Gap, int]]:
    """By topic id and partition, each with the end of the partition's copy."""
    return {
        (topic.topic_id, gap.partition): (gap, topic.partitions[gap.partition].end_offset)
        for topic in checkpoint.topics
        for gap in gaps_of(topic)
        if gap.cause in _PASSING_CAUSES
    }


def _has_records_of(checkpoint: Checkpoint, previous: Checkpoint) -> bool:
    """False if a copy had to begin again, as after a lost file, and a gap has kept it from its former end."""
    former_ends = {
        (topic.topic_id, index): copy.end_offset
        for topic in previous.topics
        for index, copy in enumerate(topic.partitions)
    }
    return all(former_ends.get(key, 0) <= end_offset for key, (_, end_offset) in _passing_gaps(checkpoint).items())


def _has_filled_gaps(checkpoint: Checkpoint, previous: Checkpoint) -> bool:
    """Whether `checkpoint` has all the records that `previous` lacks."""
    present = _passing_gaps(checkpoint)
    return all(
        key not in present or 0 <= gap.end_offset <= present[key][1]
        for key, (gap, _) in _passing_gaps(previous).items()
    )


# ---- for operators


def lack_lines(checkpoint: Checkpoint) -> list[str]:
    """A line for each thing that the checkpoint lacks; none if it is complete."""
    lines = [line for topic in checkpoint.topics for line in _topic_lines(topic)]
    if checkpoint.has_earlier_groups:
        groups = "groups will read records again: they have earlier offsets, or begin at the start of a partition"
        lines.insert(min(1, len(lines)), groups)  # near the top, because a long list is cut
    return lines


def _topic_lines(topic: TopicCopy) -> Iterator[str]:
    if is_half_restored(topic):
        yield f"{topic.name} was being restored, so any part of it may be missing"
        return
    for gap in gaps_of(topic):
        lacking_count = gap.end_offset - topic.partitions[gap.partition].end_offset
        records = f"up to {lacking_count:,} record{'s' * (lacking_count > 1)}" if lacking_count > 0 else "records"
        yield f"{topic.name}-{gap.partition} {'lacks' if lacking_count > 0 else 'may lack'} {records}: {_reason(gap)}"


def _reason(gap: Gap) -> str:
    match gap.cause:
        case GapCause.TRANSACTION if gap.transactional_id is not None:
            return f"transaction {gap.transactional_id[:_NAME_CHARACTERS_MAX]!r} was still open"
        case GapCause.TRANSACTION:
            producer = f" of producer {gap.producer_id}" if gap.producer_id >= 0 else ""
            return f"a transaction{producer} was still open"
        case GapCause.UNANSWERED:
            return "it did not answer, or could not be copied"
        case GapCause.NOT_COPIED:
            return "its topic has remote.log.copy.disable"
        case GapCause.LOST:
            return "a file of its copy is missing or cut short"
    return gap.cause  # of a later release
