"""How long another client's small requests take while a consumer of Kraft's client reads a backlog from the same node.

The consumer runs in a process of its own, and reads the backlog again and again. The other client asks for one record
after another, with a millisecond between them. Each row has that client's latencies in milliseconds.
"""

import multiprocessing
import statistics
import time
from multiprocessing.synchronize import Event
from typing import Final

from kraft_log import Client
from scripts.bench.clients.stage import Stage, pairs_of, staged, unique_name
from scripts.bench.report import parser, show

PARTITIONS: Final = 12
BACKLOGS: Final = {"100 B": (300_000, 100), "2 KB": (30_000, 2000)}
"""The number of records in each backlog, and their size."""
PAUSE_S: Final = 0.001


def read_again_and_again(address: str, topic: str, count: int, has_begun: Event) -> None:
    with Client(address) as client:
        while True:
            with client.consume(topic, group=unique_name()) as records:
                for number, _ in enumerate(records, 1):
                    if number == count:
                        has_begun.set()
                        records.stop()


def measure(stage: Stage, name: str, seconds: float) -> dict[str, object]:
    count, size_bytes = BACKLOGS[name]
    context = multiprocessing.get_context("spawn")
    has_begun = context.Event()
    latencies_ms = []
    with stage.of_row:
        small = stage.topic(1, pairs_of(1))
        backlog = stage.topic(PARTITIONS, pairs_of(count, size_bytes))
        reader = context.Process(target=read_again_and_again, args=(stage.address, backlog, count, has_begun))
        reader.start()
        stage.of_row.callback(reader.join)
        stage.of_row.callback(reader.kill)
        assert has_begun.wait(60), "the consumer has not read its backlog"
        until_s = time.perf_counter() + seconds
        while (began_s := time.perf_counter()) < until_s:
            stage.client.api.fetch_records(small, 0, offset="0")
            latencies_ms.append(1000 * (time.perf_counter() - began_s))
            time.sleep(PAUSE_S)
    percentiles = statistics.quantiles(latencies_ms, n=100)
    figures = {"p50_ms": percentiles[49], "p99_ms": percentiles[98], "max_ms": max(latencies_ms)}
    return {"records": name, "requests": len(latencies_ms)} | {key: round(ms, 1) for key, ms in figures.items()}


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--seconds", type=float, default=10, help="of each row (default: 10)")
    chosen = options.parse_args()
    with staged(1, is_secure=False, directory=chosen.directory) as stage:
        lines = [measure(stage, name, chosen.seconds) for name in BACKLOGS]
    show("Small requests beside a large read", lines, as_json=chosen.json)


if __name__ == "__main__":
    main()
