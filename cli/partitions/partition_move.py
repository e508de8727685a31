"""`kraft partition move`: move partitions to other brokers, while clients use them.

`reassignment_plan.py` computes the moves, `reassignment_watch.py` waits for them. A broker that can't take replicas is
refused before any move starts.
"""

import json
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import click

from broker.configuration.units import parse_bytes_per_s
from cli.changes.questions import (
    confirm_changes,
)
from cli.client.bootstrap import default_cluster_of
from cli.client.cluster_partitions import (
    in_service,
    key_of,
    list_brokers,
    list_partitions,
    name_of,
    reassignments,
    target_of,
)
from cli.client.http_client import HttpClient
from cli.completion import complete_topics
from cli.partitions.arguments import Selection, check_brokers, parse_broker_ids, parse_selection, partitions_of
from cli.partitions.disk_space import crowded_brokers
from cli.partitions.hidden_replicas import note_hidden_replicas
from cli.partitions.reassignment_watch import MoveRow, ReassignmentWatch
from cli.partitions.state_texts import brokers_text, failures_text
from cli.records.inputs.line_source import stdin_descriptor
from cli.records.inputs.record_documents import unique_fields
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.rendering import Column, Columns, count, print_rows, size
from kraft_log.api_types import NamedPartition, PartitionData, PartitionFailure, Reassignment, Reassignments
from kraft_log.core.access.saved_text import decode_text
from kraft_log.core.protocol.error_codes import PARTITION_NOT_FOUND, TOPIC_NOT_FOUND
from kraft_log.core.requests.session import CALLS
from metadata.broker_settings import DISK_PERCENT_MAX
from metadata.locations import location_of
from metadata.reassignment_plan import Move, Placement, PlanError, move_away, spread_over

NO_THROTTLE: Final = "none"
NOTHING_TO_MOVE: Final = "Nothing to move: all replicas are in place."
AT_ONCE: Final = 10_000
GONE: Final = (404, TOPIC_NOT_FOUND, PARTITION_NOT_FOUND)
"""The error codes of a reassignment, topic or partition that does not exist."""
_COLUMNS: Final[Columns[dict[str, object]]] = (
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("FROM", lambda row: row["replica_ids_before"]),
    Column("TO", lambda row: row["replica_ids"]),
    Column("COPIED TO", lambda row: row["copied_to"] or None),
)
_EXAMPLE: Final = '{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[2,3]}]}'
_ANY_DIRECTORY: Final = "any"
Plan = dict[tuple[str, int], tuple[int, ...]]


def parse_throttle(text: str) -> int | str:
    """Parse a rate or `none`."""
    if text == NO_THROTTLE:
        return text
    try:
        return parse_bytes_per_s(text)
    except ValueError as error:
        raise click.BadParameter(f"{text}: expected {error}, or none.") from None


throttle_option: Final = click.option(
    "--throttle",
    type=parse_throttle,
    metavar="RATE",
    help="Limit how fast each broker copies replicas, such as 50MB/s. Use none for no limit.",
)


