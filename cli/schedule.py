"""`kraft schedule`: create, list, show and cancel records for later."""

import base64
import datetime as dt
import os
from collections.abc import Mapping
from typing import Any, Final, cast
from urllib.parse import parse_qs, urlsplit

import click

from cli.access.acl_words import principal_of
from cli.access.schedule_owners import warn_of_stranded_schedules
from cli.changes.questions import (
    confirm_changes,
)
from cli.client.cluster_partitions import without_links
from cli.client.http_client import HttpClient
from cli.completion import complete_topics
from cli.records.producing.scheduling import ask_once, entry_of, parse_header, time_options, timing_of, with_distance
from cli.terminal.durations import Duration
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.output import print_data
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, json_text, print_document, print_rows, size
from cli.terminal.strict_parsing import any_text
from kraft_log.api_types import ScheduleData, TopicScheduleCounts
from kraft_log.core.requests.session import CALLS

_HERE: Final = "cli.schedule"
COMMANDS: Final = {
    "create": (f"{_HERE}:create", "Schedule a delayed or recurring record."),
    "list": (f"{_HERE}:list_schedules", "List a topic's pending schedules, or count those of all topics."),
    "describe": (f"{_HERE}:describe", "Show a pending schedule with its record."),
    "cancel": (f"{_HERE}:cancel", "Cancel pending schedules."),
    "transfer": (f"{_HERE}:transfer", "Transfer a user's schedules to another user."),
}
PAGE_MAX: Final = 1_000


@click.group(cls=LazyGroup, lazy=COMMANDS)
def schedule() -> None:
    """Create, list, show and cancel scheduled records: delayed messages and cron jobs."""


def _checked_id(schedule_id: str) -> str:
    if schedule_id in (".", ".."):
        raise click.UsageError(f"{schedule_id!r} is not the id of a schedule: kraft schedule list TOPIC shows them.")
    return schedule_id


@command(needs={"--timezone": "--cron", "--if-not-exists": "--id"})
@click.argument("topic", shell_complete=complete_topics)
@click.argument("value", type=any_text)
@click.option(
    *("--id", "schedule_id"),
    metavar="ID",
    help="The schedule's id. It replaces the topic's pending schedule with that id. A recurring schedule needs one.",
)
@click.option("--if-not-exists", is_flag=True, help="Keep a pending schedule with this --id, instead of replacing it.")
@click.option(
    "--deduplication-id",
    metavar="TEXT",
    help="Store nothing if TOPIC got this text within ten minutes, or if that schedule is still pending.",
)
@time_options
@click.option("--every", type=Duration(), metavar="DURATION", help="Repeat at this interval, such as 1h30m.")
@click.option("--cron", metavar="LINE", help="Repeat by this cron expression, such as '0 3 * * *' or @daily.")
@click.option("--timezone", metavar="ZONE", help="The time zone of --cron, such as Europe/Berlin or UTC.")
@click.option("-k", "--key", type=any_text, metavar="KEY", help="The record's key.")
@click.option(
    "-H", "--header", "headers", metavar="NAME=VALUE", multiple=True, help="Add this header. May be repeated."
)
@click.option("-p", "--partition", type=click.IntRange(min=0), metavar="N", help="Write to this partition.")
@click.option("--schema", is_flag=True, help="Read VALUE as JSON, and encode it with the topic's latest schema.")
def create(
    *,
    topic: str,
    value: str,
    schedule_id: str | None,
    if_not_exists: bool,
    deduplication_id: str | None,
    delay: float | None,
    at: dt.datetime | None,
    every: float | None,
    cron: str | None,
    timezone: str | None,
    key: str | None,
    headers: tuple[str, ...],
    partition: int | None,
    schema: bool,
) -> None:
    """Schedule VALUE to be written to TOPIC later, and never early. With -q, print only the id.

    \b
      kraft schedule create carts remind --id cart-17 --delay 2h
      kraft schedule create mails hello --at 2030-01-04T09:00+01:00
      kraft schedule create orders ship --deduplication-id order-17 --delay 0s
      kraft schedule create pings ping --id ping --every 10s
      kraft schedule create reports run --id run --cron '0 3 * * *' --timezone UTC

    The record is written once, with three exceptions such as a restore: see "When a record can be written twice" in the
    guide to scheduled records (docs/guides/schedules.md).

    A recurring schedule keeps its next time if you recreate it with the same times. To schedule many records, use kraft
    produce --delay or --at.
    """  # noqa: D301 - click's mark for "keep these lines"
    if (delay, at, every, cron) == (None, None, None, None):
        raise click.UsageError("Say when to write the record: --delay, --at, --every or --cron.")
    if deduplication_id is not None and (schedule_id, every, cron) != (None, None, None):
        raise click.UsageError("--deduplication-id does not go with --id, --every or --cron: leave it out.")
    if schedule_id is None and (every, cron) != (None, None):
        raise click.UsageError("A recurring schedule needs --id, so that a retry does not create a second schedule.")
    invocation = current()
    key_bytes = None if key is None else os.fsencode(key)
    entry = entry_of(key_bytes, os.fsencode(value), list(map(parse_header, headers)), partition, schema=schema)
    given = {"id": schedule_id, "every_s": every, "cron": cron, "timezone": timezone}
    given["deduplication_id"] = deduplication_id
    entry |= timing_of(delay, at) | {name: content for name, content in given.items() if content is not None}
    if if_not_exists:
        entry["if_absent"] = True
    receipt = ask_once(HttpClient.of(invocation), CALLS.create_schedule(topic, {}), entry)
    for warning in receipt.get("warnings", ()):
        click.echo(f"Warning: {printable(warning)}", err=True)
    if invocation.quiet and not invocation.is_machine_readable:
        print_data(receipt["id"])
        return
    action = "Replaced schedule" if receipt["is_replacement"] else "Scheduled"
    when = "It is due" if (every, cron) == (None, None) else "It is next due"
    text = f"{action} {printable(receipt['id'])} in {topic}. {when} at {with_distance(receipt['due'])}."
    if receipt["is_duplicate"]:
        text = f"Stored nothing: this is a duplicate of {receipt['id']}, due at {with_distance(receipt['due'])}."
    print_document(
        invocation, {"topic_name": topic, **receipt}, [text, *(f"Then at {time}." for time in _later_times(receipt))]
    )


