"""On PostgreSQL, each committed row arrives once and in its key's order, while everything is killed (P8)."""

import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa

from kraft_log.outbox import Outbox
from tests.waiting import wait_until

TRANSACTIONS = 10_000
THREADS = 8
KEYS = 100
FAULTS = ("relay", "database", "node", "relay", "database", "relay", "node", "relay")
RELAY = """
import os, sys
import psycopg, sqlalchemy.dialects.postgresql
from kraft_log import Client
from kraft_log.core.outbox import relay
from kraft_log.outbox import Outbox

relay.TAKEOVER_MS = 100  # so that relays also take the batches of relays that are only slow
relay.PAUSE_S_MAX = 0.2
while sys.stdin.readline():  # a fork replaces a killed relay much faster than a new interpreter would
    if pid := os.fork():
        print(pid, flush=True)
    else:
        Outbox(sqlalchemy.create_engine(sys.argv[1]), client=Client(sys.argv[2])).relay()
"""
COUNT = sa.text("UPDATE ledger SET count = count + 1 WHERE key = :key RETURNING count")


@contextlib.contextmanager
def relays_of(url, servers):
    """Yield a function that starts a relay, and returns its pid."""
    command = [sys.executable, "-c", RELAY, url, servers]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, process_group=0) as parent:

        def start():
            parent.stdin.write(b"\n")
            return int(parent.stdout.readline())

        try:
            yield start
        finally:
            os.killpg(parent.pid, signal.SIGKILL)


def transact(engine, outbox, topic, key, *, commits):
    """Count up the key's row in the ledger, and send that count. The row's lock gives a key's transactions an order."""
    while True:
        try:
            with engine.connect() as tx:
                count = tx.execute(COUNT, {"key": key}).scalar_one()
                outbox.send(tx, topic, count if commits else "rolled back", key=key)
                return tx.commit() if commits else tx.rollback()
        except sa.exc.OperationalError:
            time.sleep(0.05)  # sleeps: the database is restarting


@pytest.mark.ci
@pytest.mark.kraft(nodes=3)
def test_the_topic_equals_the_ledger(postgres_server, postgres_engine, kraft_cluster, kraft_client):
    engine = postgres_engine
    chance = random.Random(int(os.environ.get("KRAFT_TEST_SEED") or 0))
    topic = kraft_cluster.create_topic(partitions=3)
    outbox = Outbox(engine)
    outbox.create_tables()
    with engine.begin() as tx:
        tx.exec_driver_sql("SET LOCAL synchronous_commit = on")
        tx.exec_driver_sql("CREATE TABLE ledger (key int PRIMARY KEY, count int)")
        tx.exec_driver_sql(f"INSERT INTO ledger SELECT generate_series(1, {KEYS}), 0")
    watcher = sa.create_engine(engine.url, pool_pre_ping=True)

    def is_batch_open():
        with watcher.connect() as tx:
            return tx.exec_driver_sql("SELECT 1 FROM kraft_outbox WHERE status = 'claimed' LIMIT 1").first()

    with (
        relays_of(postgres_server.url(), kraft_cluster.http_servers) as start_relay,
        ThreadPoolExecutor(THREADS) as pool,
    ):
        pids = [start_relay() for _ in range(3)]
        transactions = []
        for fault in FAULTS:
            share = [
                pool.submit(transact, engine, outbox, topic, chance.randint(1, KEYS), commits=number % 5 > 0)
                for number in range(TRANSACTIONS // len(FAULTS))
            ]
            transactions += share
            share[chance.randrange(len(share) // 4, len(share) // 2)].result()
            wait_until(lambda: is_batch_open() or share[-1].done())  # noqa: B023 - it is called at once
            if fault == "relay":
                for pid in pids:
                    os.kill(pid, signal.SIGKILL)
                pids = [start_relay() for _ in pids]
            elif fault == "node":
                kraft_cluster.mend()
                kraft_cluster.kill(chance.randint(1, 3))
            else:
                postgres_server.kill()
                postgres_server.start()
        for transaction in transactions:
            transaction.result()
        wait_until(lambda: Outbox(watcher).status().waiting_count == 0)
    assert Outbox(watcher).failed_rows() == []
    with watcher.connect() as tx:
        ledger = dict(tx.exec_driver_sql("SELECT key, count FROM ledger").all())
    watcher.dispose()
    # A crash of this server loses its last commits, and a commit whose response was lost is repeated.
    assert sum(ledger.values()) > 0.7 * TRANSACTIONS
    kraft_cluster.mend()
    found = defaultdict(list)
    for record in kraft_client.read(topic):
        found[int(record.key)].append(record.text)
    assert found == {key: [str(number) for number in range(1, count + 1)] for key, count in ledger.items()}
    kraft_cluster.delete_topic(topic)
