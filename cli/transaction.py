"""`kraft transaction`: list, describe and abort transactions."""

from collections.abc import Iterator, Sequence
from functools import partial
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qs, urlsplit

import click

from cli.changes.questions import (
    confirm_loss,
)
from cli.client.cluster_partitions import name_of, without_links
from cli.client.http_client import HttpClient, RequestFailure
from cli.completion import complete_partitions, complete_transactions
from cli.partitions.arguments import parse_partition
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.output import print_data
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, duration, facts_line, print_document, print_rows, table_lines
from kraft_log.api_types import HangingTransactionData, TransactionData, TransactionPartitionData
from kraft_log.core.requests.session import CALLS

_HERE: Final = "cli.transaction"
COMMANDS: Final = {
    "list": (f"{_HERE}:list_transactions", "List transactional ids, or hanging transactions."),
    "describe": (f"{_HERE}:describe", "Show a transaction with its partitions."),
    "abort": (f"{_HERE}:abort", "Abort a transaction, so that it no longer blocks consumers."),
}
PAGE_MAX: Final = 1_000


@click.group(cls=LazyGroup, lazy=COMMANDS)
def transaction() -> None:
    """List, describe and abort transactions."""


# -- list -------------------------------------------------------------------------------------------------------------

_COLUMNS: Final[Columns[TransactionData]] = (
    Column("TRANSACTIONAL-ID", lambda row: row["transactional_id"]),
    Column("STATE", lambda row: row["state"]),
    Column("OPEN-FOR", lambda row: duration(row["open_ms"])),
    Column("TIMEOUT", lambda row: duration(row["timeout_ms"]), spare=1),
    Column("#PARTITIONS", lambda row: row["partitions_count"], spare=2),
    Column("PRODUCER-ID", lambda row: row["producer_id"]),
    Column("EPOCH", lambda row: row["producer_epoch"], wide=True),
    Column("COORDINATOR", lambda row: row["coordinator_id"], wide=True),
)
_HANGING_COLUMNS: Final[Columns[HangingTransactionData]] = (
    Column("CAUSE", lambda row: row["cause"]),
    Column("OPEN-IN", lambda row: None if row["first_offset"] is None else name_of(row)),
    Column("PRODUCER-ID", lambda row: row["producer_id"]),
    Column("FIRST-OFFSET", lambda row: row["first_offset"], spare=1),
    Column("TRANSACTIONAL-ID", lambda row: row["transactional_id"]),
)


@command("list", only_prints=True)
@click.argument("text", required=False)
@click.option(
    *("--open", "only_open"),
    is_flag=True,
    help="List only the ids whose transaction is ongoing, or is being committed or aborted.",
)
@click.option("--hanging", is_flag=True, help="List hanging transactions, and how to end each.")
@click.option(
    "--limit", type=click.IntRange(min=1), default=PAGE_MAX, show_default=True, help="List at most this many."
)
def list_transactions(*, text: str | None, only_open: bool, hanging: bool, limit: int) -> None:
    """List all transactional ids, or only the ids that contain TEXT, ignoring case. With -q, print only the ids.

    If a broker does not respond, the command lists the other brokers' ids and exits with code 5.
    """
    if hanging and (only_open or text):
        raise click.UsageError("--hanging takes neither --open nor TEXT.")
    invocation = current()
    client = HttpClient.of(invocation)
    rows: Sequence[object]
    if hanging:
        listed = client.api.list_hanging_transactions()
        total = listed["total_count"]
        unanswered = sorted(listed["unanswered"])
        rows = stuck = list(map(without_links, listed["data"]))[:limit]
        show = partial(_print_hanging, invocation, stuck)
    else:
        ids, total, unanswered = _read_pages(client, text, only_open=only_open, limit=limit)
        rows = ids
        show = partial(_print_ids, invocation, ids)
    if rows or invocation.is_machine_readable:
        show()
        client.say_if_limited(invocation)
    elif not unanswered:
        nothing = (
            client.among_visible("No such transactional ids.")
            if only_open or text
            else client.empty_text("transactional ids", ".")
        )
        invocation.notice("No hanging transactions." if hanging else nothing)
    if total > len(rows):
        click.echo(f"Showing {len(rows):,} of {total:,}{'' if hanging else ': give TEXT, or --limit'}.", err=True)
    if unanswered:
        raise Failure(f"the list may be incomplete: {'; '.join(unanswered)}", ExitCode.UNAVAILABLE)


def _read_pages(
    client: HttpClient, text: str | None, *, only_open: bool, limit: int
) -> tuple[list[TransactionData], int, list[str]]:
    """Return up to `limit` transactions, the total number of matches, and reasons why some may be missing."""
    rows: list[TransactionData] = []
    unanswered: set[str] = set()
    api = client.api.using(first_page=True)
    after = None
    while True:
        page = api.list_transactions(
            limit=min(limit, PAGE_MAX), state="open" if only_open else None, contains=text or None, after=after
        )
        rows += map(without_links, page["data"])
        unanswered.update(page["unanswered"])
        if len(rows) >= limit or page["metadata"]["next"] is None:
            return rows[:limit], page["total_count"], sorted(unanswered)
        after = parse_qs(urlsplit(page["metadata"]["next"]).query)["after"][0]


