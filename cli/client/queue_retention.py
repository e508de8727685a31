"""Counts what `retention.queue` would delete, for the question before it is set and before its queue seeks forward."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from cli.client.deletion_losses import find_queue
from cli.client.http_client import HttpClient
from cli.client.questions import ask_or_warn, warn_of_losses
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count
from kraft_log.api_types import ResetOffsetData, ShareGroupData

RETENTION_QUEUE: Final = "retention.queue"
CLEANUP_POLICY: Final = "cleanup.policy"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
DEAD_LETTER_COPY: Final = "errors.deadletterqueue.copy.record.enable"
GROUPS_NAMED_MAX: Final = 10


def queue_setting_losses(client: HttpClient, topic: str, group: str) -> Iterator[str]:
    """Yield what the topic and its other groups lose if it names this queue, unless it does so already."""
    if _named_queue(client, topic) == group:
        return
    queue = find_queue(client, group)
    if queue is None:
        yield f"There is no queue {group}, so check the name. The setting deletes nothing until that queue exists."
    yield from _failed_job_losses(topic, group, queue)
    rows = [] if queue is None else queue["partitions"]
    starts = {row["partition_id"]: row["start_offset"] or 0 for row in rows if row["topic_name"] == topic}
    yield from _losses(client, topic, group, starts)


def warn_of_failed_jobs(client: HttpClient, topic: str, group: str) -> None:
    """Warn if a new topic names a queue that has no dead letters, or may get none."""
    warn_of_losses(lambda: new_topic_losses(client, topic, group))


def new_topic_losses(client: HttpClient, topic: str, group: str) -> Iterator[str]:
    """Yield what a new topic loses if it names this queue."""
    yield from _failed_job_losses(topic, group, find_queue(client, group))


def warn_if_only_compacted(client: HttpClient, topic: str) -> None:
    """Warn if the topic names a queue, but its `cleanup.policy` lets no finished job be deleted.

    Call it after a change, because the policy can also come from the cluster's defaults.
    """
    with suppress(Failure):  # the change has succeeded, even if this user may not read the settings
        settings = {row["name"]: row["value"] or "" for row in client.api.list_topic_configs(topic)["data"]}
        if settings.get(RETENTION_QUEUE) and "delete" not in settings[CLEANUP_POLICY]:
            current().notice(
                f"Warning: {RETENTION_QUEUE} deletes no finished jobs of topic {printable(topic)} while its "
                f"{CLEANUP_POLICY} lacks delete. Remove {RETENTION_QUEUE}, or set {CLEANUP_POLICY}=compact,delete, "
                "after which retention.ms and retention.bytes also delete old records."
            )


def _failed_job_losses(topic: str, group: str, queue: ShareGroupData | None) -> Iterator[str]:
    remedy = f"To keep them, set the group's {DEAD_LETTER_TOPIC}, and {DEAD_LETTER_COPY}=true."
    if queue is None:
        yield (
            f"If Kafka's share consumers create queue {group}, it has no dead letters by default, so its failed jobs "
            f"will be deleted too. {remedy}"
        )
    elif queue["settings"][DEAD_LETTER_TOPIC] in ("", topic):
        yield f"Queue {group} has no dead-letter queue, so its failed jobs will be deleted too. {remedy}"


def confirm_seek(
    client: HttpClient, group: str, planned: Sequence[ResetOffsetData], *, is_queue: bool, is_to_time: bool
) -> None:
    """Ask or warn if the seek runs a queue's finished jobs again, or skips jobs that their topic then deletes.

    A seek to a time may be meant as a replay, so its skips count too. Raise Failure if the operator declines.
    """
    of_queue = [row for row in planned if row["dead_count"] is not None]
    replays = any(row["replayed_count"] or row["dead_count"] for row in of_queue)
    skips = is_to_time and any(row["skipped_count"] and row["old_offset"] is not None for row in of_queue)
    starts: dict[str, dict[int, int]] = {}
    for row in planned:
        if row["new_offset"] > (row["old_offset"] or 0):
            starts.setdefault(row["topic_name"], {})[row["partition_id"]] = row["new_offset"]

    def find_losses() -> Iterator[str]:
        if replays or skips:
            yield queue_effects(planned)
        if skips and not all(row["is_replay"] for row in of_queue):
            yield "Where an earlier job is unfinished, later jobs run again only with --replay."
        if not starts or (not is_queue and not find_queue(client, group)):
            return
        for topic, offsets in starts.items():
            if _named_queue(client, topic) == group:
                yield from _losses(client, topic, group, offsets)

    if starts or replays:
        ask_or_warn(client, f"Seek queue {group}", find_losses)


def queue_effects(planned: Sequence[ResetOffsetData]) -> str:
    """Return a sentence that says what a queue's seek replays, skips and clears."""
    replayed = count(sum(row["replayed_count"] for row in planned), "finished job")
    skipped = count(sum(row["skipped_count"] for row in planned), "unfinished job")
    letters = count(sum(row["dead_count"] or 0 for row in planned), "dead letter")
    return f"The seek runs up to {replayed} again, skips up to {skipped}, and clears {letters}."


def _named_queue(client: HttpClient, topic: str) -> str | None:
    rows = client.api.list_topic_configs(topic)["data"]
    return next((row["value"] for row in rows if row["name"] == RETENTION_QUEUE), None)


def _losses(client: HttpClient, topic: str, group: str, starts: Mapping[int, int]) -> Iterator[str]:
    """`starts` has the queue's first unfinished job in each partition, after the change."""
    rows = client.api.list_partitions(topic)["data"]
    if lost_count := sum(max(0, starts.get(row["partition_id"], 0) - (row["log_start_offset"] or 0)) for row in rows):
        yield (
            f"With {RETENTION_QUEUE}, topic {topic} deletes all records before the first unfinished job of queue "
            f"{group}. About {count(lost_count, 'record')} will go, even if a mirror or a backup has not copied them."
        )
    readers = client.api.list_topic_lags(topic=topic)
    if others := sorted({row["consumer_group_id"] for row in readers["data"]} - {group}):
        names = ", ".join(others[:GROUPS_NAMED_MAX]) + " and more" * (len(others) > GROUPS_NAMED_MAX)
        yield f"These groups read {topic} too, and lose the records that {group} finishes before them: {names}."
    if not readers["is_complete"]:
        yield f"Other groups may read {topic} too: a coordinator does not respond."
    if user := client.limited_user:
        yield f"Groups that {user} may not describe are not named."
