"""Events go from one PostgreSQL through an outbox and an inbox into another, while everything is killed or frozen.

Each event is applied once or is parked, and each key is in order within its partition (P9).
"""

import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict

import psutil
import pytest
import sqlalchemy as sa

from kraft_log import testing
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox
from scripts.bench.postgres import find_programs, postgres
from tests.waiting import wait_until

EVENTS = 20_000
KEYS = 500
POISON = {3_001: "raises", 7_002: "cannot be decoded", 11_003: "kills", 15_004: "hangs", 19_005: "raises"}
FAULTS = (
    *("kill instance", "kill relay", "kill node", "kill source", "kill target", "add partitions", "kill instance"),
    *("freeze instance", "freeze relay", "freeze node", "freeze source", "freeze target", "kill target"),
)
FREEZE_S = 8
"""It is longer than an instance's session, and than a handler's time limit."""
PATIENCE_S = 240
PROGRAM = """
import os, signal, sys, time
import psycopg, sqlalchemy as sa, sqlalchemy.dialects.postgresql, sqlalchemy.orm
from kraft_log import Client
from kraft_log.core.inbox import attempts
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox

source, target, servers, topic, variant = sys.argv[1:]
INSERT = sa.text("INSERT INTO ledger (number, partition_id, record_offset) VALUES (:number, :partition, :offset)")

def apply(tx, event, record):
    tx.execute(INSERT, {"number": event["number"], "partition": record.partition, "offset": record.offset})
    if event.get("poison") == "kills":
        os.kill(os.getpid(), signal.SIGKILL)
    if event.get("poison") == "hangs":
        time.sleep(60)
    assert "poison" not in event

def apply_list(tx, events, records):
    for event, record in zip(events, records):
        apply(tx, event, record)

def run_with_position_apart(self, work, run=attempts.Attempts.run):
    done = []
    failure = run(self, work._replace(store=lambda _, indexes: indexes, on_commit=done.append))
    if done:
        time.sleep(2)  # so that a kill that follows new rows in the ledger comes between the two transactions
        work.on_commit(self.write(lambda execute: work.store(execute, range(done[-1].stop))))
    return failure

if variant == "position apart":
    attempts.Attempts.run = run_with_position_apart
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
while role := sys.stdin.readline().strip():  # a fork replaces a killed process much faster than a new interpreter would
    if pid := os.fork():
        print(pid, flush=True)
    elif role == "relay":
        Outbox(sa.create_engine(source), client=Client(servers)).relay()
    else:
        options = {"retry_delays_s": [0, 1], "max_deliveries": 3, "time_limit_s": 3}
        inbox = Inbox(sa.create_engine(target), topic, client=Client(servers), **options)
        inbox.on(topic, dict, many=variant == "lists")(apply_list if variant == "lists" else apply)
        inbox.run()
"""


