"""`kraft group`: list, describe and configure groups."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

import click

from cli.changes.configs import change_or_show
from cli.client.cluster_partitions import OfPartition, name_of, without_links
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient
from cli.client.node_servers import add_nodes
from cli.completion import complete_groups
from cli.terminal.advice import SETTING
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.output import print_data
from cli.terminal.partial_results import check_complete
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, Document, age, at_least, count, print_rows
from cli.terminal.setting_units import parse_setting
from cli.terminal.watching import WatchableCommand, watch, watch_option
from kraft_log.api_types import (
    ConsumerData,
    ConsumerGroupData,
    ConsumerLagData,
    HttpWorkerData,
    ShareGroupData,
    SharePartitionData,
)

_HERE: Final = "cli.group"
COMMANDS: Final = {
    "list": (f"{_HERE}:list_groups", "List groups with their states."),
    "describe": (f"{_HERE}:describe", "Show a group's offsets, lag and members."),
    "config": (f"{_HERE}:config", "Show or change a group's settings."),
    "seek": ("cli.group_seek:seek", "Reset the committed offsets of a group without members."),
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
    if row["is_paused"]:
        return "PAUSED"
    return "STABLE" if row.get("workers_count") else row["state"]


def _note_of(row: ConsumerGroupData) -> str | None:
    held_up_count = row["held_up_count"]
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
        client.say_if_limited(invocation)
    else:
        invocation.notice(
            client.among_visible("No groups.")
            if state or kinds
            else client.empty_text("groups", ": kraft consume TOPIC -g GROUP")
        )


# -- describe ---------------------------------------------------------------------------------------------------------


def _stop_text(row: ConsumerLagData) -> str | None:
    inbox = row.get("inbox")
    if inbox is None or inbox["stop"] is None:
        return None
    return inbox["stop"] if inbox["stopped_age_ms"] is None else f"{inbox['stop']} ({age(inbox['stopped_age_ms'])})"


_OFFSET_COLUMNS: Final[Columns[ConsumerLagData]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("CURRENT-OFFSET", lambda row: row["current_offset"]),
    Column("LOG-END-OFFSET", lambda row: row["log_end_offset"]),
    Column("LAG", lambda row: f">={row['lag']}" if row["lag"] and row.get("is_lower_bound") else row["lag"]),
    Column("PARKED", lambda row: row["inbox"]["parked_count"] if "inbox" in row else None),
    Column("FAILED", lambda row: row["inbox"]["failed_count"] if "inbox" in row else None),
    Column("PARKED-FOR", lambda row: age(row["inbox"]["parked_age_ms"]) if "inbox" in row else None),
    Column("STOPPED", _stop_text),
    Column("OLDEST", lambda row: at_least(age(row["oldest_age_ms"]), is_lower_bound=row["is_lower_bound"])),
    Column("STALLED", lambda row: at_least(age(row["stalled_ms"]), is_lower_bound=row["is_lower_bound"])),
    Column("CONSUMER-ID", lambda row: row["consumer_id"], spare=1),
    Column("HOST", lambda row: row["host"], spare=1),
    Column("CLIENT-ID", lambda row: row["client_id"], spare=1),
    Column("INSTANCE-ID", lambda row: row["instance_id"], wide=True),
)
_INBOX_HEADINGS: Final = ("PARKED", "FAILED", "PARKED-FOR", "STOPPED")
_KAFKA_OFFSET_COLUMNS: Final = [
    column for column in _OFFSET_COLUMNS if column.heading not in ("OLDEST", "STALLED", *_INBOX_HEADINGS)
]
"""The columns of Kafka's tool, whose output scripts split by position."""
STUCK_NAMED_MAX: Final = 10


def _expired_text(row: SharePartitionData) -> str:
    """Return the number of expired jobs, with `<=` in front if that number is only an upper bound.

    Some of the expired offsets may have been markers or aborted records, and not jobs.
    """
    count = row["expired_count"]
    return f"<={count}" if row["expired_count_min"] < count else str(count)


