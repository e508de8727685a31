"""`kraft group delete GROUP -t TOPIC`: deletes a consumer group's offsets in one topic."""

import click

from cli.changes.questions import confirm_changes
from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import print_rows
from kraft_log.api_types import GroupOffsetDeletion, GroupPartition
from kraft_log.core.requests.session import CALLS


def delete_offsets(client: HttpClient, group: str, topic: str, *, if_exists: bool) -> None:
    invocation = current()
    deleted = []
    try:
        body: GroupOffsetDeletion = {"partitions": _partitions(client, group, topic)}
        action = f"Delete the offsets of group {group} in topic {topic}"
        confirm_changes(client, action, [CALLS.delete_consumer_group_offsets(group, body)])
        client.api.delete_consumer_group_offsets(group, body)
        deleted.append({"consumer_group_id": group, "topic_name": topic})
    except Failure as failure:
        if failure.exit_code is not ExitCode.NOT_FOUND or not if_exists:
            raise
    if invocation.is_machine_readable:
        print_rows(invocation, (), deleted)
    elif deleted:
        click.echo(printable(f"Deleted the offsets of group {group} in topic {topic}."))


def _partitions(client: HttpClient, group: str, topic: str) -> list[GroupPartition]:
    """Return the group's partitions of the topic. Raise Failure if it has none, or their offsets can't be deleted."""
    if client.api.get_consumer_group(group)["type"] == "SHARE":
        advice = "kafka-share-groups --delete-offsets removes one of its topics"
        raise Failure(f"{printable(group)} is a queue: {advice}", ExitCode.CONFLICT)
    rows = [row for row in client.api.list_consumer_lags(group)["data"] if row["topic_name"] == topic]
    if not rows:
        client.api.get_topic(topic)  # fails if the list has omitted the topic, because the user may not describe it
        raise Failure(printable(f"group {group} has no offsets in topic {topic}"), ExitCode.NOT_FOUND)
    if any(row["consumer_id"] is not None for row in rows):
        message = f"group {group} still reads topic {topic}: stop those consumers first"
        raise Failure(printable(message), ExitCode.CONFLICT)
    return [{"topic_name": topic, "partition_id": row["partition_id"]} for row in rows]
