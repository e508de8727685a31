"""The checkers find each bug that is planted into the nodes. They would prove little if they did not."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from tests.simulation.harness import hunt as hunting
from tests.simulation.harness.campaign import shrink
from tests.simulation.harness.hunt import MUTANTS, Hunt, first_seeds, hunt, record_first_seed
from tests.simulation.harness.mutant import Mutant
from tests.simulation.harness.run import Finding, run
from tests.simulation.harness.series import HUNTED

pytestmark = pytest.mark.suite("mutants")

UNMASKED = [one for one in MUTANTS if not one.is_masked]
QUICKLY_FOUND = (
    "acknowledged_on_local_append", "a_restarted_leader_keeps_its_epoch",
    "timers_by_the_wall_clock", "encrypted_answers_are_not_counted", "overtaken_call_accepted",
    "a_successor_does_not_fence", "pending_offsets_visible", "partitions_move_unconfirmed",
    "a_coordinator_trusts_its_session", "queued_work_delays_heartbeats", "lost_epoch_reused",
    "holes_are_truncated_silently", "a_repair_ignores_epochs",
)  # fmt: skip
"""Most seeds find these, so they stay cheap when the nodes' timing changes."""
PAGE = Path(__file__).with_name("README.md").read_text(encoding="utf-8")


def find(mutant: Mutant, record_property) -> None:
    hunted = hunt(mutant)
    record_property(HUNTED, str(hunted))
    assert not hunted.has_failed, f"{hunted}: the checkers do not see this bug, or see another"


@pytest.mark.sampled(1)
@pytest.mark.parametrize("mutant", [one for one in UNMASKED if one.name in QUICKLY_FOUND], ids=lambda one: one.name)
@pytest.mark.plants_bug
def test_a_bug_is_found(mutant: Mutant, record_property) -> None:
    find(mutant, record_property)


@pytest.mark.long
@pytest.mark.timeout(2_400)
@pytest.mark.parametrize("mutant", [one for one in UNMASKED if one.name not in QUICKLY_FOUND], ids=lambda one: one.name)
@pytest.mark.plants_bug
def test_a_bug_that_hides_better_is_found(mutant: Mutant, record_property) -> None:
    find(mutant, record_property)


def test_recorded_first_seeds_belong_to_planted_bugs() -> None:
    assert first_seeds().keys() <= {one.name for one in MUTANTS}, "run python -m tests.simulation --mutants --record"


def test_recording_keeps_the_other_bugs_seeds_and_forgets_removed_bugs(tmp_path, monkeypatch) -> None:
    one, another = UNMASKED[:2]
    monkeypatch.setattr(hunting, "FIRST_SEEDS_FILE", tmp_path / "seeds.json")
    hunting.FIRST_SEEDS_FILE.write_text(json.dumps({another.name: 3, "removed": 4}))
    record_first_seed(Hunt(one, 8, 1.0, 7, Finding(min(one.killed_by), "", "")))
    record_first_seed(Hunt(another, 8, 1.0, 9, Finding("something unexpected", "", "")))
    assert first_seeds() == {one.name: 7, another.name: 3}


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda one: one.name)
def test_a_mutant_replaces_something_that_exists(mutant: Mutant) -> None:
    """Most hunts are long tests, which would find a renamed method late."""
    with mutant.breaks():
        pass


def test_another_violation_than_the_expected_ones_fails_the_hunt() -> None:
    (mutant,) = (one for one in MUTANTS if one.name == "acknowledged_on_local_append")
    hunted = hunt(replace(mutant, killed_by=frozenset({"S17"}), seeds=3))
    assert hunted.has_failed
    assert hunted.found_by == "something else: S2"


def test_the_page_lists_the_promises_that_mutants_break() -> None:
    (line,) = (line for line in PAGE.splitlines() if line.startswith("Found broken by a bug put in: "))
    listed = line.removeprefix("Found broken by a bug put in: ").rstrip(".").split(", ")
    broken = {name for one in UNMASKED for name in one.killed_by if name[1:].isdigit()}
    assert listed == sorted(broken, key=_number)


def _number(promise: str) -> tuple[int, int]:
    return "STGRMQDVL".index(promise[0]), int(promise[1:])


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
    assert smaller.found.name == whole.found.name
    assert smaller.faults.total() < whole.faults.total()
