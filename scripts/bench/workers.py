"""Jobs a second of each kind of worker, beside those of another checkout, and two processes beside one.

    python -m scripts.bench.workers --against PATH    # the checkout PATH, with its own .venv, runs the same jobs
    python -m scripts.bench.workers --processes
    python -m scripts.bench.workers --tasks           # empty tasks beside the functions of --call
    python -m scripts.bench.workers --retries         # a partition with 100,000 waiting retries beside one without
    python -m scripts.bench.workers --against PATH --idle
    python -m scripts.bench.workers --against PATH --delay

All workers use one node of this checkout, one at a time and in rotation. A job notes the time and does nothing else,
so a rate leaves out the start and the end of the worker. With `--processes` each job computes for about 20 ms.

With `--idle`, each checkout has three nodes of its own, at which its workers wait for jobs, both at the same time. The
figure is the CPU time that a worker adds to these nodes.

With `--delay`, each checkout has a node and an idle worker of its own, and the two enqueue one job at a time in turns.
The figure is the time from the call of `enqueue` to the first line of the task.
"""

import itertools
import os
import select
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from subprocess import PIPE
from typing import Final, NamedTuple

from kraft_log import Client
from scripts.bench.nodes import cluster
from scripts.bench.peers.processes import running
from scripts.bench.report import bound, parser, show

NOISE: Final = 0.95
"""The lowest ratio that counts as "no slower", because two runs of the same code differ by this much."""
TWO_PROCESSES_MIN: Final = 1.6
TASKS_MIN: Final = 0.8
RETRIES: Final = 100_000
RETRIES_MIN: Final = 0.8
COMPUTING_JOBS: Final = 150
IDLE_WORKERS: Final = 200
IDLE_S: Final = 60
IDLE_SAVING_MIN: Final = 5.0
"""How many times cheaper an idle worker must be than that of release 0.6.0."""
IDLE_APPLICATION: Final = """
import asyncio, sys
from kraft_log import AsyncClient
async def work(address, delay_s):
    await asyncio.sleep(delay_s)
    async with AsyncClient(address) as kraft:
        await kraft.work("idle", print, group="idle")
async def main(count, *addresses):
    await asyncio.gather(*(work(addresses[n % len(addresses)], 10 * n / int(count)) for n in range(int(count))))
asyncio.run(main(*sys.argv[1:]))
"""
APPLICATION: Final = """
import asyncio, atexit, sys, time
from kraft_log import AsyncClient, Client
times = []
atexit.register(lambda: sys.stdout.write("".join(f"{at}\\n" for at in times)))
def blocking(job):
    times.append(time.time())
async def awaited(job):
    times.append(time.time())
def computing(job):
    sum(number * number for number in range(400_000))
    times.append(time.time())
async def work_async(address, topic, **how):
    async with AsyncClient(address) as kraft:
        await kraft.work(topic, awaited, **how)
if __name__ == "__main__":
    kind, address, topic, slots = sys.argv[1:]
    how = {"group": topic, "concurrency": int(slots), "drain": "ready"}
    if kind == "Client":
        Client(address).work(topic, blocking, **how)
    else:
        asyncio.run(work_async(address, topic, **how))
"""
TASKS: Final = """
import os, time
from jobs import times
from kraft_log.tasks import Queue
blocking, awaited = Queue(os.environ["QUEUE"]), Queue(os.environ["QUEUE"])
@blocking.task
def nothing(value: str):
    times.append(time.time())
@awaited.task(name="nothing")
async def await_nothing(value: str):
    times.append(time.time())
"""
DELAY_MAX: Final = 0.7
"""The longest median delay of a job on an idle queue, in relation to that of release 0.16.0."""
DELAYED_JOBS: Final = 60
"""The jobs of one round. The first round only warms the processes up."""
DELAY_APPLICATION: Final = """
import os, random, sys, time
from kraft_log.tasks import Queue
starts = os.open("starts", os.O_RDWR)
queue = Queue("delay")
@queue.task
async def note():
    os.write(starts, b"%f" % time.monotonic())
def measure():
    for _ in sys.stdin:
        time.sleep(random.uniform(0.02, 0.04))
        began_s = time.monotonic()
        note.enqueue()
        print(1000 * (float(os.read(starts, 100)) - began_s), flush=True)
"""
JOB: Final = {"task": "nothing", "kwargs": {"value": "x" * 100}, "id": "0" * 32}


