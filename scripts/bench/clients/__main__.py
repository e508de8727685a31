"""What Kraft's own client and command cost, beside what a user would pick instead, against the same Kraft nodes.

The two sides of a row alternate, and each figure is the median of their runs in seconds: the wall time, the CPU time of
the client, and that of the nodes. `ratio` is the CPU time of client and nodes together, relative to the peer's. Every
run checks that all records have arrived. Peers write with idempotence and acks=all.

In a row's name, p100 stands for 100 partitions, n3 for three nodes, and tls for TLS with a login. A row is skipped if
its peer is not installed: kcat, or Dramatiq with redis-server.
"""

import importlib.util
import json
import re
import shutil
import statistics
import sys
from collections.abc import Callable
from functools import partial
from itertools import groupby
from typing import Final, NamedTuple

from scripts.bench.clients import commands, jobs, reads, tables, writes
from scripts.bench.clients.stage import Sides, Stage, staged
from scripts.bench.lines import Cost
from scripts.bench.report import bound, parser, show

CONFLUENT: Final = "confluent-kafka"
AIOKAFKA: Final = "aiokafka"
KCAT: Final = "kcat"
DRAMATIQ: Final = "Dramatiq"
HEADERS: Final = {"traceparent": b"00-" + b"a" * 32 + b"-" + b"b" * 16 + b"-01", "source": b"shop"}


class Row(NamedTuple):
    name: str
    peer: str
    prepare: Callable[..., Sides]
    sizes: tuple[int, ...]
    """The arguments of `prepare` after the stage, such as the numbers of partitions and records."""
    ratio_max: float | None = None
    """The bound for compiled nodes."""

    @property
    def cluster(self) -> tuple[int, bool]:
        """The number of nodes, and whether they are secure."""
        return 3 if self.name.startswith("n3 ") else 1, self.name.startswith("tls ")


_search_text: Final = partial(reads.search, query="contains=city-996", matches=lambda value: b"city-996" in value)
_search_field: Final = partial(
    reads.search, query="json=cents%3E998", matches=lambda value: json.loads(value)["cents"] > 998
)
_consume_zstd: Final = partial(reads.consume, written_with={"compression.type": "zstd"})
_consume_lz4: Final = partial(reads.consume, written_with={"compression.type": "lz4"})
_consume_singles: Final = partial(reads.consume, written_with={"batch.num.messages": "1"})
_print_csv: Final = partial(commands.consume_with_options, options=("--format", "csv"), lines_count=200_001)
_print_ndjson: Final = partial(commands.consume_with_options, options=("--format", "ndjson"), lines_count=200_000)
_print_field: Final = partial(commands.consume_with_options, options=("--field", "cents>998"), lines_count=200)
ROWS: Final = (
    Row("send_many keyed 2KB p100", CONFLUENT, writes.send_many, (100, 40_000, 2000), 2),
    Row("send_many keyed p100", CONFLUENT, writes.send_many, (100, 300_000), 2),
    Row("send_many keyed p12", CONFLUENT, writes.send_many, (12, 300_000)),
    Row("send_many keyed p2000", CONFLUENT, writes.send_many, (2000, 150_000)),
    Row("send_many keyless p1", CONFLUENT, partial(writes.send_many, has_keys=False), (1, 300_000)),
    Row("send_many small calls p12", CONFLUENT, partial(writes.send_many, calls=200), (12, 100), 1.7),
    Row("send_many headers p30", CONFLUENT, partial(writes.send_many, headers=HEADERS), (30, 100_000, 300), 2),
    Row("send_many own headers p30", CONFLUENT, writes.send_with_own_headers, (30, 100_000, 300)),
    Row("send_many schema p30", CONFLUENT, writes.send_with_schema, (30, 50_000), 2),
    Row("send one by one p12", CONFLUENT, writes.send, (12, 2000)),
    Row("send in 32 threads p12", CONFLUENT, partial(writes.send, threads=32), (12, 3200), 1.7),
    Row("async send x64 p12", AIOKAFKA, writes.async_send, (12, 12_000), 2),
    Row("async send x64 p100", AIOKAFKA, writes.async_send, (100, 6000), 2),
    Row("atomic keyed p30", CONFLUENT, writes.atomic, (30, 50, 200)),
    Row("enqueue", DRAMATIQ, jobs.enqueue, (2000,)),
    Row("work 1 slot", DRAMATIQ, jobs.work, (1, 1000), 2.3),
    Row("async work 1 slot", DRAMATIQ, partial(jobs.work, is_async=True), (1, 1000), 2.3),
    Row("work 32 slots", DRAMATIQ, jobs.work, (32, 5000)),
    Row("consume each p12", CONFLUENT, reads.consume, (12, 300_000), 0.9),
    Row("consume each beside consume(500) p12", CONFLUENT, reads.consume_beside_lists, (12, 300_000)),
    Row("consume batches 2KB p100", CONFLUENT, reads.consume_batches, (100, 40_000, 2000), 2),
    Row("consume headers p30", CONFLUENT, partial(reads.consume_with_headers, headers=HEADERS), (30, 100_000), 1.4),
    Row("consume Avro p30", CONFLUENT, reads.consume_with_schema, (30, 50_000), 1.8),
    Row(
        "consume JSON Schema p30", CONFLUENT, partial(reads.consume_with_schema, schema_type="JSON"), (30, 50_000), 1.4
    ),
    Row("consume Protobuf p30", CONFLUENT, partial(reads.consume_with_schema, schema_type="PROTOBUF"), (30, 50_000), 6),
    Row("consume zstd p12", CONFLUENT, _consume_zstd, (12, 200_000), 1.2),
    Row("consume lz4 p12", CONFLUENT, _consume_lz4, (12, 200_000), 1.2),
    Row("consume batches of one p12", CONFLUENT, _consume_singles, (12, 40_000), 1.2),
    Row("consume committed p12", CONFLUENT, reads.consume_committed, (12, 300, 300), 1.2),
    Row("async consume p30", AIOKAFKA, reads.async_consume, (30, 200_000), 0.6),
    Row("read p100", CONFLUENT, reads.read, (100, 300_000)),
    Row("search text", CONFLUENT, _search_text, (200_000,)),
    Row("search field", CONFLUENT, _search_field, (200_000,)),
    Row("kraft produce -K p100", KCAT, partial(commands.produce, kind="keyed"), (100, 500_000), 2.7),
    Row("kraft produce json p12", KCAT, partial(commands.produce, kind="json"), (12, 200_000), 3.5),
    Row("kraft produce csv p30", KCAT, partial(commands.produce, kind="csv"), (30, 200_000), 2.5),
    Row("kraft produce ndjson p30", KCAT, partial(commands.produce, kind="ndjson"), (30, 200_000), 2.5),
    Row("kraft produce lines p1", KCAT, partial(commands.produce, kind="lines"), (1, 1_000_000)),
    Row("kraft consume -g p100", KCAT, partial(commands.consume, in_group=True), (100, 500_000), 2),
    Row("kraft consume p12", KCAT, partial(commands.consume, in_group=False), (12, 500_000), 2),
    Row("kraft consume csv p12", KCAT, _print_csv, (12, 200_000), 6),
    Row("kraft consume ndjson p12", KCAT, _print_ndjson, (12, 200_000)),
    Row("kraft consume --field p12", KCAT, _print_field, (12, 200_000), 11),
    Row("kraft consume parquet p12", CONFLUENT, tables.export, (12, 1_000_000), 0.5),
    Row("kraft produce parquet p12", CONFLUENT, tables.load, (12, 1_000_000), 0.5),
    Row("kraft work -- echo", "xargs", commands.work, (500,)),
    Row("kraft topic describe 500", KCAT, commands.describe, (500,)),
    Row("tls send_many keyed 500B p30", CONFLUENT, writes.send_many, (30, 100_000, 500)),
    Row("tls consume each p30", CONFLUENT, reads.consume, (30, 200_000)),
    Row("n3 send_many keyed 2KB p100", CONFLUENT, writes.send_many, (100, 15_000, 2000), 2),
    Row("n3 async send x64 p12", AIOKAFKA, writes.async_send, (12, 6000)),
    Row("n3 consume each p12", CONFLUENT, reads.consume, (12, 200_000), 3.5),
    Row("n3 kraft produce -K p100", KCAT, partial(commands.produce, kind="keyed"), (100, 200_000)),
)


