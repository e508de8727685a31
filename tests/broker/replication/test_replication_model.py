"""No acknowledged record is lost in thousands of crashes, broken links and lost messages (S1-S9, S11, S12, S14).

The real leader and follower cores and metadata rules run in a model cluster that checks every invariant at every step.
The same runs must find each of the bugs in `model_mutants`.
"""

import os
import sys
import time

import pytest

from tests.broker.replication.model_checkers import ViolationError
from tests.broker.replication.model_mutants import MUTANTS, Mutant
from tests.broker.replication.model_run import run

FIRST_SEED = int(os.environ.get("KRAFT_TEST_SEED", "0")) * 10_000
FAST_SEEDS = 10
LONG_SEEDS = 100
LIKELY_SEEDS = {
    "no_broker_epoch_check_at_a_join": 29,
    "no_fence_on_restart": 5,
    "refusal_ends_earlier_doubts": 83,
    "stale_answer_applied": 35,
    "no_check_at_the_log_start": 124,
    "phantom_epoch_sent": 26,
    "unclean_stop_stays_eligible": 195,
    "no_partition_epoch_compare_and_set": 40,
}
"""Tried first, since each has found its mutant. After a change of the cores the search may need the other seeds."""


def show(line: str) -> None:
    """Print a line, which pytest shows with -rP."""
    sys.stdout.write(line + "\n")


def explore(seeds: range) -> None:
    show(f"seeds {seeds.start} to {seeds.stop - 1}")
    events = acknowledged = elections = faults = 0
    started_s = time.perf_counter()
    for seed in seeds:
        try:
            ran = run(seed)
        except AssertionError as broken:
            raise AssertionError(f"run({seed}) of model_run: {broken}") from broken
        events += ran.events
        acknowledged += ran.acknowledged
        elections += ran.elections
        faults += ran.faults
        assert ran.acknowledged > 50, f"run({seed}) had hardly any writes: it proves nothing"
    events_per_s = events / (time.perf_counter() - started_s)
    show(
        f"{events:,} events, {events_per_s:,.0f}/s; {acknowledged:,} acknowledged; {elections} elections; "
        f"{faults} faults"
    )
    assert elections > len(seeds)


@pytest.mark.ci
def test_invariants_hold_under_faults() -> None:
    explore(range(FIRST_SEED, FIRST_SEED + FAST_SEEDS))


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_invariants_hold_in_many_more_runs() -> None:
    explore(range(FIRST_SEED, FIRST_SEED + LONG_SEEDS))


def find(mutant: Mutant) -> None:
    started_s = time.perf_counter()
    for seed in sorted(mutant.seeds, key=lambda seed: seed != LIKELY_SEEDS.get(mutant.name)):
        try:
            with mutant.breaks() as cores:
                run(seed, cores)
        except AssertionError as found:  # an invariant, or an assertion of the product
            by = found.name if isinstance(found, ViolationError) else "an assertion"
            show(f"{mutant.name}: found by {by} at seed {seed} in {time.perf_counter() - started_s:.1f} s: {found}")
            return
    pytest.fail(f"{mutant.name} survived {len(mutant.seeds)} seeds: the checkers do not see this bug")


@pytest.mark.long
@pytest.mark.suite("mutants")
@pytest.mark.parametrize("mutant", [mutant for mutant in MUTANTS if mutant.is_quick], ids=lambda one: one.name)
def test_a_bug_is_found(mutant: Mutant) -> None:
    find(mutant)


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("mutant", [mutant for mutant in MUTANTS if not mutant.is_quick], ids=lambda one: one.name)
def test_a_well_hidden_bug_is_found(mutant: Mutant) -> None:
    find(mutant)


@pytest.mark.ci
def test_a_run_depends_on_its_seed_only() -> None:
    assert run(7) == run(7)
