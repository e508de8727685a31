"""Real nodes on simulated machines lose no acknowledged record, whatever fails and in whatever order.

A failure prints its seed and the command that repeats it: `python -m tests.simulation --seed N`, with `--shrink` for
the few faults that it needs.
"""

import ast
import itertools
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from tests.simulation.campaign import command, median_run, shrink
from tests.simulation.hunt import MUTANTS, hunt
from tests.simulation.kinds import (
    BACKUPS,
    CLOCKS,
    EVERYTHING,
    FEW_PRODUCERS,
    FLAPPING,
    GROUPS,
    LATE_JOINS,
    MIRRORS,
    ONE_FAILURE,
    OPERATOR,
    PROGRESS,
    QUEUES,
    RACK_EVERYTHING,
    RACK_TIERING,
    RACK_TRANSACTIONS,
    RACKS,
    REPLICATION,
    SCHEDULES,
    SLOW_DISKS,
    THROTTLED_QUEUES,
    TIERED_TRANSACTIONS,
    TIERING,
    TRANSACTIONS,
)
from tests.simulation.mutant import Mutant
from tests.simulation.progress.course import CUTS
from tests.simulation.racks.course import FOLLOWER_READS, SENT_BACK
from tests.simulation.run import RunResult, run
from tests.simulation.summary import CPU_S, HUNTED, SIMULATED
from tests.simulation.transactions.one_failure import FAILURES
from tests.simulation.transactions.scenarios import SCENARIOS

RecordProperty = Callable[[str, object], None]
PROJECT = Path(__file__).resolve().parents[2]
FAST_SEEDS = 1
LONG_SEEDS = 101
SEEDS_AT_A_TIME = 50
"""Runs differ a lot, so a median needs many of them."""
CI_SEEDS = range(103, 109)
CLOCK_SEEDS = 3
FAST_TRANSACTION_SEEDS = 3
LONG_TRANSACTION_SEEDS = 100
FAST_GROUP_SEEDS = (1,)
LONG_GROUP_SEEDS = 50
FAST_OPERATOR_SEEDS = (4, 13, 26)
LONG_OPERATOR_SEEDS = 100
UNMASKED = [one for one in MUTANTS if not one.is_masked]
QUICKLY_FOUND = (
    "acknowledged_on_local_append", "a_restarted_leader_keeps_its_epoch",
    "timers_by_the_wall_clock", "encrypted_answers_are_not_counted", "overtaken_call_accepted",
    "a_successor_does_not_fence", "pending_offsets_visible", "partitions_move_unconfirmed",
    "a_coordinator_trusts_its_session",
)  # fmt: skip
FOUND_IN_SECONDS = (
    "due_records_sent_again", "due_records_given_up",
    "jobs_of_open_transactions", "former_locks_count", "locked_jobs_lost_after_failover",
    "min_in_sync_ignored_at_the_watermark",
    "delete_before_commit", "no_producer_snapshot", "objects_without_aborts", "upload_to_the_high_watermark",
    "aborts_outlast_their_markers", "later_aborts_are_not_copied",
    "mirrors_are_writable", "mirrors_copy_aborted_records", "mirrors_keep_producers",
    "a_former_coordinator_answers", "a_moved_coordinator_answers", "a_restart_forgets_what_was_committed",
    "a_zombie_recovers", "answer_before_decision", "answers_are_applied_late", "any_end_is_a_repeat",
    "earlier_aborts_are_not_listed", "followers_delete_what_is_committed", "marker_before_decision",
    "new_partitions_wait_for_young_polls", "no_divergence_check", "no_epoch_start_check",
    "no_watermark_check_at_a_join", "open_producer_forgotten",
    "open_transactions_are_stable", "pending_offsets_forgotten_after_failover", "readers_miss_records",
    "reads_above_the_watermark", "sequences_are_not_checked", "stale_coordinator_accepted",
    "timeout_forgotten_after_failover", "truncation_by_watermark", "unclean_elections", "verification_without_a_guard",
    "assignment_before_the_commit", "conversion_frees_partitions", "new_partitions_are_not_assigned",
    "old_epochs_commit_anything", "sessions_forgotten_after_failover",
    "commits_stay_beyond_a_cut", "the_store_is_compared_by_epochs", "older_metadata_forgets_the_store",
    "a_cut_off_leader_keeps_its_readers",
    "a_second_quorum_serves_on", "the_session_is_a_lease", "lies_are_forgotten", "no_broker_epoch_check_at_a_join",
    "compacted_logs_survive_a_cut", "crashed_logs_are_not_compared", "recent_producers_forgotten",
    "followers_serve_beyond_the_watermark", "followers_serve_open_transactions", "followers_list_no_aborts",
    "followers_do_not_name_the_leader",
)  # fmt: skip
FIRST_SEEDS = {
    "revocations_forgotten_after_failover": 88,
    "failed_copies_count": 4,
    "former_receipts_count": 6,
    "no_leader_epoch_check_on_a_fetch": 4,
    "recovery_cuts_though_intact_batches_follow": 9,
    "rotten_bytes_are_served_and_copied": 5,
    "a_failed_disk_is_written_on": 9,
    "followers_fetch_before_their_sync": 4,
    "slow_replicas_always_leave": 1,
    "stamps_by_its_own_clock": 2,
    "leads_with_a_wrong_clock": 2,
    "an_unreached_leader_stays": 6,
    "commits_stay_beyond_a_cut": 30,
    "the_store_is_compared_by_epochs": 42,
    "older_metadata_forgets_the_store": 31,
    "a_second_quorum_serves_on": 1,
    "compacted_logs_survive_a_cut": 2,
    "a_coordinator_trusts_its_session": 2,
    "assignment_before_the_commit": 10,
    "conversion_frees_partitions": 25,
    "earlier_aborts_are_not_listed": 2,
    "later_aborts_are_not_copied": 1,
    "new_partitions_wait_for_young_polls": 1,
    "no_epoch_start_check": 25,
    "objects_without_aborts": 4,
    "timeout_forgotten_after_failover": 1,
}
"""Where the hunts begin that would otherwise run many seeds before one finds the bug."""
PAGE = (PROJECT / "tests" / "simulation" / "README.md").read_text(encoding="utf-8")