class Kind(NamedTuple):
    name: str
    options: tuple[str, ...] | None
    """What follows the usual options of `kraft work`, or None for a client of this name."""
    jobs_by_slots: dict[int, int]


KINDS: Final = (
    Kind("command", ("--", "date", "+%s.%N"), {1: 100, 32: 200}),
    Kind("--call, blocking", ("--call", "jobs:blocking"), {1: 250, 32: 3000}),
    Kind("--call, async", ("--call", "jobs:awaited"), {1: 250, 32: 3000}),
    Kind("Client", None, {1: 250, 32: 3000}),
    Kind("AsyncClient", None, {1: 250, 32: 3000}),
)


class Workers:
    """Runs workers in `folder`, each on a new topic of the node at `address`."""

    def __init__(self, address: str, folder: str) -> None:
        self._address = address
        self._folder = folder
        self._numbers = itertools.count()
        Path(folder, "jobs.py").write_text(APPLICATION, encoding="utf-8")
        Path(folder, "tasks.py").write_text(TASKS, encoding="utf-8")

    def new_queue(self, retries_count: int = 0) -> str:
        """Return the name of a new topic, in whose queue so many jobs wait for a retry, each with its own delay."""
        topic = f"jobs-{next(self._numbers)}"
        with Client(self._address) as kraft:
            kraft.create_topic(topic, partitions=1)
            kraft.send_many(topic, [JOB] * retries_count)
            while retries_count:
                acquired = kraft.api.acquire_share_group_records(
                    topic, {"topics": [topic], "max_records": 2_000, "timeout": 20_000}
                )
                receipts = [job["receipt"] for job in acquired["records"]]
                assert receipts, f"waiting retries have stopped {retries_count} jobs"
                retries_count -= len(receipts)
                for half in 0, 1:  # neighbours with different delays are stored apart
                    kraft.api.acknowledge_share_group_records(
                        topic, {"release": receipts[half::2], "delay_ms": 3_600_000 + half, "reason": "no response"}
                    )
        return topic

    def rate(self, programs: Path, kind: Kind, slots: int, topic: str | None = None) -> float:
        """Jobs a second of one worker, which comes from the folder `programs` of an environment."""
        topic = topic or self.new_queue()
        count = kind.jobs_by_slots[slots]
        with Client(self._address) as kraft:
            kraft.send_many(topic, [JOB] * count)
        command: tuple[object, ...] = (programs / "python", "jobs.py", kind.name, self._address, topic, slots)
        if kind.options is not None:
            queue = () if "--tasks" in kind.options else (topic, "-g", topic)
            usual = ("work", *queue, "-b", self._address, "-j", slots, "--drain")
            command = (programs / "kraft", *usual, *kind.options)
        log = Path(self._folder, "log")
        environment = os.environ | {"QUEUE": topic}
        with log.open("w") as errors:
            ended = subprocess.run(
                list(map(str, command)),
                cwd=self._folder,
                env=environment,
                stdout=PIPE,
                stderr=errors,
                check=False,
                timeout=120,
            )
        assert ended.returncode == 0, log.read_text(encoding="utf-8")[-2000:]
        times = sorted(map(float, ended.stdout.split()))
        assert count == len(times), (kind.name, count, len(times))
        return (count - 1) / (times[-1] - times[0])


