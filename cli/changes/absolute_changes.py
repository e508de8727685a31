"""Sends changes in a form that means the same whenever it arrives, so that they can be repeated (P4)."""

from collections.abc import Sequence

from cli.client.http_client import HttpClient, RequestFailure
from kraft_log.api_types import (
    GroupOffsetReset,
    NewOffset,
    ResetOffsetData,
    ResetOffsetDataList,
    RetryRequest,
    RetryResponse,
)
from kraft_log.core.protocol.calls import Call
from kraft_log.core.protocol.error_codes import OFFSET_MOVED, TOPIC_NOT_FOUND
from kraft_log.core.requests.session import CALLS


def delete_topic(client: HttpClient, name: str, topic_id: str | None = None) -> None:
    """Delete the topic with this id, or else the one that has the name now, and no later topic of the same name."""
    topic_id = topic_id or client.api.get_topic(name)["topic_id"]
    try:
        client.api.using(repeatable=True).delete_topic(name, topic_id=topic_id)
    except RequestFailure as failure:
        if failure.outcome_is_unknown and failure.error_code == TOPIC_NOT_FOUND:
            return  # the attempt whose answer was lost has deleted it
        raise


def plan_reset(client: HttpClient, group: str, reset: GroupOffsetReset, *, is_queue: bool) -> list[ResetOffsetData]:
    """Return the rows of the reset's dry run."""
    build = CALLS.reset_share_group_offsets if is_queue else CALLS.reset_consumer_group_offsets
    return client.ask(build(group, reset | {"dry_run": True})._replace(is_write=False), repeatable=True)["data"]


def planned_reset(group: str, planned: Sequence[ResetOffsetData], *, is_queue: bool) -> Call[ResetOffsetDataList]:
    """Return the request that does no more than the rows of a dry run say."""
    build = CALLS.reset_share_group_offsets if is_queue else CALLS.reset_consumer_group_offsets
    return build(group, {"offsets": list(map(_new_offset, planned))})


def reset_as_planned(
    client: HttpClient, group: str, planned: Sequence[ResetOffsetData], *, is_queue: bool
) -> list[ResetOffsetData] | None:
    """Set exactly the planned offsets, and return the rows. Return None if that would do more than the plan says."""
    try:
        done = client.ask(planned_reset(group, planned, is_queue=is_queue), repeatable=True)["data"]
    except RequestFailure as failure:
        if failure.error_code == OFFSET_MOVED and not failure.outcome_is_unknown:
            return None
        raise
    # A second copy of the request would report the offsets that the first copy has set as the old ones.
    return [
        plan | {"offset": row["offset"], "new_offset": row["new_offset"]}
        for row, plan in zip(done, planned, strict=True)
    ]


def _new_offset(row: ResetOffsetData) -> NewOffset:
    return {
        "topic_name": row["topic_name"],
        "partition_id": row["partition_id"],
        "offset": row["new_offset"],
        "is_replay": row["is_replay"],
        "replayed_count": row["replayed_count"],
        "skipped_count": row["skipped_count"],
        "dead_count": row["dead_count"],
        "cancelled_count": row["cancelled_count"],
    }


def plan_retry(client: HttpClient, group: str, request: RetryRequest) -> RetryResponse:
    """Return the request's dry run. Without `letters`, its cursor stands for the dead letters that wait now."""
    call = CALLS.retry_share_group_dead_letters(group, request | {"dry_run": True})
    return client.ask(call._replace(is_write=False), repeatable=True)
