"""The notices about groups that are stuck or gone, and about overdue inboxes. Pure."""

import shlex
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from broker.groups.lag.inboxes import InboxPartitions, total_trouble
from broker.groups.lag.standstill import Standstill
from broker.groups.log_loss_watch import GROUP_ID_SHOWN_MAX
from broker.groups.offsets import TopicPartition
from metadata.group_configs import CONSUMER_STUCK_TIMEOUT
from metadata.retention_changes import counted

UNCOMMITTED_NAMED_MAX: Final = 3


class Overdue(NamedTuple):
    """The partitions in which records have waited too long for one group."""

    group_id: str
    partitions_count: int
    """How many the last round has found."""
    partitions: Iterator[tuple[TopicPartition, Standstill]]
    """Those in which the records still wait, the longest first."""
    uncommitted: Sequence[TopicPartition] = ()
    """For a stuck group: the partitions in which the last round has found no commit, although records may wait."""


def stuck_text(overdue: Overdue, partition: TopicPartition, standstill: Standstill, now_ms: float) -> str:
    """`partition` is the first of the group's stuck partitions."""
    topic, index = partition
    offset = standstill.unread_offset
    commit = "its first commit" if standstill.committed is None else "its commit to move"
    place = f"at or before offset {offset}"
    waited = f"at least {_duration(standstill.attended_ms(now_ms))}"
    advice = "read the consumer's log"
    if standstill.start_offset is not None:
        place = f"at offset {offset}"
        waited = _duration(standstill.attended_ms(now_ms))
        advice += f", and look at the record with `kraft consume {topic} -p {index} -o {offset} -n 1`"
    return (
        f"group {overdue.group_id[:GROUP_ID_SHOWN_MAX]!r} is stuck in {topic}-{index} {place}{_others(overdue)}: "
        f"records have waited {waited} for {commit}; {_other_causes(overdue.uncommitted, partition)}{advice}"
    )


def _other_causes(uncommitted: Sequence[TopicPartition], stuck: TopicPartition) -> str:
    """Name the other partitions without a commit. A consumer that hangs in one of them stops all its partitions."""
    count = len(uncommitted) - (stuck in uncommitted)
    if not count:
        return ""
    first = [partition for partition in uncommitted[: UNCOMMITTED_NAMED_MAX + 1] if partition != stuck]
    names = ", ".join(f"{topic}-{index}" for topic, index in first[:UNCOMMITTED_NAMED_MAX])
    if count > UNCOMMITTED_NAMED_MAX:
        names += f" and {counted(count - UNCOMMITTED_NAMED_MAX, 'more partition')}"
    return f"the group has no commit in {names}, so the consumer may hang there instead; "


def gone_text(overdue: Overdue, partition: TopicPartition, standstill: Standstill) -> str:
    """`partition` is the first of those in which records have waited too long."""
    shown = overdue.group_id[:GROUP_ID_SHOWN_MAX]
    name = _as_argument(overdue.group_id)
    waited = _duration(standstill.stalled_ms)
    if standstill.start_offset is None:
        waited = f"at least {waited}"
    return (
        f"group {shown!r} has no consumers any more, and records have waited {waited} in "
        f"{partition.topic}-{partition.partition}{_others(overdue)}: start its consumers; if you have stopped them on "
        f"purpose, delete the group, or run `kraft group config {name} -c {CONSUMER_STUCK_TIMEOUT}=-1`"
    )


def inbox_text(group_id: str, partitions: InboxPartitions, overdue: InboxPartitions, now_ms: float) -> str:
    """`overdue` is the part of the inbox's `partitions` whose troubles have lasted too long."""
    total = total_trouble(seen.trouble for seen in partitions.values())
    troubles = []
    if total.parked_count:
        troubles.append(f"{counted(total.parked_count, 'parked record')} ({total.failed_count:,} failed)")
    if total.stopped_count:
        troubles.append(counted(total.stopped_count, "stopped partition"))
    topic, index = longest = max(overdue, key=lambda partition: overdue[partition].lasted_ms(now_ms))
    command = "status MODULE:INBOX" if total.stopped_count else "retry MODULE:INBOX --summary"
    return (
        f"inbox {group_id[:GROUP_ID_SHOWN_MAX]!r} has {' and '.join(troubles)}, and {topic}-{index} has waited for "
        f"{_duration(overdue[longest].lasted_ms(now_ms))}: in its application's folder, `kraft inbox {command}` "
        f"shows why; if the inbox is retired, `kraft group delete {_as_argument(group_id)}` ends this notice"
    )


def _as_argument(group_id: str) -> str:
    """Return the group's id as a word for a shell, or a placeholder if it can't be shown whole."""
    return shlex.quote(group_id) if len(group_id) <= GROUP_ID_SHOWN_MAX and group_id.isprintable() else "GROUP"


def _others(overdue: Overdue) -> str:
    count = overdue.partitions_count
    return f", and in {counted(count - 1, 'more partition')}" if count > 1 else ""


def _duration(duration_ms: int) -> str:
    return f"{duration_ms // 60_000} min" if duration_ms >= 120_000 else f"{duration_ms // 1000} s"
