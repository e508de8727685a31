"""`kraft partition`: list partitions with their state. The files beside this one have the other commands."""

from collections.abc import Sequence
from typing import Final, cast

import click

from cli.client.cluster_partitions import PAGE, State, internal_among, key_of, lacks_of, without_links
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient
from cli.completion import complete_topics
from cli.partitions.state_texts import behind_of, state_of
from cli.terminal.invocation import command, current, internal_option
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.partial_results import check_complete
from cli.terminal.rendering import Column, Columns, print_rows, size
from kraft_log.api_types import PartitionData, PartitionDataList

COMMANDS: Final = {
    "list": ("cli.partitions.commands:list_all", "List partitions with leaders, replicas and state."),
    "move": ("cli.partitions.partition_move:move", "Reassign partitions to other brokers."),
    "balance": ("cli.partitions.partition_balance:balance", "Balance traffic and disk use across the brokers."),
    "keep": ("cli.partitions.partition_keep:keep", "Show or set automatic repair and balancing of replicas."),
    "transfer-leader": ("cli.partitions.partition_leaders:transfer_leader", "Make another in-sync replica the leader."),
    "repair": ("cli.partitions.partition_repair:repair", "Repair damaged records, or accept their loss."),
}
COLUMNS: Final[Columns[PartitionData]] = (
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("LEADER", lambda row: "none" if row["leader_id"] is None else row["leader_id"]),
    Column("REPLICAS", lambda row: row["replica_ids"]),
    Column("ISR", lambda row: row["in_sync_replica_ids"]),
    Column("ELR", lambda row: row["eligible_leader_replica_ids"] or None, wide=True),
    Column("EPOCH", lambda row: row["leader_epoch"], wide=True),
    Column("START-OFFSET", lambda row: row["log_start_offset"], wide=True),
    Column("HIGH-WATERMARK", lambda row: row["high_watermark"], wide=True),
    Column("SIZE", lambda row: None if row["size_bytes"] is None else size(row["size_bytes"]), wide=True),
    Column("BEHIND", lambda row: behind_of(row) or None, wide=True),
    Column("STATE", state_of),
)
STATES: Final = {
    "under_replicated": "under-replicated",
    "unavailable": "without a leader",
    "under_min_isr": "below min ISR",
    "reassigning": "being reassigned",
}


@click.group(cls=LazyGroup, lazy=COMMANDS)
def partition() -> None:
    """List, reassign and repair partitions, and transfer their leaders."""


@command("list", only_prints=True)
@click.option(
    *("-t", "--topic", "topics"),
    metavar="TOPIC",
    multiple=True,
    shell_complete=complete_topics,
    help="List only the partitions of this topic. May be repeated.",
)
@click.option("--under-replicated", is_flag=True, help="List partitions with out-of-sync replicas.")
@click.option("--unavailable", is_flag=True, help="List offline partitions, which have no leader.")
@click.option(
    "--under-min-isr", is_flag=True, help="List partitions that have too few in-sync replicas for writes with acks=all."
)
@click.option("--reassigning", is_flag=True, help="List partitions that are being reassigned.")
@click.option(
    "--broker", "broker_id", type=int, metavar="ID", help="List only the partitions with a replica on this broker."
)
@internal_option
def list_all(*, topics: tuple[str, ...], broker_id: int | None, internal: bool, **states: bool) -> None:
    """List all partitions, or those in any of the given states.

    STATE is no leader, below min ISR, under-replicated, or moving. In a reassignment, +4 means that broker 4 gets a
    replica, and -1 that broker 1 loses its replica. --format wide adds epochs, offsets, sizes and the lag of
    out-of-sync replicas. Partitions of internal topics are listed with --internal, or if a topic, state or broker is
    given.
    """
    invocation = current()
    client = HttpClient.of(invocation)
    chosen = [name for name in STATES if states[name]]
    shows_all = internal or topics or broker_id is not None or chosen
    rows: dict[tuple[str, int], PartitionData] = {}

    def ask(selection: tuple[str | None, str | None]) -> PartitionDataList:
        topic, state = selection
        wanted = cast("State | None", state and state.replace("_", "-"))
        return client.api.list_all_partitions(limit=PAGE, state=wanted, broker_id=broker_id, topic=topic)

    selections = [(topic, state) for topic in topics or (None,) for state in tuple(chosen) or (None,)]
    # A search for partitions in trouble has succeeded if it finds some, although they have no offsets to show.
    needs_offsets = not chosen and (invocation.is_machine_readable or invocation.format == "wide")
    unanswered: list[str] = []
    for listed in ask_each(client, ask, selections):
        found = listed["data"]
        hidden = () if shows_all else internal_among(client, (row["topic_name"] for row in found))
        shown = [without_links(row) for row in found if row["topic_name"] not in hidden]
        rows |= {key_of(row): row for row in shown}
        unanswered += lacks_of(listed, shown, needs_offsets=needs_offsets)
    if rows or invocation.is_machine_readable:
        print_rows(invocation, COLUMNS, [rows[key] for key in sorted(rows)])
        if not topics:
            client.say_if_limited(invocation)
    elif not unanswered:
        is_any = not chosen and broker_id is None
        invocation.notice(
            client.empty_text("partitions", ".") if is_any else client.among_visible(_empty_text(chosen, broker_id))
        )
    check_complete(unanswered)


def _empty_text(states: Sequence[str], broker_id: int | None) -> str:
    """The message for an empty list, such as `No partition on broker 2 is being moved.`"""
    if not states:
        return f"No partition is on broker {broker_id}."
    where = "" if broker_id is None else f" on broker {broker_id}"
    return f"No partition{where} is {' or '.join(STATES[state] for state in states)}."
