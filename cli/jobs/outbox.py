"""`kraft outbox`: show and release what holds up an outbox."""

from typing import Any, Final

import click
import msgspec

from cli.jobs.failed_work import FailedWork, bytes_text, change_command, list_command, timestamp_of
from cli.jobs.failure_filters import time_text
from cli.jobs.service_calls import call_service
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, age, count, print_document
from kraft_log.outbox import FailedRow, OutboxStatus

_HERE: Final = "cli.jobs.outbox"
COMMANDS: Final = {
    "status": (f"{_HERE}:status", "Count an outbox's waiting and failed rows."),
    "failed": (f"{_HERE}:failed", "List an outbox's failed rows with their errors."),
    "retry": (f"{_HERE}:retry", "Have the relay send failed rows again."),
    "drop": (f"{_HERE}:drop", "Delete failed rows without sending them."),
}


def _document_of(row: FailedRow) -> dict[str, Any]:
    return {
        "id": row.id,
        "status": row.status,
        "topic": row.topic,
        "key": bytes_text(row.key),
        "value": bytes_text(row.value),
        "timestamp": timestamp_of(row.at),
        "error": row.error,
    }


_ROWS: Final = FailedWork(
    service="outbox",
    noun="failed row",
    statuses={"refused": "that the cluster has refused", "in_doubt": "that may have been written"},
    listed_type=FailedRow,
    document_of=_document_of,
    columns=(
        Column("ID", lambda row: row["id"]),
        Column("STATUS", lambda row: row["status"]),
        Column("TOPIC", lambda row: row["topic"]),
        Column("KEY", lambda row: row["key"]),
        Column("ADDED", lambda row: time_text(row["timestamp"]), wide=True),
        Column("VALUE", lambda row: row["value"], wide=True),
        Column("ERROR", lambda row: row["error"]),
    ),
    loss="A row that has not been written is then lost.",
    risks={"in_doubt": "may have been written already, and would then be in their topic twice"},
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def outbox() -> None:
    """Manage the failed rows of a kraft_log.outbox.Outbox, whose relay kraft work --outbox runs.

    These commands import the outbox from the working directory, and use its database. They do not contact the cluster.
    """


@command()
@click.argument("name", metavar="MODULE:OUTBOX")
def status(*, name: str) -> None:
    """Count the rows that an outbox has not sent, and show how long the oldest has waited."""
    found = call_service("outbox", name, OutboxStatus, "status")
    lines = [f"Waiting: {count(found.waiting_count, 'row')}. Delayed: {found.delayed_count:,}."]
    lines.append(f"Failed: {found.failed_count:,}. Blocked by a failed row: {found.blocked_count:,}.")
    if found.oldest_age_s:
        lines.append(f"The oldest row has been due for {age(round(found.oldest_age_s * 1000))}.")
    for table, rows_count in found.unread_counts.items():
        lines.append(f"No relay reads the {count(rows_count, 'row')} in {printable(table)}.")
    if found.needs_upgrade:
        lines.append("The tables need an upgrade: call Outbox.create_tables, or run Django's migrate.")
    print_document(current(), msgspec.to_builtins(found), lines)


failed: Final = list_command(
    _ROWS,
    "failed",
    """List an outbox's oldest failed rows. --format wide adds their values, and -q prints only their ids.

    A refused row is not in its topic, and a row that is in_doubt may be. Both hold back the later rows of their key.
    """,
)
retry: Final = change_command(
    _ROWS,
    "retry",
    """Have the relay send failed rows again: all, a selection, or those that you name.

    \b
      kraft outbox retry app.db:outbox --summary
      kraft outbox retry app.db:outbox --reason "no topic" --since -2h --dry-run
      kraft outbox retry app.db:outbox --refused

    A row must match all filters. A script needs -y for rows that are in doubt, because they may leave twice.
    """,
)
drop: Final = change_command(
    _ROWS, "drop", """Delete failed rows without sending them. The next rows of their keys then leave."""
)