def idle_costs(environments: list[Path], directory: str | None) -> list[float]:
    """Return the CPU time in ms that an idle worker costs the nodes each second, for each folder of programs."""
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(cluster(3, directory=directory, kraft=str(at / "kraft"))) for at in environments
        ]

        def cpu_seconds_within(seconds: float) -> list[float]:
            before = [sum(node.cpu_seconds() for node in made.nodes) for made in clusters]
            time.sleep(seconds)
            after = [sum(node.cpu_seconds() for node in made.nodes) for made in clusters]
            return [end - start for start, end in zip(before, after, strict=True)]

        for made in clusters:
            with Client(f"127.0.0.1:{made.nodes[0].port}") as kraft:
                kraft.create_topic("idle", partitions=6)
                kraft.work("idle", print, group="idle", drain=True)
        with ExitStack() as workers:
            processes = []
            for programs, made in zip(environments, clusters, strict=True):
                addresses = [f"127.0.0.1:{node.port}" for node in made.nodes]
                command = [str(programs / "python"), "-P", "-c", IDLE_APPLICATION, str(IDLE_WORKERS), *addresses]
                processes.append(workers.enter_context(subprocess.Popen(command)))
                workers.callback(processes[-1].kill)
            time.sleep(130)  # a node examines its heap after two minutes, which must not count
            with_workers = cpu_seconds_within(IDLE_S)
            assert all(process.poll() is None for process in processes), "workers have failed: is the machine busy?"
        time.sleep(10)
        pairs = zip(with_workers, cpu_seconds_within(IDLE_S), strict=True)
        return [1000 * (total - idle) / IDLE_S / IDLE_WORKERS for total, idle in pairs]


@contextmanager
def idle_queue(programs: Path, directory: str | None) -> Iterator[Callable[[], float]]:
    """Run a node and a worker from a folder of programs. Yield a function that returns the delay of a new job in ms."""
    with cluster(1, directory=directory, kraft=str(programs / "kraft")) as made, tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "app.py").write_text(DELAY_APPLICATION, encoding="utf-8")
        environment = os.environ | {"KRAFT_BOOTSTRAP_SERVER": f"127.0.0.1:{made.nodes[0].port}"}
        os.mkfifo(folder / "starts")
        worker = [str(programs / "kraft"), "work", "--tasks", "app:queue", "-j", "8", "--quiet"]
        command = [str(programs / "python"), "-c", "import app; app.measure()"]
        with (
            running(worker, folder, environment),
            subprocess.Popen(command, cwd=folder, env=environment, stdin=PIPE, stdout=PIPE, bufsize=0) as producer,
        ):

            def delay_ms() -> float:
                assert producer.stdin is not None
                assert producer.stdout is not None
                producer.stdin.write(b"\n")
                has_started = select.select([producer.stdout], [], [], 30)[0]
                assert has_started, "a job has not started"
                return float(producer.stdout.readline())

            try:
                yield delay_ms
            finally:
                producer.kill()


def delay_rows(environments: list[Path], directory: str | None, rounds_count: int) -> list[dict[str, object]]:
    with ExitStack() as stack:
        queues = [stack.enter_context(idle_queue(programs, directory)) for programs in environments]
        turns = [[delay_ms() for delay_ms in queues] for _ in range((1 + rounds_count) * DELAYED_JOBS)]
    ours, other = (statistics.quantiles(delays, n=100) for delays in zip(*turns[DELAYED_JOBS:], strict=True))
    rows: list[dict[str, object]] = []
    for name, index in ("median", 49), ("p99", 98):
        ratio = ours[index] / other[index]
        verdict = bound(ratio, at_most=DELAY_MAX) if name == "median" else None
        what = f"ms from enqueue to the start when idle, {name}"
        rows.append({"what": what, "ours": ours[index], "other": other[index], "ratio": ratio, "bound": verdict})
    return rows


def compared(what: str, pairs: list[tuple[float, float]], at_least: float) -> dict[str, object]:
    ratio = statistics.median(ours / other for ours, other in pairs)
    ours, other = map(statistics.median, zip(*pairs, strict=True))
    return {"what": what, "a second": ours, "other": other, "ratio": ratio, "bound": bound(ratio, at_least=at_least)}


