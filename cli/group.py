"""`kraft group`: list, describe, configure and seek groups."""

import contextlib
import time
from collections.abc import Sequence
from typing import Final

import click

from cli.client.absolute_changes import reset_offsets
from cli.client.cluster_partitions import OfPartition, name_of, without_links
from cli.client.completion import complete_groups, complete_topics
from cli.client.concurrent_requests import ask_each
from cli.client.configs import change_or_show
from cli.client.http_client import HttpClient
from cli.client.node_servers import add_nodes
from cli.terminal.advice import SETTING
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.offsets import Point, as_unix_time_ms, parse_span
from cli.terminal.output import print_data
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, Document, age, count, print_rows
from cli.terminal.setting_units import parse_setting
from cli.terminal.watching import WatchableCommand, watch, watch_option
from kraft_log.api_types import (
    ConsumerData,
    ConsumerGroupData,
    ConsumerLagData,
    GroupOffsetReset,
    GroupPartition,
    HttpWorkerData,
    ResetOffsetData,
    ShareGroupData,
    SharePartitionData,
)

_HERE: Final = "cli.group"
COMMANDS: Final = {
    "list": (f"{_HERE}:list_groups", "List groups with their states."),
    "describe": (f"{_HERE}:describe", "Show a group's offsets, lag and members."),
    "config": (f"{_HERE}:config", "Show or change a group's settings."),
    "seek": (f"{_HERE}:seek", "Reset the committed offsets of a group without members."),
    "jobs": ("cli.jobs.job_list:jobs", "List a queue's running and delayed jobs, or show one job."),
    "run-now": ("cli.jobs.job_actions:run_now", "Make delayed jobs available now."),
    "cancel": ("cli.jobs.job_actions:cancel", "Cancel a delayed or waiting job, or the jobs of one key."),
    "pause": ("cli.jobs.pause:pause", "Pause a queue, so that it delivers no jobs."),
    "resume": ("cli.jobs.pause:resume", "Resume a paused queue."),
    "retry": ("cli.jobs.retry:retry", "Count, retry or discard a queue's dead letters."),
    "delete": ("cli.group_deletion:delete", "Delete groups that have no members, with their offsets."),
}
SHARE: Final = "SHARE"


class _Queue(SharePartitionData):
    consumer_group_id: str


class _Worker(HttpWorkerData):
    consumer_group_id: str


class _MemberRow(ConsumerData):
    partitions_count: int
    assignment: list[str]


@click.group(cls=LazyGroup, lazy=COMMANDS)
def group() -> None:
    """Manage consumer groups and queues: show lag, reset offsets, pause queues and retry dead letters."""


def _start() -> tuple[Invocation, HttpClient]:
    invocation = current()
    return invocation, HttpClient.of(invocation)


def _type_of(row: ConsumerGroupData) -> str:
    return f"{row['type']} (mixed)" if row["is_mixed_consumer_group"] else str(row["type"])


def _state_of(row: ConsumerGroupData) -> str:
    """Return the state to show. For Kafka's protocol, a queue that has only HTTP workers is empty."""
    if row.get("is_paused"):  # nodes of release 0.5.0 do not send it
        return "PAUSED"
    return "STABLE" if row.get("workers_count") else row["state"]


def _note_of(row: ConsumerGroupData) -> str | None:
    held_up_count = row.get("held_up_count")  # nodes of release 0.7.0 do not send it
    return f"{count(held_up_count, 'job')} blocked" if held_up_count else None


# -- list -------------------------------------------------------------------------------------------------------------

_TYPES: Final = ("classic", "consumer", "share")
_LIST_COLUMNS: Final[Columns[ConsumerGroupData]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("STATE", _state_of),
    Column("#MEMBERS", lambda row: row.get("workers_count") or row["members_count"]),
    Column("TYPE", _type_of),
    Column("ASSIGNMENT-STRATEGY", lambda row: row["partition_assignor"] or "-", wide=True),
    Column("PROTOCOL", lambda row: row["protocol_type"] or "-", wide=True),
    Column("COORDINATOR", lambda row: row["coordinator_id"], wide=True),
)


