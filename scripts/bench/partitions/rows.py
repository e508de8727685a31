"""The rows of the bench: what each one measures, and the bounds of its figures."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from functools import partial
from typing import Final, NamedTuple

from scripts.bench.partitions import clients, neighbours, outages
from scripts.bench.partitions.clients import GatheringClient, LibraryClient
from scripts.bench.partitions.sides import Side
from scripts.bench.peers.keyed_loads import JavaClient

WARM_UP_S: Final = 1.0
LIMIT_S: Final = 25.0
"""Long enough for a node to call its disk slow and to hand its partitions over, which takes about 15 s."""

Figures = dict[str, float]
Measure = Callable[[float], Figures]
"""Makes one run of so many seconds."""


class Bound(NamedTuple):
    """A limit for one figure. It applies to the ratio to the other checkout, or with `is_own` to the figure itself."""

    figure: str
    at_most: float | None = None
    at_least: float | None = None
    is_own: bool = False


class Row(NamedTuple):
    prepare: Callable[[Side, Callable[[], JavaClient]], AbstractContextManager[Measure]]
    bounds: tuple[Bound, ...] = ()
    """On a volume with 500 writes a second, beside release 0.3.0."""
    disk_bounds: tuple[Bound, ...] | None = None
    """On the machine's own disk, if they differ."""
    pairs_max: int | None = None
    """For the rows whose runs are long."""


@contextmanager
def _python_load(
    make: Callable[[int, str], clients.Client], partitions: int, per_s: int | None, side: Side, _: object
) -> Iterator[Measure]:
    with closing(make(side.port, side.topic(partitions))) as client:

        def measure(seconds: float) -> Figures:
            return clients.run(side.nodes, client, per_s=per_s, seconds=seconds)._asdict()

        measure(WARM_UP_S)
        yield partial(_with_counts, side, measure)


@contextmanager
def _java_load(
    partitions: int,
    per_s: int | None,
    side: Side,
    java: Callable[[], JavaClient],
    *,
    value_bytes: int = len(clients.VALUE),
    acks: str = "all",
    seconds_min: float = 0.0,
) -> Iterator[Measure]:
    write = partial(java().write, side.port, side.topic(partitions), per_s=per_s, value_bytes=value_bytes, acks=acks)

    def measure(seconds: float) -> Figures:
        cpu_s = sum(node.cpu_seconds() for node in side.nodes)
        run = write(seconds=max(seconds, seconds_min))
        cpu_us = 1e6 * (sum(node.cpu_seconds() for node in side.nodes) - cpu_s) / run.records
        return {"p50_ms": run.p50_ms, "p99_ms": run.p99_ms, "per_s": run.per_s, "cpu_us": cpu_us}

    write(seconds=WARM_UP_S)
    yield partial(_with_counts, side, measure)
    java().close_producers()


def _with_counts(side: Side, measure: Measure, seconds: float) -> Figures:
    """Add the leaders that have moved during a run, and the writes a second that each volume has finished."""
    changes = side.leader_changes()
    writes = side.writes_count()
    began_s = time.perf_counter()
    figures = measure(seconds)
    if side.volumes:
        figures["writes_per_s"] = (side.writes_count() - writes) / (time.perf_counter() - began_s)
    figures["moved"] = side.leader_changes() - changes
    side.settle()
    return figures


def _outage(
    run: Callable[[Side, JavaClient], Figures], side: Side, java: Callable[[], JavaClient]
) -> AbstractContextManager[Measure]:
    return nullcontext(lambda _: run(side, java()))


_NO_SLOWER: Final = (Bound("p50_ms", at_most=1), Bound("p99_ms", at_most=1))
_NO_FEWER: Final = (Bound("per_s", at_least=1),)
_UNDISTURBED: Final = (Bound("times", at_most=3, is_own=True),)

PYTHON_ROWS: Final[Mapping[str, Row]] = {
    "1": Row(partial(_python_load, LibraryClient, 1, 2_000)),
    "100": Row(partial(_python_load, LibraryClient, 100, 2_000)),
    "1000": Row(partial(_python_load, LibraryClient, 1_000, 1_000)),
    "1-highest": Row(partial(_python_load, LibraryClient, 1, None)),
    "100-highest": Row(partial(_python_load, LibraryClient, 100, None)),
    "1000-highest": Row(partial(_python_load, LibraryClient, 1_000, None)),
    "1000-gathered": Row(partial(_python_load, GatheringClient, 1_000, 2_000)),
    "1000-gathered-highest": Row(partial(_python_load, GatheringClient, 1_000, None)),
    "new-topic": Row(partial(neighbours.beside_writer, neighbours.new_topic), _UNDISTURBED, pairs_max=3),
    "deleted-topic": Row(partial(neighbours.beside_writer, neighbours.deleted_topic), _UNDISTURBED, pairs_max=1),
}
JAVA_ROWS: Final[Mapping[str, Row]] = {
    "java-100": Row(partial(_java_load, 100, 1_000), (Bound("p50_ms", 0.15), Bound("p99_ms", 1)), _NO_SLOWER),
    "java-100-highest": Row(
        partial(_java_load, 100, None), (Bound("per_s", at_least=3),), (Bound("per_s", at_least=1.3),)
    ),
    "java-16-busy": Row(partial(_java_load, 16, 2_000), (Bound("p50_ms", 0.7),)),
    "java-100-busy": Row(partial(_java_load, 100, 2_000), (Bound("p50_ms", 0.7),)),
    "java-16-highest": Row(partial(_java_load, 16, None), _NO_FEWER),
    "java-1": Row(partial(_java_load, 1, 200), (Bound("p50_ms", 0.6), Bound("p99_ms", 1)), _NO_SLOWER),
    "java-acks-1": Row(partial(_java_load, 100, 1_000, acks="1"), _NO_SLOWER),
    "java-acks-1-highest": Row(partial(_java_load, 100, None, acks="1"), _NO_FEWER),
    "java-64k": Row(partial(_java_load, 3, None, value_bytes=64 << 10), _NO_FEWER),
    "java-512k": Row(partial(_java_load, 3, None, value_bytes=512 << 10), _NO_FEWER),
    "failover": Row(partial(_outage, outages.failover), (Bound("pause_ms", 1), Bound("start_s", 1)), pairs_max=3),
    "limit": Row(partial(_java_load, 1_000, None, seconds_min=LIMIT_S), (Bound("moved", 0, is_own=True),), pairs_max=1),
    "stop": Row(
        partial(_outage, outages.clean_stop), (Bound("stop_s", 15, is_own=True), Bound("start_s", 1)), pairs_max=1
    ),
    "delete": Row(partial(_outage, outages.deletion), (Bound("turn_ms", 1),), pairs_max=1),
}
ROWS: Final[Mapping[str, Row]] = {**PYTHON_ROWS, **JAVA_ROWS}