@command(takes={"--cancel": "--all --plan --wait --dry-run"})
@click.argument("names", metavar="[TOPIC[:PARTITION,...]...]", nargs=-1, shell_complete=complete_topics)
@click.option("--to", "to_text", metavar="IDS", help="The target brokers, such as 2,3,4.")
@click.option("--from", "from_text", metavar="IDS", help="Replace only the replicas on these brokers.")
@click.option(
    *("--plan", "plan_file"),
    metavar="FILE",
    help="Read a JSON plan of kafka-reassign-partitions from FILE, or from stdin if FILE is -.",
)
@click.option("--all", "is_all", is_flag=True, help="Move all partitions of the cluster.")
@click.option(
    *("-r", "--replication-factor"),
    type=click.IntRange(min=1),
    metavar="N",
    help="Change the partitions to N replicas.  [default: unchanged]",
)
@throttle_option
@click.option("--wait/--no-wait", "waits", default=True, help="Wait until all partitions are moved.  [default: --wait]")
@click.option("--cancel", is_flag=True, help="Cancel running reassignments, and keep the old replicas.")
@click.option("--dry-run", is_flag=True, help="Only show the plan, or what --cancel would cancel.")
def move(
    *,
    names: tuple[str, ...],
    to_text: str | None,
    from_text: str | None,
    plan_file: str | None,
    is_all: bool,
    replication_factor: int | None,
    throttle: int | str | None,
    waits: bool,
    cancel: bool,
    dry_run: bool,
) -> None:
    """Reassign partitions to other brokers, without downtime.

    \b
      kraft partition move orders --to 2,3,4        all replicas to these brokers
      kraft partition move orders:0,2 --to 4,1      these partitions only
      kraft partition move orders --to 1,2,3 -r 3   and change to 3 replicas
      kraft partition move --all --from 4           as kraft broker drain 4
      kraft partition move --plan moves.json        a plan in Kafka's format
      kraft partition move orders --cancel

    Replicas and leaders are spread evenly, with as few copies as possible. The old replicas are removed once the new
    ones are in sync. Reassignments continue if you interrupt this command, and kraft partition list --reassigning shows
    them.
    """  # noqa: D301 - click's mark for "keep these lines"
    has_target = (to_text, from_text, replication_factor) != (None, None, None)
    if plan_file is not None and (names or is_all or has_target):
        raise click.UsageError("--plan names partitions and brokers itself: leave out the others.")
    if plan_file is None and bool(names) == is_all:
        raise click.UsageError("Name topics (orders) or partitions (orders:0,2), or use --all or --plan.")
    wanted = {} if plan_file is None else read_plan(plan_file)
    selections = _selections(wanted) or [parse_selection(text) for text in names]
    invocation = current()
    if plan_file is not None and not wanted:
        _show(invocation, [])
        return
    client = HttpClient.of(invocation)
    if cancel:
        _cancel(invocation, client, selections, dry_run=dry_run)
        return
    if not wanted and not has_target:
        raise click.UsageError("Name the target: --to 2,3,4 (or --from, or -r).")
    to = () if to_text is None else parse_broker_ids(to_text, "--to")
    leaving = () if from_text is None else parse_broker_ids(from_text, "--from")
    rows = partitions_of(client, selections) if selections else list_partitions(client)
    if not selections:
        note_hidden_replicas(client, leaving)
    if wanted:
        moves = _moves_of_plan(client, rows, wanted)
    else:
        moves = plan(client, rows, to=to, leaving=leaving, replication_factor=replication_factor)
    _note_kept_leaders(rows, moves, to)
    if dry_run:
        _show(invocation, moves)
        check_moves(client, moves)
        return
    _show_outcome(invocation, run_moves(invocation, client, moves, throttle=throttle, waits=waits))


def _show_outcome(invocation: Invocation, done: Sequence[MoveRow]) -> None:
    if invocation.format == "json":
        print_rows(invocation, (), done)
    elif not done and not invocation.is_machine_readable:
        click.echo(NOTHING_TO_MOVE)


def _note_kept_leaders(rows: Sequence[PartitionData], moves: Sequence[Move], to: Sequence[int]) -> None:
    """Say how to choose a leader, if the operator seems to have meant that by the order of `--to`."""
    if not moves and (len(rows) == 1 or sorted(to) != list(to)):
        meant = (row for row in rows if set(target_of(row)) == set(to) and target_of(row)[0] != to[0])
        if row := next(meant, None):
            current().notice(
                f"The order of --to does not choose the leader. To keep broker {to[0]} as a leader: "
                f"kraft partition transfer-leader {name_of(row)} --to {to[0]} --keep"
            )


def plan(
    client: HttpClient,
    rows: Sequence[PartitionData],
    *,
    to: Sequence[int] = (),
    leaving: Sequence[int] = (),
    replication_factor: int | None = None,
) -> list[Move]:
    """Return the moves that spread the partitions in `rows` over the brokers `to`.

    If `to` is empty, all brokers that are in service and not drained are candidates. If `leaving` is given, only the
    replicas on those brokers are replaced.
    """
    brokers = list_brokers(client)
    check_brokers(brokers, to, must_serve=True)
    check_brokers(brokers, leaving, must_serve=False)
    if both := sorted(set(to) & set(leaving)):
        raise Failure(f"{brokers_text(both)} can't be in both --from and --to", ExitCode.USAGE)
    locations = {broker["broker_id"]: location_of(broker["rack"], broker["peer"]["host"]) for broker in brokers}
    candidates = list(to) or [
        broker["broker_id"] for broker in brokers if in_service(broker) and not broker.get("is_drained")
    ]
    partitions = [_placement(row) for row in rows]
    receivers = set(candidates).difference(leaving)
    crowded = crowded_brokers(client, brokers) & receivers
    if crowded == receivers:
        crowded.clear()  # there is no choice
    if crowded:
        current().notice(f"Avoiding {brokers_text(sorted(crowded))} where possible: a disk is past {DISK_PERCENT_MAX}.")
    try:
        if not leaving:
            return spread_over(
                partitions, candidates, replication_factor=replication_factor, locations=locations, crowded=crowded
            )
        everything = [_placement(row) for row in list_partitions(client)]
        return move_away(
            partitions,
            set(leaving),
            candidates,
            replication_factor=replication_factor,
            locations=locations,
            everything=everything,
            crowded=crowded,
        )
    except PlanError as error:
        adding = "kraft up --add 1" if default_cluster_of(client.servers) else "kraft node --join"
        raise Failure(f"{error}: add one ({adding}), or ask for fewer with -r", ExitCode.CONFLICT) from None