def first_seeds(begin: int, end: int) -> range:
    """The first seed of each series of runs."""
    return range(begin, end, SEEDS_AT_A_TIME)


def checked(seed: int, kind: str = REPLICATION) -> RunResult:
    ran = run(seed, kind=kind)
    if ran.found is not None:
        again = f"again: {command(ran, frozenset())}"
        sys.stdout.write("\n".join([*ran.log[-300:], ran.found.trace, again, ""]))
        raise AssertionError(f"seed {seed}: {ran.found} ({again})")
    return ran


def explore(seeds: range, record_property: RecordProperty) -> None:
    started_s = time.process_time()
    all_ran = [checked(seed) for seed in seeds]
    cpu_s = time.process_time() - started_s
    record_property(SIMULATED, [[ran.acknowledged, ran.faults.total(), ran.elections, ran.events] for ran in all_ran])
    record_property(CPU_S, round(cpu_s, 1))
    acknowledged, faults, elections = median_run(all_ran)
    assert acknowledged >= 1_000, "a run that is hardly written to proves nothing"
    assert faults >= 10, "a run in which hardly anything fails proves nothing"
    assert elections >= 1, "a run in which no other broker takes over proves nothing"


# Always the same seeds, so that a failure comes from the change under test. For other seeds run a campaign
# (`python -m tests.simulation --seeds A:B`).
@pytest.mark.long
@pytest.mark.ci
@pytest.mark.timeout(300)
def test_no_promise_is_broken_whatever_fails(record_property: RecordProperty) -> None:
    explore(range(FAST_SEEDS), record_property)


@pytest.mark.long
@pytest.mark.ci
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("kind", [REPLICATION, OPERATOR, TRANSACTIONS, GROUPS])
def test_no_promise_is_broken_in_the_runs_that_continuous_integration_has_time_for(kind: str) -> None:
    """The whole series below take much longer. These seeds lie beyond theirs, so no run is made twice."""
    assert sum(checked(seed, kind).faults.total() for seed in CI_SEEDS) >= len(CI_SEEDS)


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("first", first_seeds(FAST_SEEDS, LONG_SEEDS))
def test_no_promise_is_broken_in_many_more_runs(first: int, record_property: RecordProperty) -> None:
    explore(range(first, min(first + SEEDS_AT_A_TIME, LONG_SEEDS)), record_property)


