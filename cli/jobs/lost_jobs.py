"""Tells a worker with `--drain` of the jobs that have ended with neither a success nor a dead letter while it ran.

No worker sees such a job end, so a drained queue would look as if all its jobs had run.
"""

from http import HTTPStatus
from typing import NamedTuple

from cli.terminal.rendering import count
from kraft_log.core.queues.worker import QUIET_S, WorkOrder
from kraft_log.core.requests.session import CALLS, Session
from kraft_log.errors import KraftError


class LostJobs(NamedTuple):
    dropped_count: int
    expired_count: int


async def count_lost_jobs(session: Session, order: WorkOrder) -> LostJobs | None:
    """Return the group's counts in the order's topics, or None if the cluster does not tell them now."""
    try:
        group = await session.ask(CALLS.get_share_group(order.group), retry=False, patient=False, timeout_s=QUIET_S)
    except KraftError as error:
        return LostJobs(0, 0) if error.status == HTTPStatus.NOT_FOUND else None
    own = [partition for partition in group["partitions"] if partition["topic_name"] in order.topics]
    return LostJobs(
        dropped_count=sum(partition["dropped_count"] for partition in own),
        expired_count=sum(partition["expired_count"] for partition in own),
    )


def loss_warnings(group: str, before: LostJobs, after: LostJobs) -> list[str]:
    warnings = []
    if (dropped_count := after.dropped_count - before.dropped_count) > 0:
        warnings.append(
            f"queue {group} has dropped {count(dropped_count, 'job')} without a dead letter: it has no dead-letter "
            'queue, or no node can read the records (look for "jobs dropped" in the log of the partition\'s leader)'
        )
    if (expired_count := after.expired_count - before.expired_count) > 0:
        warnings.append(
            f"queue {group} has lost up to {count(expired_count, 'unfinished job')} to retention, a trim, compaction "
            "or damage: see kraft status"
        )
    return warnings
