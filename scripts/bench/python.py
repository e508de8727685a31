"""The Python client's writes beside aiokafka on the same node, its tasks beside Celery with Redis, and its import.

The client's reads are in `python -m scripts.bench.http --rows client-reads`.

Celery is measured if `--celery` names a Python that has celery and redis, and redis-server is on the PATH.
"""

import asyncio
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from aiokafka import AIOKafkaProducer

from kraft_log import AsyncClient
from scripts.bench.nodes import cluster
from scripts.bench.peers.processes import running, wait_for_port
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show
from scripts.bench.workers import Kind, Workers

VALUE: Final = b"x" * 100
SENDERS: Final = 64
SENDS: Final = 20_000
BULK: Final = 200_000
JOBS: Final = 10_000
CELERY_JOBS: Final = 2_000
SLOTS: Final = 32
CELERY_APP: Final = """
import itertools, os, sys, time
from celery import Celery
app, numbers, began = Celery("jobs", broker=os.environ["BROKER"]), itertools.count(1), []
@app.task(name="nothing", acks_late=True, ignore_result=True)
def nothing(value):
    began.append(time.perf_counter())
    if next(numbers) == int(os.environ["JOBS"]):
        os.write(1, f"{len(began) / (began[-1] - began[0])}\\n".encode())
        os._exit(0)
for _ in range(int(os.environ["JOBS"])):
    nothing.delay("x" * 100)
app.worker_main(["--quiet", "worker", "--pool=threads", "-c", sys.argv[1], "--without-mingle", "--without-gossip"])
"""


async def rate(count: int, work: Awaitable[object]) -> float:
    began_s = time.perf_counter()
    await work
    return count / (time.perf_counter() - began_s)


async def send_from_many(send: Callable[[], Awaitable[object]]) -> None:
    async def sender() -> None:
        for _ in range(SENDS // SENDERS):
            await send()

    await asyncio.gather(*(sender() for _ in range(SENDERS)))


async def one_round(address: str, kafka: str, number: int) -> dict[str, float]:
    single, bulk = f"single-{number}", f"bulk-{number}"
    async with (
        AsyncClient(address) as kraft,
        AIOKafkaProducer(bootstrap_servers=kafka, acks="all", enable_idempotence=True) as producer,
    ):
        for topic in (single, bulk):
            await kraft.create_topic(topic, partitions=1)
        await kraft.send(single, VALUE)
        await producer.send_and_wait(single, VALUE)
        return {
            "their send": await rate(SENDS, send_from_many(lambda: producer.send_and_wait(single, VALUE))),
            "send": await rate(SENDS, send_from_many(lambda: kraft.send(single, VALUE))),
            "send_many": await rate(BULK, kraft.send_many(bulk, (VALUE for _ in range(BULK)))),
        }


def jobs_a_second(address: str) -> float:
    """Return the rate of empty tasks. Like Celery's worker here, this one does not log each job."""
    kind = Kind("tasks", ("--tasks", "tasks:blocking", "--quiet"), {SLOTS: JOBS})
    with tempfile.TemporaryDirectory() as folder:
        return Workers(address, folder).rate(Path(sys.executable).parent, kind, SLOTS)


def celery_jobs_a_second(python: str | None) -> float | None:
    if python is None or shutil.which("redis-server") is None:
        return None
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "jobs.py").write_text(CELERY_APP, encoding="utf-8")
        with running(["redis-server", "--bind", "127.0.0.1", "--port", str(port)], Path(folder)) as redis:
            wait_for_port(port, redis, Path(folder))
            environment = os.environ | {"BROKER": f"redis://127.0.0.1:{port}", "JOBS": str(CELERY_JOBS)}
            command = [python, "jobs.py", str(SLOTS)]
            ended = subprocess.run(
                command, cwd=folder, env=environment, capture_output=True, text=True, timeout=90, check=False
            )
    if ended.returncode:
        sys.exit(f"bench: Celery has failed: {ended.stderr[-2000:]}")
    return float(ended.stdout.split()[-1])


def import_ms(statement: str) -> float:
    program = f"import time; at = time.perf_counter(); {statement}; print(time.perf_counter() - at)"
    runs = [subprocess.run([sys.executable, "-c", program], capture_output=True, check=True) for _ in range(5)]
    return 1000 * statistics.median(float(run.stdout) for run in runs)


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--rounds", type=int, default=3)
    options.add_argument("--celery", metavar="PYTHON")
    chosen = options.parse_args()
    with cluster(1, directory=chosen.directory) as made:
        address, kafka = f"127.0.0.1:{made.nodes[0].port}", f"127.0.0.1:{kafka_port(made.nodes[0].directory)}"
        rounds = [asyncio.run(one_round(address, kafka, number)) for number in range(chosen.rounds)]
        jobs = jobs_a_second(address)
    rates = {name: statistics.median(rates[name] for rates in rounds) for name in rounds[0]}
    rows = [
        {
            "what": what,
            "a second": ours,
            "theirs": theirs,
            "ratio": theirs and ours / theirs,
            "bound": theirs and bound(ours / theirs, at_least=least),
        }
        for what, ours, theirs, least in (
            (f"send from {SENDERS} coroutines, to aiokafka", rates["send"], rates["their send"], 0.8),
            ("send_many, to the same", rates["send_many"], rates["their send"], 2),
            (f"tasks, {SLOTS} at a time, to Celery with Redis", jobs, celery_jobs_a_second(chosen.celery), 3),
        )
    ]
    show("the Python client", rows, as_json=chosen.json)
    package_ms, client_ms = import_ms("import kraft_log"), import_ms("from kraft_log import Client")
    imports = [
        {"what": "import kraft_log", "ms": package_ms, "bound": bound(package_ms, at_most=50)},
        {"what": "from kraft_log import Client", "ms": client_ms, "bound": None},
        {"what": "its libraries alone", "ms": import_ms("import http.client, json, msgspec"), "bound": None},
    ]
    show("imports", imports, as_json=chosen.json)


if __name__ == "__main__":
    main()
