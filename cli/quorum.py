"""`kraft quorum`: the leader, voters and log of the metadata quorum, changes of its voters, and its recovery."""

import contextlib
import time
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import click

from cli.changes.questions import (
    confirm_changes,
)
from cli.changes.voters import (
    POLL_S,
    VOTERS_TIMEOUT_S,
    keeping_voters,
    voter_ids,
    wait_for_voters,
    warn_if_even,
)
from cli.client.cluster_partitions import without_links
from cli.client.http_client import HttpClient
from cli.partitions.arguments import parse_broker_ids
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.rendering import (
    Column,
    Columns,
    count,
    fitting_columns,
    nodes_text,
    print_document,
    size,
    table_lines,
)
from kraft_log.api_types import ObserverData, QuorumData, RecoveryData, VoterChangeData, VoterData
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS

COMMANDS: Final = {
    "status": ("cli.quorum:status", "Show the quorum's leader, and each node's position in its log."),
    "keep": ("cli.quorum:keep", "Show or set how many voters the cluster maintains."),
    "add": ("cli.quorum:add", "Make a node a voter."),
    "remove": ("cli.quorum:remove", "Remove a node from the voters."),
    "recover": ("cli.quorum:recover", "Recover after most voters are lost, or metadata was restored."),
}
RECOVERY_TIMEOUT_S: Final = 130.0


class _Node(NamedTuple):
    role: str
    endpoint: str | None
    progress: VoterData | ObserverData


