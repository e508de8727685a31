"""Keeps an operator's change from silently losing the dead letters that a queue has not written yet.

A cancelled or failed job is *dying* until its letter is written, and only its queue's stored state says so. A seek or
the deletion of a group would replace that state, so it is refused meanwhile. The deletion of the job's topic can't be
refused by a coordinator, which therefore counts and reports the lost letters (Q2).
"""

import shlex
from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final
from uuid import UUID

from broker.event_log import logger
from broker.groups.share.coordinator import NAME_SHOWN_MAX
from broker.groups.share.group import ShareGroup
from broker.groups.share.state import SharedPartition, ShareState
from broker.health.conditions import Condition, Finding
from metadata.broker_reports import QUEUES_NAMED_MAX
from metadata.group_configs import DEAD_LETTER_TOPIC
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError

LETTERS_WAIT_S: Final = 3.0
"""How long a seek, a trim or the deletion of a group waits for the dead letters that it would lose."""
LETTERS_POLL_S: Final = 0.05
LOSS_SHOWN_MS: Final = 3_600_000


def dying_counts(group: ShareGroup, partitions: Iterable[SharedPartition], image: Image) -> Counter[SharedPartition]:
    """Return the number of dying jobs in each of these partitions that has any, and whose topic still exists."""
    counts = Counter[SharedPartition]()
    for partition in partitions:
        state = group.state_of(partition)
        if state is not None and state.ranges and partition.topic_id in image.topics:
            counts[partition] = state.dying_count
    return +counts


def check_letters_written(group: ShareGroup, partitions: Iterable[SharedPartition], image: Image) -> None:
    """Raise NON_EMPTY_GROUP if jobs in these partitions wait for their dead letters."""
    count = dying_counts(group, partitions, image).total()
    if not count:
        return
    name = group.group_id[:NAME_SHOWN_MAX]
    raise RefusedError(
        ErrorCode.NON_EMPTY_GROUP,
        f"share group {name!r} has yet to write the dead letters of {_jobs(count)}, so nothing was changed: retry, and "
        "see `kraft status` if that lasts. To drop those jobs instead, run "
        f"`kraft group config {shlex.quote(name)} -c {DEAD_LETTER_TOPIC}=`",
    )


class LostLetters:
    """Reports the dying jobs of deleted topics in the node's log, and for an hour in health."""

    def __init__(self) -> None:
        self._losses: dict[tuple[str, UUID], tuple[float, Finding]] = {}
        """The monotonic time and the finding of each loss, by group id and topic id, oldest first."""

    def note(self, group: ShareGroup, topic_ids: Collection[UUID], now_ms: float) -> None:
        """Report the group's dying jobs in all topics but `topic_ids`. Call it before their states are deleted."""
        for topic_id, states in group.states.items():
            if topic_id in topic_ids or (group.group_id, topic_id) in self._losses:
                continue
            count = sum(state.dying_count for state in states.values())
            if not count:
                continue
            name = group.group_id[:NAME_SHOWN_MAX]
            topic_name = next(iter(states.values())).topic_name
            logger().warning("dead letters lost with their topic", group=name, topic=topic_name, count=count)
            text = (
                f"share group {name!r} has dropped {_jobs(count)} of {topic_name}: the topic was deleted before their "
                "dead letters were written"
            )
            self._losses[group.group_id, topic_id] = now_ms, Finding(Condition.JOBS_DROPPED, text)
            if len(self._losses) > QUEUES_NAMED_MAX:
                del self._losses[next(iter(self._losses))]

    def findings(self, now_ms: float) -> list[Finding]:
        return [finding for noted_ms, finding in self._losses.values() if now_ms - noted_ms < LOSS_SHOWN_MS]


def has_dying_jobs(state: ShareState) -> bool:
    return state.dying_count > 0


def _jobs(count: int) -> str:
    return "1 job" if count == 1 else f"{count:,} jobs"