def _later_times(answer: Mapping[str, Any]) -> list[str]:
    """Return the two times after the next one. Only a schedule that repeats has them."""
    return list(map(with_distance, answer.get("next_times", ())[1:]))


def _last_run(row: Mapping[str, Any]) -> str | None:
    """Return the time of the last run, if there was one."""
    return with_distance(row["last_run"]) if row.get("last_run") else None


def _repetition(row: Mapping[str, Any]) -> str | None:
    if row["cron"] is not None:
        return f"{row['cron']} {row['timezone'] or ''}".rstrip()
    if (seconds := row["every_s"]) is None:
        return None
    unit, unit_s = next(
        (candidate for candidate in (("d", 86_400), ("h", 3_600), ("m", 60)) if not seconds % candidate[1]), ("s", 1)
    )
    return f"every {seconds / unit_s:.12g}{unit}"


_COLUMNS: Final[Columns[ScheduleData]] = (
    Column("ID", lambda row: row["id"]),
    Column("DUE", lambda row: with_distance(row["due"])),
    Column("REPEATS", _repetition),
    Column("LAST RUN", _last_run, spare=2),
    Column("SIZE", lambda row: size(row["size_bytes"]), spare=1),
    Column("MISSED", lambda row: row["missed_count"], wide=True),
    Column("OWNER", lambda row: row["owner"], wide=True),
    Column("OBSTACLE", lambda row: row["obstacle"]),
)
_COUNT_COLUMNS: Final[Columns[TopicScheduleCounts]] = (
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PENDING", lambda row: row["pending_count"]),
    Column("OVERDUE", lambda row: row["overdue_count"]),
    Column("NEXT", lambda row: with_distance(row["next_due"])),
    Column("OBSTACLE", lambda row: row["obstacle"]),
)


@command("list", only_prints=True)
@click.argument("topic", required=False, shell_complete=complete_topics)
@click.option(
    "--limit", type=click.IntRange(min=1), default=PAGE_MAX, show_default=True, help="List at most this many."
)
def list_schedules(*, topic: str | None, limit: int) -> None:
    """List the pending schedules of TOPIC, the next one first. Without TOPIC, count the schedules of each topic.

    With -q, print only the ids or topics.
    """
    invocation = current()
    client = HttpClient.of(invocation)
    rows: list[Any]
    columns: Columns[Any]
    if topic is None:
        rows = cast("list[Any]", client.api.count_schedules()["data"])
        columns = _COUNT_COLUMNS
        has_more = len(rows) > limit
        name = "topic_name"
    else:
        rows, has_more = _read_pages(client, topic, limit)
        columns = _COLUMNS
        name = "id"
    rows = rows[:limit]
    if invocation.quiet and not invocation.is_machine_readable:
        for row in rows:
            print_data(row[name])
    elif rows or invocation.is_machine_readable:
        print_rows(invocation, columns if any(row["obstacle"] for row in rows) else columns[:-1], rows)
        if topic is None:
            client.say_if_limited(invocation)
    else:
        invocation.notice(
            f"Topic {topic} has no pending schedules."
            if topic
            else client.empty_text("schedules", ": kraft schedule create TOPIC VALUE --delay 10m")
        )
    if has_more:
        click.echo(f"Showing the first {len(rows):,}: --limit shows more.", err=True)


