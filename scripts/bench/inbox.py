"""Events into PostgreSQL, with one upsert each: Kraft's inbox beside consumers that are written with confluent-kafka.

Each side is one process that applies a backlog through SQLAlchemy and psycopg. The consumers store their offsets in the
same transactions. PostgreSQL and the node have their default durability. A side's time runs from its first event to
its last commit, and ends early after `--seconds`. A far database is behind a relay that adds 1 ms to each round trip.

`--rows idle` measures what 1,000 idle partitions cost the node instead.
"""

import argparse
import contextlib
import json
import os
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kraft_log import Client, Message
from scripts.bench.nodes import Node, cluster
from scripts.bench.postgres import Postgres, find_programs, postgres
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

PARTITIONS: Final = 4
KEYS: Final = 10_000
ONE_WAY_S: Final = 0.00045
"""A sleep of this length takes about 0.5 ms."""
IDLE_PARTITIONS: Final = 1000
IDLE_SETTLING_S: Final = 15
IDLE_S: Final = 40


class Side(NamedTuple):
    program: str
    is_far: bool = False
    is_other_release: bool = False


class Comparison(NamedTuple):
    title: str
    ours: Side
    theirs: Side
    ratio_min: float | None


COMPARISONS: Final = (
    Comparison("a handler for each event, beside a transaction for each", Side("inbox"), Side("each"), 0.5),
    Comparison("the same pair with a far database", Side("inbox", is_far=True), Side("each", is_far=True), 0.85),
    Comparison("an async handler for each event, beside a transaction for each", Side("async"), Side("each"), None),
    Comparison("that handler in a loop over a list, beside a transaction for each", Side("loop"), Side("each"), 3),
    Comparison("one statement for a list, beside 500 upserts in a transaction", Side("list"), Side("batches"), 5),
    Comparison(
        "one statement for a list, beside the other release", Side("list"), Side("list", is_other_release=True), 0.9
    ),
    Comparison(
        "a handler for each event, beside the other release", Side("inbox"), Side("inbox", is_other_release=True), None
    ),
)
PROGRAM: Final = """
import asyncio, json, os, resource, sys, threading, time
import msgspec, sqlalchemy as sa
from kraft_log import Client
from kraft_log.inbox import Inbox

side, topic, url, http_servers, kafka_servers = sys.argv[1:6]
total, seconds = int(sys.argv[6]), float(sys.argv[7])
name = os.urandom(6).hex()
engine = sa.create_engine(url)
ON_CONFLICT = "ON CONFLICT (account) DO UPDATE SET cents = balances.cents + excluded.cents"
UPSERT = sa.text(f"INSERT INTO balances VALUES (:account, :cents) {ON_CONFLICT}")
UPSERT_MANY = sa.text(f'''INSERT INTO balances SELECT account, sum(cents) FROM unnest(CAST(:accounts AS int[]),
    CAST(:cents AS int[])) AS events (account, cents) GROUP BY account {ON_CONFLICT}''')
OFFSET = sa.text("INSERT INTO offsets VALUES (:partition, :next) ON CONFLICT (partition) DO UPDATE SET next = :next")

class Event(msgspec.Struct):
    account: int
    cents: int

class Progress:
    count = 0
    began_s = None
    sizes = []

    def add(self, count):
        if self.began_s is None:
            self.began_s = time.monotonic()
        self.count += count
        if not self.sizes and self.count >= total // 4:
            self.sizes.append(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss)

    def is_set(self):
        is_over = self.count >= total or (self.began_s is not None and time.monotonic() > self.began_s + seconds)
        if is_over and not hasattr(self, "ended_s"):
            self.ended_s = time.monotonic()
        return is_over

def with_inbox():
    inbox = Inbox(engine, name, client=Client(http_servers))
    inbox.create_tables()

    def one(tx, event):
        progress.add(1)
        tx.execute(UPSERT, {"account": event.account, "cents": event.cents})

    def loop(tx, events):
        for event in events:
            one(tx, event)

    def many(tx, events):
        progress.add(len(events))
        tx.execute(UPSERT_MANY, {"accounts": [e.account for e in events], "cents": [e.cents for e in events]})

    inbox.on(topic, Event, many=side != "inbox")({"inbox": one, "loop": loop, "list": many}[side])
    inbox.run(stop=progress)

async def with_async_inbox():
    from sqlalchemy.ext.asyncio import create_async_engine

    inbox = Inbox(create_async_engine(url.replace("psycopg", "asyncpg")), name, client=Client(http_servers))
    await inbox.acreate_tables()

    @inbox.on(topic, Event)
    async def one(tx, event):
        progress.add(1)
        await tx.execute(UPSERT, {"account": event.account, "cents": event.cents})

    running = asyncio.create_task(inbox.arun())
    while not progress.is_set():
        await asyncio.sleep(0.05)
    running.cancel()
    await asyncio.wait([running])
    progress.ended_s = time.monotonic()

def with_confluent_kafka():
    import confluent_kafka

    settings = {"group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": kafka_servers, **settings})
    consumer.subscribe([topic])
    decode = msgspec.json.Decoder(Event).decode
    with engine.connect() as connection:
        while not progress.is_set():
            if not (messages := consumer.consume(1 if side == "each" else min(500, total - progress.count), 1)):
                continue
            progress.add(len(messages))
            with connection.begin():
                for message in messages:
                    event = decode(message.value())
                    connection.execute(UPSERT, {"account": event.account, "cents": event.cents})
                for partition, offset in {message.partition(): message.offset() for message in messages}.items():
                    connection.execute(OFFSET, {"partition": partition, "next": offset + 1})
    consumer.close()

with engine.begin() as tx:
    tx.exec_driver_sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    tx.exec_driver_sql("CREATE TABLE balances (account int PRIMARY KEY, cents bigint)")
    tx.exec_driver_sql("CREATE TABLE offsets (partition int PRIMARY KEY, next bigint)")
progress = Progress()
if side == "async":
    asyncio.run(with_async_inbox())
elif side in ("each", "batches"):
    with_confluent_kafka()
else:
    with_inbox()
with engine.connect() as connection:
    assert connection.scalar(sa.text("SELECT sum(cents) FROM balances")) == progress.count
    result = {"rate": progress.count / (progress.ended_s - progress.began_s)}
    if side == "list":
        tables = "SELECT (SELECT count(*) FROM kraft_inbox_positions) + (SELECT count(*) FROM kraft_inbox_parked)"
        result["rows"] = connection.scalar(sa.text(tables))
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        result["growth"] = (peak - (progress.sizes or [peak])[0]) / 1024
print(json.dumps(result))
"""


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--rounds", type=int, default=3)
    options.add_argument("--events", type=int, default=200_000)
    options.add_argument("--seconds", type=float, default=3)
    options.add_argument("--rows", choices=("rates", "idle"), default="rates")
    options.add_argument("--against", type=Path, help="a checkout of another release, whose client runs too")
    chosen = options.parse_args()
    if (programs := find_programs()) is None:
        sys.exit("bench: PostgreSQL's initdb was not found: run .ci/install")
    with cluster(directory=chosen.directory) as nodes, postgres(programs, directory=chosen.directory) as database:
        (_measure_idle if chosen.rows == "idle" else _measure_rates)(nodes.nodes[0], database, chosen)