def _selections(wanted: Plan) -> list[Selection]:
    by_topic: dict[str, list[int]] = {}
    for topic, partition in wanted:
        by_topic.setdefault(topic, []).append(partition)
    return [Selection(topic, tuple(partitions)) for topic, partitions in by_topic.items()]


def _moves_of_plan(client: HttpClient, rows: Sequence[PartitionData], wanted: Plan) -> list[Move]:
    """Return the moves for the partitions whose replicas `--plan` changes.

    Only the brokers that must copy a partition have to be in service.
    """
    moves = [Move(*key_of(row), tuple(target_of(row)), wanted[key_of(row)]) for row in rows]
    check_brokers(
        list_brokers(client), sorted({broker_id for move in moves for broker_id in move.copied}), must_serve=True
    )
    return [move for move in moves if move.replicas != move.before]


def _placement(row: PartitionData) -> Placement:
    return Placement(*key_of(row), tuple(target_of(row)), tuple(row["in_sync_replica_ids"]))


def run_moves(
    invocation: Invocation, client: HttpClient, moves: Sequence[Move], *, throttle: int | str | None, waits: bool
) -> list[MoveRow]:
    """Start the moves, wait for them if `waits` is set, and return their outcomes.

    The outcomes are also printed, except with `--format json`, where the caller prints them as one array.
    """
    reassignments = [CALLS.update_reassignments(request) for request in _requests_of(moves)]
    confirm_changes(client, f"Move {count(len(moves), 'partition')}", reassignments)
    if throttle == NO_THROTTLE:
        client.api.update_replication_throttle({"bytes_per_s": None})
    if not moves:
        return []
    limit = throttle if isinstance(throttle, int) else None
    invocation.notice(_start_message(client, moves, limit))
    failures = start_moves(client, moves, limit)
    refused = {key_of(failure) for failure in failures}
    watch = ReassignmentWatch(invocation, client, [move for move in moves if move[:2] not in refused])
    if waits:
        watch.wait()
        if limit is not None:
            _remove_throttle(client)
    rows = watch.report(waited=waits)
    if waits:
        _elect_first_replicas(client, [move for move in moves if move[:2] not in refused])
    if failures:
        raise Failure(failures_text(failures, "could not be moved"))
    return rows


def check_moves(client: HttpClient, moves: Sequence[Move]) -> None:
    """Raise the Failure with which the cluster would refuse the moves, but start none."""
    if failures := start_moves(client, moves, None, validate_only=True):
        raise Failure(failures_text(failures, "could not be moved"))


def _requests_of(moves: Sequence[Move]) -> Iterator[Reassignments]:
    for start in range(0, len(moves), AT_ONCE):
        yield {
            "reassignments": [
                {"topic_name": move.topic, "partition_id": move.partition, "replicas": list(move.replicas)}
                for move in moves[start : start + AT_ONCE]
            ]
        }


def start_moves(
    client: HttpClient, moves: Sequence[Move], limit: int | None, *, validate_only: bool = False
) -> list[PartitionFailure]:
    """Start the moves; returns those that were refused."""
    failures: list[PartitionFailure] = []
    for request in _requests_of(moves):
        if validate_only:
            request["validate_only"] = True
        if limit is not None:
            request["throttle_bytes_per_s"] = limit
        failures += client.api.update_reassignments(request)["failures"]
    return failures


def _start_message(client: HttpClient, moves: Sequence[Move], limit: int | None) -> str:
    """The message at the start: what is copied where, and the throttle."""
    copies = sum(len(move.copied) for move in moves)
    receivers = sorted({broker for move in moves for broker in move.copied})
    text = f"Moving {count(len(moves), 'partition')}"
    text += f": {count(copies, 'replica')} to copy to {brokers_text(receivers)}" if receivers else ": nothing to copy"
    if limit is None:
        limit = client.api.get_replication_throttle()["bytes_per_s"]
        return f"{text}, at most {size(limit)}/s (set earlier; --throttle none removes it)." if limit else f"{text}."
    return f"{text}, at most {size(limit)}/s."


def _remove_throttle(client: HttpClient) -> None:
    """Remove this move's throttle, unless another reassignment is in progress."""
    if not reassignments(client):
        client.api.update_replication_throttle({"bytes_per_s": None})


def _elect_first_replicas(client: HttpClient, moves: Sequence[Move]) -> None:
    """Make the first replica the leader where a move has changed it, without waiting for the automatic balancing."""
    wanted: list[NamedPartition] = [
        {"topic_name": move.topic, "partition_id": move.partition}
        for move in moves
        if move.replicas[0] != move.before[0]
    ]
    for start in range(0, len(wanted), AT_ONCE):
        client.api.elect_leaders({"election": "PREFERRED", "partitions": wanted[start : start + AT_ONCE]})


