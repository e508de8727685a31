"""Jobs that commit with the application's transaction: Kraft's outbox beside its peers, on the same PostgreSQL.

All sides insert through SQLAlchemy and psycopg, and run empty async tasks in one worker. PostgreSQL and the node have
their default durability. `--against` names a checkout of another release, whose client and worker then use the same
node. `--pgqueuer` and `--procrastinate` each name a Python that has that library, psycopg[binary] and sqlalchemy.
PgQueuer's worker also needs asyncpg and uvloop.
"""

import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.nodes import KRAFT, cluster
from scripts.bench.peers.processes import running
from scripts.bench.postgres import find_programs, postgres
from scripts.bench.report import bound, parser, show

TITLES: Final = {
    "bulk": "jobs/s, all in one transaction",
    "single": "jobs/s, a transaction each, in 8 threads",
    "delay": "median ms from a commit to the job's start, when idle",
    "idle": "statements/s when idle",
    "relay": "records/s that a relay sends from a backlog",
    "send": "ms that a send with a key adds to a transaction",
}
COMMON: Final = """
import os, random, statistics, sys, time
from concurrent.futures import ThreadPoolExecutor
import sqlalchemy

URL = os.environ["DATABASE_URL"]
engine = sqlalchemy.create_engine(URL.replace("postgresql", "postgresql+psycopg"), pool_size=8)
times = os.open("times", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

async def note():
    os.write(times, b"%19.6f\\n" % time.monotonic())

def commit(count=1):
    with engine.begin() as tx:
        for _ in range(count):
            enqueue(tx)
        return time.monotonic()

def wait_for(count):
    '''Return when the last of so many jobs has run, and forget them.'''
    while os.fstat(times).st_size < 20 * count:
        time.sleep(0.02)
    with open("times") as file:
        last_s = max(map(float, file))
    os.ftruncate(times, 0)
    return last_s

def query(statement):
    with engine.begin() as tx:
        result = tx.exec_driver_sql(statement)
        return result.scalar() if result.returns_rows else None

def empty_database():
    query("DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE EXTENSION pg_stat_statements")

def measure(count):
    commit(200)
    wait_for(200)
    time.sleep(1)
    query("SELECT pg_stat_statements_reset()")
    time.sleep(3)
    own_count = 3  # the reset, its COMMIT, and the BEGIN of this query
    print("idle", max(0, query("SELECT sum(calls) FROM pg_stat_statements") - own_count) / 3)
    delays_s = []
    for _ in range(50):
        time.sleep(random.uniform(0.03, 0.07))
        committed_s = commit()
        delays_s.append(wait_for(1) - committed_s)
    print("delay", 1000 * sorted(delays_s)[25])
    committed_s = commit(count)
    print("bulk", count / (wait_for(count) - committed_s))
    began_s = time.monotonic()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(commit, [1] * count))
    print("single", count / (wait_for(count) - began_s))
"""
ON_KRAFT: Final = """
from kraft_log import Client
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue

outbox = Outbox(engine)
queue = Queue(os.path.basename(os.getcwd()))  # each round has its own
task = queue.task(note)
set_up = outbox.create_tables

def enqueue(tx):
    task.using(outbox=tx).enqueue()

def measure_relay(count):
    topic = f"events-{os.urandom(4).hex()}"
    Client().create_topic(topic, partitions=4)
    query("CREATE TABLE orders (id int)")
    times_s = {False: [], True: []}
    for number in range(600):
        began_s = time.monotonic()
        with engine.begin() as tx:
            tx.exec_driver_sql("INSERT INTO orders VALUES (1)")
            if sends := number % 2 == 1:
                outbox.send(tx, topic, {"id": number}, key=str(number))
        times_s[sends].append(time.monotonic() - began_s)
    print("send", 1000 * (statistics.median(times_s[True]) - statistics.median(times_s[False])))
    outbox.relay(drain=True)
    with engine.begin() as tx:
        for number in range(10 * count):
            outbox.send(tx, topic, {"id": number}, key=str(number))
    began_s = time.monotonic()
    print("relay", outbox.relay(drain=True) / (time.monotonic() - began_s))
"""
ON_PROCRASTINATE: Final = """
import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=URL, max_size=16))
task = app.task(note)

def set_up():
    with app.open():
        app.schema_manager.apply_schema()

def enqueue(tx):
    task.configure(connection=tx.connection.driver_connection).defer()
"""
ON_PGQUEUER: Final = """
import asyncpg, pgqueuer, uvloop

def enqueue(tx):
    statement = "INSERT INTO pgqueuer (priority, entrypoint, status, execute_after) VALUES (0, 'note', 'queued', now())"
    tx.exec_driver_sql(statement)

async def queries():
    return pgqueuer.Queries(pgqueuer.AsyncpgDriver(await asyncpg.connect(URL)))

def set_up():
    async def install():
        await (await queries()).install()
    uvloop.run(install())

async def work(slots):
    manager = pgqueuer.QueueManager(await queries())

    @manager.entrypoint("note")
    async def run(job):
        await note()

    await manager.run(batch_size=slots)
"""


