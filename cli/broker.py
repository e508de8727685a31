"""`kraft broker`: list brokers, drain them and remove them from the cluster.

To remove a broker, `drain` moves its replicas away, the operator stops its node, and `remove` unregisters it. For a
node of this machine `kraft down --node ID --remove` does all three.
"""

import time
from collections.abc import Sequence
from typing import Final

import click

from cli.changes.questions import (
    confirm_changes,
)
from cli.changes.voters import mark_drained, release_votes, voter_ids
from cli.client.cluster_partitions import endpoint_text, list_brokers, list_partitions, without_links
from cli.client.http_client import HttpClient, RequestFailure
from cli.partitions.arguments import check_brokers, parse_broker_ids
from cli.partitions.hidden_replicas import count_hidden_replicas
from cli.partitions.partition_move import parse_throttle, plan, run_moves
from cli.partitions.reassignment_watch import MoveRow
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.partial_results import check_complete, unanswered_in
from cli.terminal.rendering import Column, Columns, count, nodes_text, print_document, print_rows
from kraft_log.api_types import BrokerData
from kraft_log.core.requests.session import CALLS
from metadata.reassignment_plan import Move

COMMANDS: Final = {
    "list": ("cli.broker:list_all", "List brokers with their state, replicas and lag."),
    "drain": ("cli.broker:drain", "Move all replicas off a broker before you remove it."),
    "remove": ("cli.broker:remove", "Unregister a broker that is empty and stopped."),
}
POLL_S: Final = 0.2


def state_of(broker: BrokerData) -> str:
    """Return the broker's state in words: `online`, `offline`, `stopping` or `drained`.

    A broker is offline while it is fenced. It may have stopped, be cut off, or still be starting.
    """
    if broker["is_fenced"] or broker["is_draining"]:
        return "offline" if broker["is_fenced"] else "stopping"
    return "drained" if broker.get("is_drained") else "online"


def _lag_text(row: BrokerData) -> str | None:
    total = row["lag_offsets_total"]
    return None if total is None else f"{total:,}"


