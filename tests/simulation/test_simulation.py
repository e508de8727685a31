"""Real nodes on simulated machines lose no acknowledged record, whatever fails and in whatever order.

A failure prints its seed and the command that repeats it: `python -m tests.simulation --seed N`, with `--shrink` for
the few faults that it needs. The seeds are always the same, so that a failure comes from the change under test.
test_new_seeds.py tries others.
"""

import ast
import itertools
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.simulation.harness.campaign import checked
from tests.simulation.harness.faults.differing_files import EXPIRIES
from tests.simulation.harness.kinds import (
    BACKUPS,
    CANCELLED_JOBS,
    CLOCKS,
    DIFFERING_FILES,
    DISTANCE,
    EVERYTHING,
    EXPIRING_QUEUES,
    FEW_PRODUCERS,
    FLAPPING,
    FLOODS,
    GROUPS,
    JOB_STATES,
    LATE_JOINS,
    LATE_RETRIES,
    MIRRORS,
    ONE_FAILURE,
    OPERATOR,
    ORDERED_EVERYTHING,
    ORDERED_QUEUES,
    PROGRESS,
    QUEUES,
    RACK_EVERYTHING,
    RACK_TIERING,
    RACK_TRANSACTIONS,
    RACKS,
    REPLICATION,
    RESENT_JOBS,
    SCHEDULES,
    SLOW_DISKS,
    THROTTLED_QUEUES,
    TIERED_TRANSACTIONS,
    TIERING,
    TRANSACTIONS,
    TRIMMED_QUEUES,
)
from tests.simulation.harness.run import RunResult, run
from tests.simulation.harness.series import RecordCounts, few, many
from tests.simulation.progress.course import NETWORK_FAULTS
from tests.simulation.queues.cancelling import CANCELLED, CANCELLED_BLOCKED, CANCELS
from tests.simulation.queues.expiring import CHECKS
from tests.simulation.queues.job_states import DISCARDS, REFUSED_REPLAYS, REPLAYS, RESENDS, RETRIES, SKIPS, TOLD
from tests.simulation.queues.ordering import KEPT_OPEN, NODE_FULL, PARTITION_FULL, RETRIED, SAME_KEY, SEEKS
from tests.simulation.queues.trimming import TRIMS
from tests.simulation.racks.course import FOLLOWER_READS, SENT_BACK
from tests.simulation.transactions.one_failure import FAILURES
from tests.simulation.transactions.scenarios import SCENARIOS

PROJECT = Path(__file__).resolve().parents[2]
BUSY_RUN = {"acknowledged": 1_000, "faults": 10, "elections": 1}
"""A run proves nothing if it is hardly written to, if hardly anything fails, or if no other broker takes over."""
MISTAKES = {"data restored", "metadata restored", "nodes restored", "folder restored", "formatted"}
TRANSACTION_EVENTS = {"aborted", "with offsets", "dead clients", "requests of zombies", "late copies"}
TRANSACTION_FAULTS = {"decides", "marks", "verifies", "held call", "epoch overflows"}
GROUP_EVENTS = {"conversions from classic", "conversions to classic", "STALE_MEMBER_EPOCH"}
BACKUP_MEANS = {"restored records": 20, "commands cut short": 1}
MIRROR_MEANS = {"mirrored records": 20, "mirrors killed": 1}
SCHEDULE_MEANS = {"delivered": 10, "withdrawn": 10}
ALL_FEATURES = {"kraft quorum recover", "committed", "deliveries", "restored records"}
RACK_MEANS = {FOLLOWER_READS: 10, SENT_BACK: 1}


