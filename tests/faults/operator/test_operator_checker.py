"""The operator's checker finds each kind of loss, and accepts what the step itself took or what is set aside."""

from dataclasses import replace

import pytest

from tests.faults.operator.checker import Evidence, check

CLEAN = Evidence(
    before={"served", "aside", "overwritten"},
    meanwhile={"meanwhile"},
    after={"after"},
    left={1: {"served"}, 2: {"served", "aside", "never acknowledged"}},
    listed={1: {"served", "meanwhile"}, 2: {"aside"}},
    served={"served", "after"},
)


@pytest.mark.parametrize(
    ("change", "names"),
    [
        ({}, []),
        ({"listed": {1: {"meanwhile", "aside"}, 2: set()}}, ["deleted"]),
        ({"listed": {1: set(), 2: {"aside"}}}, ["lost-write"]),
        ({"served": {"served"}}, ["lost-write"]),
        ({"must_serve_all": True}, ["not-served"]),
    ],
)
def test_a_planted_loss_is_found(change, names):
    assert [violation.name for violation in check(replace(CLEAN, **change))] == names
