"""What a small HTTP request costs all nodes together, beside a bare aiohttp handler and another checkout.

Each round sends requests to the bare handler, to this checkout and to the other one, each for a fraction of a second.
A ratio is the median of the rounds' ratios, so what neighbours on the machine take away falls on both of its sides.
"""

import json
import random
import statistics
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench import wrk
from scripts.bench.bare_http import bare_server
from scripts.bench.nodes import KRAFT, Node, cluster
from scripts.bench.raw_http import create_topic, encode_request, expect, partition_records, produce_batches
from scripts.bench.report import bound
from wire.record_batch import build_batch

CONNECTIONS: Final = 64
ROUND_CPU_S: Final = 0.2
"""A round has as many requests as take the servers about so long."""
COUNT_MIN: Final = 2 * CONNECTIONS
PARTITIONS: Final = 6
VALUE: Final = "the quick brown fox jumps over the lazy dog, " * 2 + "0123456789"
LOG_RECORDS: Final = 20_000
STARTS: Final = 2000
"""Reads begin at so many random offsets, all in the first half of the log."""
RECEIPT: Final = '"offset":'
SIDES: Final = ("the bare handler", "this checkout", "the other checkout")

Costs = dict[int, wrk.Cost]
"""By the number of the round; one with a wrong answer is missing."""


class Row(NamedTuple):
    """A kind of request. It writes one record with `acks=all`, unless it reads `records`."""

    title: str
    nodes: int = 1
    at_leader: bool = True
    names_partition: bool = False
    records: int = 0
    batch_records: int = 1
    """Of the log that is read."""
    headers: int = 0
    """Of each record that is read."""
    ratio_max: float | None = None
    """To the bare handler."""
    release_ratio_max: float | None = None
    """To the other checkout, if that is release 0.4.0 and both are compiled."""


ROWS: Final = {
    "write": Row("write 1 record, one node", ratio_max=1.5),
    "write-any": Row("write 1 record through any of three nodes", nodes=3, at_leader=False, ratio_max=4),
    "write-spread": Row("the same, each for another of 6 partitions", nodes=3, at_leader=False, names_partition=True),
    "write-leader": Row("write 1 record at its leader, three nodes", nodes=3, names_partition=True),
    "read-1": Row("read 1 record of single writes", records=1, ratio_max=1.5, release_ratio_max=0.85),
    "read-100": Row("read 100 records of single writes", records=100, ratio_max=4),
    "read-1000": Row("read 1,000 records of single writes", records=1000, ratio_max=18),
    "read-1000-of-1000": Row("read 1,000 records of batches of 1,000", records=1000, batch_records=1000),
    "read-1-of-50": Row("read 1 record of batches of 50", records=1, batch_records=50, ratio_max=1.5),
    "read-1-of-1000": Row("read 1 record of batches of 1,000", records=1, batch_records=1000),
    "read-100-of-50": Row("read 100 records of batches of 50", records=100, batch_records=50),
    "read-headers": Row("read 200 records with 3 headers each", records=200, batch_records=50, headers=3),
    "forward-1": Row("read 1 record through another node", nodes=3, at_leader=False, records=1),
    "forward-100": Row("read 100 records through another node", nodes=3, at_leader=False, records=100),
}


class Checkout:
    """The clusters of one checkout, each started when a row first needs it."""

    def __init__(self, stack: ExitStack, kraft: str, directory: str | None) -> None:
        self._stack = stack
        self._kraft = kraft
        self._directory = directory

    @cached_property
    def one(self) -> list[Node]:
        return self._stack.enter_context(cluster(1, directory=self._directory, kraft=self._kraft)).nodes

    @cached_property
    def three(self) -> list[Node]:
        return self._stack.enter_context(cluster(3, directory=self._directory, kraft=self._kraft)).nodes

    def load(self, topic: str, row: Row) -> wrk.Load:
        """Create the topic of a row, and return its requests."""
        nodes = self.one if row.nodes == 1 else self.three
        partitions = 1 if row.records or row.nodes == 1 else PARTITIONS
        with nodes[0].connect() as connection:
            create_topic(connection, topic, partitions, row.nodes)
        leaders = [_leader(nodes, topic, partition) for partition in range(partitions)]
        if row.records:
            _fill(leaders[0], topic, row)
            asked = next(node for node in nodes if (node == leaders[0]) == row.at_leader)
            return wrk.Load({asked: _reads(asked, topic, row.records)}, VALUE, nodes)
        if not row.names_partition:
            return wrk.Load({node: [_write(topic, None)] for node in nodes}, RECEIPT, nodes)
        writes = {
            node: [_write(topic, at) for at, leader in enumerate(leaders) if leader == node or not row.at_leader]
            for node in nodes
        }
        return wrk.Load({node: some for node, some in writes.items() if some}, RECEIPT, nodes)


