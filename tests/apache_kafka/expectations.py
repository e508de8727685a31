"""Reads expected_failures.txt, and compares the outcome of a test with it."""

from pathlib import Path
from typing import NamedTuple

import msgspec

EXPECTED_FAILURES = Path(__file__).with_name("expected_failures.txt")
NOT_APPLICABLE = "not applicable"
TIMING = "timing"
KINDS = ("missing", "differs", "wording", TIMING, NOT_APPLICABLE)


class Outcome(msgspec.Struct, rename="camel"):
    fails_at: str
    """Where the test has failed, in the notation of expected_failures.txt. It is empty if the test has passed."""
    details: str = ""
    problems: list[str] = []
    """What is never expected, such as a node that has crashed."""
    threads: int = 0
    """How many threads the JVM has after the test."""


class ExpectedFailure(NamedTuple):
    kind: str
    reason: str
    locations: list[str]


def parse_expected_failures(text: str) -> dict[str, ExpectedFailure]:
    """Return the entries by the names of their tests. Raise ValueError for an invalid line."""
    expected = {}
    kind = reason = ""
    for line in text.splitlines():
        if not line or line.startswith("#"):
            continue
        if not line.startswith(" "):
            kind, _, reason = line.partition(": ")
            continue
        name, *locations = line.split()
        if kind not in KINDS or not reason:
            raise ValueError(f"{name} must follow a line `KIND: REASON`, with one of the kinds {KINDS}")
        if name in expected or not locations:
            raise ValueError(f"{name} must be listed once, with the location of its failure")
        expected[name] = ExpectedFailure(kind, reason, locations)
    return expected


def deviation(outcome: Outcome, expected: ExpectedFailure | None) -> str:
    """Return why the outcome fails the suite, or "" if it is the expected one."""
    if outcome.problems:
        return "; ".join(outcome.problems)
    if expected is None:
        return f"the test fails at {outcome.fails_at}" if outcome.fails_at else ""
    if not outcome.fails_at:
        return "" if expected.kind == TIMING else f"the test passes: remove it from {EXPECTED_FAILURES.name}"
    if outcome.fails_at not in expected.locations and expected.locations != ["anywhere"]:
        return f"the test fails at {outcome.fails_at}, and not at {' or '.join(expected.locations)}"
    return ""
