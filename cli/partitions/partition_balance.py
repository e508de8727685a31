"""`kraft partition balance`: measure the load of each partition, and even it out over the brokers.

`balance_plan.py` computes the moves, and `partition_move.py` carries them out. The command refuses a cluster
that is changing, or whose load it can't see whole, because a plan from such figures could make things worse.
"""

import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final, TypeVar

import click

from cli.client.cluster_partitions import in_service, key_of, list_brokers, list_partitions, name_of
from cli.client.http_client import HttpClient
from cli.partitions.balance_plan import TOLERANCE, BalancePlan, BrokerSpace, PartitionLoad, plan_balance
from cli.partitions.disk_space import fits, read_spaces
from cli.partitions.hidden_replicas import count_hidden_replicas
from cli.partitions.partition_move import check_moves, run_moves, throttle_option
from cli.partitions.state_texts import brokers_text
from cli.terminal.durations import Duration
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.rendering import count, print_document, size, table_lines
from kraft_log.api_types import BrokerData, PartitionData
from metadata.broker_settings import DISK_PERCENT_MAX
from metadata.reassignment_plan import Move

ATTEMPTS_MAX: Final = 10

T = TypeVar("T")


@command()
@click.option(
    *("--sample", "sample_s"),
    type=Duration(seconds_min=0),
    default="30s",
    show_default=True,
    metavar="DURATION",
    help="Measure the traffic for this long.",
)
@throttle_option
@click.option("--dry-run", is_flag=True, help="Only show the plan.")
def balance(*, sample_s: float, throttle: int | str | None, dry_run: bool) -> None:
    """Balance traffic and disk use across the brokers, without downtime. Asks for confirmation.

    \b
      kraft partition balance --throttle 50MB
      kraft partition balance --dry-run --format json > plan.json
      kraft partition move --plan plan.json

    Run it while the cluster has its usual load. It moves leaderships first, and then as few bytes as it can. It puts no
    partition on fewer racks or machines, and fills no disk past auto.replica.moves.max.disk.percent.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    client = HttpClient.of(invocation)
    if not (dry_run or invocation.may_ask):
        invocation.confirm("Move partitions?")  # a script without -y fails now, and not after the measurement
    if hidden_count := count_hidden_replicas(client):
        hidden = count(hidden_count, "replica")
        raise Failure(f"the load of {hidden} is hidden from you: you need describe on all topics", ExitCode.DENIED)
    brokers = [broker for broker in list_brokers(client) if in_service(broker) and not broker["is_drained"]]
    ids = {broker["broker_id"] for broker in brokers}
    partitions = _measure(client, brokers, sample_s)
    spaces = _ask_until_whole(lambda: read_spaces(client, brokers), ids.issubset)
    if not spaces or ids - spaces.keys():
        raise Failure("not every broker has reported its disks: see kraft status", ExitCode.CONFLICT)
    plan = plan_balance(partitions, spaces)
    sizes = {partition[:2]: partition.size_bytes for partition in partitions}
    copied_bytes = sum(sizes[move[:2]] * len(move.copied) for move in plan.moves)
    notes = list(_notes(plan, spaces))
    print_document(invocation, _document(plan, copied_bytes, notes), [*_lines(plan, copied_bytes), *notes])
    if dry_run:
        check_moves(client, plan.moves)
    elif plan.moves:
        invocation.confirm("Start these reassignments?")
        # The question may have waited for long, and a move from an old placement could undo another operator's move.
        present = {key: tuple(row["replica_ids"]) for key, row in _sample(client, ids).items()}
        if any(present.get(move[:2]) != move.before for move in plan.moves):
            raise Failure("partitions have moved since the plan was made: run the command again", ExitCode.CONFLICT)
        if not fits(plan.moves, sizes, _ask_until_whole(lambda: read_spaces(client, brokers), ids.issubset)):
            raise Failure("a disk has no space for the plan any more: run the command again", ExitCode.CONFLICT)
        run_moves(invocation, client, plan.moves, throttle=throttle, waits=True)


def _measure(client: HttpClient, brokers: Sequence[BrokerData], sample_s: float) -> list[PartitionLoad]:
    """Return each partition's load, from two samples of its replicas' counters."""
    broker_ids = {broker["broker_id"] for broker in brokers}
    with_racks = _brokers_with_rack_reads(brokers)
    first = _sample(client, broker_ids)
    began_s = time.monotonic()
    first_reads = _rack_reads(client, with_racks)
    current().notice(f"Measuring the traffic of {count(len(first), 'partition')} for {sample_s:g} s.")
    time.sleep(sample_s)
    second = _sample(client, broker_ids)
    seconds = time.monotonic() - began_s
    loads = []
    rack_reads = _rack_reads(client, with_racks) - first_reads
    for key, row in second.items():
        earlier = first.get(key, row)
        bytes_in = (row["bytes_in"] or 0) - (earlier["bytes_in"] or 0)
        bytes_out = (row["bytes_out"] or 0) - (earlier["bytes_out"] or 0)
        if earlier["leader_epoch"] != row["leader_epoch"] or min(bytes_in, bytes_out) < 0:
            raise Failure(f"the leader of {name_of(row)} has just changed: run the command again", ExitCode.CONFLICT)
        replicas = tuple(row["replica_ids"])
        bytes_out = max(0, bytes_out - rack_reads[key, row["leader_id"]])
        rates = bytes_in / seconds, bytes_out / seconds
        rack_rates = tuple(rack_reads[key, broker_id] / seconds for broker_id in replicas)
        loads.append(PartitionLoad(*key, replicas, row["size_bytes"] or 0, *rates, rack_rates))
    if others_count := sum(not row["is_preferred_leader"] for row in second.values()):
        current().notice(
            f"The figures are for the preferred leaders, which do not lead {count(others_count, 'partition')} now. To "
            "elect them: kraft partition transfer-leader --preferred"
        )
    return loads


def _brokers_with_rack_reads(brokers: Sequence[BrokerData]) -> list[int]:
    """Return the brokers that may serve consumers in their own rack (KIP-392)."""
    return [broker["broker_id"] for broker in brokers if broker["rack"] is not None]


def _rack_reads(client: HttpClient, broker_ids: Collection[int]) -> Counter[tuple[tuple[str, int], int | None]]:
    """Return the bytes that these brokers have served to consumers in their own rack, by partition and broker."""
    return Counter(
        {
            ((reads["topic_name"], reads["partition_id"]), broker_id): reads["bytes_out"]
            for broker_id in broker_ids
            for reads in client.api.list_rack_reads(broker_id)["data"]
        }
    )


def _ask_until_whole(ask: Callable[[], T], is_whole: Callable[[T], bool]) -> T:
    """Ask a few times, because a node waits only a second for each broker, and an overloaded broker may need longer."""
    for _ in range(ATTEMPTS_MAX):
        if is_whole(answer := ask()):
            break
    return answer


def _sample(client: HttpClient, broker_ids: Collection[int]) -> dict[tuple[str, int], PartitionData]:
    rows = _ask_until_whole(
        lambda: list_partitions(client), lambda rows: all(row["size_bytes"] is not None for row in rows)
    )
    for row in rows:
        if row["adding_replica_ids"] or row["removing_replica_ids"]:
            obstacle = "is being reassigned: wait until kraft partition list --reassigning shows nothing"
        elif row["is_under_replicated"] or row["size_bytes"] is None:
            obstacle = "has a replica that is behind or does not respond: see kraft status"
        elif away := sorted(set(row["replica_ids"]).difference(broker_ids)):
            obstacle = f"is on {brokers_text(away)}, which must be online or drained first: see kraft broker list"
        elif row["bytes_in"] is None:
            obstacle = "has no count of its traffic, because its leader does not respond: see kraft status"
        else:
            continue
        raise Failure(f"{name_of(row)} {obstacle}", ExitCode.CONFLICT)
    return {key_of(row): row for row in rows}


def _lines(plan: BalancePlan, copied_bytes: int) -> Iterator[str]:
    rows = [
        [str(broker_id)]
        + [f"{size(round(loads[broker_id].bytes_per_s))}/s" for loads in (plan.before, plan.after)]
        + [size(round(loads[broker_id].size_bytes)) for loads in (plan.before, plan.after)]
        for broker_id in sorted(plan.before)
    ]
    yield from table_lines(["BROKER", "TRAFFIC", "TRAFFIC-AFTER", "DISK", "DISK-AFTER"], rows)
    if plan.moves:
        yield ""
        yield from table_lines(["PARTITION", "FROM", "TO", "COPIED-TO"], list(map(_move_cells, plan.moves)))
        yield ""
        leaders = count(_new_leaders_count(plan), "leader")
        copies = count(sum(len(move.copied) for move in plan.moves), "replica")
        yield f"The plan changes {leaders}, and copies {copies} with {size(copied_bytes)}."
    else:
        yield f"Nothing to move: {'the load is even enough' if plan.is_balanced else 'no move would help much'}."


def _move_cells(move: Move) -> list[str]:
    lists = (move.before, move.replicas, move.copied)
    return [f"{move.topic}-{move.partition}", *(",".join(map(str, ids)) or "-" for ids in lists)]


def _new_leaders_count(plan: BalancePlan) -> int:
    return sum(move.replicas[0] != move.before[0] for move in plan.moves)


def _notes(plan: BalancePlan, spaces: Mapping[int, BrokerSpace]) -> Iterator[str]:
    # A kept leader is only the first replica, like any other preferred leader, so the warning can't name it.
    if changed := _new_leaders_count(plan):
        yield (
            f"Warning: the plan changes the preferred leader (the first replica) of {count(changed, 'partition')}. "
            "That overrides a leader that you have kept there with kraft partition transfer-leader --keep."
        )
    for hot in plan.too_hot:
        yield (
            f"{hot.topic}-{hot.partition} alone is too hot for an even load: its leader has "
            f"{size(round(hot.leader_bytes_per_s))}/s. Spread its records over more partitions."
        )
    if crowded := sorted(broker_id for broker_id, space in spaces.items() if space.space_bytes < 0):
        yield f"Nothing is copied to {brokers_text(crowded)}, where a disk is past {DISK_PERCENT_MAX}."
    if not plan.is_balanced and not plan.too_hot:
        yield (
            f"Some broker stays more than {TOLERANCE * 100:.0f} % from the mean, because of the racks, the free space "
            "or the size of single partitions."
        )


def _document(plan: BalancePlan, copied_bytes: int, notes: Sequence[str]) -> dict[str, object]:
    """Return the plan in the format of `kafka-reassign-partitions`, with the figures as further fields."""
    return {
        "version": 1,
        "partitions": [
            {"topic": move.topic, "partition": move.partition, "replicas": move.replicas} for move in plan.moves
        ],
        "copied_bytes": copied_bytes,
        "is_balanced": plan.is_balanced,
        "notes": notes,
        "brokers": [
            {"broker_id": broker_id, "before": before._asdict(), "after": plan.after[broker_id]._asdict()}
            for broker_id, before in sorted(plan.before.items())
        ],
    }
