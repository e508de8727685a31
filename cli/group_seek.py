"""`kraft group seek`: resets a group's offsets to what a dry run has shown."""

import contextlib
import time
from collections.abc import Callable, Sequence
from typing import Final

import click

from cli.changes.absolute_changes import plan_reset, planned_reset, reset_as_planned
from cli.changes.questions import (
    confirm_changes,
    read_consequences,
)
from cli.client.cluster_partitions import name_of, without_links
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient
from cli.completion import complete_groups, complete_topics
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.offsets import Point, as_unix_time_ms, parse_span
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, print_rows
from kraft_log.api_types import (
    GroupOffsetReset,
    GroupPartition,
    ResetOffsetData,
)

PLANS_MAX: Final = 3
"""How often a seek is planned, if the group moves each time before the plan is carried out."""
_SEEK_COLUMNS: Final[Columns[ResetOffsetData]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("OLD-OFFSET", lambda row: row["old_offset"]),
    Column("NEW-OFFSET", lambda row: row["new_offset"]),
)
_EFFECT_COLUMNS: Final[Columns[ResetOffsetData]] = (
    Column("REPLAYED", lambda row: row["replayed_count"]),
    Column("SKIPPED", lambda row: row["skipped_count"]),
)
_DEAD_COLUMN: Final[Column[ResetOffsetData]] = Column("CLEARED-DEAD", lambda row: row["dead_count"])


@command(argument_advice="Name the position with --to, and topics with -t.")
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
@click.option(
    *("--to", "to_text"),
    metavar="WHERE",
    help="Move the offsets to start, end, an offset such as 47, or a time such as @-1h.",
)
@click.option("--as-kafka", is_flag=True, hidden=True)  # for the shim: follow the rules of Kafka's tool
@click.option("--by", "shift", type=int, metavar="N", help="Move the offsets forward by N, or back with -N.")
@click.option(
    *("-t", "--topics", "topics_text"),
    metavar="TOPIC[:N,N][,...]",
    multiple=True,
    shell_complete=complete_topics,
    help="Change only these topics, or only some partitions, as in orders:0,2.  "
    "[default: all partitions of the group's topics]",
)
@click.option(
    *("--queue", "is_queue"),
    is_flag=True,
    help="If the group does not exist, create it as a share group (a queue) for the topics that -t names.",
)
@click.option(
    "--replay", is_flag=True, help="In a queue, run all jobs from there on again, even after a seek forwards."
)
@click.option("--dry-run", is_flag=True, help="Only show the new offsets, and what would be replayed or skipped.")
def seek(
    *,
    name: str,
    to_text: str | None,
    as_kafka: bool,
    shift: int | None,
    topics_text: tuple[str, ...],
    is_queue: bool,
    replay: bool,
    dry_run: bool,
) -> None:
    """Reset a group's committed offsets, to replay or skip records. Stop its consumers first.

    \b
      kraft group seek billing --to start
      kraft group seek billing --to @-1h -t orders
      kraft group seek billing --to 47 -t orders:0,2 --dry-run
      kraft group seek billing --by -100
      kraft group seek senders --to end -t mails --queue -y

    Times are as for kraft consume: @-1h, @2025-01-31T08:00, @1735689600000. An offset that is out of range becomes the
    partition's start or end, but a number beyond the end that looks like a Unix time is refused.

    In a queue, a seek forwards only finishes the jobs that it passes. A seek backwards or to the start is a replay: all
    records from there on become jobs again, and CLEARED-DEAD counts the dead letters that this replaces.
    A script needs -y to skip unfinished jobs, because retention can then delete them.

    A seek does not move an inbox, which keeps its positions in its database. Use kraft inbox resume for that.

    If the group does not exist, a seek with -t creates it as a consumer group, which the workers of a queue can't use.
    Add --queue to create a share group instead, whose workers then start at these offsets.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    client = HttpClient.of(invocation)
    if (to_text is None) == (shift is None):
        raise click.UsageError("Give either --to or --by.")
    request: GroupOffsetReset = {"shift": shift} if to_text is None else _parse_target(to_text)
    if replay:
        request["is_replay"] = True
    # Kafka's tool refuses to shift a topic that has a partition without an offset, as a node does for named partitions.
    request |= _parse_topics(client, topics_text, names_partitions=as_kafka and shift is not None)
    if (offset := request.get("offset")) is not None and not as_kafka:
        _refuse_unix_time(client, name, request, offset, is_queue=is_queue)

    def plan() -> list[ResetOffsetData]:
        rows = plan_reset(client, name, request, is_queue=is_queue)
        if as_kafka and _is_of_queue(rows):
            raise Failure(f"{printable(name)} is a queue: reset it with kraft group seek", ExitCode.CONFLICT)
        if topics_text and not rows:
            raise Failure(f"group {printable(name)} has no offsets there to shift: use --to", ExitCode.NOT_FOUND)
        # For Kafka's tool, all topics are only the partitions with a committed offset.
        return [row for row in rows if row["old_offset"] is not None] if as_kafka and not topics_text else rows

    rows = plan() if dry_run else _carry_out(client, name, plan, is_queue=is_queue, is_to_time="timestamp" in request)
    if rows or invocation.is_machine_readable:
        print_rows(invocation, _columns(rows), list(map(without_links, rows)))
    if not rows:
        invocation.notice(f"Group {printable(name)} has no committed offsets.")
    elif dry_run:
        found = read_consequences(client, [planned_reset(name, rows, is_queue=is_queue)])
        sentences = (printable(consequence["sentence"]) for consequence in found)
        invocation.notice(" ".join(["Dry run: nothing was changed.", *sentences]))
    elif not is_queue and all(row["old_offset"] is None for row in rows):  # the group may be new
        _advise_queue(invocation, client, name)


def _is_of_queue(rows: Sequence[ResetOffsetData]) -> bool:
    return any(row.get("dead_count") is not None for row in rows)


def _columns(rows: Sequence[ResetOffsetData]) -> Columns[ResetOffsetData]:
    if _is_of_queue(rows):
        return (*_SEEK_COLUMNS, *_EFFECT_COLUMNS, _DEAD_COLUMN)
    # For a consumer group, the counts are the differences of the offsets.
    return (*_SEEK_COLUMNS, *(column._replace(wide=True) for column in _EFFECT_COLUMNS))


def _carry_out(
    client: HttpClient,
    name: str,
    plan: Callable[[], list[ResetOffsetData]],
    *,
    is_queue: bool,
    is_to_time: bool,
) -> list[ResetOffsetData]:
    """Plan the reset, ask or warn, and apply that plan. Begin again if the group has moved meanwhile."""
    for _ in range(PLANS_MAX):
        planned = plan()
        of_queue = [row for row in planned if row["dead_count"] is not None]
        may_mean_replay = is_to_time and any(row["skipped_count"] and not row["is_replay"] for row in of_queue)
        advice = ["Where an earlier job is unfinished, later jobs run again only with --replay."] * may_mean_replay
        reset = planned_reset(name, planned, is_queue=is_queue)
        confirm_changes(client, f"Seek {'queue' if of_queue else 'group'} {name}", [reset], details=advice)
        if (rows := reset_as_planned(client, name, planned, is_queue=is_queue)) is not None:
            return rows
        current().notice(f"Group {printable(name)} has moved meanwhile, so nothing was changed yet.")
    raise Failure(f"group {printable(name)} keeps moving: stop its consumers first", ExitCode.CONFLICT)


def _refuse_unix_time(client: HttpClient, name: str, request: GroupOffsetReset, offset: int, *, is_queue: bool) -> None:
    """Refuse an offset beyond a partition's end that was probably meant as a time. It would skip all records."""
    if (time_ms := as_unix_time_ms(offset, now_s=time.time())) is None:
        return
    for row in plan_reset(client, name, request, is_queue=is_queue):
        if row["new_offset"] < offset:
            raise click.UsageError(
                f"--to {offset} is beyond the end of {name_of(row)}, and looks like a Unix time. "
                f"For that time, write --to @{time_ms}. To skip all records, write --to end."
            )