def _print_ids(invocation: Invocation, rows: list[TransactionData]) -> None:
    if invocation.quiet and not invocation.is_machine_readable:
        for name in (row["transactional_id"] for row in rows):
            print_data(name)
    else:
        print_rows(invocation, _COLUMNS, rows)


def _print_hanging(invocation: Invocation, rows: list[HangingTransactionData]) -> None:
    print_rows(invocation, _HANGING_COLUMNS, rows)
    if not invocation.is_machine_readable:
        for advice in dict.fromkeys(row["advice"] for row in rows):
            invocation.notice(f"  - {advice}")


# -- describe ---------------------------------------------------------------------------------------------------------

_PARTITION_COLUMNS: Final[Columns[TransactionPartitionData]] = (
    Column("PARTITION", name_of),
    Column("LEADER", lambda row: row["leader_id"]),
    Column("PROBLEM", lambda row: row["problem"]),
)


@command(only_prints=True)
@click.argument("name", metavar="ID", shell_complete=complete_transactions)
def describe(*, name: str) -> None:
    """Show a transactional id and the partitions of its open transaction.

    The column PROBLEM says why a partition can't take the transaction's commit or abort marker at present.
    """
    invocation = current()
    found = without_links(HttpClient.of(invocation).api.get_transaction(name))
    print_document(invocation, found, _description(found))


def _description(found: TransactionData) -> Iterator[str]:
    yield facts_line(
        [f"{column.heading.strip('#').title().replace('-', '')}: {column.text(found)}" for column in _COLUMNS]
    )
    if cells := [[column.text(row) for column in _PARTITION_COLUMNS] for row in found["partitions"]]:
        yield from table_lines([column.heading for column in _PARTITION_COLUMNS], cells)


# -- abort ------------------------------------------------------------------------------------------------------------


@command()
@click.argument("name", metavar="[ID]", required=False, shell_complete=complete_transactions)
@click.option(
    "--partition",
    metavar="TOPIC-N",
    shell_complete=complete_partitions,
    help="The partition of the orphaned transaction.",
)
@click.option(
    "--producer-id", type=click.IntRange(min=0), metavar="N", help="The producer id of the orphaned transaction."
)
def abort(*, name: str | None, partition: str | None, producer_id: int | None) -> None:
    """Abort a transaction, so that read_committed consumers skip its records and continue. This can't be undone.

    \b
      kraft transaction abort billing-1
      kraft transaction abort --partition orders-0 --producer-id 7

    The first form aborts an ongoing transaction in all its partitions, as its timeout would. The second form is for an
    orphan: a transaction that is open in a partition although no coordinator knows it. `kraft transaction list
    --hanging` shows orphans. The second form is refused if a coordinator knows the transaction or does not respond.

    A terminal asks first, and a script needs -y.
    """  # noqa: D301 - click's mark for "keep these lines"
    if name is not None and partition is None and producer_id is None:
        _abort_by_id(current(), name)
    elif name is None and partition is not None and producer_id is not None:
        _abort_orphan(current(), *parse_partition(partition), producer_id)
    else:
        raise click.UsageError("Give either a transactional id, or --partition and --producer-id.")


def _abort_by_id(invocation: Invocation, name: str) -> None:
    shown = printable(name)
    client = HttpClient.of(invocation)
    meant = _find_open(client, name) if invocation.may_ask else None
    abort = CALLS.abort_transaction(name, start_timestamp=meant["start_timestamp"] if meant else None)
    details = list(_description(meant)) if meant else []
    confirm_loss(client, f"Abort the transaction of '{shown}'?", [abort], details=details)
    found = without_links(client.ask(abort))
    lines = [f"The transaction of '{shown}' is aborted."]
    if found["state"] == "PrepareAbort":
        partitions = count(found["partitions_count"], "partition")
        lines += [f"It is not complete yet in its {partitions}:", *_description(found)]
    print_document(invocation, found, [] if invocation.quiet else lines)


def _find_open(client: HttpClient, name: str) -> TransactionData | None:
    """Return the transaction that the question is about, or None if the user may only abort it."""
    try:
        found = client.api.get_transaction(name)
    except RequestFailure as failure:
        if failure.status == HTTPStatus.FORBIDDEN:
            return None
        raise
    if found["state"] == "Empty":
        raise Failure(f"'{printable(name)}' has begun no transaction", ExitCode.CONFLICT)
    return found


def _abort_orphan(invocation: Invocation, topic: str, partition: int, producer_id: int) -> None:
    which = f"transaction of producer {producer_id} in {printable(topic)}-{partition}"
    client = HttpClient.of(invocation)
    abort = CALLS.abort_hanging_transaction(topic, partition, {"producer_id": producer_id})
    confirm_loss(client, f"Abort the {which}?", [abort])
    found = client.ask(abort, retry=False)
    line = f"The {which} is aborted, from offset {found['first_offset']} on."
    print_document(invocation, found, [] if invocation.quiet else [line])
