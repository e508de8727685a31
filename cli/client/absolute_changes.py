"""Sends changes in a form that means the same whenever it arrives, so that they can be repeated (P4).

A cluster that is not upgraded to release 0.5.0 refuses these forms. It gets the change as the user has said it, once.
"""

from http import HTTPStatus

from cli.client.http_client import HttpClient, RequestFailure
from cli.client.queue_retention import confirm_seek
from kraft_log.api_types import GroupOffsetReset, NewOffset, ResetOffsetData, RetryRequest
from kraft_log.core.protocol.error_codes import TOPIC_NOT_FOUND
from kraft_log.core.requests.session import CALLS


def delete_topic(client: HttpClient, name: str) -> None:
    """Delete the topic that has this name now, and no later topic of the same name."""
    topic_id = client.api.get_topic(name)["topic_id"]
    try:
        client.api.using(repeatable=True).delete_topic(name, topic_id=topic_id)
    except RequestFailure as failure:
        if failure.outcome_is_unknown and failure.error_code == TOPIC_NOT_FOUND:
            return  # the attempt whose answer was lost has deleted it
        if not _may_be_too_new(failure):
            raise
        client.api.delete_topic(name)


def reset_offsets(client: HttpClient, group: str, reset: GroupOffsetReset, *, is_queue: bool) -> list[ResetOffsetData]:
    """Learn the new offsets from a dry run, and then set exactly those. Return the old and new offsets.

    Ask or warn first if the skipped records would be deleted.
    """
    build = CALLS.reset_share_group_offsets if is_queue else CALLS.reset_consumer_group_offsets
    planned = client.ask(build(group, reset | {"dry_run": True})._replace(is_write=False), repeatable=True)["data"]
    if reset.get("dry_run"):
        return planned
    confirm_seek(client, group, planned, is_queue=is_queue)
    offsets: list[NewOffset] = [
        {"topic_name": row["topic_name"], "partition_id": row["partition_id"], "offset": row["new_offset"]}
        for row in planned
    ]
    try:
        done = client.ask(build(group, {"offsets": offsets}), repeatable=True)["data"]
    except RequestFailure as failure:
        if not _may_be_too_new(failure):
            raise
        return client.ask(build(group, reset), repeatable=reset.get("to") == "earliest")["data"]
    # A second copy of the request would report the offsets that the first copy has set as the old ones.
    return [row | {"old_offset": plan["old_offset"]} for row, plan in zip(done, planned, strict=True)]


def cursor_of_all_letters(client: HttpClient, group: str, request: RetryRequest) -> str | None:
    """Return a cursor that stands for the dead letters that wait now, or None if the cluster has no such cursors."""
    call = CALLS.retry_share_group_dead_letters(group, request | {"dry_run": True})
    try:
        return client.ask(call._replace(is_write=False), repeatable=True)["cursor"]
    except RequestFailure as failure:
        has_filters = request.keys() > {"discard", "letters"}  # a cluster that knows filters has these cursors too
        if has_filters or not _may_be_too_new(failure):
            raise
        return None


def _may_be_too_new(failure: RequestFailure) -> bool:
    """Whether the cluster may not know the request's form. If it had another reason, it refuses the older form too."""
    return failure.status == HTTPStatus.BAD_REQUEST and not failure.outcome_is_unknown
