"""Measures the sides of a row alternately, and sets Kraft beside each of the others.

The ratio is that of the two medians that the table shows. The lowest and highest ratio of a single round, in which
other load on the machine falls on both sides, show how far to trust it.
"""

import os
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from scripts.bench.peers.processes import Server

SETTLE_S: Final = 0.2
"""After a load, for syncs and followers; what they need is counted."""
WARM_UP_S_MAX: Final = 15
JIT_THREADS: Final = "CompilerThre"
"""In the names of the JVM's compilers, as Linux shortens them."""
JIT_SHARE_MAX: Final = 0.1
"""A JVM is warm when its compilers take less of its CPU time."""
WARM_LOADS: Final = 10
"""A JVM compiles in bursts. Once it has compiled during a warm-up, it must be warm for so many loads in a row."""
MIB: Final = 1 << 20


class Measured(NamedTuple):
    """The value that the table shows, and the work that the servers' CPU time is divided by (0: none)."""

    value: float
    work: float = 0


@dataclass(frozen=True, kw_only=True)
class Side:
    """One server under the load of a row."""

    server: Server
    run: Callable[[float], Measured]
    """Runs the load for so many seconds."""
    warm_up: Callable[[float], Measured] | None = None
    """Takes the place of `run` during the warm-up: a JVM compiles sooner if a paced load runs at full speed."""
    finish: Callable[[], None] = lambda: None
    """Waits for the work that a load has left to the server. Its CPU time counts, and it can't slow the next side."""
    syncs: bool = False
    """Whether records are on disk (`fdatasync`, `fsync`) before they are acknowledged."""


class Taken(NamedTuple):
    """One run of a side's load."""

    measured: Measured
    cpu_s: float
    jit_s: float
    """The part of `cpu_s` that a JVM compiled in."""
    memory_bytes: int


@dataclass(frozen=True, kw_only=True)
class Row:
    """A load with its sides, Kraft first."""

    title: str
    unit: str
    sides: Sequence[Side]
    lower_is_better: bool = False
    warms_up: bool = True
    is_write: bool = True
    shows_cpu_time: bool = False
    """Whether the value is the servers' CPU time for a unit of work in µs, without that of a JVM's compilers."""
    judge: Callable[[float], str] | None = None
    """Compares Kraft's value, divided by the other side's, with the project's bound for it."""


Line = dict[str, str]
"""A line of the table: cells by heading."""


def compare(row: Row, *, rounds: int, seconds: float, warm_up_s: float = WARM_UP_S_MAX) -> Iterator[Line]:
    """The table's lines: Kraft beside each other side."""
    taken = take_rounds(row, rounds=rounds, seconds=seconds, warm_up_s=warm_up_s)
    for index, side in enumerate(row.sides[1:], start=1):
        pairs = [(samples[0], samples[index]) for samples in taken]
        yield line_of(row, side, pairs)


def take_rounds(row: Row, *, rounds: int, seconds: float, warm_up_s: float) -> list[list[Taken]]:
    """Warm the sides up, for at most `warm_up_s` for each process. Then return each round's sample of each side."""
    os.sync()  # What an earlier row has left unsynced would be written during this row, and delay its syncs.
    if row.warms_up:
        for side in row.sides:
            warm_up(side, min(seconds, 1), warm_up_s * max(1, len(side.server.pids)))
    taken = [[_take(side, seconds, settle_s=SETTLE_S) for side in row.sides] for _ in range(rounds)]
    if row.shows_cpu_time:
        return [[_as_cpu_time(sample) for sample in samples] for samples in taken]
    return taken


def _as_cpu_time(sample: Taken) -> Taken:
    cpu_us = 1e6 * (sample.cpu_s - sample.jit_s) / sample.measured.work
    return sample._replace(measured=Measured(cpu_us))