_QUEUE_COLUMNS: Final[Columns[_Queue]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("START-OFFSET", lambda row: row["start_offset"], spare=2),
    Column("LAG", lambda row: row["lag"]),
    Column("WAITING", lambda row: row["waiting_count"]),
    Column("BLOCKED", lambda row: row["blocked_count"]),
    Column("ACQUIRED", lambda row: row["acquired_count"]),
    Column("DELAYED", lambda row: row["delayed_count"]),
    Column("DEAD", lambda row: row["dead_count"]),
    Column("OLDEST", lambda row: age(row["oldest_age_ms"])),
    Column("LONGEST-RUN", lambda row: age(row["longest_run_ms"])),
    Column("DROPPED", lambda row: row["dropped_count"], spare=1),
    Column("CANCELLED", lambda row: row["cancelled_count"], spare=1),
    Column("EXPIRED", _expired_text, spare=1),
    Column("DYING", lambda row: row["dying_count"], wide=True),
)
_MEMBER_COLUMNS: Final[Columns[_MemberRow]] = (
    Column("GROUP", lambda row: row["consumer_group_id"]),
    Column("CONSUMER-ID", lambda row: row["consumer_id"]),
    Column("HOST", lambda row: row["host"], spare=1),
    Column("CLIENT-ID", lambda row: row["client_id"], spare=1),
    Column("#PARTITIONS", lambda row: row["partitions_count"]),
    Column("PROTOCOL", lambda member: member["protocol"], spare=1),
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
@click.option("--as-kafka", is_flag=True, hidden=True)  # for the shim: print the columns of Kafka's tool
@watch_option
def describe(*, names: tuple[str, ...], members: bool, state: bool, as_kafka: bool, watch_s: float | None) -> None:
    """Show the committed offsets, consumer lag and members of groups, by default of all groups.

    CURRENT-OFFSET is the next offset to read. LAG counts the offsets from there on, and is 0 if none of them has a
    readable record. OLDEST is the age of the first unread record, and STALLED is how long the committed offset has
    stood still while records waited. "-" means unknown. ">=" means at least, because a Kafka consumer without a commit
    may have begun anywhere. If a partition's leader does not respond, the command names it and exits with 5.

    For an inbox, PARKED counts the records that wait in its database, which LAG leaves out. FAILED counts those that
    wait for a person, and PARKED-FOR is the age of the oldest. STOPPED says why a partition has stopped.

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
        _describe(invocation, client, names, members=members, state=state, as_kafka=as_kafka)
        if client.server != first:
            invocation.notice(f"{first} does not respond, so this output is from {client.server}.")

    watch(watch_s, report)


def _describe(
    invocation: Invocation, client: HttpClient, names: Sequence[str], *, members: bool, state: bool, as_kafka: bool
) -> None:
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
            offsets += _as_kafka(lags) if as_kafka else lags
        else:
            queues += _describe_queue(invocation, name, shares[name])
    if not members:
        _explain_missing_rows(invocation, groups, [*offsets, *queues])
    if invocation.is_machine_readable:
        print_rows(invocation, (), [*member_rows, *workers, *offsets, *queues])
    else:
        _print_members(invocation, member_rows, is_one_group=len(groups) == 1)
        offset_columns = _KAFKA_OFFSET_COLUMNS if as_kafka else _offset_columns(offsets)
        _print_table(invocation, offset_columns, offsets, is_one_group=len(groups) == 1)
        if (offsets and queues) or (member_rows and workers):
            click.echo()
        _print_table(invocation, _WORKER_COLUMNS, workers, is_one_group=len(groups) == 1)
        is_shown = {
            "BLOCKED": any(row.get("blocked_count") for row in queues),
            "CANCELLED": any(row.get("cancelled_count") for row in queues),
        }
        columns = [column for column in _QUEUE_COLUMNS if is_shown.get(column.heading, True)]
        _print_table(invocation, columns, queues, is_one_group=len(groups) == 1)
    if not as_kafka:
        client.say_if_limited(invocation)
    _name_stuck(invocation, offsets)
    _name_inboxes(invocation, offsets)
    for failure in dict.fromkeys(row["copy_failure"] for row in queues if row["copy_failure"]):
        invocation.notice(f"Dead letters are waiting: {failure}")
    # These are the partitions in the responses' `unanswered`.
    unanswered = [name_of(row) for row in offsets if row["log_end_offset"] is None]
    unanswered += [name_of(row) for row in queues if row["start_offset"] is not None and row["lag"] is None]
    check_complete(unanswered)


def _offset_columns(rows: Sequence[ConsumerLagData]) -> Columns[ConsumerLagData]:
    """Return the columns, of an inbox's only those in which a row has a value."""
    return [
        column
        for column in _OFFSET_COLUMNS
        if column.heading not in _INBOX_HEADINGS or any(column.text(row) != "-" for row in rows)
    ]


def _name_inboxes(invocation: Invocation, rows: Sequence[ConsumerLagData]) -> None:
    parked = Counter[str]()
    stopped = Counter[str]()
    for row in rows:
        if "inbox" in row:
            parked[row["consumer_group_id"]] += row["inbox"]["parked_count"]
            stopped[row["consumer_group_id"]] += row["inbox"]["stopped_count"]
    for name in parked + stopped:
        figures = (parked[name], "parked record"), (stopped[name], "stopped partition")
        troubles = " and ".join(count(number, noun) for number, noun in figures if number)
        step = "status MODULE:INBOX" if stopped[name] else "retry MODULE:INBOX --summary"
        invocation.notice(
            f"Inbox '{printable(name)}' has {troubles}. In its application's folder, `kraft inbox {step}` shows why."
        )


def _as_kafka(rows: Sequence[ConsumerLagData]) -> list[ConsumerLagData]:
    """Return the rows of Kafka's tool. Without a commit it has no lag, and a row only if a member has the partition."""
    shown = (row for row in rows if row["current_offset"] is not None or row["consumer_id"] is not None)
    return [{**row, "lag": None} if row["current_offset"] is None else row for row in shown]


def _name_stuck(invocation: Invocation, rows: Sequence[ConsumerLagData]) -> None:
    stuck = [row for row in rows if row.get("stuck_offset") is not None]
    for row in stuck[:STUCK_NAMED_MAX]:
        name = printable(row["consumer_group_id"])
        place = "at or before" if row["is_lower_bound"] else "at"
        invocation.notice(f"Group '{name}' is stuck in {name_of(row)} {place} offset {row['stuck_offset']}.")
    if more_count := len(stuck[STUCK_NAMED_MAX:]):
        invocation.notice(f"--format json has the stuck_offset of {count(more_count, 'more partition')}.")
    for name in dict.fromkeys(row["consumer_group_id"] for row in stuck[:STUCK_NAMED_MAX]):
        _name_uncommitted(invocation, name, rows)
    unattended = Counter(row["consumer_group_id"] for row in rows if row.get("is_unattended"))
    for name, partitions_count in unattended.items():
        where = count(partitions_count, "partition")
        invocation.notice(f"Group '{printable(name)}' has no consumers any more, and records wait in {where}.")


def _name_uncommitted(invocation: Invocation, group: str, rows: Sequence[ConsumerLagData]) -> None:
    """Name a stuck group's other partitions in which records may wait without a commit."""
    others = (row for row in rows if row["consumer_group_id"] == group and row["stuck_offset"] is None)
    names = [name_of(row) for row in others if row["is_lower_bound"] or (row["current_offset"] is None and row["lag"])]
    if not names:
        return
    where = ", ".join(names[:STUCK_NAMED_MAX])
    if more_count := len(names[STUCK_NAMED_MAX:]):
        where += f" and {count(more_count, 'more partition')}"
    invocation.notice(f"Group '{printable(group)}' has no commit in {where}, so its consumer may hang there instead.")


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
