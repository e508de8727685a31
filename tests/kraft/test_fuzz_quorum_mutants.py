"""The fuzzer finds the bugs that quorums have had (quorum_mutants.py); it would prove little if it did not."""

import pytest

from tests.kraft.quorum_mutants import MUTANTS, hunt


@pytest.mark.long
@pytest.mark.suite("mutants")
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda one: one.name)
def test_a_bug_of_the_quorum_is_found(mutant):
    assert hunt(mutant) is not None, f"{mutant.what}: not found in {mutant.seeds} seeds"
