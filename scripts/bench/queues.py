"""A queue on one node: does a long backlog slow it, how large is its state, and what do waiting workers cost?"""

import asyncio
import statistics
import time
from typing import Final

from scripts.bench.nodes import Node, cluster
from scripts.bench.peers.processes import Server
from scripts.bench.peers.queue_loads import HttpQueue, JobQueue, ShareQueue
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

FINISHED: Final = 1_000_000
WAITING_WORKERS: Final = 100
IDLE_S: Final = 20
COMPACTION_S_MAX: Final = 90
STATE_MIB_MAX: Final = 3


def jobs_a_cpu_second(node: Node, queue: JobQueue, seconds: float) -> float:
    queue.fill()
    before_s = node.cpu_seconds()
    return queue.work(seconds=seconds).amount / (node.cpu_seconds() - before_s)


def backlog_ratio(node: Node, short: JobQueue, long: JobQueue, rounds: int) -> tuple[float, float]:
    """The rate with the short backlog, and that with the long one divided by it."""
    pairs = [[jobs_a_cpu_second(node, queue, 1) for queue in (short, long)] for _ in range(rounds + 1)][1:]
    return statistics.median(pair[0] for pair in pairs), statistics.median(pair[1] / pair[0] for pair in pairs)


def state_mib(node: Node, queue: JobQueue) -> float:
    """The size of the offsets topic after a million jobs, once it is below the bound or the cleaner has had time."""
    done = 0.0
    while done < FINISHED:
        queue.fill()
        done += queue.work(seconds=5).amount
    deadline_s = time.monotonic() + COMPACTION_S_MAX
    while True:
        logs = (path for path in node.directory.rglob("*.log") if "__consumer_offsets" in str(path))
        size_mib = sum(path.stat().st_size for path in logs) / 2**20
        if size_mib < STATE_MIB_MAX or time.monotonic() > deadline_s:
            return size_mib
        time.sleep(1)


async def idle_percent(node: Node, queue: HttpQueue) -> float:
    """Workers wait as `kraft work` does; they begin one after the other."""

    async def wait(delay_s: float) -> None:
        streams = await asyncio.open_connection("127.0.0.1", node.port)
        await asyncio.sleep(delay_s)
        try:
            while True:
                await queue.post(streams, "acquire", {"topics": [queue.name], "timeout": 10_000})
        finally:
            streams[1].close()

    workers = [asyncio.create_task(wait(10 * number / WAITING_WORKERS)) for number in range(WAITING_WORKERS)]
    await asyncio.sleep(10)
    before_s = node.cpu_seconds()
    await asyncio.sleep(IDLE_S)
    assert not any(worker.done() for worker in workers)
    return 100 * (node.cpu_seconds() - before_s) / IDLE_S


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--backlog", type=int, default=10_000_000, help="jobs of the long queue")
    options.add_argument("--rounds", type=int, default=5)
    chosen = options.parse_args()
    with cluster(1, directory=chosen.directory) as made:
        node = made.nodes[0]
        server = Server(
            name="Kraft", version="", pids=[node.pid], port=kafka_port(node.directory), other_port=node.port
        )
        percent = asyncio.run(idle_percent(node, HttpQueue(server, "idle")))
        size_mib = state_mib(node, short := ShareQueue(server, "short"))
        long = ShareQueue(server, "long")
        long.backlog = chosen.backlog
        rate, ratio = backlog_ratio(node, short, long, chosen.rounds)
    figures = (
        ("jobs a CPU second", rate, None),
        (f"  with a backlog of {chosen.backlog:,}, times that", ratio, bound(ratio, at_least=0.9)),
        (f"MiB of state after {FINISHED:,} jobs", size_mib, bound(size_mib, at_most=STATE_MIB_MAX)),
        (f"% of a core with {WAITING_WORKERS} waiting workers", percent, bound(percent, at_most=2)),
    )
    show(
        "a queue",
        [dict(zip(("what", "figure", "bound"), figure, strict=True)) for figure in figures],
        as_json=chosen.json,
    )


if __name__ == "__main__":
    main()