COLUMNS: Final[Columns[_Node]] = (
    Column("VOTER", lambda node: node.progress["node_id"]),
    Column("ROLE", lambda node: node.role),
    Column("ENDPOINT", lambda node: node.endpoint),
    Column("LOG-END-INDEX", lambda node: node.progress["match_index"]),
    Column("LAG", lambda node: node.progress["lag"]),
    Column("HEARD", lambda node: None if (ms := node.progress["last_heard_ms"]) is None else f"{ms} ms ago"),
    Column("DIRECTORY", lambda node: node.progress["directory_id"], spare=1),
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def quorum() -> None:
    """Show the metadata quorum, change its voters, or recover it."""


@command(only_prints=True)
def status() -> None:
    """Show the leader of the metadata quorum and the log position of each node.

    Only the leader knows the positions of the other nodes. They are shown as "-" if the leader does not respond.
    """
    invocation = current()
    document = without_links(HttpClient.of(invocation).api.get_quorum())
    print_document(invocation, document, _lines(document))


@command()
@click.argument("node_id", metavar="NODE", type=click.IntRange(0))
def add(node_id: int) -> None:
    """Make a running node a voter.

    The node needs process.roles=broker,controller. This command turns off kraft quorum keep, which would undo your
    change.

    Exit code 3 means that there is no such node. Exit code 4 means that the change is not possible at present.
    """
    _change_voter(f"Make node {node_id} a voter", CALLS.add_voter(node_id))


@command()
@click.argument("node_id", metavar="NODE", type=click.IntRange(0))
def remove(node_id: int) -> None:
    """Remove a node from the voters. It stays a broker.

    This command turns off kraft quorum keep, which would undo your change.

    Exit code 3 means that there is no such node. Exit code 4 means that the node is the last voter, or that the other
    voters would have no majority.
    """
    _change_voter(f"Remove voter {node_id}", CALLS.remove_voter(node_id))


def _change_voter(action: str, call: Call[VoterChangeData]) -> None:
    invocation = current()
    client = HttpClient.of(invocation)
    was_kept = client.api.get_quorum().get("wanted_voters")
    confirm_changes(client, action, [call])
    ids = client.ask(call)["voter_ids"]
    print_document(invocation, {"voter_ids": ids, "wanted_voters": 0}, [_voters_text(ids)])
    warn_if_even(ids)
    if was_kept:
        invocation.notice(
            f"The cluster no longer maintains its voters automatically. To turn that on again: kraft quorum keep "
            f"{was_kept}"
        )


@command()
@click.argument("wanted", type=click.Choice(["1", "3", "5", "off"]), required=False)
def keep(wanted: str | None) -> None:
    """Maintain this many voters automatically, and wait for them. Without an argument, show the number.

    The cluster chooses voters on different racks and machines. If it has too few nodes, it uses the largest odd number
    that is possible. It replaces a voter that is drained, or that has been down for broker.lost.after.ms. With "off",
    the voters change only when you add or remove one.
    """
    invocation = current()
    client = HttpClient.of(invocation)
    if wanted is not None:
        change = keeping_voters(0 if wanted == "off" else int(wanted))
        confirm_changes(client, f"Set the number of voters to {wanted}", [change])
        client.ask(change)
    found = client.api.get_quorum()
    number = found.get("wanted_voters", 0)
    ids = voter_ids(found)
    if wanted is not None and number:
        ids = wait_for_voters(client, number, timeout_s=invocation.timeout_s or VOTERS_TIMEOUT_S)
    kept = f"The cluster keeps {count(number, 'voter')}" if number else "The voters change only on request"
    lacking = ", once it has enough nodes that may vote" if len(ids) < number else ""
    print_document(invocation, {"voter_ids": ids, "wanted_voters": number}, [f"{kept}{lacking}. {_voters_text(ids)}"])


def _voters_text(ids: Sequence[int]) -> str:
    return f"Node {ids[0]} is the only voter." if len(ids) == 1 else f"The voters are {nodes_text(ids, verb=False)}."


@command()
@click.option("--lost", "lost_text", metavar="IDS", help="The permanently lost nodes, such as 2,3.")
@click.option("--dry-run", is_flag=True, help="Show what would happen, and change nothing.")
def recover(*, lost_text: str | None, dry_run: bool) -> None:
    """Recover the cluster after losing a majority of its voters, or after restoring its metadata from a backup.

    First start all nodes that you still have, and name all other nodes with --lost. The command shows its plan and asks
    before it changes anything.

    In each partition, the replica with the longest log becomes the leader, unless another log has a
    later leader epoch. Topics, settings, users and ACLs come from the newest metadata that is left. The folders of
    topics that this metadata does not know are set aside, and no record is deleted.

    Exit code 4 means that the cluster needs no recovery, or that --lost is not exactly the nodes that do not respond.
    """
    invocation = current()
    lost = None if lost_text is None else list(parse_broker_ids(lost_text, "--lost"))
    lost_ids = lost if dry_run else lost or []
    client = HttpClient.of(invocation)
    document = client.api.using(repeatable=True).recover_quorum({"lost_node_ids": lost_ids, "dry_run": True})
    lines = list(_recovery_lines(document))
    if document["was_done"]:
        lines = [f"The quorum was recovered without these nodes already; its generation is {document['generation']}."]
    elif not dry_run:
        for line in lines:
            invocation.notice(line)
        invocation.confirm("Continue with the older metadata?" if document["generation"] is None else "Recover?")
        recovery_client = HttpClient(
            [client.server], timeout_s=max(invocation.timeout_s or 0, RECOVERY_TIMEOUT_S), cluster=client.cluster
        )
        client.cluster.follows = False  # the operator has confirmed the recovery of this cluster only
        with contextlib.closing(recovery_client):
            document = recovery_client.api.recover_quorum({"lost_node_ids": lost_ids, "dry_run": False})
            if document["generation"] is not None:
                _wait_for_generation(recovery_client, document["generation"])
        lines = ["Recovered. The nodes register again and elect leaders: see kraft status.", *_next_steps(document)]
    elif document["generation"] is not None:
        option = f" --lost {','.join(map(str, ids))}" if (ids := document["silent_node_ids"]) else ""
        lines.append(f"To recover: kraft quorum recover{option}")
    print_document(invocation, {key: value for key, value in document.items() if key != "kind"}, lines)


def _wait_for_generation(client: HttpClient, generation: int) -> None:
    """Wait until the node is ready again in the recovered quorum, whose generation is at least `generation`.

    Return silently after VOTERS_TIMEOUT_S, because `kraft status` shows a node that takes longer.
    """
    deadline_s = time.monotonic() + VOTERS_TIMEOUT_S
    while time.monotonic() < deadline_s:
        with contextlib.suppress(Failure):
            if client.api.using(retry=False).get_quorum()["generation"] >= generation:
                client.api.using(retry=False).get_readiness()
                return
        time.sleep(POLL_S)


def _next_steps(report: RecoveryData) -> Iterator[str]:
    yield "Check each topic's retention and cleanup.policy. If you have paused deletions, then end the pause."
    yield (
        "Restart idempotent Kafka producers: librdkafka stops with a fatal error if a log lacks records that it has "
        "written."
    )
    if report["generation"] is not None and (lost := report["silent_node_ids"]):
        drain = f"kraft broker drain {' '.join(map(str, lost))} -r {len(report['node_ids'])}"
        yield "Writes that need more replicas than are left wait until you add nodes, or the lost ones return."
        yield "Until then, readers may also reach the end of a partition before its last records."
        yield f"To write with fewer replicas until then: {drain}"


def _recovery_lines(plan: RecoveryData) -> Iterator[str]:
    if plan["generation"] is None:
        yield "Changes of topics, settings, users and ACLs since the metadata's backup are lost."
        yield "Old users and ACLs return."
    else:
        yield "Records, and changes of topics, settings, users and ACLs, that only the lost nodes have are lost."
    nodes = nodes_text(plan["node_ids"], verb=False)
    yield f"{count(plan['partitions_count'], 'partition')}: the longest log on {nodes} leads."
    if plan["generation"] is not None and (number := plan["partitions_behind_count"]):
        yield f"{count(number, 'partition')} had no replica in sync on these, and may lack acknowledged records."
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
    yield "An old retention or cleanup.policy can delete newer records at once. To correct it before it acts:"
    yield "  1. Free space for the whole pause. A node applies retention to all its topics in spite of it"
    yield "     as soon as one of its disks is nearly full, or a topic has used up its share of a disk."
    yield "  2. Pause deletions, unless you have done so: restart the nodes with the settings"
    yield "     log.retention.check.interval.ms=9000000000000 and log.cleaner.enable=false"
    yield "  3. Recover, and check each topic's settings with `kraft topic config TOPIC`."
    yield "  4. End the pause: restart the nodes without the two settings."


def _lines(document: QuorumData) -> list[str]:
    """Return the lines of `kraft quorum status`: facts like those of `kafka-metadata-quorum`, then a node table."""
    leader = document.get("leader_id")
    facts: list[tuple[str, int | str | None]] = [
        ("ClusterId", document.get("cluster_id")),
        ("LeaderId", "none" if leader is None or leader < 0 else leader),
        ("LeaderEpoch", document.get("term")),
        ("CommitIndex", document.get("commit_index")),
        ("LastApplied", document.get("last_applied")),
        ("LogStartIndex", document.get("log_start_index")),
        ("LogEndIndex", document.get("log_end_index")),
        ("WantedVoters", "off" if document.get("wanted_voters") == 0 else document.get("wanted_voters")),
        ("Generation", document.get("generation")),
    ]
    nodes = [
        _Node("leader" if voter["node_id"] == leader else "follower", f"{voter['host']}:{voter['port']}", voter)
        for voter in document["voters"]
    ]
    nodes += [_Node("observer", None, observer) for observer in document.get("observers", ())]
    columns = fitting_columns(COLUMNS, nodes, is_wide=current().format == "wide")
    rows = [[column.text(node) for column in columns] for node in nodes]
    lines = [f"{name + ':':<16}{value}" for name, value in facts if value is not None]
    return [*lines, "", *table_lines([column.heading for column in columns], rows)]