class World:
    """The databases, the cluster, two relays and two instances."""

    def __init__(self, stack, variant):
        if (programs := find_programs()) is None:
            pytest.skip("needs the program initdb of PostgreSQL")
        self.chance = random.Random(int(os.environ.get("KRAFT_TEST_SEED") or 0))
        self.cluster = stack.enter_context(testing.cluster(3))
        self.topic = self.cluster.create_topic(partitions=3)
        # The target's crash loses its last commits, which is a small restore.
        self.servers = {
            "source": stack.enter_context(postgres(programs, "fsync=off")),
            "target": stack.enter_context(postgres(programs, "fsync=off", "synchronous_commit=off")),
        }
        self.source, self.target = (
            sa.create_engine(server.url(), pool_pre_ping=True) for server in self.servers.values()
        )
        stack.callback(self.source.dispose)
        stack.callback(self.target.dispose)
        self.outbox = Outbox(self.source)
        self.outbox.create_tables()
        self.inbox = Inbox(self.target, self.topic)
        self.inbox.create_tables()
        self.query("CREATE TABLE ledger (turn SERIAL, number INT, partition_id INT, record_offset INT)")
        self.query("CHECKPOINT")
        urls = [server.url() for server in self.servers.values()]
        command = [sys.executable, "-c", PROGRAM, *urls, self.cluster.http_servers, self.topic, variant]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self._parent = stack.enter_context(subprocess.Popen(command, process_group=0, **pipes))
        stack.callback(os.killpg, self._parent.pid, signal.SIGKILL)
        self.processes = {"relay": [], "instance": []}
        self.sent_count = 0

    def query(self, statement):
        with self.target.begin() as tx:
            result = tx.exec_driver_sql(statement)
            return result.all() if result.returns_rows else None

    def replace_dead_processes(self):
        for role, processes in self.processes.items():
            processes[:] = [process for process in processes if process.is_running()]
            while len(processes) < 2:
                self._parent.stdin.write(f"{role}\n".encode())
                processes.append(psutil.Process(int(self._parent.stdout.readline())))

    def wait_until(self, condition, what):
        wait_until(lambda: self.replace_dead_processes() or condition(), what, timeout_s=PATIENCE_S)

    def send(self, count, poison):
        for first in range(self.sent_count, self.sent_count + count, 100):
            with self.source.begin() as tx:
                for number in range(first, first + 100):
                    event = {"number": number} | ({"poison": poison[number]} if number in poison else {})
                    is_broken = event.get("poison") == "cannot be decoded"
                    self.outbox.send(tx, self.topic, f"{{{number}" if is_broken else event, key=number % KEYS)
        self.sent_count += count

    def passed_count(self):
        counts = "SELECT (SELECT count(DISTINCT number) FROM ledger) + (SELECT count(*) FROM kraft_inbox_parked)"
        return self.query(counts)[0][0]

    def strike(self, fault):
        action, victim = fault.split()
        if victim == "partitions":
            with self.cluster.client() as kraft:
                kraft.api.update_partition_count(self.topic, {"partitions_count": 5})
        elif victim == "node":
            self.cluster.mend()
            (self.cluster.kill if action == "kill" else self.cluster.pause)(self.chance.randint(1, 3))
        elif action == "freeze":
            self._freeze(victim)
        elif victim in self.servers:
            self.servers[victim].kill()
            self.servers[victim].start()
        else:
            for process in self.processes[victim]:
                with contextlib.suppress(psutil.NoSuchProcess):  # a record may have killed it
                    process.kill()

    def _freeze(self, victim):
        if victim in self.servers:
            with getattr(self, victim).connect() as connection:
                server = psutil.Process(connection.scalar(sa.text("SELECT pg_backend_pid()"))).parent()
            server.suspend()
            frozen = [server, *server.children()]
        else:
            frozen = [self.chance.choice(self.processes[victim])]
        with contextlib.ExitStack() as stack:
            for process in frozen:
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.suspend()
                    stack.callback(process.resume)
            time.sleep(FREEZE_S)  # sleeps: the fault is this time

    def violations(self, poison):
        """Compare the ledger and the parked records with what was sent, and with the topic."""
        self.cluster.mend()
        logs = defaultdict(list)
        with self.cluster.client() as kraft:
            for record in kraft.read(self.topic):
                logs[record.partition, int(record.key)].append(number_in(record))
        applied = defaultdict(list)
        for number, partition in self.query("SELECT number, partition_id FROM ledger ORDER BY turn"):
            applied[partition, number % KEYS].append(number)
        parked = defaultdict(list)
        for found in self.inbox.parked(EVENTS):
            parked[found.record.partition, int(found.record.key)].append(number_in(found.record))
        counts = Counter(number for numbers in (*applied.values(), *parked.values()) for number in numbers)
        found = [f"event {n} took effect {counts[n]} times" for n in range(self.sent_count) if counts[n] != 1]
        for place, numbers in logs.items():
            end = next((index for index, number in enumerate(numbers) if number in poison), len(numbers))
            if (applied[place], parked[place]) != (numbers[:end], numbers[end:]) or numbers != sorted(numbers):
                found.append(f"{place} has {numbers}, applied {applied[place]}, and parked {parked[place]}")
        return found


def number_in(record):
    return int(record.value[1:]) if record.value[1:].isdigit() else record.json()["number"]


def run_through(faults, count, poison, variant):
    with contextlib.ExitStack() as stack:
        world = World(stack, variant)
        share = count // (len(faults) + 1) // 100 * 100
        for fault in faults:
            passed_count = world.passed_count()
            world.send(share, poison)
            goal = min(max(passed_count, world.passed_count()) + world.chance.randrange(1, 300), world.sent_count)
            world.wait_until(lambda goal=goal: world.passed_count() >= goal, f"progress before: {fault}")
            world.strike(fault)
        world.send(count - world.sent_count, poison)
        world.cluster.mend()
        world.wait_until(lambda: world.passed_count() >= count, "all events")
        retrying = "SELECT 1 FROM kraft_inbox_parked WHERE status = 'retrying'"
        world.wait_until(lambda: not world.query(retrying), "the last retries")
        return world.violations(poison)


@pytest.mark.regression
@pytest.mark.parametrize("variant", ["single records", "lists"])
def test_each_event_is_applied_once_or_parked_and_each_key_is_in_order(variant):
    pytest.importorskip("psycopg")
    assert run_through(FAULTS, EVENTS, POISON, variant) == []


@pytest.mark.long
def test_the_ledger_finds_a_position_that_is_stored_in_a_transaction_of_its_own():
    pytest.importorskip("psycopg")
    violations = run_through(2 * ["kill instance"], 1500, {}, "position apart")
    assert any("took effect 2 times" in violation for violation in violations)
