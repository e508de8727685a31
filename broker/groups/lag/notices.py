"""The notices about groups that are stuck or gone. Pure."""

import shlex

from broker.groups.lag.standstill import Standstill
from broker.groups.log_loss_watch import GROUP_ID_SHOWN_MAX
from broker.groups.offsets import TopicPartition
from metadata.group_configs import CONSUMER_STUCK_TIMEOUT
from metadata.retention_changes import counted


def stuck_text(group_id: str, partition: TopicPartition, standstill: Standstill, count: int, now_ms: float) -> str:
    """`count` is the number of the group's stuck partitions, of which `partition` is the first."""
    topic, index = partition
    offset = standstill.unread_offset
    commit = "its first commit" if standstill.committed is None else "its commit to move"
    place = f"at or before offset {offset}"
    advice = "read the consumer's log"
    if standstill.start_offset is not None:
        place = f"at offset {offset}"
        advice += f", and look at the record with `kraft consume {topic} -p {index} -o {offset} -n 1`"
    return (
        f"group {group_id[:GROUP_ID_SHOWN_MAX]!r} is stuck in {topic}-{index} {place}{_others(count)}: "
        f"records have waited {_duration(standstill.attended_ms(now_ms))} for {commit}; {advice}"
    )


def gone_text(group_id: str, partition: TopicPartition, standstill: Standstill, count: int) -> str:
    """`count` is the number of the partitions in which records have waited too long, as they have in `partition`."""
    shown = group_id[:GROUP_ID_SHOWN_MAX]
    name = shlex.quote(shown) if shown == group_id and shown.isprintable() else "GROUP"
    return (
        f"group {shown!r} has no consumers any more, and records have waited {_duration(standstill.stalled_ms)} in "
        f"{partition.topic}-{partition.partition}{_others(count)}: start its consumers; if you have stopped them on "
        f"purpose, delete the group, or run `kraft group config {name} -c {CONSUMER_STUCK_TIMEOUT}=-1`"
    )


def _others(count: int) -> str:
    return f", and in {counted(count - 1, 'more partition')}" if count > 1 else ""


def _duration(duration_ms: int) -> str:
    return f"{duration_ms // 60_000} min" if duration_ms >= 120_000 else f"{duration_ms // 1000} s"