@command("list", only_prints=True)
@click.option(
    "--state",
    metavar="STATE",
    help="List only the groups in this state, such as stable, empty, paused, reconciling or preparing-rebalance.",
)
@click.option(
    *("--type", "kinds"),
    type=click.Choice(_TYPES, case_sensitive=False),
    multiple=True,
    help="List only the groups of this type. May be repeated.",
)
def list_groups(*, state: str | None, kinds: tuple[str, ...]) -> None:
    """List consumer groups and queues, or with -q only their names.

    The members of a queue include its HTTP workers, such as kraft work. DEAD counts its waiting dead letters, and NOTE
    the jobs that wait for their key or in a full partition. kraft group jobs shows what is in their way.
    """
    invocation, client = _start()
    # A node would count a queue that has only HTTP workers as empty, and knows no state "paused".
    own_state = state.upper() if state and state.upper() in ("STABLE", "EMPTY", "PAUSED") else None
    listed = client.api.list_consumer_groups(state=None if own_state else state and state.replace("-", "_"))["data"]
    rows = [
        without_links(row)
        for row in listed
        if row["type"].lower() in (kinds or _TYPES) and own_state in (None, _state_of(row))
    ]
    if invocation.quiet and not invocation.is_machine_readable:
        for row in rows:
            print_data(row["consumer_group_id"])
    elif rows or invocation.is_machine_readable:
        columns = list(_LIST_COLUMNS)
        if any(row["type"] == SHARE for row in rows):
            columns.append(Column("DEAD", lambda row: row["dead_count"]))
        if any(map(_note_of, rows)):
            columns.append(Column("NOTE", _note_of))
        print_rows(invocation, columns, rows)
    else:
        invocation.notice(
            client.among_visible("No groups.")
            if state or kinds
            else client.empty_text("groups", ": kraft consume TOPIC -g GROUP")
        )


# -- describe ---------------------------------------------------------------------------------------------------------

_OFFSET_COLUMNS: Final[Columns[ConsumerLagData]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("CURRENT-OFFSET", lambda row: row["current_offset"]),
    Column("LOG-END-OFFSET", lambda row: row["log_end_offset"]),
    Column("LAG", lambda row: row["lag"]),
    Column("CONSUMER-ID", lambda row: row["consumer_id"], spare=1),
    Column("HOST", lambda row: row["host"], spare=1),
    Column("CLIENT-ID", lambda row: row["client_id"], spare=1),
    Column("INSTANCE-ID", lambda row: row["instance_id"], wide=True),
)


def _expired_text(row: SharePartitionData) -> str:
    """Return the number of expired jobs, with `<=` in front if that number is only an upper bound.

    Some of the expired offsets may have been markers or aborted records, and not jobs. A node of release 0.2.0 reports
    no lower bound.
    """
    count = row["expired_count"]
    return f"<={count}" if row.get("expired_count_min", 0) < count else str(count)


def _protocol_of(member: ConsumerData) -> str:
    return member.get("protocol", "CLASSIC")  # nodes of older releases have no other


_QUEUE_COLUMNS: Final[Columns[_Queue]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("START-OFFSET", lambda row: row["start_offset"], spare=2),
    Column("LAG", lambda row: row["lag"]),
    Column("WAITING", lambda row: row["waiting_count"]),
    Column("BLOCKED", lambda row: row.get("blocked_count")),  # nodes of release 0.6.0 do not send it
    Column("ACQUIRED", lambda row: row["acquired_count"]),
    Column("DELAYED", lambda row: row["delayed_count"]),
    Column("DEAD", lambda row: row["dead_count"]),
    Column("OLDEST", lambda row: age(row["oldest_age_ms"])),
    Column("LONGEST-RUN", lambda row: age(row.get("longest_run_ms"))),  # nodes of release 0.3.0 do not send it
    Column("DROPPED", lambda row: row["dropped_count"], spare=1),
    Column("EXPIRED", _expired_text, spare=1),
    Column("DYING", lambda row: row["dying_count"], wide=True),
)
_MEMBER_COLUMNS: Final[Columns[_MemberRow]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("CONSUMER-ID", lambda row: row["consumer_id"]),
    Column("HOST", lambda row: row["host"], spare=1),
    Column("CLIENT-ID", lambda row: row["client_id"], spare=1),
    Column("#PARTITIONS", lambda row: row["partitions_count"]),
    Column("PROTOCOL", _protocol_of, spare=1),
    Column("ASSIGNMENT", lambda row: " ".join(row["assignment"]) or "-", wide=True),
    Column("INSTANCE-ID", lambda row: row["instance_id"], wide=True),
)
_AWAITED_COLUMN: Final[Column[_MemberRow]] = Column("AWAITED", lambda row: row.get("awaited_step"))
_WORKER_COLUMNS: Final[Columns[_Worker]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("HTTP-WORKER", lambda row: row["user_agent"] or None),
    Column("HOST", lambda row: row["host"]),
    Column("#JOBS", lambda row: row["acquired_count"]),
    Column("LAST-REQUEST", lambda row: f"{age(row['idle_ms'])} ago", spare=1),
)
_STATE_COLUMNS: Final[Columns[ConsumerGroupData]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("COORDINATOR", lambda row: row["coordinator_id"]),
    Column("ASSIGNMENT-STRATEGY", lambda row: row["partition_assignor"] or "-", spare=1),
    Column("STATE", _state_of),
    Column("#MEMBERS", lambda row: row.get("workers_count") or row["members_count"]),
    Column("TYPE", _type_of),
    Column("GENERATION", lambda row: row["generation_id"], wide=True),
)


