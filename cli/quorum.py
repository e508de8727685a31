"""`kraft quorum`: the leader, voters and log of the metadata quorum, and its recovery."""

import contextlib
from collections.abc import Iterator, Mapping
from typing import Any, Final

import click

from cli.client.http_client import CLUSTER, HttpClient
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.rendering import Column, count, nodes_text, print_document, size, table_lines

COMMANDS: Final = {
    "status": ("cli.quorum:status", "Show the leader, term and log position of each voter."),
    "recover": ("cli.quorum:recover", "Go on with metadata that is older than the log directories."),
}
RECOVERY_TIMEOUT_S: Final = 130.0
COLUMNS: Final = (
    Column("VOTER", "node_id"),
    Column("ROLE", lambda voter: "leader" if voter.get("is_leader") else "follower"),
    Column("ENDPOINT", lambda voter: f"{voter['host']}:{voter['port']}"),
    Column("LOG-END-INDEX", "match_index"),
    Column("LAG", "lag"),
    Column("HEARD", lambda voter: None if (ms := voter.get("last_heard_ms")) is None else f"{ms} ms ago"),
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def quorum() -> None:
    """Show the metadata quorum, or recover it."""


@command(only_prints=True)
def status() -> None:
    """Show the leader of the metadata quorum and the log position of each voter.

    Only the leader knows the positions of the others; "-" means that it did not answer.
    """
    invocation = current()
    document: dict[str, Any] = HttpClient.of(invocation).get(f"{CLUSTER}/quorum")
    document = {key: value for key, value in document.items() if key not in ("kind", "metadata")}
    print_document(invocation, document, _lines(document))


@command()
@click.option("--dry-run", is_flag=True, help="Show what would happen, and change nothing.")
def recover(*, dry_run: bool) -> None:
    """Go on with metadata that is older than the log directories, as after it was put back from a backup.

    Start all nodes first. The longest log of each partition becomes its leader. Topics, settings, users and rights are
    those of the older metadata; the folders of later topics are set aside, and no record is deleted. Asks first.

    Exit code 4 means that the cluster does not wait for this.
    """
    invocation = current()
    client, path = HttpClient.of(invocation), f"{CLUSTER}/quorum:recover"
    document: dict[str, Any] = client.send("POST", path, {"dry_run": True}, repeatable=True)
    lines = list(_recovery_lines(document))
    if not dry_run:
        for line in lines:
            invocation.notice(line)
        invocation.confirm("Go on with the older metadata?")
        patient = HttpClient([client.server], timeout_s=max(invocation.timeout_s or 0, RECOVERY_TIMEOUT_S))
        with contextlib.closing(patient):
            document = patient.send("POST", path, {"dry_run": False}, repeatable=False)
        lines = ["Recovered. The nodes register again and elect leaders: see kraft status."]
    print_document(invocation, {key: value for key, value in document.items() if key != "kind"}, lines)


def _recovery_lines(plan: Mapping[str, Any]) -> Iterator[str]:
    yield "Changes of topics, settings, users and rights since the metadata's backup are lost."
    nodes = nodes_text(plan["node_ids"], verb=False)
    yield f"{count(plan['partitions_count'], 'partition')}: the longest log on {nodes} leads."
    if number := plan["partitions_without_log_count"]:
        yield f"{count(number, 'partition')} without a log on these: no leader for now."
    if plan["silent_node_ids"]:
        silent = nodes_text(plan["silent_node_ids"], verb=False)
        yield f"Not running: {silent}. Records that no other node has will be set aside there."
    for topic in plan["unknown_topics"]:
        partitions = count(topic["partitions_count"], "partition")
        yield f"Not in the metadata, and set aside: {topic['topic_name']} ({partitions}, {size(topic['size_bytes'])})."
    if more := plan["unknown_topics_count"] - len(plan["unknown_topics"]):
        yield f"And {count(more, 'more topic')}."


def _lines(document: Mapping[str, Any]) -> list[str]:
    """`kafka-metadata-quorum describe --status`, then the voters as a table."""
    leader = document.get("leader_id")
    facts = [
        ("ClusterId", document.get("cluster_id")),
        ("LeaderId", "none" if leader is None or leader < 0 else leader),
        ("LeaderEpoch", document.get("term")),
        ("CommitIndex", document.get("commit_index")),
        ("LastApplied", document.get("last_applied")),
        ("LogStartIndex", document.get("log_start_index")),
        ("LogEndIndex", document.get("log_end_index")),
    ]
    voters = [{**voter, "is_leader": voter["node_id"] == leader} for voter in document.get("voters", ())]
    rows = [[column.text(voter) for column in COLUMNS] for voter in voters]
    lines = [f"{name + ':':<16}{value}" for name, value in facts if value is not None]
    return [*lines, "", *table_lines([column.heading for column in COLUMNS], rows)]