@pytest.mark.long
@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), *range(1, CLOCK_SEEDS)])
def test_wall_clocks_decide_nothing_about_brokers_and_leaders(seed: int) -> None:
    ran = run(seed, kind=CLOCKS)
    assert ran.found is None, f"{ran.found} (again: {command(ran, frozenset())})"
    assert ran.faults["clock"] >= 10
    assert ran.acknowledged >= 500  # fewer than in other runs, because a wrong clock refuses many timestamps


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_slow_disks_are_left_out_and_lose_nothing_when_other_faults_come(seed: int) -> None:
    assert checked(seed, SLOW_DISKS).faults["lasting slow disk"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_s9_a_request_for_a_follower_s_former_process_does_not_put_it_in_sync(seed: int) -> None:
    assert checked(seed, LATE_JOINS).faults["late join"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_s13_nodes_with_memory_for_few_producers_write_no_retry_twice(seed: int) -> None:
    outcomes = checked(seed, FEW_PRODUCERS).outcomes
    assert outcomes["new producer refused"]
    assert outcomes["nodes that forgot producers"]


@pytest.mark.long
@pytest.mark.parametrize("seeds", [pytest.param(range(1), marks=pytest.mark.ci), range(1, 8)], ids=str)
def test_links_that_reject_again_and_again_move_a_leadership_once(seeds: range) -> None:
    drawn = sum((ran.outcomes + ran.faults for ran in (checked(seed, FLAPPING) for seed in seeds)), Counter[str]())
    assert drawn["rejecting link"] >= 10 * len(seeds)
    assert drawn["answers of replaced leaders"]


@pytest.mark.long
@pytest.mark.ci
@pytest.mark.timeout(300)
def test_no_mistake_of_an_operator_loses_a_record() -> None:
    all_ran = [checked(seed, OPERATOR) for seed in FAST_OPERATOR_SEEDS]
    assert sum(ran.acknowledged for ran in all_ran) >= 100
    assert any(ran.outcomes["kraft quorum recover"] for ran in all_ran)


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("first", first_seeds(0, LONG_OPERATOR_SEEDS))
def test_no_mistake_of_an_operator_loses_a_record_in_many_more_runs(first: int) -> None:
    all_ran = [checked(seed, OPERATOR) for seed in range(first, first + SEEDS_AT_A_TIME)]
    drawn = sum((ran.outcomes + ran.faults for ran in all_ran), Counter[str]())
    mistakes = {"data restored", "metadata restored", "nodes restored", "folder restored", "formatted"}
    assert mistakes | {"kraft quorum recover", "--unclean"} <= drawn.keys()


@pytest.mark.long
@pytest.mark.ci
@pytest.mark.timeout(300)
def test_transactions_are_atomic_whatever_fails() -> None:
    all_ran = [checked(seed, TRANSACTIONS) for seed in range(FAST_TRANSACTION_SEEDS)]
    assert sum(ran.transactions["committed"] for ran in all_ran) >= 15
    assert sum(ran.faults.total() for ran in all_ran) >= 10


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("first", first_seeds(0, LONG_TRANSACTION_SEEDS))
def test_transactions_are_atomic_in_many_more_runs(first: int) -> None:
    all_ran = [checked(seed, TRANSACTIONS) for seed in range(first, first + SEEDS_AT_A_TIME)]
    drawn = sum((ran.transactions + ran.faults for ran in all_ran), Counter[str]())
    of_clients = {"aborted", "with offsets", "dead clients", "requests of zombies", "late copies", "epoch overflows"}
    assert of_clients | {"decides", "marks", "verifies", "held call"} <= drawn.keys()


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("seeds", [pytest.param(range(8), marks=pytest.mark.ci), range(8, 60)], ids=str)
def test_r5_a_restore_has_exactly_the_committed_records_whatever_fails(seeds: range) -> None:
    counts = sum((checked(seed, BACKUPS).transactions for seed in seeds), Counter[str]())
    assert counts["restored records"] >= 20 * len(seeds)
    assert counts["commands cut short"] >= len(seeds)


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("seeds", [pytest.param(range(6), marks=pytest.mark.ci), range(6, 60)], ids=str)
def test_m1_to_m3_a_mirror_has_exactly_the_committed_records_whatever_fails(seeds: range) -> None:
    counts = sum((checked(seed, MIRRORS).transactions for seed in seeds), Counter[str]())
    assert counts["mirrored records"] >= 20 * len(seeds)
    assert counts["mirrors killed"] >= len(seeds)


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "seeds",
    [
        range(1),
        pytest.param(range(1, 6), marks=[pytest.mark.long, pytest.mark.ci]),
        pytest.param(range(6, 100), marks=pytest.mark.long),
    ],
    ids=str,
)
def test_every_job_ends_once_whatever_fails(seeds: range) -> None:
    counts = sum((checked(seed, QUEUES).transactions for seed in seeds), Counter[str]())
    assert counts["accepts"] >= 10 * len(seeds)


@pytest.mark.timeout(1_800)
@pytest.mark.long
@pytest.mark.parametrize("seeds", [pytest.param(range(2), marks=pytest.mark.ci), range(2, 60)], ids=str)
def test_a_paused_and_limited_queue_keeps_its_rate_and_loses_no_job_whatever_fails(seeds: range) -> None:
    counts = sum((checked(seed, THROTTLED_QUEUES).transactions for seed in seeds), Counter[str]())
    assert (len(seeds), True) == (counts["pauses"], counts["accepts"] >= 10 * len(seeds))


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "seeds",
    [
        range(1),
        pytest.param(range(1, 6), marks=[pytest.mark.long, pytest.mark.ci]),
        pytest.param(range(6, 100), marks=pytest.mark.long),
    ],
    ids=str,
)
def test_a_scheduled_record_is_written_once_and_never_early_whatever_fails(seeds: range) -> None:
    counts = sum((checked(seed, SCHEDULES).transactions for seed in seeds), Counter[str]())
    assert min(counts["delivered"], counts["withdrawn"]) >= 10 * len(seeds)