@command(only_prints=True, cls=WatchableCommand)
@click.argument("names", metavar="[GROUP...]", nargs=-1, shell_complete=complete_groups)
@click.option(
    "--members",
    is_flag=True,
    help="Show the members or workers, and which of them a rebalance waits for. --format wide also names their "
    "partitions.",
)
@click.option("--state", is_flag=True, help="Show the group's state, type, coordinator and assignment strategy.")
@watch_option
def describe(*, names: tuple[str, ...], members: bool, state: bool, watch_s: float | None) -> None:
    """Show the committed offsets, consumer lag and members of groups, by default of all groups.

    CURRENT-OFFSET is the next offset to read. LAG counts the readable records from there on, and is "-" if the group
    has no committed offset.

    For a share group (a queue), the table counts jobs. LAG counts the unfinished jobs, and OLDEST is the age of the
    first of them. LONGEST-RUN is how long the oldest running job has run, which reveals a stuck job. DEAD counts the
    dead letters that wait for kraft group retry. DROPPED counts the jobs that the group abandoned without a dead
    letter. EXPIRED counts the jobs that retention, a trim, compaction or damage removed before they were finished.
    """
    if members and state:
        raise click.UsageError("--members and --state can't be combined.")
    invocation, client = _start()
    if watch_s is not None:
        add_nodes(invocation, client)
    first = client.server

    def report() -> None:
        _describe(invocation, client, names, members=members, state=state)
        if client.server != first:
            invocation.notice(f"{first} does not respond, so this output is from {client.server}.")

    watch(watch_s, report)


def _describe(invocation: Invocation, client: HttpClient, names: Sequence[str], *, members: bool, state: bool) -> None:
    wanted = names or [found["consumer_group_id"] for found in client.api.list_consumer_groups()["data"]]
    groups = [without_links(found) for found in ask_each(client, client.api.get_consumer_group, wanted)]
    shared = [found["consumer_group_id"] for found in groups if found["type"] == SHARE and (members or not state)]
    shares = dict(zip(shared, ask_each(client, client.api.get_share_group, shared), strict=True))
    workers = [worker for name, queue in shares.items() if members for worker in _workers(name, queue)]
    served = {worker["consumer_group_id"] for worker in workers}
    for found in groups:
        has_members = found["members_count"] or found["consumer_group_id"] in served
        if not has_members and (members or found["type"] != SHARE):
            name = printable(found["consumer_group_id"])
            invocation.notice(f"Consumer group '{name}' has no active members.")
    if state:
        print_rows(invocation, _STATE_COLUMNS, groups)
        return
    offsets: list[ConsumerLagData] = []
    queues: list[_Queue] = []
    member_rows: list[_MemberRow] = []
    for name, lags, own_members in ask_each(client, lambda found: _read_group(client, found, members=members), groups):
        if members:
            member_rows += own_members
        elif lags is not None:
            offsets += lags
        else:
            queues += _describe_queue(invocation, name, shares[name])
    if not members:
        _explain_missing_rows(invocation, groups, [*offsets, *queues])
    if invocation.is_machine_readable:
        print_rows(invocation, (), [*member_rows, *workers, *offsets, *queues])
    else:
        _print_members(invocation, member_rows, is_one_group=len(groups) == 1)
        _print_table(invocation, _OFFSET_COLUMNS, offsets, is_one_group=len(groups) == 1)
        if (offsets and queues) or (member_rows and workers):
            click.echo()
        _print_table(invocation, _WORKER_COLUMNS, workers, is_one_group=len(groups) == 1)
        has_blocked = any(row.get("blocked_count") for row in queues)
        columns = [column for column in _QUEUE_COLUMNS if has_blocked or column.heading != "BLOCKED"]
        _print_table(invocation, columns, queues, is_one_group=len(groups) == 1)
    for failure in dict.fromkeys(row["copy_failure"] for row in queues if row["copy_failure"]):
        invocation.notice(f"Dead letters are waiting: {failure}")