def _leader(nodes: Sequence[Node], topic: str, partition: int) -> Node:
    with nodes[0].connect() as connection:
        leader_id = connection.client.api.get_partition(topic, partition)["leader_id"]
    return next(node for node in nodes if node.node_id == leader_id)


def _write(topic: str, partition: int | None) -> bytes:
    record = {"partition_id": partition, "value": {"type": "STRING", "data": VALUE}}
    return encode_request("POST", f"/v3/clusters/-/topics/{topic}/records", json.dumps(record).encode())


def _fill(leader: Node, topic: str, row: Row) -> None:
    headers = [(f"header-{number}", f"value {number} of the record".encode()) for number in range(row.headers)]
    batch = bytes(build_batch([(None, VALUE.encode(), headers, time.time_ns() // 1_000_000)] * row.batch_records))
    request = produce_batches(topic, 0, batch * (1000 // row.batch_records), acks="all")
    with leader.connect() as connection:
        for _ in range(LOG_RECORDS // 1000):
            expect(connection.ask(request), 200)


def _reads(node: Node, topic: str, records: int) -> list[bytes]:
    starts = random.Random(0).sample(range(LOG_RECORDS // 2), STARTS)  # noqa: S311 - the same offsets in every run
    path = partition_records(topic, 0)
    requests = [encode_request("GET", f"{path}?offset={start}&max_records={records}") for start in starts]
    with node.connect() as connection:
        offsets = [record["offset"] for record in expect(connection.ask(requests[0]), 200).json()["records"]]
    if offsets != list(range(starts[0], starts[0] + records)):
        raise SystemExit(f"bench: {len(offsets)} records where {records} from offset {starts[0]} were asked for")
    return requests


def measure(
    names: Sequence[str], *, against: Path | None, directory: str | None, rounds: int
) -> list[dict[str, object]]:
    """Return a line of the table for each of these `ROWS`."""
    wrk.require_wrk()
    commands = [KRAFT] if against is None else [KRAFT, str(against.resolve() / ".venv/bin/kraft")]
    with ExitStack() as stack:
        checkouts = [Checkout(stack, command, directory) for command in commands]
        server = stack.enter_context(bare_server(checkouts[0].one[0].directory.parent))
        bare = wrk.Load({server: [_write("bare", 0)]}, RECEIPT, [server])
        return [
            _line(
                ROWS[name],
                rounds,
                *_alternate([bare, *[checkout.load(name, ROWS[name]) for checkout in checkouts]], rounds),
            )
            for name in names
        ]


def _alternate(loads: Sequence[wrk.Load], rounds: int) -> list[Costs]:
    """Return the costs of each load. A first round warms up, and each shows how many requests the next one needs."""
    costs: list[Costs] = [{} for _ in loads]
    counts = [COUNT_MIN for _ in loads]
    for number in range(rounds + 1):
        for at, load in enumerate(loads):
            try:
                cost = wrk.send(load, count=counts[at], connections=CONNECTIONS)
            except wrk.WrongAnswerError as error:
                print(f"bench: a round of {SIDES[at]} does not count: wrk got {error}", file=sys.stderr)
                continue
            counts[at] = max(round(1e6 * ROUND_CPU_S / cost.cpu_us), COUNT_MIN)
            if number:
                costs[at][number] = cost
    return costs


def _line(row: Row, rounds: int, bare: Costs, ours: Costs, *others: Costs) -> dict[str, object]:
    def cpu_us(costs: Costs) -> float | None:
        return _median([cost.cpu_us for cost in costs.values()])

    ratio = _ratio(ours, bare)
    line: dict[str, object] = {
        "request": row.title,
        "per_s": _median([cost.per_s for cost in ours.values()]),
        "cpu_us": cpu_us(ours),
        "bare_cpu_us": cpu_us(bare),
        "to_bare": ratio,
    }
    for theirs in others:
        to_theirs = _ratio(ours, theirs)
        limit = row.release_ratio_max
        line |= {
            "their_cpu_us": cpu_us(theirs),
            "their_to_bare": _ratio(theirs, bare),
            "to_theirs": to_theirs,
            "rate_to_theirs": _median([ours[at].per_s / theirs[at].per_s for at in ours.keys() & theirs.keys()], 2),
            "bound_to_0.4.0": None if to_theirs is None or limit is None else bound(to_theirs, at_most=limit),
        }
    if len(ours) < rounds:
        return line | {"bound": f"ERRORS in {rounds - len(ours)} of {rounds} rounds"}
    return line | {"bound": None if ratio is None or row.ratio_max is None else bound(ratio, at_most=row.ratio_max)}


def _ratio(costs: Costs, others: Costs) -> float | None:
    return _median([costs[number].cpu_us / others[number].cpu_us for number in costs.keys() & others.keys()], 2)


def _median(figures: Sequence[float], digits: int | None = None) -> float | None:
    return round(statistics.median(figures), digits) if figures else None
