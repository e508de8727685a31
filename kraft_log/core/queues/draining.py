"""Decides whether a worker with `drain` may return, from the job counts of its queue."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kraft_log.core.requests.session import CALLS

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from kraft_log.api_types import SharePartitionData
    from kraft_log.core.requests.session import Session


async def is_drained(session: Session, group_id: str, topics: Collection[str], *, only_ready: bool) -> bool:
    """Return whether the group has no unfinished job in these topics, not even at other workers. Raises KraftError.

    With `only_ready`, only running and available jobs count. A partition whose leader does not respond may have some.
    """
    group = await session.ask(CALLS.get_share_group(group_id), retry=False, patient=False)
    own = [partition for partition in group["partitions"] if partition["topic_name"] in topics]
    are_known = all(partition["lag"] is not None and partition["start_offset"] is not None for partition in own)
    if not are_known or set(topics) != {partition["topic_name"] for partition in own}:
        return False
    for partition in own:
        if partition["lag"] and (not only_ready or await _has_ready_jobs(session, partition, group["settings"])):
            return False
    return True


async def _has_ready_jobs(session: Session, partition: SharePartitionData, settings: Mapping[str, str]) -> bool:
    """Return whether a job is running, is about to become a dead letter, or waits only for a worker or a rate limit."""
    if partition["acquired_count"] or (partition["dying_count"] and partition["copy_failure"] is None):
        return True
    blocked_count = partition["blocked_count"] or 0
    unblocked_count = (partition["waiting_count"] or 0) - blocked_count
    # No new job is delivered while the jobs that can't run fill the partition's limit of unfinished jobs.
    if not unblocked_count or partition["is_full"] or settings["share.paused"] == "true":
        return False
    if settings["share.isolation.level"] != "read_committed":
        return True
    # The records in and behind an open transaction count as waiting too.
    call = CALLS.fetch_records(partition["topic_name"], partition["partition_id"], offset="latest", max_bytes=0)
    headers = (await session.request(call, retry=False, patient=False)).headers
    stable_offset = int(headers.get("last-stable-offset", headers["high-watermark"]))
    return unblocked_count > (partition["log_end_offset"] or 0) - stable_offset