def _read_pages(client: HttpClient, topic: str, limit: int) -> tuple[list[Any], bool]:
    """Return at least `limit` schedules if the topic has so many, and whether it has more than `limit`."""
    rows: dict[str, ScheduleData] = {}  # by id, because a schedule that fires meanwhile comes again on a later page
    api = client.api.using(first_page=True)
    after = None
    while True:
        page = api.list_schedules(topic, limit=min(limit, PAGE_MAX), after=after)
        for row in page["data"]:
            rows.setdefault(row["id"], without_links(row))
        if (link := page["metadata"]["next"]) is None or len(rows) >= limit:
            return list(rows.values()), link is not None or len(rows) > limit
        after = parse_qs(urlsplit(link).query)["after"][0]


@command(only_prints=True)
@click.argument("topic", shell_complete=complete_topics)
@click.argument("schedule_id", metavar="ID")
def describe(*, topic: str, schedule_id: str) -> None:
    """Show the pending schedule ID of TOPIC with its record."""
    invocation = current()
    found = without_links(HttpClient.of(invocation).api.get_schedule(topic, _checked_id(schedule_id)))
    facts = {
        "Id": found["id"],
        "Topic": topic,
        "Due": with_distance(found["due"]),
        "Then": ", ".join(_later_times(found)) or None,
        "Last run": _last_run(found),
        "Obstacle": found["obstacle"],
        "Repeats": _repetition(found),
        "Missed": count(found["missed_count"], "time") if found["missed_count"] else None,
        "Owner": found["owner"],
        "Partition": found["partition_id"],
        "Key": found["key"] and _content_text(found["key"]),
        "Headers": ", ".join(map(_header_text, found["headers"])) or None,
        "Value": "null" if found["value"] is None else _content_text(found["value"]),
    }
    lines = (f"{name + ':':<11}{printable(str(fact))}" for name, fact in facts.items() if fact is not None)
    print_document(invocation, found, lines)


def _content_text(content: Mapping[str, Any]) -> str:
    if content["type"] == "BINARY":
        return f"{content['data']} (base64)"
    return str(content["data"]) if content["type"] == "STRING" else json_text(content["data"])


def _header_text(header: Mapping[str, Any]) -> str:
    return f"{header['name']}={base64.b64decode(header['value'] or '').decode(errors='backslashreplace')}"


@command()
@click.argument("topic", shell_complete=complete_topics)
@click.argument("schedule_ids", metavar="ID...", nargs=-1, required=True)
def cancel(*, topic: str, schedule_ids: tuple[str, ...]) -> None:
    """Cancel schedules of TOPIC. A cancelled schedule writes no further record.

    The exit code is 3 if a schedule was not pending, because its record was written already or it never existed.
    """
    invocation = current()
    ids = list(dict.fromkeys(map(_checked_id, schedule_ids)))
    client = HttpClient.of(invocation)
    cancellations = [CALLS.cancel_schedule(topic, schedule_id) for schedule_id in ids]
    confirm_changes(client, f"Cancel {count(len(ids), 'schedule')}", cancellations)
    missing = []
    for schedule_id in ids:
        if not ask_once(client, CALLS.cancel_schedule(topic, schedule_id))["is_cancelled"]:
            missing.append(schedule_id)
        elif not (invocation.quiet or invocation.is_machine_readable):
            click.echo(f"Cancelled {printable(schedule_id)}.")
    if invocation.is_machine_readable:
        cancelled = [schedule_id for schedule_id in ids if schedule_id not in missing]
        print_document(invocation, {"topic_name": topic, "cancelled": cancelled, "not_pending": missing}, [])
    if missing:
        names = printable(", ".join(missing))
        raise Failure(f"not pending in {topic}, so either delivered already or unknown: {names}", ExitCode.NOT_FOUND)


@command()
@click.argument("owner")
@click.option("--to", "new_owner", metavar="USER", required=True, help="The new owner.")
@click.option("--topic", metavar="TOPIC", shell_complete=complete_topics, help="Transfer only this topic's schedules.")
def transfer(*, owner: str, new_owner: str, topic: str | None) -> None:
    """Transfer the pending schedules of OWNER to another user. This needs the alter permission on the cluster.

    \b
      kraft schedule transfer ANONYMOUS --to shop

    A schedule writes its record with its owner's permissions. Its times and its record do not change.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    client = HttpClient.of(invocation)
    total = 0
    if topic is not None:
        client.api.get_topic(topic)  # a misspelt name must not look like a topic without schedules
    after: str | None = ""
    while after is not None:
        answer = client.api.transfer_schedules(
            {"owner": principal_of(owner), "new_owner": principal_of(new_owner), "topic_name": topic, "after": after}
        )
        total = total + answer["transferred_count"]
        after = answer["after"]
    text = f"Transferred {count(total, 'schedule')} of {owner} to {new_owner}."
    print_document(invocation, {"transferred_count": total}, [printable(text)])
    warn_of_stranded_schedules(client)
