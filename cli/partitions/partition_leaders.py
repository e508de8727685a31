"""`kraft partition transfer-leader`: choose the leader of partitions.

Only an in-sync replica can become leader, unless the operator accepts that it may lack records.
"""

from collections.abc import Sequence
from typing import Final

import click

from cli.changes.questions import (
    confirm_loss,
)
from cli.client.cluster_partitions import key_of, list_partitions, list_topics, name_of
from cli.client.http_client import HttpClient
from cli.completion import complete_partitions
from cli.partitions.arguments import Selection, parse_partition, parse_selection, partitions_of
from cli.partitions.hidden_replicas import note_hidden_replicas
from cli.partitions.partition_move import start_moves
from cli.partitions.state_texts import brokers_text, failures_text
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.rendering import count, print_rows
from kraft_log.api_types import ElectedLeader, Election, NamedPartition, PartitionData, PartitionFailure
from kraft_log.core.requests.session import CALLS
from metadata.reassignment_plan import Move

PARTITIONS_A_REQUEST: Final = 1_000
NAMED_MAX: Final = 5


class _Elected(ElectedLeader):
    leader_id_before: int | None


@command("transfer-leader")
@click.argument("names", metavar="[TOPIC-PARTITION|TOPIC...]", nargs=-1, shell_complete=complete_partitions)
@click.option("--to", "leader_id", type=click.IntRange(min=0), metavar="ID", help="Make this broker the leader.")
@click.option("--keep", is_flag=True, help="Also make the new leader the preferred leader, so that the choice lasts.")
@click.option(
    "--preferred",
    is_flag=True,
    help="Run a preferred leader election.",
)
@click.option(
    "--unclean",
    is_flag=True,
    help="Run an unclean leader election, which can lose records.",
)
def transfer_leader(
    *, names: tuple[str, ...], leader_id: int | None, keep: bool, preferred: bool, unclean: bool
) -> None:
    """Make another in-sync replica the leader, without failed requests.

    \b
      kraft partition transfer-leader orders-0 --to 2 --keep
      kraft partition transfer-leader --preferred
      kraft partition transfer-leader orders --unclean

    The cluster hands a partition back to its first replica, the preferred leader, unless --keep puts the new leader
    first.

    --preferred makes the first replica the leader of each partition. Without names it covers all partitions, and skips
    and lists the partitions whose first replica is down, is out of sync or has a full disk.

    --unclean runs an unclean leader election: an out-of-sync replica leads a partition that has no leader. Without
    --to, it chooses the running replica with the best log: the latest leader epoch, and then the most records. It
    covers the partitions or topics that you name, or else all partitions. Records that the new leader lacks are no
    longer served, even if consumers have read them. A replica that returns with such records sets them aside, and kraft
    log can read them there. The command reports the loss before it asks for confirmation, and again afterwards.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    _check_options(names, leader_id, keep=keep, preferred=preferred, unclean=unclean)
    client = HttpClient.of(invocation)
    request: Election
    if preferred:
        request = {"election": "PREFERRED"}
    elif unclean:
        request = {"election": "UNCLEAN"}
    else:
        request = {"election": "DESIGNATED"}
    if leader_id is not None:
        request["leader_id"] = leader_id
    if not names:
        note_hidden_replicas(client)
    if unclean:
        rows = _unclean_partitions(client, names)
        if not rows:
            _report([], rows, f"Every partition{' of ' + ', '.join(names) if names else ''} has a leader.")
            return
        request["accept_data_loss"] = True
        confirm_loss(client, _question(rows), list(map(CALLS.elect_leaders, _requests_of(request, rows))))
    else:
        has_topics = preferred and names
        selections = _selections(client, names, prefers_topics=True) if has_topics else list(map(_as_partition, names))
        rows = partitions_of(client, selections)
    done, failures = _elect(client, request, rows)
    if preferred and not names:
        _finish_preferred(client, request, done)
        return
    _report(done, rows, "")
    if not (preferred or unclean):
        _prefer_leaders(client, done, rows, is_wanted=keep)
    if failures:
        if unclean:
            outcome = "got no leader"
        elif len(failures) > 1:
            outcome = "kept their leaders"
        else:
            outcome = "kept its leader"
        raise Failure(failures_text(failures, outcome))


def _check_options(names: Sequence[str], leader_id: int | None, *, keep: bool, preferred: bool, unclean: bool) -> None:
    if preferred and (leader_id is not None or unclean):
        raise click.UsageError("--preferred can't be combined with --to or --unclean.")
    if keep and (preferred or unclean):
        raise click.UsageError("--keep can't be combined with --preferred or --unclean.")
    if not (preferred or unclean or names):
        raise click.UsageError("Name the partitions, such as orders-0, or use --preferred or --unclean.")


def _prefer_leaders(
    client: HttpClient, done: Sequence[_Elected], rows: Sequence[PartitionData], *, is_wanted: bool
) -> None:
    """Put each new leader first among its partition's replicas, or else say that the choice may not last."""
    leaders = {key_of(row): leader for row in done if (leader := row["leader_id"]) is not None}
    others = [row for row in rows if leaders.get(key_of(row)) not in (None, row["replica_ids"][0])]
    if not others:
        return
    if not is_wanted:
        name = name_of(others[0])
        leader = leaders[key_of(others[0])]
        current().notice(
            f"The cluster may soon hand {name} back to its preferred leader, broker {others[0]['replica_ids'][0]}. To "
            f"prevent that: kraft partition transfer-leader {name} --to {leader} --keep"
        )
        return
    moves = []
    for row in others:
        if row["adding_replica_ids"] or row["removing_replica_ids"]:
            raise Failure(
                f"{name_of(row)} is being reassigned, so its preferred leader is unchanged: retry after the "
                f"reassignment"
            )
        leader = leaders[key_of(row)]
        before = tuple(row["replica_ids"])
        moves.append(Move(*key_of(row), before, (leader, *(broker_id for broker_id in before if broker_id != leader))))
    if failures := start_moves(client, moves, None):
        raise Failure(failures_text(failures, "got no new preferred leader"))
    # The cluster may have handed a partition back before its replicas had the new order.
    _, failures = _elect(client, {"election": "PREFERRED"}, others)
    if failures:
        raise Failure(failures_text(failures, "got a new preferred leader, which does not lead"))
    current().notice(f"Changed the preferred leader of {count(len(moves), 'partition')}.")


