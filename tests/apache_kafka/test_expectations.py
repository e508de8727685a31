"""The suite `kafka` fails for each outcome that is not listed, and its lists agree with each other and the manual."""

import fnmatch

import pytest

from tests.apache_kafka.counts import filled_pages
from tests.apache_kafka.expectations import EXPECTED_FAILURES, Outcome, deviation, parse_expected_failures
from tests.apache_kafka.inventory import ADJUSTMENTS, read_inventory

LIST = """
# A comment.
differs: a reason
    A.known-1 10>20 30
    A.random-1 anywhere
timing: another reason
    A.racy-1 40
"""


@pytest.mark.parametrize(
    ("name", "outcome", "message"),
    [
        ("A.other-1", Outcome(""), ""),
        ("A.other-1", Outcome("wording"), "the test fails at wording"),
        ("A.other-1", Outcome("", problems=["a crash"]), "a crash"),
        ("A.known-1", Outcome("10>20"), ""),
        ("A.known-1", Outcome("30"), ""),
        ("A.known-1", Outcome("10"), "the test fails at 10, and not at 10>20 or 30"),
        ("A.known-1", Outcome(""), "the test passes: remove it from expected_failures.txt"),
        ("A.known-1", Outcome("30", problems=["a crash"]), "a crash"),
        ("A.random-1", Outcome("50"), ""),
        ("A.random-1", Outcome(""), "the test passes: remove it from expected_failures.txt"),
        ("A.racy-1", Outcome(""), ""),
        ("A.racy-1", Outcome("41"), "the test fails at 41, and not at 40"),
    ],
)
def test_an_outcome_fails_the_suite_unless_it_is_the_listed_one(name, outcome, message):
    assert deviation(outcome, parse_expected_failures(LIST).get(name)) == message


@pytest.mark.parametrize("text", [" A.b-1 1", "odd: why\n A.b-1 1", "differs\n A.b-1 1", "differs: why\n A.b-1"])
def test_an_entry_needs_a_kind_a_reason_and_a_location(text):
    with pytest.raises(ValueError, match=r"A\.b-1 must"):
        parse_expected_failures(text)


def test_each_expected_failure_is_a_test_of_the_inventory():
    names = {str(test) for test in read_inventory()}
    assert parse_expected_failures(EXPECTED_FAILURES.read_text()).keys() - names == set()


def test_each_adjustment_applies_to_a_test():
    methods = {f"{test.short_class_name}.{test.method}" for test in read_inventory()}
    for patterns in [*ADJUSTMENTS["extra_voter"].values(), *(entry["tests"] for entry in ADJUSTMENTS["settings"])]:
        assert [pattern for pattern in patterns if not fnmatch.filter(methods, pattern)] == []


def test_the_published_counts_are_those_of_the_lists():
    for path, text in filled_pages().items():
        assert path.read_text() == text, "run scripts/check --fix"