def task_rows(workers: Workers, name: str, slots: int, rounds: range) -> list[dict[str, object]]:
    """Compare the tasks of one queue with the function of that name, which logs no deliveries."""
    options = ("--call", f"jobs:{name}"), ("--tasks", f"tasks:{name}", "--quiet"), ("--tasks", f"tasks:{name}")
    kinds = [Kind(name, arguments, {1: 250, 32: 5000}) for arguments in options]
    rates = [[workers.rate(Path(sys.executable).parent, kind, slots) for kind in kinds] for _ in rounds]
    return [
        compared(f"{name} tasks with --quiet, to --call", [(quiet, call) for call, quiet, _ in rates], TASKS_MIN),
        compared(f"{name} tasks with their log, to --call", [(logged, call) for call, _, logged in rates], TASKS_MIN),
    ]


def retry_row(workers: Workers, slots: int, rounds: range) -> dict[str, object]:
    kind = Kind("AsyncClient", None, {1: 500, 32: 10_000})
    programs = Path(sys.executable).parent
    full = workers.new_queue(RETRIES)
    empty = workers.new_queue()
    pairs = [(workers.rate(programs, kind, slots, full), workers.rate(programs, kind, slots, empty)) for _ in rounds]
    return compared(f"{slots} at a time with {RETRIES:,} waiting retries, to none", pairs, RETRIES_MIN)


def main() -> None:
    options = parser(__doc__ or "")
    which = options.add_mutually_exclusive_group(required=True)
    which.add_argument("--against", metavar="PATH", type=Path, help="another checkout, such as the last release")
    which.add_argument("--processes", action="store_true", help="compare two processes with one")
    which.add_argument("--tasks", action="store_true", help="compare tasks with --call")
    which.add_argument("--retries", action="store_true", help="compare a queue with waiting retries with one without")
    options.add_argument(
        "--slots", type=int, choices=(1, 32), default=32, help="jobs at a time, with --against, --tasks or --retries"
    )
    options.add_argument("--rounds", type=int, default=5)
    options.add_argument("--idle", action="store_true", help="with --against, compare the cost of idle workers")
    options.add_argument("--delay", action="store_true", help="with --against, compare the delay on an idle queue")
    chosen = options.parse_args()
    ours = Path(sys.executable).parent
    rounds = range(chosen.rounds)
    if (chosen.idle or chosen.delay) and chosen.against is None:
        options.error("--idle and --delay need --against")
    if chosen.delay:
        environments = [ours, chosen.against.resolve() / ".venv/bin"]
        show("workers", delay_rows(environments, chosen.directory, chosen.rounds), as_json=chosen.json)
        return
    if chosen.idle:
        own, other = idle_costs([ours, chosen.against.resolve() / ".venv/bin"], chosen.directory)
        row = {"what": "CPU ms a second for an idle worker", "ours": own, "other": other, "saving": other / own}
        show("workers", [row | {"bound": bound(other / own, at_least=IDLE_SAVING_MIN)}], as_json=chosen.json)
        return
    with cluster(1, directory=chosen.directory) as made, tempfile.TemporaryDirectory() as folder:
        workers = Workers(f"127.0.0.1:{made.nodes[0].port}", folder)
        rows = []
        if chosen.processes:
            two_processes, one_process = (
                Kind("computing", ("--processes", count, "--call", "jobs:computing"), {1: COMPUTING_JOBS})
                for count in "21"
            )
            pairs = [(workers.rate(ours, two_processes, 1), workers.rate(ours, one_process, 1)) for _ in rounds]
            rows.append(compared("jobs that compute: two processes, to one", pairs, TWO_PROCESSES_MIN))
        if chosen.tasks:
            rows += [row for name in ("blocking", "awaited") for row in task_rows(workers, name, chosen.slots, rounds)]
        if chosen.retries:
            rows.append(retry_row(workers, chosen.slots, rounds))
        if chosen.against:
            for kind in KINDS:
                theirs = chosen.against.resolve() / ".venv/bin"
                pairs = [
                    (workers.rate(ours, kind, chosen.slots), workers.rate(theirs, kind, chosen.slots)) for _ in rounds
                ]
                rows.append(compared(f"{kind.name}, {chosen.slots} at a time", pairs, NOISE))
    show("workers", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