@pytest.mark.long
@pytest.mark.ci
def test_transactions_are_read_from_a_store_that_fails() -> None:
    assert checked(0, TIERED_TRANSACTIONS).transactions["committed"]


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("kind", [TIERING, TIERED_TRANSACTIONS])
@pytest.mark.parametrize("seeds", [pytest.param(range(1, 3), marks=pytest.mark.ci), range(3, 50)], ids=str)
def test_no_record_is_lost_between_the_disks_and_a_store_that_fails(kind: str, seeds: range) -> None:
    assert sum(checked(seed, kind).faults.total() for seed in seeds) >= 4 * len(seeds)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_transaction_is_atomic_in_a_rare_order_of_events(scenario: str) -> None:
    checked(0, scenario)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("failure", FAILURES)
def test_the_last_stable_offset_moves_on_within_ten_seconds_of_one_failure(failure: str) -> None:
    for seed in range(FAILURES.index(failure), 6 * len(FAILURES), len(FAILURES)):
        assert checked(seed, ONE_FAILURE).standstills_s[failure] <= 10


@pytest.mark.long
@pytest.mark.ci
@pytest.mark.timeout(300)
def test_a_partition_has_one_owner_whatever_fails() -> None:
    drawn = sum((checked(seed, GROUPS).outcomes for seed in FAST_GROUP_SEEDS), Counter[str]())
    # Which seeds convert a group changes with every change of the nodes' timing.
    for seed in range(max(FAST_GROUP_SEEDS) + 1, max(FAST_GROUP_SEEDS) + 20):
        if drawn["conversions from classic"]:
            break
        drawn += checked(seed, GROUPS).outcomes
    assert drawn["moves"] >= 10
    assert drawn["conversions from classic"]


