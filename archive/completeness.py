"""Records what a checkpoint lacks, holds the groups' offsets back to match, and words the gaps for operators.

A checkpoint is complete if it has every record that was below its partition's high watermark after the groups' offsets
were read. A program writes its results before it commits its input. So in a complete checkpoint, no group has committed
an input whose results are missing (R5).
"""

from collections.abc import Iterable, Iterator
from typing import Final
from uuid import UUID

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, CheckpointGap, GapCause, TopicCopy
from archive.group_offsets import GroupOffset
from metadata import features
from metadata.image import LATEST_METADATA_VERSION
from metadata.remote.topic_rules import TAKE_OVER_MARK

_PASSING_CAUSES: Final = frozenset({GapCause.UNANSWERED, GapCause.TRANSACTION})
"""The causes of a gap that make a checkpoint hold the groups' offsets back.

These causes leave out recent results by accident. A topic that is being restored is not among them, because it takes no
results. Nor is a topic whose copying is switched off, because its operator does not want the offsets of all groups to
stand still for that.
"""
_NAME_CHARACTERS_MAX: Final = 100
UPGRADE_ADVICE: Final = "upgrade Kraft where the backups are made"
_STATE_BY_VERSION: Final = {
    features.CLUSTER_HISTORY: "the cluster's schedules and formation",
    features.JOB_REFERENCES: "the cancelled jobs of queues",
}
"""What a metadata version has added to checkpoints, for each version that has added anything."""


def with_gaps(topic: TopicCopy, gaps: Iterable[CheckpointGap]) -> TopicCopy:
    """Return the topic with these gaps added.

    A partition that has a gap already keeps that gap. The gaps' partitions are listed in `stale_partitions` too,
    because release 0.2.0 knows only that field and warns of the partitions in it.
    """
    by_partition = {gap.partition: gap for gap in reversed((*topic.gaps, *gaps))}
    partitions = tuple(sorted(by_partition))
    return replace(topic, gaps=tuple(by_partition[index] for index in partitions), stale_partitions=partitions)


def gaps_of(topic: TopicCopy) -> tuple[CheckpointGap, ...]:
    """Return the topic's gaps. For a checkpoint of release 0.2.0, derive them from `stale_partitions`."""
    return topic.gaps or tuple(
        CheckpointGap(partition=index, cause=GapCause.UNANSWERED) for index in topic.stale_partitions
    )


def names_restore(mirror_source: str) -> bool:
    """Return whether this value of `mirror.source` marks a topic that is being restored, rather than a mirror."""
    return mirror_source.startswith(("store:", TAKE_OVER_MARK)) or ":checkpoint:" in mirror_source


def is_half_restored(topic: TopicCopy) -> bool:
    return any(gap.cause == GapCause.RESTORING for gap in topic.gaps)


def is_complete(checkpoint: Checkpoint) -> bool:
    lacks_state = checkpoint.has_earlier_groups or checkpoint.earlier_schedules_reason or has_older_writer(checkpoint)
    return not lacks_state and not any(topic.stale_partitions for topic in checkpoint.topics)


# ---- writers that are older than the cluster


def has_older_writer(checkpoint: Checkpoint) -> bool:
    """Whether the checkpoint's writer has noticed that the cluster may have state which it does not know."""
    return checkpoint.writer_version < checkpoint.metadata_version


def state_unknown_to_writer(checkpoint: Checkpoint, state: Checkpoint) -> list[str]:
    """Name the kinds of state that a cluster keeps, and that the checkpoint's writer did not know.

    `state` is the cluster's present state. Unlike `has_older_writer`, this also finds writers before release 0.5.0.
    """
    known_version = checkpoint.writer_version or _version_by_fields(checkpoint)
    versions = range(known_version + 1, (state.metadata_version or _version_by_fields(state)) + 1)
    names = [name for version, name in _STATE_BY_VERSION.items() if version in versions]
    if versions and versions[-1] > LATEST_METADATA_VERSION:
        names.append(f"whatever is new up to metadata version {versions[-1]}")
    return names


def _version_by_fields(checkpoint: Checkpoint) -> int:
    """Return the latest version that a writer before release 0.5.0 knew. Only release 0.4.0 has written a history."""
    return features.CLUSTER_HISTORY - 1 if checkpoint.history is None else features.CLUSTER_HISTORY


# ---- the groups


