"""Finds the queues without workers that begin to hold records when the default retention begins to wait for queues."""

from functools import partial

from cli.client.concurrent_requests import ask_each
from cli.client.deletion_losses import find_queue
from cli.client.http_client import HttpClient
from cli.terminal.plain_text import printable
from kraft_log.api_types import ShareGroupData


def holding_queue_lines(client: HttpClient) -> list[str]:
    """Return a heading and a line for each such queue with its topics, or nothing if there is none. Raises Failure."""
    idle_ids = [row["share_group_id"] for row in client.api.list_share_groups()["data"] if not row["workers_count"]]
    queues = list(filter(None, ask_each(client, partial(find_queue, client), idle_ids)))
    names = sorted({name for queue in queues for name in _topics_of(queue)})
    expiring = {
        name
        for name, is_expiring in zip(
            names, ask_each(client, partial(_has_default_retention, client), names), strict=True
        )
        if is_expiring
    }
    lines = [
        printable(f"  {queue['share_group_id']}: {', '.join(held)}")
        for queue in queues
        if (held := sorted(_topics_of(queue) & expiring))
    ]
    heading = (
        "The default retention will wait for these queues without workers, so their topics can grow without limit. "
        "Delete an abandoned queue with `kraft group delete QUEUE`:"
    )
    return ["\n".join([heading, *lines])] if lines else []


def _topics_of(queue: ShareGroupData) -> set[str]:
    return {row["topic_name"] for row in queue["partitions"]}


def _has_default_retention(client: HttpClient, topic: str) -> bool:
    """Whether the topic's records expire by a `retention.ms` that it has not set itself."""
    rows = {row["name"]: row for row in client.api.list_topic_configs(topic)["data"]}
    age = rows["retention.ms"]
    deletes = "delete" in (rows["cleanup.policy"]["value"] or "")
    return deletes and age["source"] != "DYNAMIC_TOPIC_CONFIG" and age["value"] != "-1"