def _show(invocation: Invocation, moves: Sequence[Move]) -> None:
    rows = [
        {
            "topic_name": move.topic,
            "partition_id": move.partition,
            "replica_ids_before": list(move.before),
            "replica_ids": list(move.replicas),
            "copied_to": list(move.copied),
        }
        for move in moves
    ]
    if rows or invocation.is_machine_readable:
        print_rows(invocation, _COLUMNS, rows)
    else:
        click.echo(NOTHING_TO_MOVE)


def _cancel(invocation: Invocation, client: HttpClient, selections: Sequence[Selection], *, dry_run: bool) -> None:
    """Cancel the reassignments of the selected partitions, or of all partitions if `selections` is empty."""
    moving = reassignments(client)
    if selections:
        wanted = {key_of(row) for row in partitions_of(client, selections)}
        moving = {key: row for key, row in moving.items() if key in wanted}
    cancellations: list[Reassignment] = [
        {"topic_name": topic, "partition_id": partition, "replicas": None} for topic, partition in moving
    ]
    failures: list[PartitionFailure] = []
    for start in range(0, len(cancellations), AT_ONCE):
        answer = client.api.using(repeatable=False).update_reassignments(
            {"reassignments": cancellations[start : start + AT_ONCE], "validate_only": dry_run}
        )
        for failure in answer["failures"]:
            moving.pop(key_of(failure), None)
            # A move that has just finished was not cancelled, but that is no failure.
            if failure["error_code"] not in GONE:
                failures.append(failure)
    done = [{"topic_name": topic, "partition_id": partition, "state": "cancelled"} for topic, partition in moving]
    if dry_run:
        _show_cancellations(invocation, list(moving))
    elif invocation.is_machine_readable:
        print_rows(invocation, (), done)
    elif done:
        click.echo(f"Cancelled the reassignment of {count(len(done), 'partition')}.")
    elif not failures:
        click.echo("No reassignment is running.")
    if failures:
        raise Failure(failures_text(failures, "could not be cancelled"))


def _show_cancellations(invocation: Invocation, moving: Sequence[tuple[str, int]]) -> None:
    rows: list[dict[str, object]] = [{"topic_name": topic, "partition_id": partition} for topic, partition in moving]
    if rows or invocation.is_machine_readable:
        print_rows(invocation, _COLUMNS[:2], rows)
    invocation.notice(f"Dry run: this would cancel the reassignment of {count(len(rows), 'partition')}.")


def read_plan(path: str) -> Plan:
    """Read the JSON of `kafka-reassign-partitions`: which brokers each partition gets, the preferred leader first.

    Read a plan from a file, or from stdin for `-`, and return the replicas of each (topic, partition).

    Raise Failure, naming the faulty entry, if the plan is invalid.
    """
    try:
        with open(stdin_descriptor() if path == "-" else Path(path), "rb", closefd=path != "-") as file:
            return _plan(json.loads(decode_text(file.read()), object_pairs_hook=unique_fields))
    except OSError as error:
        reason = str(error.strerror)
    except json.JSONDecodeError as error:
        reason = f"line {error.lineno} is not JSON ({error.msg}): the file must hold one plan, such as {_EXAMPLE}"
    except (ValueError, RecursionError) as error:
        reason = str(error)
    raise Failure(f"--plan {path}: {reason}", ExitCode.USAGE)


def _plan(document: Any) -> Plan:
    entries = document.get("partitions") if isinstance(document, dict) else None
    # The plan of `kraft partition balance` is empty if the load is even. Any other empty plan is a mistake.
    if not isinstance(entries, list) or not (entries or "is_balanced" in document):
        raise ValueError(f"it names no partitions: expected {_EXAMPLE}")
    if document.get("version", 1) != 1:
        raise ValueError("version must be 1")
    plan: Plan = {}
    for number, entry in enumerate(entries, 1):
        match entry:
            case {"topic": str(topic), "partition": partition, "replicas": [*replicas]} if topic and all(
                type(given_id) is int and given_id >= 0 for given_id in (partition, *replicas)
            ):
                name = f"{topic}-{partition}"
            case _:
                raise ValueError(f"entry {number} needs topic, partition and replicas, as in {_EXAMPLE}")
        if (topic, partition) in plan:
            raise ValueError(f"{name} occurs twice")
        if not replicas or len(set(replicas)) < len(replicas):
            raise ValueError(f"{name} needs at least one replica, and each broker once")
        directories = entry.get("log_dirs") or []
        if not isinstance(directories, list) or any(directory != _ANY_DIRECTORY for directory in directories):
            raise ValueError(f'{name}: a broker chooses the log directory itself: remove log_dirs, or write "any"')
        plan[topic, partition] = tuple(replicas)
    return plan
