"""`kraft inbox`: show and release what holds up an inbox."""

from typing import Any, Final

import click
import msgspec

from cli.jobs.failed_work import FailedWork, bytes_text, change_command, list_command, timestamp_of
from cli.jobs.failure_filters import time_text
from cli.jobs.service_calls import call_service
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, age, count, print_document
from kraft_log.inbox import InboxStatus, ParkedRecord

_HERE: Final = "cli.jobs.inbox"
COMMANDS: Final = {
    "status": (f"{_HERE}:status", "Count an inbox's parked records, and show its stopped partitions."),
    "parked": (f"{_HERE}:parked", "List an inbox's parked records with their errors."),
    "retry": (f"{_HERE}:retry", "Run parked records again."),
    "drop": (f"{_HERE}:drop", "Delete parked records without applying them."),
    "resume": (f"{_HERE}:resume", "Continue partitions that have stopped."),
    "reset": (f"{_HERE}:reset", "Apply all records again, to rebuild a projection."),
}
_COLUMNS: Final[Columns[dict[str, Any]]] = (
    Column("ID", lambda row: row["id"]),
    Column("STATUS", lambda row: row["status"]),
    Column("TOPIC", lambda row: row["topic"]),
    Column("PARTITION", lambda row: row["partition"]),
    Column("OFFSET", lambda row: row["offset"]),
    Column("KEY", lambda row: row["key"]),
    Column("FAILURES", lambda row: row["failures_count"], spare=1),
    Column("PARKED", lambda row: time_text(row["timestamp"]), wide=True),
    Column("VALUE", lambda row: row["value"], wide=True),
    Column("ERROR", lambda row: row["error"]),
)
_RISKS: Final = {
    "stored": "the stored offsets? Earlier records of their logs are skipped.",
    "oldest": "their oldest records? Records that were applied before are applied again.",
    "group": "the offsets of the group? The records before them are skipped.",
}
_inbox_argument: Final = click.argument("name", metavar="MODULE:INBOX")


def _document_of(found: ParkedRecord) -> dict[str, Any]:
    record = found.record
    return {
        "id": found.id,
        "status": found.status,
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "key": bytes_text(record.key),
        "value": bytes_text(record.value),
        "headers": record.text_headers,
        "failures_count": found.failures_count,
        "timestamp": timestamp_of(found.at),
        "error": found.error,
    }


_RECORDS: Final = FailedWork(
    service="inbox",
    noun="parked record",
    statuses={"failed": "that have no retry left"},
    listed_type=ParkedRecord,
    document_of=_document_of,
    columns=_COLUMNS,
    loss="Their records are then never applied.",
    risks={},
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def inbox() -> None:
    """Manage the parked records and the positions of a kraft_log.inbox.Inbox, which kraft work --inbox runs.

    These commands import the inbox from the working directory, and use its database. Only reset and resume --at group
    also contact the cluster.
    """


@command()
@_inbox_argument
def status(*, name: str) -> None:
    """Count an inbox's parked records, and show why partitions have stopped. kraft group describe shows its lag."""
    found = call_service("inbox", name, InboxStatus, "status")
    text = "No record is parked."
    if found.parked_count:
        text = (
            f"Parked: {count(found.parked_count, 'record')}, of which {found.failed_count:,} without a retry left. "
            f"The oldest has waited for {age(round(found.oldest_age_s * 1000))}."
        )
    stops = [
        printable(f"{partition} has stopped, because {why.replace('MODULE:INBOX', name)}")
        for partition, why in found.stopped_partitions.items()
    ]
    print_document(current(), msgspec.to_builtins(found), [*stops, text])


parked: Final = list_command(
    _RECORDS,
    "parked",
    """List an inbox's oldest parked records. --format wide adds their values, and -q prints only their ids.

    A retrying record runs again by itself, and a failed one waits for kraft inbox retry or drop. A blocked record
    waits behind an earlier one of its key.
    """,
)
retry: Final = change_command(
    _RECORDS,
    "retry",
    """Have the inbox run parked records again now: all, a selection, or those that you name.

    \b
      kraft inbox retry app.billing:inbox --summary
      kraft inbox retry app.billing:inbox --reason timeout --since -2h --dry-run
      kraft inbox retry app.billing:inbox --failed

    A record must match all filters. When one succeeds, the records that it has blocked follow.
    """,
)
drop: Final = change_command(
    _RECORDS, "drop", """Delete parked records without applying them. The next records of their keys then run."""
)


@command(needs={"--partition": "--topic"})
@_inbox_argument
@click.option("--at", required=True, metavar="WHERE", help="Continue at stored, oldest, group, or an offset.")
@click.option("--topic", metavar="TOPIC", help="Continue only this topic.")
@click.option("-p", "--partition", type=click.IntRange(min=0), metavar="N", help="Continue only this partition.")
def resume(*, name: str, at: str, topic: str | None, partition: int | None) -> None:
    """Continue the partitions that have stopped. kraft inbox status shows why, and names the options that fit.

    --at stored keeps each offset, and skips the log's earlier records. --at oldest applies every record that the log
    has, also those that were applied before. --at group continues behind a consumer of the inbox's group. An offset
    needs --topic and --partition, and also moves a partition that has not stopped.

    Afterwards each record adds its outbox rows, also if it has done so before.
    """
    is_offset = at.isascii() and at.isdecimal() and len(at) < 19
    if not is_offset and at not in _RISKS:
        raise click.UsageError(f"--at {printable(at)}: expected stored, oldest, group or an offset.")
    if is_offset and partition is None:
        raise click.UsageError("An offset needs --topic and --partition.")
    where = _RISKS.get(at, f"offset {at}? That skips or repeats the records in between.")
    current().confirm(f"Continue the partitions of {printable(name)} at {where}")
    resumed_count = call_service(
        "inbox", name, int, "resume", at=int(at) if is_offset else at, topic=topic, partition=partition
    )
    print_document(current(), {"resumed_count": resumed_count}, [f"Resumed {count(resumed_count, 'partition')}."])


@command()
@_inbox_argument
@click.option("--accept-loss", is_flag=True, help="Reset although the topics no longer have all records.")
@click.option("--resend", is_flag=True, help="Let the records that were applied add their outbox rows again.")
def reset(*, name: str, accept_loss: bool, resend: bool) -> None:
    """Delete an inbox's parked records, and apply all records again from the offsets at which it first began.

    To rebuild a projection, stop the inbox's instances, run this command, and only then empty the projection's tables.
    If the inbox has replaced a consumer, it begins at offset 0. The command changes nothing if the topics no longer
    have all these records.
    """
    current().confirm(f"Reset {printable(name)}? It loses its parked records, and applies all records again.")
    call_service("inbox", name, type(None), "reset", accept_loss=accept_loss, resend=resend)
    print_document(current(), {"is_reset": True}, ["The inbox applies all its records again."])
