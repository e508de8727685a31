"""The Python client's writes beside aiokafka on the same node, its tasks beside Celery with Redis, and its import.

The client's reads are in `python -m scripts.bench.http --rows client-reads`.

Celery is measured if `--celery` names a Python that has celery[redis] 5.7 and msgspec, and redis-server is on the PATH.
Celery then also runs with Kraft as its broker.
"""

import asyncio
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
GROUP_SIZE: Final = 1_000
SLOTS: Final = 32
CELERY_ROWS: Final = {
    "threads": (f"Celery with {SLOTS} threads, to Redis", SLOTS, 0.9),
    "prefork": ("Celery with 4 processes, to Redis", 4, 0.9),
    "none": ("Celery's delay(), to Redis with appendfsync always", 0, None),
    "batch": (f"Celery's groups of {GROUP_SIZE:,} in a batch, to Redis with appendfsync always", 0, 0.8),
}
"""The title, the concurrency and the lowest ratio for each pool. A row without a concurrency measures a sender."""
CELERY_APP: Final = """
import multiprocessing, os, signal, sys, time
import kraft_log.celery
from celery import Celery, group
broker, pool, slots, count, group_size = *sys.argv[1:4], *map(int, sys.argv[4:])
app, started, first_s = Celery("jobs", broker=broker), multiprocessing.Value("i"), multiprocessing.Value("d")
worker_pid, app.conf.broker_transport_options = os.getpid(), {"batches": True}
@app.task(name="nothing", acks_late=True, ignore_result=True)
def nothing(value):
    with started.get_lock():
        started.value += 1
        first_s.value = first_s.value or time.monotonic()
        if started.value == count + 1:
            os.write(1, f"rate {count / (time.monotonic() - first_s.value)}\\n".encode())
            os.kill(worker_pid, signal.SIGTERM)
nothing.delay("creates the queue")
began_s = time.monotonic()
if pool == "batch":
    for _ in range(count // group_size):
        with app.producer_or_acquire() as producer, producer.batch():
            group([nothing.s("x" * 100) for _ in range(group_size)]).apply_async(producer=producer)
else:
    for _ in range(count):
        nothing.delay("x" * 100)
if slots == "0":
    print("rate", count / (time.monotonic() - began_s))
else:
    app.worker_main(["--quiet", "worker", "--pool", pool, "-c", slots, "--without-mingle", "--without-gossip"])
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
    single = f"single-{number}"
    bulk = f"bulk-{number}"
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


def celery_rate(python: str, broker: str, pool: str, slots: int) -> float:
    """Return how many tasks a worker runs in a second, or without slots how many a program sends."""
    command = [python, "-c", CELERY_APP, broker, pool, str(slots), str(CELERY_JOBS), str(GROUP_SIZE)]
    checkout = Path(__file__).resolve().parents[2]  # that Python imports kraft_log from here
    ended = subprocess.run(command, cwd=checkout, capture_output=True, text=True, timeout=120, check=False)
    if ended.returncode:
        sys.exit(f"bench: Celery has failed: {ended.stderr[-2000:]}")
    return float(ended.stdout.partition("rate ")[2].split()[0])


def celery_rate_on_redis(python: str, directory: Path, pool: str, slots: int) -> float:
    """For senders, Redis fsyncs each write, on the node's disk. For workers it has its defaults."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    durability = ["--appendonly", "yes", "--appendfsync", "always"] if not slots else []
    with tempfile.TemporaryDirectory(dir=directory) as folder:
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", folder, *durability]
        with running(command, Path(folder)) as redis:
            wait_for_port(port, redis, Path(folder))
            return celery_rate(python, f"redis://127.0.0.1:{port}", pool, slots)


def celery_rates(python: str | None, address: str, directory: Path, rounds: int) -> dict[str, tuple[float, float]]:
    """Return the median rates on Kraft and on Redis, by pool."""
    if python is None or shutil.which("redis-server") is None:
        return {}
    rates = {}
    for pool, (_, slots, _) in CELERY_ROWS.items():
        on_kraft = []
        on_redis = []
        for number in range(rounds):
            on_kraft.append(celery_rate(python, f"kraft://{address}/{pool}-{number}", pool, slots))
            on_redis.append(celery_rate_on_redis(python, directory, pool, slots))
        rates[pool] = statistics.median(on_kraft), statistics.median(on_redis)
    return rates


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
        address = f"127.0.0.1:{made.nodes[0].port}"
        kafka = f"127.0.0.1:{kafka_port(made.nodes[0].directory)}"
        rounds = [asyncio.run(one_round(address, kafka, number)) for number in range(chosen.rounds)]
        jobs = jobs_a_second(address)
        celery = celery_rates(chosen.celery, address, made.nodes[0].directory.parent, chosen.rounds)
    rates = {name: statistics.median(rates[name] for rates in rounds) for name in rounds[0]}
    rows = [
        {
            "what": what,
            "a second": ours,
            "theirs": theirs,
            "ratio": theirs and ours / theirs,
            "bound": theirs and least and bound(ours / theirs, at_least=least),
        }
        for what, ours, theirs, least in (
            (f"send from {SENDERS} coroutines, to aiokafka", rates["send"], rates["their send"], None),
            ("send_many, to the same", rates["send_many"], rates["their send"], 2),
            (f"tasks, {SLOTS} at a time, to Celery with Redis", jobs, celery["threads"][1] if celery else None, 3),
            *((what, *celery[pool], least) for pool, (what, _, least) in CELERY_ROWS.items() if celery),
        )
    ]
    show("the Python client", rows, as_json=chosen.json)
    package_ms = import_ms("import kraft_log")
    client_ms = import_ms("from kraft_log import Client")
    imports = [
        {"what": "import kraft_log", "ms": package_ms, "bound": bound(package_ms, at_most=50)},
        {"what": "from kraft_log import Client", "ms": client_ms, "bound": None},
        {"what": "its libraries alone", "ms": import_ms("import http.client, json, msgspec"), "bound": None},
    ]
    show("imports", imports, as_json=chosen.json)


if __name__ == "__main__":
    main()
