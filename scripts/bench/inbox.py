"""Events into PostgreSQL, with one upsert each: Kraft's inbox beside consumers that are written with confluent-kafka.

Each side is one process that applies a backlog through SQLAlchemy and psycopg. The consumers store their offsets in the
same transactions. PostgreSQL and the node have their default durability. A side's time runs from its first event to
its last commit, and ends early after `--seconds`.
"""

import json
import os
import statistics
import subprocess
import sys
from collections import defaultdict
from typing import Final

from kraft_log import Client, Message
from scripts.bench.nodes import cluster
from scripts.bench.postgres import find_programs, postgres
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

PARTITIONS: Final = 4
KEY_COUNTS: Final = (10_000, 1)
COMPARISONS: Final = (
    ("inbox", "each", "a handler for each event, beside a transaction for each", 3),
    ("list", "batches", "a handler for a list, beside 500 upserts in a transaction", 5),
)
PROGRAM: Final = """
import json, os, resource, sys, threading, time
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

    def many(tx, events):
        progress.add(len(events))
        tx.execute(UPSERT_MANY, {"accounts": [e.account for e in events], "cents": [e.cents for e in events]})

    inbox.on(topic, Event, many=side == "list")(many if side == "list" else one)
    inbox.run(stop=progress)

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
(with_inbox if side in ("inbox", "list") else with_confluent_kafka)()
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
    chosen = options.parse_args()
    if (programs := find_programs()) is None:
        sys.exit("bench: PostgreSQL's initdb was not found: run .ci/install")
    samples = defaultdict(list)
    with cluster(directory=chosen.directory) as nodes, postgres(programs, directory=chosen.directory) as database:
        node = nodes.nodes[0]
        addresses = [database.url(), f"127.0.0.1:{node.port}", f"127.0.0.1:{kafka_port(node.directory)}"]
        for keys_count in KEY_COUNTS:
            topic = f"events-{os.urandom(4).hex()}"
            with Client(addresses[1]) as kraft:
                kraft.create_topic(topic, partitions=PARTITIONS)
                accounts = (number % keys_count for number in range(chosen.events))
                kraft.send_many(topic, (Message({"account": account, "cents": 1}, account) for account in accounts))
            for _ in range(chosen.rounds):
                for side in ("inbox", "each", "list", "batches"):
                    arguments = [side, topic, *addresses, str(chosen.events), str(chosen.seconds)]
                    output = subprocess.check_output([sys.executable, "-c", PROGRAM, *arguments], timeout=120)
                    for figure, number in json.loads(output).items():
                        samples[keys_count, side, figure].append(number)
    medians = {name: statistics.median(numbers) for name, numbers in samples.items()}
    rows = []
    for keys_count in KEY_COUNTS:
        for ours, theirs, title, wanted in COMPARISONS:
            rates = {"inbox": medians[keys_count, ours, "rate"], "confluent-kafka": medians[keys_count, theirs, "rate"]}
            ratio = rates["inbox"] / rates["confluent-kafka"]
            verdict = bound(ratio, at_least=wanted)
            rows.append({"events/s": title, "keys": keys_count, **rates, "ratio": ratio, "bound": verdict})
    show("Events into PostgreSQL", rows, as_json=chosen.json)
    sizes = [
        {
            "keys": keys_count,
            "rows in the inbox's tables": medians[keys_count, "list", "rows"],
            "MiB by which the peak grew after a quarter of the events": medians[keys_count, "list", "growth"],
        }
        for keys_count in KEY_COUNTS
    ]
    show("What is left after a run with lists", sizes, as_json=chosen.json)


if __name__ == "__main__":
    main()