def _advise_queue(invocation: Invocation, client: HttpClient, name: str) -> None:
    with contextlib.suppress(Failure):  # the offsets are set, so the command must not fail for a hint
        if client.api.using(retry=False).get_consumer_group(name)["type"] != "SHARE":
            invocation.notice(f"{printable(name)} is a consumer group. For a queue, delete it and seek with --queue.")


def _parse_target(text: str) -> GroupOffsetReset:
    try:
        span = parse_span(text, now_ms=time.time_ns() // 1_000_000)
    except ValueError as error:
        raise click.UsageError(f"--to {text}: {error}") from None
    point: Point = span.start
    if span.until is not None or (point.value and point.kind in ("start", "end")):
        raise click.UsageError(f"--to {text}: expected start, end, an offset or @ and a time; for a distance use --by.")
    if point.kind in ("start", "end"):
        return {"to": "earliest" if point.kind == "start" else "latest"}
    return {"timestamp": point.value} if point.kind == "timestamp" else {"offset": point.value}


def _parse_topics(client: HttpClient, texts: Sequence[str], *, names_partitions: bool) -> GroupOffsetReset:
    """Parse `orders`, `orders,events` or `orders:0,2`. With `names_partitions`, list each topic's partitions."""
    topics: list[str] = []
    partitions: list[GroupPartition] = []
    for text in texts:
        name, colon, numbers = text.partition(":")
        if not colon:
            topics += [topic.strip() for topic in text.split(",")]
            continue
        if not all(number.strip().isdecimal() for number in numbers.split(",")):
            raise click.UsageError(f"-t {text}: expected partition numbers after the colon, such as {name}:0,2.")
        partitions += [{"topic_name": name, "partition_id": int(number)} for number in numbers.split(",")]
    if not partitions and not (topics and names_partitions):
        return {"topics": topics} if topics else {}
    for name, listed in zip(topics, ask_each(client, client.api.list_partitions, topics), strict=True):
        partitions += [{"topic_name": name, "partition_id": partition["partition_id"]} for partition in listed["data"]]
    return {"partitions": partitions}
