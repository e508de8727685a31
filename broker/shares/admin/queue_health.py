"""Finds the problems of a leader's queues that health reports. It changes nothing."""

import shlex
from collections.abc import Collection
from typing import Final

from broker.groups.share.coordinator import NAME_SHOWN_MAX
from broker.health.conditions import Condition, Finding
from broker.shares.queue import Queue
from metadata.broker_reports import QueueTrouble

REASON_SHOWN_MAX: Final = 1_000
EXPIRY_SHOWN_MS: Final = 3_600_000
"""How long health warns of records that left the log unfinished, or were dropped."""
BLOCKED_SHOWN_AFTER_MS: Final = 300_000
"""How long blocked jobs must fill a partition's limit before health warns. A burst of one key is no reason to warn."""


def troubles_of(queues: Collection[Queue], wall_ms: int) -> list[QueueTrouble]:
    """Return up to three troubles of one group's queues, each for the first partition that has it.

    The troubles are dead letters that can't be written, recently expired jobs, and recently dropped jobs.
    """
    waiting = (
        QueueTrouble(queue.group_id[:NAME_SHOWN_MAX], queue.name, queue.letter_writer.obstacle[:REASON_SHOWN_MAX])
        for queue in queues
        if queue.letter_writer.obstacle
    )
    lost = (
        QueueTrouble(
            queue.group_id[:NAME_SHOWN_MAX],
            queue.name,
            expired_count=queue.core.expired_count,
            expired_count_min=queue.core.expired_count_min,
        )
        for queue in queues
        if queue.core.expired_count and abs(wall_ms - queue.core.expired_at_ms) < EXPIRY_SHOWN_MS
    )
    dropped = (
        QueueTrouble(queue.group_id[:NAME_SHOWN_MAX], queue.name, dropped_count=queue.core.dropped_count)
        for queue in queues
        if queue.core.dropped_count and abs(wall_ms - queue.dropped_at_ms) < EXPIRY_SHOWN_MS
    )
    return [trouble for trouble in (next(waiting, None), next(lost, None), next(dropped, None)) if trouble is not None]


def is_full_of_blocked(queue: Queue) -> bool:
    """Return whether later jobs wait because the partition is at a limit, with many blocked or uncounted delayed jobs.

    A few free slots still count as full, because a busy key frees a slot with each job that it finishes.
    """
    core = queue.core
    limit = queue.core.limits.unfinished_max
    is_full = 2 * core.limits.waiting_count(core.backlog()) >= limit and 10 * core.free_count() <= limit
    return is_full and core.next_offset < queue.replica.high_watermark and not queue.settings.is_paused


def blocked_findings(queues: Collection[Queue], now_ms: float) -> list[Finding]:
    """Return a finding for the first of one group's queues that blocked jobs have filled for long, if there is any."""
    for queue in queues:
        if now_ms - queue.blocked_since_ms >= BLOCKED_SHOWN_AFTER_MS:
            name = queue.group_id[:NAME_SHOWN_MAX]
            text = (
                f"jobs of queue {name!r} that wait for {queue.awaited} have held up other jobs for over "
                f"{BLOCKED_SHOWN_AFTER_MS // 60_000} min, because {queue.name} has {queue.describe_limit()}: "
                f"`kraft group jobs {shlex.quote(name)}` shows the jobs in their way"
            )
            return [Finding(Condition.JOBS_BLOCKED, text)]
    return []