@pytest.mark.long
@pytest.mark.timeout(1_800)
def test_a_partition_has_one_owner_in_many_more_runs() -> None:
    all_ran = [checked(seed, GROUPS) for seed in range(LONG_GROUP_SEEDS)]
    drawn = sum((ran.outcomes + ran.faults for ran in all_ran), Counter[str]())
    assert {"conversions to classic", "STALE_MEMBER_EPOCH", "changes group", "add partition"} <= (+drawn).keys()


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "seeds",
    [
        (4,),
        pytest.param(range(5, 9), marks=[pytest.mark.long, pytest.mark.ci]),
        pytest.param(range(9, 60), marks=pytest.mark.long),
    ],
    ids=str,
)
def test_all_features_keep_their_promises_through_the_recipes_of_the_manual(seeds: Sequence[int]) -> None:
    drawn = sum((ran.outcomes + ran.transactions for ran in (checked(seed, EVERYTHING) for seed in seeds)), Counter())
    assert drawn["ok"] >= 30 * len(seeds)
    assert {"kraft quorum recover", "committed", "deliveries", "restored records"} <= drawn.keys()


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.ci] if seed < 4 else []) for seed in range(2 * len(CUTS))]
)
def test_l6_every_client_goes_on_during_a_lasting_cut(seed: int) -> None:
    assert 1 == checked(seed, PROGRESS).faults[CUTS[seed // 2]]


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    ("kind", "seeds"),
    [
        pytest.param(RACK_TRANSACTIONS, range(2), marks=pytest.mark.ci),
        pytest.param(RACK_TIERING, range(2), marks=pytest.mark.ci),
        (RACK_TRANSACTIONS, range(2, 20)),
        (RACK_TIERING, range(2, 15)),
        (RACKS, range(6)),
        (RACK_EVERYTHING, range(8)),
    ],
    ids=str,
)
def test_s31_followers_serve_only_committed_records_and_move_no_reader_whatever_fails(kind: str, seeds: range) -> None:
    outcomes = sum((checked(seed, kind).outcomes for seed in seeds), Counter[str]())
    assert outcomes[FOLLOWER_READS] >= 10 * len(seeds), "a run in which hardly any follower serves proves nothing"
    assert outcomes[SENT_BACK] >= len(seeds)


def find(mutant: Mutant, record_property: RecordProperty) -> None:
    hunted = hunt(mutant, FIRST_SEEDS.get(mutant.name, 0))
    record_property(HUNTED, str(hunted))
    assert not hunted.has_failed, f"{hunted}: the checkers do not see this bug, or see another"


@pytest.mark.sampled(2)
@pytest.mark.parametrize("mutant", [one for one in UNMASKED if one.name in QUICKLY_FOUND], ids=lambda one: one.name)
def test_a_bug_is_found(mutant: Mutant, record_property: RecordProperty) -> None:
    find(mutant, record_property)


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "mutant",
    [
        pytest.param(one, marks=[pytest.mark.ci] if one.name in FOUND_IN_SECONDS else [])
        for one in UNMASKED
        if one.name not in QUICKLY_FOUND
    ],
    ids=lambda one: one.name,
)
def test_a_bug_that_hides_better_is_found(mutant: Mutant, record_property: RecordProperty) -> None:
    find(mutant, record_property)


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda one: one.name)
def test_a_mutant_replaces_something_that_exists(mutant: Mutant) -> None:
    """Most hunts are long tests, which would find a renamed method late."""
    with mutant.breaks():
        pass


def test_another_violation_than_the_expected_ones_fails_the_hunt() -> None:
    (mutant,) = (one for one in MUTANTS if one.name == "acknowledged_on_local_append")
    hunted = hunt(replace(mutant, killed_by=frozenset({"S17"}), seeds=3))
    assert hunted.has_failed
    assert "something else: S2" == hunted.found_by


def test_the_page_lists_the_promises_that_mutants_break() -> None:
    (line,) = (line for line in PAGE.splitlines() if line.startswith("Found broken by a bug put in: "))
    listed = line.removeprefix("Found broken by a bug put in: ").rstrip(".").split(", ")
    broken = {name for one in UNMASKED for name in one.killed_by if name[1:].isdigit()}
    assert sorted(broken, key=_number) == listed


def _number(promise: str) -> tuple[int, int]:
    return "STGRMQDVL".index(promise[0]), int(promise[1:])


@pytest.mark.parametrize(
    "kind",
    [pytest.param(TRANSACTIONS, marks=pytest.mark.ci), REPLICATION, OPERATOR, GROUPS, EVERYTHING],
)
@pytest.mark.long
def test_one_seed_is_one_run_in_any_process(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """No run may depend on the order of sets, which differs between processes, or on the speed of the machine."""
    seed = 3
    listed = "(ran.trace, ran.events, sorted(ran.outcomes.items()), sorted(ran.faults.items()))"
    program = f"from tests.simulation.run import run; ran = run({seed}, kind={kind!r}); print({listed})"
    environment = os.environ | {"PYTHONHASHSEED": "1"}
    command = [sys.executable, "-c", program]
    again = subprocess.run(command, cwd=PROJECT, env=environment, capture_output=True, text=True, check=True)
    # This process plays a machine so slow that a second passes between two looks at the real clock.
    monkeypatch.setattr("broker.steps.perf_counter", itertools.count().__next__)
    ran = run(seed, kind=kind)
    here = (ran.trace, ran.events, sorted(ran.outcomes.items()), sorted(ran.faults.items()))
    assert ast.literal_eval(again.stdout) == here


@pytest.mark.long
@pytest.mark.timeout(1_800)
def test_faults_that_do_not_matter_are_left_out() -> None:
    (mutant,) = (one for one in MUTANTS if one.name == "unclean_elections")
    hunted = hunt(mutant)
    assert hunted.seed is not None
    with mutant.breaks():
        whole = run(hunted.seed)
        smaller, _ = shrink(whole, frozenset())
    assert whole.found is not None
    assert smaller.found is not None
    assert whole.found.name == smaller.found.name
    assert smaller.faults.total() < whole.faults.total()
