"""Run many seeds on all processors, and find the few faults that a violation needs."""

import functools
import gc
import multiprocessing
import sys
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from statistics import median

from tests.simulation.harness.kinds import REPLICATION
from tests.simulation.harness.run import RunResult, run


def campaign(seeds: range, *, jobs: int, shrinks: bool, kind: str) -> int:
    """Run the seeds and print a summary; returns 1 if one of them found something."""
    runs, cpu_s = [], 0.0
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn")) as pool:
        for ran, took_s in pool.map(functools.partial(_one, shrinks=shrinks, kind=kind), seeds):
            runs.append(ran)
            cpu_s += took_s
    violations = sum(ran.found is not None for ran in runs)
    found = f"{violations} found something" if violations else "nothing found, 0 lost"
    acknowledged, faults, elections = median_run(runs)
    say(
        f"{len(runs)} seeds, {sum(ran.acknowledged for ran in runs):,} acknowledged sends, "
        f"{sum(ran.faults.total() for ran in runs):,} faults: {found}; a run (median): {acknowledged} acknowledged "
        f"sends, {faults} faults, {elections} elections; {cpu_s:.0f} s of CPU, {cpu_s / len(runs):.2f} s a run, "
        f"{sum(ran.events for ran in runs) / cpu_s:,.0f} events/s"
    )
    say_transactions(runs)
    return int(violations > 0)


def checked(seed: int, kind: str) -> RunResult:
    """Run one seed for a test, which fails with the last events and the command if the run finds something."""
    ran = run(seed, kind=kind)
    if ran.found is not None:
        again = f"again: {command(ran, frozenset())}"
        say("\n".join([*ran.log[-300:], ran.found.trace, again]))
        raise AssertionError(f"seed {seed}: {ran.found} ({again})")
    return ran


def say_transactions(runs: Sequence[RunResult]) -> None:
    """Print what the transactional producers did, and how long each kind of single failure held up readers."""
    if counts := sum((ran.transactions for ran in runs), Counter[str]()):
        say("transactions: " + ", ".join(f"{count:,} {what}" for what, count in counts.most_common()))
    for failure in sorted({failure for ran in runs for failure in ran.standstills_s}):
        times_s = [ran.standstills_s[failure] for ran in runs if failure in ran.standstills_s]
        say(
            f"{failure}: the last stable offset stood still for {median(times_s):.1f} s (median of {len(times_s)}), "
            f"at most {max(times_s):.1f} s"
        )


def median_run(runs: Sequence[RunResult]) -> tuple[int, int, int]:
    figures = zip(*((ran.acknowledged, ran.faults.total(), ran.elections) for ran in runs), strict=True)
    acknowledged, faults, elections = (int(median(figure)) for figure in figures)
    return acknowledged, faults, elections


def _one(seed: int, *, shrinks: bool, kind: str) -> tuple[RunResult, float]:
    """Run one seed of a campaign; returns its result and CPU time."""
    started_s = time.process_time()
    ran = run(seed, kind=kind)
    if ran.found is not None:
        say(f"seed {seed}: {ran.found}; again: {command(ran, frozenset())}")
        if shrinks:
            smaller, without = shrink(ran, frozenset())
            say(f"  {smaller.faults.total()} faults do it: {command(smaller, without)}")
    ran.log = []
    gc.collect()
    return ran, time.process_time() - started_s


def shrink(ran: RunResult, without: frozenset[str]) -> tuple[RunResult, frozenset[str]]:
    """Remove faults while the same promise stays broken: half of them at a time, then a quarter, then single ones."""
    assert ran.found is not None
    broken = ran.found.name
    size = max(1, len(ran.fault_names) // 2)
    while True:
        names, at = ran.fault_names, 0
        while at < len(names):
            fewer = without | frozenset(names[at : at + size])
            smaller = run(ran.seed, without=fewer, kind=ran.kind)
            # Without a fault, the run may break later, and so meet more faults than before.
            if smaller.found is not None and smaller.found.name == broken and len(smaller.fault_names) < len(names):
                ran, without, names = smaller, fewer, smaller.fault_names
            else:
                at += size
        if size == 1:
            return ran, without
        size //= 2


def command(ran: RunResult, without: frozenset[str]) -> str:
    left_out = f" --without {','.join(sorted(without))}" if without else ""
    kind = "" if ran.kind == REPLICATION else f" --kind {ran.kind}"
    return f"python -m tests.simulation --seed {ran.seed}{kind}{left_out}"


def say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()