def is_installed(peer: str) -> bool:
    if peer == DRAMATIQ:
        return bool(shutil.which("redis-server")) and all(map(importlib.util.find_spec, ("dramatiq", "redis")))
    return peer != KCAT or shutil.which(KCAT) is not None


def measure(stage: Stage, row: Row, rounds: int) -> dict[str, object]:
    stage.costs.clear()
    with stage.of_row:
        for side in row.prepare(stage, *row.sizes) * rounds:
            side()
    own = Cost(*map(statistics.median, zip(*stage.costs[::2], strict=True)))
    peer = Cost(*map(statistics.median, zip(*stage.costs[1::2], strict=True)))
    ratio = (own.cpu_s + own.node_cpu_s) / (peer.cpu_s + peer.node_cpu_s)
    return {
        "row": row.name,
        **{field: round(seconds, 2) for field, seconds in own._asdict().items()},
        "peer": row.peer,
        **{f"its_{field}": round(seconds, 2) for field, seconds in peer._asdict().items()},
        "ratio": round(ratio, 2),
        "bound": row.ratio_max and bound(ratio, at_most=row.ratio_max),
    }


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--rows", default="", metavar="REGEX", help="run only the rows whose name matches")
    options.add_argument("--rounds", type=int, default=3, help="whose median counts (default: 3)")
    chosen = options.parse_args()
    wanted = [row for row in ROWS if re.search(chosen.rows, row.name)]
    for peer in {row.peer for row in wanted if not is_installed(row.peer)}:
        print(f"bench: skipping the rows beside {peer}, which is not installed", file=sys.stderr)
    lines: list[dict[str, object]] = []
    for (nodes, is_secure), rows in groupby((row for row in wanted if is_installed(row.peer)), lambda row: row.cluster):
        with staged(nodes, is_secure=is_secure, directory=chosen.directory) as stage:
            lines += [measure(stage, row, chosen.rounds) for row in rows]
    if not lines:
        sys.exit(f"bench: --rows {chosen.rows!r} leaves no row to run")
    show("Kraft's client and command", lines, as_json=chosen.json)


if __name__ == "__main__":
    main()