class Side(NamedTuple):
    python: str
    source: str
    worker: Sequence[str]
    checkout: str = ""
    """The folder from which another release of Kraft is imported."""


def measure(side: Side, count: int) -> dict[str, float]:
    """Run the application's worker, and return the figures that `TITLES` names."""
    os.environ["PYTHONPATH"] = side.checkout
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "app.py").write_text(COMMON + side.source)

        def call(statement: str) -> str:
            command = [side.python, "-c", f"import app; {statement}"]
            return subprocess.check_output(command, cwd=folder, text=True, timeout=300)

        call("app.empty_database(); app.set_up()")
        printed = call(f"app.measure_relay({count})") if side.source is ON_KRAFT else ""
        with running(side.worker, folder):
            printed += call(f"app.measure({count})")
    return {figure: float(number) for figure, number in map(str.split, printed.splitlines())}


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--against", metavar="PATH")
    options.add_argument("--pgqueuer", metavar="PYTHON")
    options.add_argument("--procrastinate", metavar="PYTHON")
    options.add_argument("--rounds", type=int, default=3)
    options.add_argument("--jobs", type=int, default=2000)
    options.add_argument("--slots", type=int, default=100)
    chosen = options.parse_args()
    if (programs := find_programs()) is None:
        sys.exit("bench: PostgreSQL's initdb was not found: run .ci/install")
    slots = chosen.slots
    relay_and_tasks = [KRAFT, "work", "--tasks", "app:queue", "--outbox", "app:outbox", "-j", str(slots), "--quiet"]
    sides = {"Kraft": Side(sys.executable, ON_KRAFT, relay_and_tasks)}
    if chosen.against is not None:
        sides["other release"] = sides["Kraft"]._replace(checkout=str(Path(chosen.against).resolve()))
    if (peer := chosen.pgqueuer) is not None:
        sides["PgQueuer"] = Side(peer, ON_PGQUEUER, [peer, "-c", f"import app; app.uvloop.run(app.work({slots}))"])
    if (peer := chosen.procrastinate) is not None:
        worker = [peer, "-c", f"import app; app.app.run_worker(concurrency={slots})"]
        sides["Procrastinate"] = Side(peer, ON_PROCRASTINATE, worker)
    samples = defaultdict(list)
    with (
        cluster(directory=chosen.directory) as nodes,
        postgres(programs, "shared_preload_libraries=pg_stat_statements", directory=chosen.directory) as database,
    ):
        os.environ["KRAFT_BOOTSTRAP_SERVER"] = f"127.0.0.1:{nodes.nodes[0].port}"
        os.environ["DATABASE_URL"] = database.url("postgresql")
        for _ in range(chosen.rounds):
            for name, side in sides.items():
                for figure, number in measure(side, chosen.jobs).items():
                    samples[name, figure].append(number)
    medians = {name: statistics.median(numbers) for name, numbers in samples.items()}
    rows = [
        {"figure": title, **{name: medians.get((name, figure)) for name in sides}, "bound": _verdict(figure, medians)}
        for figure, title in TITLES.items()
    ]
    show("Jobs from commit to completion", rows, as_json=chosen.json)


def _verdict(figure: str, medians: Mapping[tuple[str, str], float]) -> str | None:
    ours = medians["Kraft", figure]
    if figure == "idle":
        return bound(ours, at_most=5)
    if figure == "bulk" and (theirs := medians.get(("PgQueuer", figure))):
        return bound(ours / theirs, at_least=1)
    if figure == "delay" and (former := medians.get(("other release", figure))):
        return bound(ours / former, at_most=0.6)
    if figure == "relay" and (former := medians.get(("other release", figure))):
        return bound(ours / former, at_least=1.3)
    return None


if __name__ == "__main__":
    main()
