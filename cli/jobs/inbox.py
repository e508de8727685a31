"""`kraft inbox`: show and release what holds up an inbox.

Its state is in the application's database, so each command has a process of `function_host.py` import the inbox.
"""

import socket
import subprocess
from typing import Any, Final, TypeVar

import click
import msgspec

from cli.client.http_client import HttpClient
from cli.jobs.function_environment import function_environment
from cli.jobs.function_host import HostOptions, InboxCall, InboxResult, Unusable, host_command, read_messages
from cli.jobs.object_names import is_object_name
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.output import print_data
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, age, count, print_document, print_rows
from kraft_log.inbox import InboxStatus, ParkedRecord

T = TypeVar("T")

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
    Column("VALUE", lambda row: row["value"], wide=True),
    Column("ERROR", lambda row: row["error"]),
)
_RISKS: Final = {
    "stored": "the stored offsets? Earlier records of their logs are skipped.",
    "oldest": "their oldest records? Records that were applied before are applied again.",
    "group": "the offsets of the group? The records before them are skipped.",
}
_inbox_argument: Final = click.argument("name", metavar="MODULE:INBOX")
_ids_argument: Final = click.argument("ids", metavar="[ID...]", nargs=-1)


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
    found = _call(name, InboxStatus, "status")
    text = "No record is parked."
    if found.parked_count:
        text = (
            f"Parked: {count(found.parked_count, 'record')}, of which {found.failed_count:,} without a retry left. "
            f"The oldest has waited for {age(round(found.oldest_age_s * 1000))}."
        )
    stops = [
        printable(f"{partition} has stopped, because {why}") for partition, why in found.stopped_partitions.items()
    ]
    print_document(current(), msgspec.to_builtins(found), [text, *stops])


@command()
@_inbox_argument
@click.option("--limit", type=click.IntRange(1), default=100, metavar="N", help="List N records.  [default: 100]")
def parked(*, name: str, limit: int) -> None:
    """List an inbox's oldest parked records. --format wide adds their values, and -q prints only their ids.

    A retrying record runs again by itself, and a failed one waits for kraft inbox retry or drop. A blocked record
    waits behind an earlier one of its key.
    """
    invocation = current()
    rows = [_document_of(found) for found in _call(name, list[ParkedRecord], "parked", limit=limit)]
    if invocation.quiet and not invocation.is_machine_readable:
        for row in rows:
            print_data(row["id"])
    elif rows or invocation.is_machine_readable:
        print_rows(invocation, _COLUMNS, rows)
    else:
        invocation.notice("No record is parked.")


@command()
@_inbox_argument
@_ids_argument
@click.option("--failed", is_flag=True, help="Retry all records that have no retry left.")
def retry(*, name: str, ids: tuple[str, ...], failed: bool) -> None:
    """Have the inbox run parked records again now. When one succeeds, the records that it has blocked follow."""
    retried_count = _call(name, int, "retry", records=_chosen(ids, failed=failed))
    print_document(current(), {"retried_count": retried_count}, [f"Retrying {count(retried_count, 'record')}."])
    _check_all_found(ids, retried_count, "parked, or blocked by an earlier record of its key")


@command()
@_inbox_argument
@_ids_argument
@click.option("--failed", is_flag=True, help="Drop all records that have no retry left.")
def drop(*, name: str, ids: tuple[str, ...], failed: bool) -> None:
    """Delete parked records without applying them. The next records of their keys then run."""
    records = _chosen(ids, failed=failed)
    which = "all failed records" if failed else count(len(records), "record")
    current().confirm(f"Drop {which} of {printable(name)}? They will never be applied.")
    dropped_count = _call(name, int, "drop", records=records)
    print_document(current(), {"dropped_count": dropped_count}, [f"Dropped {count(dropped_count, 'record')}."])
    _check_all_found(ids, dropped_count, "parked")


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
    resumed_count = _call(name, int, "resume", at=int(at) if is_offset else at, topic=topic, partition=partition)
    print_document(current(), {"resumed_count": resumed_count}, [f"Resumed {count(resumed_count, 'partition')}."])


@command()
@_inbox_argument
@click.option("--accept-loss", is_flag=True, help="Reset although the topics no longer have all records.")
@click.option("--resend", is_flag=True, help="Let the records that were applied add their outbox rows again.")
def reset(*, name: str, accept_loss: bool, resend: bool) -> None:
    """Delete an inbox's parked records, and apply all records again from the offsets at which it first began.

    To rebuild a projection, stop the inbox's instances, run this command, and only then empty the projection's tables.
    The command changes nothing if the topics no longer have all these records.
    """
    current().confirm(f"Reset {printable(name)}? It loses its parked records, and applies all records again.")
    _call(name, type(None), "reset", accept_loss=accept_loss, resend=resend)
    print_document(current(), {"is_reset": True}, ["The inbox begins again where it first began."])


def _chosen(ids: tuple[str, ...], *, failed: bool) -> str | list[str]:
    if bool(ids) == failed:
        raise click.UsageError("Give either the ids that kraft inbox parked lists, or --failed.")
    return "failed" if failed else list(dict.fromkeys(ids))


def _check_all_found(ids: tuple[str, ...], found_count: int, state: str) -> None:
    if (missing_count := len(set(ids)) - found_count) > 0:
        raise Failure(f"{count(missing_count, 'id')} named a record that is not {state}", ExitCode.NOT_FOUND)


def _document_of(found: ParkedRecord) -> dict[str, Any]:
    record = found.record
    return {
        "id": found.id,
        "status": found.status,
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "key": None if record.key is None else record.key.decode(errors="backslashreplace"),
        "value": None if record.value is None else record.value.decode(errors="backslashreplace"),
        "headers": record.text_headers,
        "failures_count": found.failures_count,
        "error": found.error,
    }


def _call(name: str, result_type: type[T], method: str, **keywords: object) -> T:
    """Call a method of the inbox in a new interpreter, and return its result. Raises Failure."""
    if not is_object_name(name):
        raise click.UsageError(f"{name}: expected module:inbox, such as app.billing:inbox for app/billing.py.")
    options = HostOptions(runs_inbox=True, inbox_call=InboxCall(method, keywords))
    environment = function_environment(current(), lambda: HttpClient.of(current()).servers)
    link, other_end = socket.socketpair()
    with link:
        with other_end:
            arguments = host_command(name, other_end.fileno(), options)
            # What the application prints must not get into the command's JSON.
            process = subprocess.Popen(arguments, env=environment, pass_fds=[other_end.fileno()], stdout=2)  # noqa: S603 - our own program
        with process:
            message = next((messages[0] for messages in read_messages(link) if messages), None)
    if isinstance(message, InboxResult):
        return msgspec.msgpack.decode(message.content, type=result_type)
    if isinstance(message, Unusable):
        click.echo(message.traceback, err=True, nl=False)
        raise Failure(f"{name}: {message.problem}", ExitCode.NOT_FOUND if message.is_missing else ExitCode.FAILURE)
    raise Failure(f"{name}: its process has ended with the code {process.returncode}")