def warm_up(side: Side, seconds: float, limit_s: float) -> list[Taken]:
    """Run the load until the side is warm or `limit_s` have passed, and return the last samples."""
    side = replace(side, run=side.warm_up or side.run)
    deadline_s = time.monotonic() + limit_s
    taken = [_take(side, seconds, settle_s=0)]
    while time.monotonic() < deadline_s and not all(is_warm([sample]) for sample in taken[-WARM_LOADS:]):
        taken.append(_take(side, seconds, settle_s=0))
    side.finish()
    return taken[-WARM_LOADS:]


def is_warm(taken: Sequence[Taken]) -> bool:
    return jit_share(taken) <= JIT_SHARE_MAX


def jit_share(taken: Sequence[Taken]) -> float:
    return statistics.median(sample.jit_s / sample.cpu_s if sample.cpu_s else 0 for sample in taken)


def _take(side: Side, seconds: float, *, settle_s: float) -> Taken:
    server = side.server
    before_s = server.cpu_seconds()
    jit_before_s = server.exact_cpu_seconds(named=JIT_THREADS)
    measured = side.run(seconds)
    if settle_s:
        time.sleep(settle_s)
        side.finish()
    jit_s = server.exact_cpu_seconds(named=JIT_THREADS) - jit_before_s
    return Taken(measured, server.cpu_seconds() - before_s, jit_s, server.memory_bytes())


def line_of(row: Row, side: Side, pairs: Sequence[tuple[Taken, Taken]]) -> Line:
    ratios = []
    for ours, theirs in pairs:
        better, worse = (theirs, ours) if row.lower_is_better else (ours, theirs)
        ratios.append(better.measured.value / worse.measured.value)
    for_cpu = [
        (ours.measured.work / ours.cpu_s) / (theirs.measured.work / theirs.cpu_s)
        for ours, theirs in pairs
        if ours.measured.work and theirs.measured.work and ours.cpu_s and theirs.cpu_s
    ]
    values = [statistics.median(pair[position].measured.value for pair in pairs) for position in (0, 1)]
    memory = [max(pair[position].memory_bytes for pair in pairs) / MIB for position in (0, 1)]
    syncs = {(True, True): "both", (False, False): "neither", (True, False): "Kraft"}
    others = [theirs for _, theirs in pairs]
    remark = f" (JIT {jit_share(others):.0%})" if row.warms_up and not is_warm(others) else ""
    quotient = values[0] / values[1]
    verdict = "" if row.judge is None else f"; Kraft / the other is {quotient:.2f}, {row.judge(quotient)}"
    return {
        "load": row.title,
        "beside": f"{side.server.name} {side.server.version}".strip() + remark,
        "Kraft": f"{number_text(values[0])} {row.unit}",
        "the other": f"{number_text(values[1])} {row.unit}",
        "ratio": spread_text(1 / quotient if row.lower_is_better else quotient, ratios) + verdict,
        "for the same CPU": spread_text(statistics.median(for_cpu), for_cpu) if for_cpu else "",
        "memory, MiB": f"{memory[0]:.0f} / {memory[1]:.0f}",
        "syncs first": syncs.get((row.sides[0].syncs, side.syncs), side.server.name) if row.is_write else "",
    }


def number_text(value: float) -> str:
    """The number with three digits: more would not be the same in the next run."""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if rounded >= 100 else f"{rounded:g}"


def spread_text(ratio: float, values: Sequence[float]) -> str:
    """The ratio, with the lowest and highest of the rounds if there are several: `1.5 (1.2 to 1.7)`."""
    # The second format keeps a ratio of 290 from being written as 2.9e+02.
    middle, low, high = (format(float(f"{value:.2g}"), "g") for value in (ratio, min(values), max(values)))
    return f"**{middle}**" if len(values) == 1 else f"**{middle}** ({low} to {high})"


def markdown(lines: Sequence[Line]) -> str:
    headings = list(lines[0])
    rows = [headings, ["---"] * len(headings), *([line[heading] for heading in headings] for line in lines)]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in rows)