def _start(side: Side, node: Node, url: str, topic: str, chosen: argparse.Namespace) -> subprocess.Popen[bytes]:
    servers = [f"127.0.0.1:{node.port}", f"127.0.0.1:{kafka_port(node.directory)}"]
    arguments = [side.program, topic, url, *servers, str(chosen.events), str(chosen.seconds)]
    environment = os.environ | ({"PYTHONPATH": str(chosen.against)} if side.is_other_release else {})
    return subprocess.Popen([sys.executable, "-P", "-c", PROGRAM, *arguments], env=environment, stdout=subprocess.PIPE)


def _measure_rates(node: Node, database: Postgres, chosen: argparse.Namespace) -> None:
    with Client(f"127.0.0.1:{node.port}") as kraft:
        kraft.create_topic("events", partitions=PARTITIONS)
        accounts = (number % KEYS for number in range(chosen.events))
        kraft.send_many("events", (Message({"account": account, "cents": 1}, account) for account in accounts))
    comparisons = [pair for pair in COMPARISONS if chosen.against or not pair.theirs.is_other_release]
    samples = defaultdict(list)
    with _far_port(database.port) as far_port:
        for _ in range(chosen.rounds):
            for side in dict.fromkeys(side for pair in comparisons for side in (pair.ours, pair.theirs)):
                url = database.url().replace(f":{database.port}/", f":{far_port if side.is_far else database.port}/")
                output, _ = _start(side, node, url, "events", chosen).communicate(timeout=120)
                for figure, number in json.loads(output).items():
                    samples[side, figure].append(number)
    medians = {name: statistics.median(numbers) for name, numbers in samples.items()}
    rows = []
    for title, ours, theirs, ratio_min in comparisons:
        ratio = medians[ours, "rate"] / medians[theirs, "rate"]
        verdict = None if ratio_min is None else bound(ratio, at_least=ratio_min)
        rates = {"inbox": medians[ours, "rate"], "other side": medians[theirs, "rate"]}
        rows.append({"events/s": title, **rates, "ratio": ratio, "bound": verdict})
    show("Events into PostgreSQL", rows, as_json=chosen.json)
    sizes = {
        "rows in the inbox's tables": medians[Side("list"), "rows"],
        "MiB by which the peak grew after a quarter of the events": medians[Side("list"), "growth"],
    }
    show("What is left after a run with lists", [sizes], as_json=chosen.json)


def _measure_idle(node: Node, database: Postgres, chosen: argparse.Namespace) -> None:
    with Client(f"127.0.0.1:{node.port}") as kraft:
        kraft.create_topic("idle", partitions=IDLE_PARTITIONS)
    sides = {"no reader": None, "librdkafka": Side("each"), "inbox": Side("inbox")}
    if chosen.against:
        sides["the other release's inbox"] = Side("inbox", is_other_release=True)
    shares = defaultdict(list)
    for _ in range(chosen.rounds):
        for name, side in sides.items():
            with contextlib.ExitStack() as stack:
                if side is not None:
                    stack.callback(stack.enter_context(_start(side, node, database.url(), "idle", chosen)).kill)
                time.sleep(IDLE_SETTLING_S)
                former_s = node.cpu_seconds()
                time.sleep(IDLE_S)
                shares[name].append(100 * (node.cpu_seconds() - former_s) / IDLE_S)
    rows = [{"reader": name, "% of a core": statistics.median(numbers)} for name, numbers in shares.items()]
    show(f"The node's CPU time with {IDLE_PARTITIONS} idle partitions", rows, as_json=chosen.json)


@contextlib.contextmanager
def _far_port(port: int) -> Iterator[int]:
    """Yield a port whose connections reach `port`, with a delay in each direction."""

    def forward(source: socket.socket, target: socket.socket) -> None:
        source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError), source:
            while content := source.recv(2**16):
                time.sleep(ONE_WAY_S)
                target.sendall(content)
            target.shutdown(socket.SHUT_RDWR)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                ends: Sequence[socket.socket] = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
                for direction in (ends, ends[::-1]):
                    threading.Thread(target=forward, args=direction, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield listener.getsockname()[1]


if __name__ == "__main__":
    main()
