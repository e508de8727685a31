"""What the commands print about a checkpoint."""

import time
from collections.abc import Sequence
from typing import Any, Final

from archive.checkpoints import Checkpoint, TopicCopy
from archive.completeness import is_complete, lack_lines
from archive.schedule_files import schedules_count_of
from cli.terminal.invocation import current
from cli.terminal.rendering import count

NAMED_MAX: Final = 5


def size_of(checkpoint: Checkpoint) -> int:
    return sum(map(topic_size, checkpoint.topics))


def topic_size(topic: TopicCopy) -> int:
    return sum(partition.size_bytes for partition in topic.partitions)


def time_text(time_ms: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time_ms // 1000))


def stale_names(checkpoint: Checkpoint) -> list[str]:
    """Return the names of the partitions that the checkpoint has only in part."""
    return [f"{topic.name}-{partition}" for topic in checkpoint.topics for partition in topic.stale_partitions]


def checkpoint_facts(checkpoint: Checkpoint) -> dict[str, Any]:
    """Return the description of a checkpoint that the commands print with `--format json`."""
    return {
        "checkpoint": checkpoint.number,
        "time": time_text(checkpoint.created_ms),
        "cluster_id": checkpoint.cluster_id,
        "is_whole": checkpoint.access is not None,
        "pattern": checkpoint.pattern,
        "is_complete": is_complete(checkpoint),
        "lacks": lack_lines(checkpoint),
        "has_earlier_groups": checkpoint.has_earlier_groups,
        "topics": [topic.name for topic in checkpoint.topics],
        "partitions_count": sum(len(topic.partitions) for topic in checkpoint.topics),
        "stale_partitions": stale_names(checkpoint),
        "groups_count": len(checkpoint.groups),
        "schedules_count": schedules_count_of(checkpoint),
        "users_count": 0 if checkpoint.access is None else len(checkpoint.access.users),
        "size_bytes": size_of(checkpoint),
    }


def contents_text(checkpoint: Checkpoint) -> str:
    """Return a summary of what the checkpoint holds, such as `3 topics, 2 groups and 1 user`."""
    access = checkpoint.access
    others = {"group": checkpoint.groups} | ({} if access is None else {"user": access.users, "ACL": access.acls})
    *most, last = [
        count(len(checkpoint.topics), "topic"),
        *(count(len(all_), noun) for noun, all_ in others.items() if all_),
        *([count(schedules_count, "schedule")] if (schedules_count := schedules_count_of(checkpoint)) else []),
    ]
    return f"{', '.join(most)} and {last}" if most else last


def names_text(names: Sequence[str]) -> str:
    """Join the first `NAMED_MAX` names with commas, and add how many more there are."""
    more = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {more:,} more" if more > 0 else "")


def lines_text(heading: str, lines: Sequence[str]) -> str:
    """Return a message of several lines: the heading, the first `NAMED_MAX` lines, and how many more there are."""
    more = len(lines) - NAMED_MAX
    return "\nkraft: ".join([heading, *lines[:NAMED_MAX], *([f"and {more:,} more"] if more > 0 else [])])


def note_empty_topics(checkpoint: Checkpoint) -> None:
    """Print a notice about the topics whose records are not in the store, and which a restore creates empty."""
    if empty := [topic.name for topic in checkpoint.topics if not topic.has_records]:
        current().notice(
            f"The records of these topics are not in remote storage, so the topics are restored empty: "
            f"{names_text(empty)}."
        )