def each_seed(*series: list[Any]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("seed", list(itertools.chain(*series)))


def sizes(ran: RunResult) -> Counter[str]:
    return Counter(acknowledged=ran.acknowledged, faults=ran.faults.total(), elections=ran.elections)


@each_seed(few(range(1), ci=1, medians=BUSY_RUN), few(range(103, 106)), many(range(1, 51), medians=BUSY_RUN))
def test_no_promise_is_broken_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    record_counts(sizes(checked(seed, REPLICATION)))


@each_seed(few(range(3), ci=1))
def test_wall_clocks_decide_nothing_about_brokers_and_leaders(seed: int) -> None:
    ran = checked(seed, CLOCKS)
    assert ran.faults["clock"] >= 10
    assert ran.acknowledged >= 500  # fewer than in other runs, because a wrong clock refuses many timestamps


@each_seed(few(range(2)), many(range(2, 12)))
def test_slow_disks_are_left_out_and_lose_nothing_when_other_faults_come(seed: int) -> None:
    assert checked(seed, SLOW_DISKS).faults["lasting slow disk"]


@each_seed(few(range(2)), many(range(2, 8)))
def test_l9_a_flood_moves_nothing_and_a_node_that_freezes_in_it_is_fenced(seed: int) -> None:
    assert checked(seed, FLOODS).faults["flood"]


@each_seed(few(range(2)), many(range(2, 4)))
def test_s9_a_request_for_a_follower_s_former_process_does_not_put_it_in_sync(seed: int) -> None:
    assert checked(seed, LATE_JOINS).faults["late join"]


@each_seed(few(range(2), ci=1), many(range(2, 20)))
def test_s32_one_nodes_file_costs_no_record_that_the_other_files_keep(seed: int) -> None:
    ran = checked(seed, DIFFERING_FILES)
    assert ran.faults["edited file"]
    assert ran.outcomes[EXPIRIES]


@each_seed(few(range(1)), many(range(1, 8)))
def test_nodes_on_long_and_thin_links_keep_every_promise(seed: int) -> None:
    assert checked(seed, DISTANCE).acknowledged


@each_seed(few(range(1)), many(range(1, 8)))
def test_s13_nodes_with_memory_for_few_producers_write_no_retry_twice(seed: int) -> None:
    outcomes = checked(seed, FEW_PRODUCERS).outcomes
    assert outcomes["new producer refused"]
    assert outcomes["nodes that forgot producers"]


@each_seed(few(range(1)), many(range(1, 8)))
def test_s13_replicas_that_began_empty_logs_write_no_retry_twice(seed: int) -> None:
    assert checked(seed, LATE_RETRIES).faults["delete records"]


@each_seed(
    few(range(2), ci=1, means={"rejecting link": 10}, occur={"answers of replaced leaders"}),
    many(range(2, 8), means={"rejecting link": 10}, occur={"answers of replaced leaders"}),
)
def test_links_that_reject_again_and_again_move_a_leadership_once(seed: int, record_counts: RecordCounts) -> None:
    ran = checked(seed, FLAPPING)
    record_counts(ran.outcomes + ran.faults)


@each_seed(
    few((4, 13, 26, 103, 104, 105), ci=3, means={"ok": 34}, occur={"kraft quorum recover"}),
    many(range(50, 100), occur={*MISTAKES, "kraft quorum recover", "--unclean"}),
)
def test_no_mistake_of_an_operator_loses_a_record(seed: int, record_counts: RecordCounts) -> None:
    ran = checked(seed, OPERATOR)
    record_counts(ran.outcomes + ran.faults)


@each_seed(
    few(range(5), ci=2, means={"committed": 5, "faults": 3.4}),
    many(range(50, 100), occur=TRANSACTION_EVENTS | TRANSACTION_FAULTS),
)
def test_transactions_are_atomic_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    ran = checked(seed, TRANSACTIONS)
    record_counts(ran.transactions + ran.faults + sizes(ran))


@each_seed(few(range(5), ci=2, means=BACKUP_MEANS), many(range(5, 35), means=BACKUP_MEANS))
def test_r5_a_restore_has_exactly_the_committed_records_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, BACKUPS).transactions)