COLUMNS: Final[Columns[BrokerData]] = (
    Column("BROKER", lambda row: row["broker_id"]),
    Column("STATE", state_of),
    Column("LEADS", lambda row: row["leaders_count"]),
    Column("REPLICAS", lambda row: row["replicas_count"]),
    Column("OUT OF SYNC", lambda row: row["out_of_sync_replicas_count"]),
    Column("BEHIND", _lag_text),
    Column("HTTP", lambda row: endpoint_text(row["http"])),
    Column("KAFKA", lambda row: endpoint_text(next(iter(row["listeners"].values()), None)), spare=1),
    Column("PEER", lambda row: endpoint_text(row["peer"]), wide=True),
    Column("RACK", lambda row: row["rack"], wide=True),
    Column("EPOCH", lambda row: row["broker_epoch"], wide=True),
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def broker() -> None:
    """List, drain and remove brokers."""


@command("list", only_prints=True)
def list_all() -> None:
    """List the registered brokers."""
    invocation = current()
    listed = HttpClient.of(invocation).api.list_brokers(lag=True)
    print_rows(invocation, COLUMNS, list(map(without_links, listed["data"])))
    check_complete(unanswered_in(listed))


@command()
@click.argument("broker_ids", metavar="ID...", nargs=-1, required=True, type=int)
@click.option(
    *("--to", "to_text"),
    metavar="IDS",
    help="Move the replicas to these brokers, such as 2,3.  [default: the least loaded brokers]",
)
@click.option(
    *("-r", "--replication-factor"),
    type=click.IntRange(min=1),
    metavar="N",
    help="Change the moved partitions to N replicas.  [default: unchanged]",
)
@click.option(
    "--throttle",
    type=parse_throttle,
    metavar="RATE",
    help="Limit how fast each broker copies replicas, such as 50MB/s. Give none for no limit.",
)
@click.option("--wait/--no-wait", "waits", default=True, help="Wait until the brokers are empty.  [default: --wait]")
def drain(
    *,
    broker_ids: tuple[int, ...],
    to_text: str | None,
    replication_factor: int | None,
    throttle: int | str | None,
    waits: bool,
) -> None:
    """Move all replicas of a broker to other brokers, so that you can stop and remove it.

    Clients keep working meanwhile. This works like kraft partition move --all --from ID, and also moves partitions that
    are created while it runs.

    A drained broker gets no new replicas automatically. If the broker is a voter and kraft quorum keep is on, the
    cluster replaces it as a voter. To use the broker again, move a partition to it.
    """
    invocation = current()
    to = () if to_text is None else parse_broker_ids(to_text, "--to")
    client = HttpClient.of(invocation)
    done = drain_brokers(
        invocation,
        client,
        broker_ids,
        to=to,
        replication_factor=replication_factor,
        throttle=throttle,
        waits=waits,
    )
    quorum = client.api.get_quorum()
    if voting := sorted(set(broker_ids).intersection(voter_ids(quorum))):
        if quorum.get("wanted_voters") and waits:
            release_votes(client, voting)
        elif not quorum.get("wanted_voters"):
            invocation.notice(f"kraft: node {voting[0]} still votes in the metadata quorum: see kraft quorum remove")
    if invocation.format == "json":
        print_rows(invocation, (), done)
    elif not done and not invocation.is_machine_readable:
        click.echo("Nothing to move: the broker has no replicas." if len(broker_ids) == 1 else "Nothing to move.")


def drain_brokers(
    invocation: Invocation,
    client: HttpClient,
    broker_ids: Sequence[int],
    *,
    to: Sequence[int] = (),
    replication_factor: int | None = None,
    throttle: int | str | None = None,
    waits: bool = True,
) -> list[MoveRow]:
    """Move all replicas off these brokers, also of partitions created meanwhile; returns the moves."""
    check_brokers(list_brokers(client), broker_ids, must_serve=False)
    if hidden_count := count_hidden_replicas(client, broker_ids):
        raise Failure(
            f"{count(hidden_count, 'replica')} there can't be moved, so nothing was changed: a drain needs DESCRIBE on "
            "all topics, also on the internal ones",
            ExitCode.DENIED,
        )
    done: list[MoveRow] = []

    def planned_moves() -> list[Move] | None:
        rows = [row for row in list_partitions(client) if set(broker_ids) & set(row["replica_ids"])]
        return plan(client, rows, to=to, leaving=broker_ids, replication_factor=replication_factor) if rows else None

    # Plan once before marking the brokers, so that a drain that can't be planned changes nothing.
    planned_moves()
    mark_drained(client, broker_ids)
    while (moves := planned_moves()) is not None:
        if moves:
            done += run_moves(invocation, client, moves, throttle=throttle, waits=waits)
        elif waits:
            time.sleep(POLL_S)  # another command is moving them
        if not waits:
            break
    return done


@command()
@click.argument("broker_id", metavar="ID", type=int)
def remove(broker_id: int) -> None:
    """Unregister a broker that has no replicas and is stopped. If the broker is a voter, it loses its vote too.

    You can reuse its id. If you start the old node again, it joins as a new broker and sets its old partitions aside.
    If its file has the most cautious value of a default, such as the longest retention, or is the last one with
    authorizer.class.name, the command asks at a terminal, and otherwise warns.
    """
    invocation = current()
    unregister(HttpClient.of(invocation), broker_id, timeout_s=invocation.timeout_s or 0.0, asks=True)
    print_document(invocation, {"broker_id": broker_id, "state": "removed"}, [f"Removed broker {broker_id}."])


def ask_before_removal(client: HttpClient, broker_ids: Sequence[int]) -> None:
    """Ask or warn if a less cautious setting would be in force without these brokers (S32, S35)."""
    confirm_changes(client, f"Remove {nodes_text(broker_ids, verb=False)}", list(map(CALLS.delete_broker, broker_ids)))


def unregister(client: HttpClient, broker_id: int, *, timeout_s: float, asks: bool = False) -> None:
    """Remove a broker that has no replicas from the cluster, and take its vote away.

    A broker that was just stopped may not be fenced yet, so wait up to `timeout_s` for that.
    """
    deadline = time.monotonic() + timeout_s
    # The broker's own count includes the topics that the user may not see.
    if held := sum(found["replicas_count"] for found in list_brokers(client) if found["broker_id"] == broker_id):
        raise Failure(
            f"broker {broker_id} holds {count(held, 'replica')}: kraft broker drain {broker_id}", ExitCode.CONFLICT
        )
    while True:
        brokers = {found["broker_id"]: found for found in list_brokers(client)}
        check_brokers(list(brokers.values()), [broker_id], must_serve=False)
        if brokers[broker_id]["is_fenced"]:
            break
        if time.monotonic() > deadline:
            raise Failure(f"broker {broker_id} is online: stop its node first", ExitCode.CONFLICT)
        time.sleep(POLL_S)
    if asks:
        ask_before_removal(client, [broker_id])
    release_votes(client, [broker_id])
    try:
        client.api.delete_broker(broker_id)
    except RequestFailure as failure:
        if failure.exit_code is not ExitCode.NOT_FOUND:  # an earlier attempt removed it
            raise
