"""Sends changes in a form that means the same whenever it arrives, so that they can be repeated (P4).

A cluster that is not upgraded to release 0.5.0 refuses these forms. It gets the change as the user has said it, once.
"""

from collections.abc import Sequence
from http import HTTPStatus

from cli.client.http_client import HttpClient, RequestFailure
from kraft_log.api_types import GroupOffsetReset, NewOffset, ResetOffsetData, RetryRequest, RetryResponse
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
        if not _may_be_too_new(failure):
            raise
        client.api.delete_topic(name)


def plan_reset(client: HttpClient, group: str, reset: GroupOffsetReset, *, is_queue: bool) -> list[ResetOffsetData]:
    """Return the rows of the reset's dry run."""
    build = CALLS.reset_share_group_offsets if is_queue else CALLS.reset_consumer_group_offsets
    return client.ask(build(group, reset | {"dry_run": True})._replace(is_write=False), repeatable=True)["data"]


def reset_as_planned(
    client: HttpClient, group: str, reset: GroupOffsetReset, planned: Sequence[ResetOffsetData], *, is_queue: bool
) -> list[ResetOffsetData] | None:
    """Set exactly the planned offsets, and return the rows. Return None if that would do more than the plan says."""
    build = CALLS.reset_share_group_offsets if is_queue else CALLS.reset_consumer_group_offsets
    try:
        done = client.ask(build(group, {"offsets": list(map(_new_offset, planned))}), repeatable=True)["data"]
    except RequestFailure as failure:
        if failure.error_code == OFFSET_MOVED and not failure.outcome_is_unknown:
            return None
        if not _may_be_too_new(failure):
            raise
        return client.ask(build(group, reset), repeatable=reset.get("to") == "earliest")["data"]
    # A second copy of the request would report the offsets that the first copy has set as the old ones.
    return [
        plan | {"offset": row["offset"], "new_offset": row["new_offset"]}
        for row, plan in zip(done, planned, strict=True)
    ]


def _new_offset(row: ResetOffsetData) -> NewOffset:
    entry: NewOffset = {
        "topic_name": row["topic_name"],
        "partition_id": row["partition_id"],
        "offset": row["new_offset"],
    }
    if "is_replay" in row:  # a coordinator of release 0.14.0 counts nothing
        entry["is_replay"] = row["is_replay"]
        entry["replayed_count"] = row["replayed_count"]
        entry["skipped_count"] = row["skipped_count"]
        entry["dead_count"] = row["dead_count"]
    return entry


def plan_retry(client: HttpClient, group: str, request: RetryRequest) -> RetryResponse | None:
    """Return the request's dry run, or None if the cluster has none for it.

    Without `letters`, its cursor stands for the dead letters that wait now.
    """
    call = CALLS.retry_share_group_dead_letters(group, request | {"dry_run": True})
    try:
        return client.ask(call._replace(is_write=False), repeatable=True)
    except RequestFailure as failure:
        has_filters = request.keys() > {"discard", "letters"}  # a cluster that knows filters has these cursors too
        if has_filters or not _may_be_too_new(failure):
            raise
        return None


def _may_be_too_new(failure: RequestFailure) -> bool:
    """Whether the cluster may not know the request's form. If it had another reason, it refuses the older form too."""
    return failure.status == HTTPStatus.BAD_REQUEST and not failure.outcome_is_unknown
