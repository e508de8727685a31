"""Jobs that commit with the application's transaction: Kraft's outbox beside Procrastinate, on the same PostgreSQL.

Both insert through SQLAlchemy and psycopg, and run empty async tasks in one worker. PostgreSQL and the node have their
default durability. Procrastinate is measured if `--procrastinate` names a Python that has procrastinate 3.12,
psycopg[binary] and sqlalchemy.
"""

import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from scripts.bench.nodes import KRAFT, cluster
from scripts.bench.peers.processes import running
from scripts.bench.postgres import find_programs, postgres
from scripts.bench.report import bound, parser, show

SLOTS: Final = 8
RATES: Final = {"bulk": "jobs/s, all in one transaction", "single": "jobs/s, a transaction each, in 8 threads"}
COMMON: Final = """
import os, random, sys, time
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

def measure(count):
    commit(200)
    wait_for(200)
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
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue

outbox = Outbox(engine)
queue = Queue(os.path.basename(os.getcwd()))  # each round has its own
task = queue.task(note)
set_up = outbox.create_tables

def enqueue(tx):
    task.using(outbox=tx).enqueue()
"""
ON_PROCRASTINATE: Final = """
import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=URL, max_size=16))
task = app.task(note)

def set_up():
    with app.open():
        if not sqlalchemy.inspect(engine).has_table("procrastinate_jobs"):
            app.schema_manager.apply_schema()

def enqueue(tx):
    task.configure(connection=tx.connection.driver_connection).defer()
"""


def measure(python: str, source: str, worker: Sequence[str], count: int) -> dict[str, float]:
    """Run the application's worker, and return the median delay in ms and the `RATES`."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "app.py").write_text(COMMON + source)

        def call(statement: str) -> str:
            return subprocess.check_output(
                [python, "-c", f"import app; {statement}"], cwd=folder, text=True, timeout=300
            )

        call("app.set_up()")
        with running(worker, folder):
            lines = call(f"app.measure({count})").splitlines()
    return {figure: float(number) for figure, number in map(str.split, lines)}


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--procrastinate", metavar="PYTHON")
    options.add_argument("--rounds", type=int, default=3)
    options.add_argument("--jobs", type=int, default=1000)
    chosen = options.parse_args()
    if (programs := find_programs()) is None:
        sys.exit("bench: PostgreSQL's initdb was not found: run .ci/install")
    relay_and_tasks = [KRAFT, "work", "--tasks", "app:queue", "--outbox", "app:outbox", "-j", str(SLOTS), "--quiet"]
    sides = {"Kraft": (sys.executable, ON_KRAFT, relay_and_tasks)}
    if (peer := chosen.procrastinate) is not None:
        sides["peer"] = (peer, ON_PROCRASTINATE, [peer, "-c", f"import app; app.app.run_worker(concurrency={SLOTS})"])
    samples = defaultdict(list)
    with cluster(directory=chosen.directory) as nodes, postgres(programs, directory=chosen.directory) as database:
        os.environ["KRAFT_BOOTSTRAP_SERVER"] = f"127.0.0.1:{nodes.nodes[0].port}"
        os.environ["DATABASE_URL"] = database.url("postgresql")
        for _ in range(chosen.rounds):
            for side, (python, source, worker) in sides.items():
                for figure, number in measure(python, source, worker, chosen.jobs).items():
                    samples[side, figure].append(number)
    medians = {name: statistics.median(numbers) for name, numbers in samples.items()}
    rows = []
    for figure, title in {**RATES, "delay": "median ms from a commit to the job's start, when idle"}.items():
        ours = medians["Kraft", figure]
        theirs = medians.get(("peer", figure))
        ratio = None if theirs is None else ours / theirs
        verdict = bound(ours, at_most=50) if figure == "delay" else ratio and bound(ratio, at_least=2)
        rows.append({"figure": title, "Kraft": ours, "Procrastinate": theirs, "ratio": ratio, "bound": verdict})
    show("Jobs from commit to completion", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