def _explain_missing_rows(
    invocation: Invocation, groups: Sequence[ConsumerGroupData], rows: Sequence[ConsumerLagData | _Queue]
) -> None:
    """Print a notice for each group that has no row, unless the notice about missing members has named it."""
    shown = {row["consumer_group_id"] for row in rows}
    for found in groups:
        if found["consumer_group_id"] in shown:
            continue
        name = printable(found["consumer_group_id"])
        if found["type"] == SHARE:
            invocation.notice(f"Queue '{name}' has no partitions to show.")
        elif found["members_count"]:
            invocation.notice(
                f"Consumer group '{name}' has {count(found['members_count'], 'member')}, but no committed offsets or "
                "assigned partitions to show. --members lists the members."
            )


def _read_group(
    client: HttpClient, found: ConsumerGroupData, *, members: bool
) -> tuple[str, list[ConsumerLagData] | None, list[_MemberRow]]:
    """Return the group's name, its lags unless it is a queue, and with `members` its members."""
    name = found["consumer_group_id"]
    lags = None if found["type"] == SHARE else list(map(without_links, client.api.list_consumer_lags(name)["data"]))
    return name, lags, _members(client, name, lags) if members else []


def _describe_queue(invocation: Invocation, name: str, queue: ShareGroupData) -> list[_Queue]:
    """Return a row for each partition of the queue, and print a notice if the queue is paused or has a rate limit."""
    if queue.get("is_paused"):
        invocation.notice(f"Queue '{printable(name)}' is paused.")
    if rate := queue["settings"].get("share.rate.limit"):
        invocation.notice(f"Queue '{printable(name)}' is limited to {rate}.")
    return [{"consumer_group_id": name, **partition} for partition in queue["partitions"]]


def _print_members(invocation: Invocation, rows: Sequence[_MemberRow], *, is_one_group: bool) -> None:
    is_waiting = any(row.get("awaited_step") for row in rows)
    columns = [*_MEMBER_COLUMNS, _AWAITED_COLUMN] if is_waiting else _MEMBER_COLUMNS
    _print_table(invocation, columns, rows, is_one_group=is_one_group)
    if is_waiting:
        invocation.notice("A rebalance waits until the members have taken the steps under AWAITED.")


def _print_table(
    invocation: Invocation, columns: Columns[Document], rows: Sequence[Document], *, is_one_group: bool
) -> None:
    """Print the rows, if there are any. For a single group, a narrow terminal may leave out the column GROUP."""
    if rows:
        print_rows(invocation, [columns[0]._replace(spare=int(is_one_group)), *columns[1:]], rows)


def _workers(name: str, queue: ShareGroupData) -> list[_Worker]:
    return [{"consumer_group_id": name, **worker} for worker in queue.get("http_workers", [])]


def _members(client: HttpClient, name: str, lags: Sequence[ConsumerLagData] | None) -> list[_MemberRow]:
    """Return a row for each member of the group, with the partitions that are assigned to the member.

    For a consumer group, the assignments are taken from `lags`. For a share group `lags` is None, and each member's
    assignment is requested, because several members can have the same partition.
    """
    rows: list[_MemberRow] = []
    for member in client.api.list_consumers(name)["data"]:
        assigned: Sequence[OfPartition] = (
            client.api.list_consumer_assignment(name, member["consumer_id"])["data"]
            if lags is None
            else [lag for lag in lags if lag["consumer_id"] == member["consumer_id"]]
        )
        rows.append(
            {**without_links(member), "partitions_count": len(assigned), "assignment": list(map(name_of, assigned))}
        )
    return rows


# -- config -----------------------------------------------------------------------------------------------------------


