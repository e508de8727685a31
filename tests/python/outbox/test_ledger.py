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

from kraft_log import testing
from kraft_log.outbox import Outbox
from tests.waiting import wait_until

TRANSACTIONS = 10_000
THREADS = 8
KEYS_PER_THREAD = 7
FAULTS = ("relays", "database", "relays", "node", "relays", "database", "node", "relays")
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
LEDGER = """
SET LOCAL synchronous_commit = on;
CREATE TABLE ledger (key bytea, value bytea);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO ledger VALUES (NEW.key, NEW.value); RETURN NULL; END';
CREATE TRIGGER note AFTER INSERT ON kraft_outbox FOR EACH ROW EXECUTE FUNCTION note()
"""
"""Only the database knows which transactions have committed, because its crash hides the outcome of some."""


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


def run_transactions(engine, topic, thread, ended):
    """Send rising numbers, and roll back every fifth. Only one thread has a key, so its transactions do not overlap."""
    outbox = Outbox(engine)
    for number in range(TRANSACTIONS // THREADS):
        while True:
            try:
                with engine.connect() as tx:
                    outbox.send(tx, topic, number, key=f"{thread}-{number % KEYS_PER_THREAD}")
                    if number % 5:
                        tx.commit()
                break
            except sa.exc.OperationalError:
                time.sleep(0.05)  # sleeps: the database is restarting
        ended.append(number)


def numbers_by_key(pairs):
    found = defaultdict(list)
    for key, value in pairs:
        found[key].append(int(value))
    return found


@pytest.fixture
def kraft_cluster():
    """The plugin's cluster would last as long as the session, and its three idle nodes would slow all later tests."""
    with testing.cluster(3) as three_nodes:
        yield three_nodes


@pytest.mark.ci
def test_the_topic_equals_the_ledger(postgres_server, postgres_engine, kraft_cluster, kraft_client):
    engine = postgres_engine
    chance = random.Random(int(os.environ.get("KRAFT_TEST_SEED") or 0))
    topic = kraft_cluster.create_topic(partitions=3)
    Outbox(engine).create_tables()
    with engine.begin() as tx:
        tx.exec_driver_sql(LEDGER)
    watcher = sa.create_engine(engine.url, pool_pre_ping=True)
    ended = []

    def query(statement):
        with watcher.connect() as tx:
            return tx.exec_driver_sql(statement).all()

    def wait_for_open_batch(count):
        wait_until(lambda: len(ended) >= count)
        wait_until(lambda: query("SELECT 1 FROM kraft_outbox WHERE status = 'claimed'") or len(ended) == TRANSACTIONS)

    with relays_of(postgres_server.url(), kraft_cluster.http_servers) as start, ThreadPoolExecutor(THREADS) as pool:
        pids = [start(), start()]
        threads = [pool.submit(run_transactions, engine, topic, thread, ended) for thread in range(THREADS)]
        for number, fault in enumerate(FAULTS, 1):
            wait_for_open_batch(number * TRANSACTIONS // (len(FAULTS) + 2) + chance.randrange(500))
            if fault == "relays":
                for pid in pids:
                    os.kill(pid, signal.SIGKILL)
                pids = [start(), start()]
            elif fault == "node":
                kraft_cluster.mend()
                kraft_cluster.kill(chance.randint(1, 3))
            else:
                postgres_server.kill()
                postgres_server.start()
        for thread in threads:
            thread.result()
        wait_until(lambda: Outbox(watcher).status().waiting_count == 0)
    assert query("SELECT * FROM kraft_outbox") == []
    committed = numbers_by_key(query("SELECT key, value FROM ledger"))
    watcher.dispose()
    kraft_cluster.mend()
    written = numbers_by_key((record.key, record.value) for record in kraft_client.read(topic))
    assert written == {key: sorted(numbers) for key, numbers in committed.items()}
    assert all(number % 5 for numbers in written.values() for number in numbers)
    assert sum(map(len, written.values())) > 0.6 * TRANSACTIONS  # a crash of this server loses its last commits