def may_lack_results(checkpoint: Checkpoint) -> bool:
    """Whether a group may have committed input whose results the checkpoint lacks; see `hold_groups_back`."""
    return bool(checkpoint.groups and _passing_gaps(checkpoint))


def hold_groups_back(checkpoint: Checkpoint, previous: Checkpoint | None) -> Checkpoint:
    """Return the checkpoint with its groups moved back to offsets whose results it has (R5).

    These are the offsets of `previous`, provided that `checkpoint` has all records that `previous` had. All groups move
    back, because Kraft does not know which group wrote the missing records.

    A group without a usable offset in `previous` gets the partition's start, because a consumer without any offset
    would usually begin at the end. The offsets that were read are kept in `withheld_groups`.
    """
    topics = {topic.name: topic for topic in checkpoint.topics}
    earlier: dict[tuple[str, str, int], GroupOffset] = {}
    if previous is not None and _has_records_of(checkpoint, previous):
        same = {
            topic.name
            for topic in previous.topics
            if topic.name in topics and topics[topic.name].topic_id == topic.topic_id
        }
        # The offsets that `previous` withheld are safe once this checkpoint has the records that `previous` lacked.
        # Without them, the groups would never move on if some transaction is open at every checkpoint.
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
    """Return the offset to store in place of `current`: `earlier` if that is usable, or else the partition's start.

    The result is never ahead of `current`.
    """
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


def _passing_gaps(checkpoint: Checkpoint) -> dict[tuple[UUID, int], tuple[CheckpointGap, int]]:
    """Return the gaps that hold the groups back, by topic id and partition, each with the end offset of its copy."""
    return {
        (topic.topic_id, gap.partition): (gap, topic.partitions[gap.partition].end_offset)
        for topic in checkpoint.topics
        for gap in gaps_of(topic)
        if gap.cause in _PASSING_CAUSES
    }


def _has_records_of(checkpoint: Checkpoint, previous: Checkpoint) -> bool:
    """Return whether each partition with a passing gap reaches at least as far in `checkpoint` as in `previous`.

    It may not if its copy had to begin again, as after a lost file, and the gap kept the new copy short.
    """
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
    """Return a line of text for each thing that the checkpoint lacks. A complete checkpoint gives no lines."""
    lines = [line for topic in checkpoint.topics for line in _topic_lines(topic)]
    if checkpoint.has_earlier_groups:
        groups = "groups will read records again: they have earlier offsets, or begin at the start of a partition"
        lines.insert(min(1, len(lines)), groups)  # near the top, because a long list is shortened
    if reason := checkpoint.earlier_schedules_reason:
        lines.insert(min(1, len(lines)), f"the pending schedules are those of an earlier checkpoint: {reason}")
    if has_older_writer(checkpoint):
        lines.insert(
            0,
            f"it may lack newer kinds of state, because `kraft backup` was older than the cluster (metadata version "
            f"{checkpoint.writer_version} against {checkpoint.metadata_version}): {UPGRADE_ADVICE}",
        )
    return lines


def _topic_lines(topic: TopicCopy) -> Iterator[str]:
    if is_half_restored(topic):
        yield f"{topic.name} was being restored, so any part of it may be missing"
        return
    for gap in gaps_of(topic):
        for offset, next_offset in gap.damaged:
            yield f"{topic.name}-{gap.partition} lacks offsets {offset} to {next_offset - 1}: the log is damaged there"
        if gap.cause == GapCause.DAMAGED:
            continue
        lacking_count = gap.end_offset - topic.partitions[gap.partition].end_offset
        records = f"up to {lacking_count:,} record{'s' * (lacking_count > 1)}" if lacking_count > 0 else "records"
        yield f"{topic.name}-{gap.partition} {'lacks' if lacking_count > 0 else 'may lack'} {records}: {_reason(gap)}"


def _reason(gap: CheckpointGap) -> str:
    match gap.cause:
        case GapCause.TRANSACTION if gap.transactional_id is not None:
            return f"transaction {gap.transactional_id[:_NAME_CHARACTERS_MAX]!r} was still open"
        case GapCause.TRANSACTION:
            producer = f" of producer {gap.producer_id}" if gap.producer_id >= 0 else ""
            return f"a transaction{producer} was still open"
        case GapCause.UNANSWERED:
            return "it did not respond, or could not be copied"
        case GapCause.NOT_COPIED:
            return "its topic has remote.log.copy.disable"
        case GapCause.LOST:
            return "a file of its copy is missing or cut short"
    return gap.cause  # a cause that a later release has added