@command(argument_advice=SETTING)
@click.argument("name", metavar="GROUP", shell_complete=complete_groups)
@click.option(
    *("-c", "--config", "settings"),
    type=parse_setting,
    metavar="KEY=VALUE",
    multiple=True,
    help="Change this setting. May be repeated.",
)
@click.option(
    *("-d", "--delete", "deleted"),
    metavar="KEY",
    multiple=True,
    help="Reset this setting to its preset or default.",
)
def config(*, name: str, settings: tuple[str, ...], deleted: tuple[str, ...]) -> None:
    """Show or change a group's settings, also before the group exists.

    \b
      kraft group config billing
      kraft group config billing -c consumer.session.timeout.ms=10s
      kraft group config senders -c share.retry.delays.ms=1s,10s,5m

    Without -c or -d, it shows the effective values. The SOURCE "dynamic group" means that the value was set for this
    group. "preset" means that the queue got the value automatically when its first worker started.
    """  # noqa: D301 - click's mark for "keep these lines"
    change_or_show("group", name, settings=settings, deleted=deleted)


# -- seek -------------------------------------------------------------------------------------------------------------

_SEEK_COLUMNS: Final[Columns[ResetOffsetData]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("OLD-OFFSET", lambda row: row["old_offset"]),
    Column("NEW-OFFSET", lambda row: row["new_offset"]),
)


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
    "[default: all topics in which the group has committed offsets]",
)
@click.option(
    *("--queue", "is_queue"),
    is_flag=True,
    help="If the group does not exist, create it as a share group (a queue) for the topics that -t names.",
)
@click.option("--dry-run", is_flag=True, help="Show the new offsets without changing them.")
def seek(
    *,
    name: str,
    to_text: str | None,
    as_kafka: bool,
    shift: int | None,
    topics_text: tuple[str, ...],
    is_queue: bool,
    dry_run: bool,
) -> None:
    """Reset a group's committed offsets, to replay or skip records. Stop its consumers first.

    \b
      kraft group seek billing --to start
      kraft group seek billing --to @-1h -t orders
      kraft group seek billing --to 47 -t orders:0,2 --dry-run
      kraft group seek billing --by -100
      kraft group seek senders --to end -t mails --queue

    Times are as for kraft consume: @-1h, @2025-01-31T08:00, @1735689600000. An offset that is out of range becomes the
    partition's start or end, but a number beyond the end that looks like a Unix time is refused.

    If the group does not exist, a seek with -t creates it as a consumer group, which the workers of a queue can't use.
    Add --queue to create a share group instead, whose workers then start at these offsets.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation, client = _start()
    if (to_text is None) == (shift is None):
        raise click.UsageError("Give either --to or --by.")
    request: GroupOffsetReset = {"dry_run": dry_run}
    request |= {"shift": shift} if to_text is None else _parse_target(to_text)
    request |= _parse_topics(client, topics_text)
    if (offset := request.get("offset")) is not None and not as_kafka:
        _refuse_unix_time(client, name, request, offset, is_queue=is_queue)
    rows = [without_links(offset) for offset in reset_offsets(client, name, request, is_queue=is_queue)]
    if rows or invocation.is_machine_readable:
        print_rows(invocation, _SEEK_COLUMNS, rows)
    if not rows:
        invocation.notice(f"Group {printable(name)} has no committed offsets there.")
    elif dry_run:
        invocation.notice("Dry run: nothing was changed.")
    elif not is_queue and all(row["old_offset"] is None for row in rows):  # the group may be new
        _advise_queue(invocation, client, name)


def _refuse_unix_time(client: HttpClient, name: str, request: GroupOffsetReset, offset: int, *, is_queue: bool) -> None:
    """Refuse an offset beyond a partition's end that was probably meant as a time. It would skip all records."""
    if (time_ms := as_unix_time_ms(offset, now_s=time.time())) is None:
        return
    for row in reset_offsets(client, name, request | {"dry_run": True}, is_queue=is_queue):
        if row["new_offset"] < offset:
            raise click.UsageError(
                f"--to {offset} is beyond the end of {name_of(row)}, and looks like a Unix time. "
                f"For that time, write --to @{time_ms}. To skip all records, write --to end."
            )


def _advise_queue(invocation: Invocation, client: HttpClient, name: str) -> None:
    with contextlib.suppress(Failure):  # the offsets are set, so the command must not fail for a hint
        if client.api.using(retry=False).get_consumer_group(name)["type"] != SHARE:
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


def _parse_topics(client: HttpClient, texts: Sequence[str]) -> GroupOffsetReset:
    """Parse `orders`, `orders,events` or `orders:0,2`, as Kafka's tool does."""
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
    if not partitions:
        return {"topics": topics} if topics else {}
    for name, listed in zip(topics, ask_each(client, client.api.list_partitions, topics), strict=True):
        partitions += [{"topic_name": name, "partition_id": partition["partition_id"]} for partition in listed["data"]]
    return {"partitions": partitions}