@each_seed(few(range(5), ci=2, means=MIRROR_MEANS), many(range(5, 35), means=MIRROR_MEANS))
def test_m1_to_m3_a_mirror_has_exactly_the_committed_records_whatever_fails(
    seed: int, record_counts: RecordCounts
) -> None:
    record_counts(checked(seed, MIRRORS).transactions)


@each_seed(
    few(range(1), fast=1, means={"accepts": 10}),
    few(range(1, 5), ci=1, means={"accepts": 10}),
    many(range(5, 45), means={"accepts": 10}, occur={"first renewals", "snoozes"}),
)
def test_every_job_ends_once_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, QUEUES).transactions)


@each_seed(few(range(2), ci=1, means={"accepts": 10}), many(range(2, 22), means={"accepts": 10}))
def test_a_paused_and_limited_queue_keeps_its_rate_and_loses_no_job_whatever_fails(
    seed: int, record_counts: RecordCounts
) -> None:
    counts = checked(seed, THROTTLED_QUEUES).transactions
    assert counts["pauses"] == 1
    record_counts(counts)


@each_seed(few(range(2), ci=1, means={TRIMS: 3}), many(range(2, 22), means={TRIMS: 3}))
def test_only_finished_jobs_are_trimmed_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, TRIMMED_QUEUES).transactions)


@each_seed(few(range(2), ci=1, means={CHECKS: 20}), many(range(2, 22), means={CHECKS: 50}))
def test_the_default_retention_deletes_only_what_nobody_needs_whatever_fails(
    seed: int, record_counts: RecordCounts
) -> None:
    record_counts(checked(seed, EXPIRING_QUEUES).transactions)


@each_seed(
    few(range(2), means={SAME_KEY: 10}),
    many(range(2, 22), means={SAME_KEY: 10}, occur=(RETRIED, SEEKS, KEPT_OPEN, NODE_FULL, *PARTITION_FULL.values())),
)
def test_an_ordered_queue_keeps_the_order_of_each_key_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, ORDERED_QUEUES).transactions)


@each_seed(many(range(24), means={CANCELS: 10}, occur=(*CANCELLED.values(), CANCELLED_BLOCKED)))
def test_a_cancelled_job_never_begins_and_no_other_is_lost_whatever_fails(
    seed: int, record_counts: RecordCounts
) -> None:
    record_counts(checked(seed, CANCELLED_JOBS).transactions)


@each_seed(many(range(16), occur=(*TOLD.values(), RETRIES, DISCARDS, REPLAYS, REFUSED_REPLAYS, SKIPS)))
def test_a_jobs_state_is_true_or_unknown_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, JOB_STATES).transactions)


@each_seed(many(range(6), occur=(RESENDS,)))
def test_a_resent_job_is_never_said_to_have_ended(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, RESENT_JOBS).transactions)


@each_seed(many(range(4), means={SAME_KEY: 10}))
def test_an_ordered_queue_keeps_its_order_with_compaction_and_runbooks(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, ORDERED_EVERYTHING).transactions)


@each_seed(
    few(range(1), ci=1, means=SCHEDULE_MEANS),
    few(range(1, 5), ci=1, means=SCHEDULE_MEANS),
    many(range(5, 45), means=SCHEDULE_MEANS),
)
def test_a_scheduled_record_is_written_once_and_never_early_whatever_fails(
    seed: int, record_counts: RecordCounts
) -> None:
    record_counts(checked(seed, SCHEDULES).transactions)


@each_seed(few(range(3), ci=1, means={"faults": 4}), many(range(3, 28), means={"faults": 4}))
def test_no_record_is_lost_between_the_disks_and_a_store_that_fails(seed: int, record_counts: RecordCounts) -> None:
    record_counts(sizes(checked(seed, TIERING)))