def _finish_preferred(client: HttpClient, request: Election, done: list[_Elected]) -> None:
    """Complete and report a preferred election for all partitions.

    Such an election silently skips the partitions whose leader can't change. They are requested again by name, so that
    the cluster gives a reason for each.
    """
    skipped = [row for row in list_partitions(client) if row["leader_id"] != row["replica_ids"][0]]
    later, failures = _elect(client, request, skipped) if skipped else ([], [])
    nothing_text = "No leader changed." if failures else "The first replica leads every partition already."
    _report([*done, *(row for row in later if row["changed"])], (), nothing_text)
    if failures:
        current().notice(f"kraft: {failures_text(failures, 'skipped')}")


def _as_partition(text: str) -> Selection:
    topic, number = parse_partition(text)
    return Selection(topic, (number,))


def _selections(client: HttpClient, names: Sequence[str], *, prefers_topics: bool) -> list[Selection]:
    """Parse arguments that each name a topic or a partition.

    A name such as `a-0` can be both a topic and partition 0 of topic `a`. If both exist, `prefers_topics` decides.
    """
    sizes = {topic["topic_name"]: topic["partitions_count"] for topic in list_topics(client, internal=True)}

    def select(text: str) -> Selection:
        topic, _, number = text.rpartition("-")
        if topic not in sizes or not (number.isascii() and number.isdecimal()):
            return parse_selection(text)
        if text in sizes and (prefers_topics or int(number) >= sizes[topic]):
            return Selection(text, None)
        return _as_partition(text)

    return [select(text) for text in names]


def _unclean_partitions(client: HttpClient, names: Sequence[str]) -> list[PartitionData]:
    """Return the partitions for an unclean election: each named partition, and the leaderless ones of named topics.

    Without names, return all partitions that have no leader.
    """
    if not names:
        return list_partitions(client, state="unavailable")
    selections = _selections(client, names, prefers_topics=False)
    named = {(topic, number) for topic, numbers in selections for number in numbers or ()}
    return [row for row in partitions_of(client, selections) if row["leader_id"] is None or key_of(row) in named]


def _question(rows: Sequence[PartitionData]) -> str:
    """Return the question before an unclean election."""
    named = ", ".join(map(name_of, rows[:NAMED_MAX])) + (", ..." if len(rows) > NAMED_MAX else "")
    question = (
        f"Elect a leader for {named if len(rows) == 1 else f'{len(rows):,} partitions ({named})'} that may lack "
        "acknowledged records, which other replicas then set aside?"
    )
    waiting = [row for row in rows if row["leader_id"] is None and _complete_replicas(row)]
    if not waiting:
        return question
    brokers = brokers_text(sorted({replica for row in waiting for replica in _complete_replicas(row)}))
    return f"Starting {brokers} would give {count(len(waiting), 'partition')} a leader with all records. {question}"


def _complete_replicas(row: PartitionData) -> list[int]:
    return [*row["in_sync_replica_ids"], *row["eligible_leader_replica_ids"]]


def _requests_of(request: Election, rows: Sequence[PartitionData]) -> list[Election]:
    names: list[NamedPartition] = [
        {"topic_name": row["topic_name"], "partition_id": row["partition_id"]} for row in rows
    ]
    starts = range(0, len(names), PARTITIONS_A_REQUEST)
    return [request | {"partitions": names[start : start + PARTITIONS_A_REQUEST]} for start in starts] or [request]


def _elect(
    client: HttpClient, request: Election, rows: Sequence[PartitionData]
) -> tuple[list[_Elected], list[PartitionFailure]]:
    """Request the election for these partitions, or for all if `rows` is empty. Return the successes and failures."""
    # A transfer without a named leader must not be retried, because each retry would choose yet another leader.
    may_repeat = "leader_id" in request or request["election"] != "DESIGNATED"
    before = {key_of(row): row["leader_id"] for row in rows}
    done: list[_Elected] = []
    failures: list[PartitionFailure] = []
    for some in _requests_of(request, rows):
        answer = client.api.using(repeatable=may_repeat).elect_leaders(some)
        done += [{**found, "leader_id_before": before.get(key_of(found))} for found in answer["successes"]]
        failures += answer["failures"]
    return done, failures


def _report(done: Sequence[_Elected], requested: Sequence[PartitionData], nothing_text: str) -> None:
    invocation = current()
    if invocation.is_machine_readable:
        print_rows(invocation, (), done)
    elif requested:
        for row in done:
            click.echo(f"{name_of(row)}: {_outcome_text(row)}")
    else:
        changed = f"Elected the first replica as leader of {count(len(done), 'partition')}."
        click.echo(changed if done else nothing_text)


def _outcome_text(row: _Elected) -> str:
    if not row["changed"]:
        return str(row["message"])
    before = row["leader_id_before"]
    text = f"broker {row['leader_id']} leads" + ("" if before is None else f", broker {before} did")
    return f"{text}. {row['loss']}" if "loss" in row else text