@each_seed(few(range(3), ci=1, means={"faults": 4}, occur={"committed"}), many(range(3, 28), means={"faults": 4}))
def test_transactions_are_read_from_a_store_that_fails(seed: int, record_counts: RecordCounts) -> None:
    ran = checked(seed, TIERED_TRANSACTIONS)
    record_counts(ran.transactions + sizes(ran))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_transaction_is_atomic_in_a_rare_order_of_events(scenario: str) -> None:
    checked(0, scenario)


@each_seed(few(range(2)), many(range(2, 6 * len(FAILURES))))
def test_the_last_stable_offset_moves_on_within_ten_seconds_of_one_failure(seed: int) -> None:
    assert checked(seed, ONE_FAILURE).standstills_s[FAILURES[seed % len(FAILURES)]] <= 10


@each_seed(
    few(range(4), ci=2, means={"moves": 2.5}),
    many(range(4, 54), occur={*GROUP_EVENTS, "changes group", "add partition"}),
)
def test_a_partition_has_one_owner_whatever_fails(seed: int, record_counts: RecordCounts) -> None:
    ran = checked(seed, GROUPS)
    record_counts(ran.outcomes + ran.faults)


@each_seed(
    few((4,), ci=1, means={"ok": 30}, occur=ALL_FEATURES),
    few(range(5, 9), ci=1, means={"ok": 30}, occur=ALL_FEATURES),
    many(range(9, 39), means={"ok": 30}, occur=ALL_FEATURES),
)
def test_all_features_keep_their_promises_through_the_recipes_of_the_manual(
    seed: int, record_counts: RecordCounts
) -> None:
    ran = checked(seed, EVERYTHING)
    record_counts(ran.outcomes + ran.transactions)


@each_seed(few(range(4), ci=1), many(range(4, 2 * len(NETWORK_FAULTS))))
def test_l6_every_client_continues_during_a_lasting_network_partition(seed: int) -> None:
    assert checked(seed, PROGRESS).faults[NETWORK_FAULTS[seed // 2]] == 1


@each_seed(few(range(2), means=RACK_MEANS), many(range(2, 6), means=RACK_MEANS))
def test_s31_followers_serve_only_committed_records_and_move_no_reader(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, RACKS).outcomes)


@each_seed(few(range(3), ci=1, means=RACK_MEANS), many(range(3, 15), means=RACK_MEANS))
@pytest.mark.parametrize("kind", [RACK_TRANSACTIONS, RACK_TIERING])
def test_s31_followers_serve_only_committed_transactions(kind: str, seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, kind).outcomes)


@each_seed(few(range(2), means={FOLLOWER_READS: 10}), many(range(2, 8), means=RACK_MEANS))
def test_s31_followers_serve_only_committed_records_beside_all_features(seed: int, record_counts: RecordCounts) -> None:
    record_counts(checked(seed, RACK_EVERYTHING).outcomes)


@pytest.mark.parametrize(
    "kind",
    [pytest.param(TRANSACTIONS, marks=pytest.mark.ci), REPLICATION, OPERATOR, GROUPS, EVERYTHING],
)
@pytest.mark.long
def test_one_seed_is_one_run_in_any_process(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """No run may depend on the order of sets, which differs between processes, or on the speed of the machine."""
    seed = 3
    listed = "(ran.trace, ran.events, sorted(ran.outcomes.items()), sorted(ran.faults.items()))"
    program = f"from tests.simulation.harness.run import run; ran = run({seed}, kind={kind!r}); print({listed})"
    environment = os.environ | {"PYTHONHASHSEED": "1"}
    command = [sys.executable, "-c", program]
    again = subprocess.run(command, cwd=PROJECT, env=environment, capture_output=True, text=True, check=True)
    # This process plays a machine so slow that a second passes between two reads of the real clock.
    monkeypatch.setattr("broker.steps.perf_counter", itertools.count().__next__)
    ran = run(seed, kind=kind)
    here = (ran.trace, ran.events, sorted(ran.outcomes.items()), sorted(ran.faults.items()))
    *_logged_at_shutdown, there = again.stdout.splitlines()
    assert here == ast.literal_eval(there)
