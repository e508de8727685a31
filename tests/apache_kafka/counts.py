"""Writes the suite's counts into the manual. `scripts/check --fix` runs it.

The counts come from inventory.txt and expected_failures.txt, and a run of the suite fails unless both are true.
"""

import re
from collections import Counter, defaultdict
from pathlib import Path

from tests.apache_kafka.expectations import EXPECTED_FAILURES, KINDS, NOT_APPLICABLE, parse_expected_failures
from tests.apache_kafka.inventory import read_inventory

PROJECT = Path(__file__).parents[2]
PAGE = PROJECT / "docs" / "reference" / "kafka-compatibility.md"
PASSES = "passes"
TOTAL = r"[\d,]+ pass, [\d,]+ fail and [\d,]+ do not apply"


def outcomes_by_class() -> dict[str, Counter[str]]:
    expected = parse_expected_failures(EXPECTED_FAILURES.read_text())
    outcomes = defaultdict(Counter)
    for test in read_inventory():
        failure = expected.get(str(test))
        outcomes[test.short_class_name][PASSES if failure is None else failure.kind] += 1
    return outcomes


def failures(outcomes: Counter[str]) -> int:
    return outcomes.total() - outcomes[PASSES] - outcomes[NOT_APPLICABLE]


def replace_once(text: str, pattern: str, replacement: str) -> str:
    result, count = re.subn(pattern, replacement, text)
    assert count == 1, f"the page must have one match of {pattern}"
    return result


def filled_pages() -> dict[Path, str]:
    """Return the pages as they should be."""
    classes = outcomes_by_class()
    total = sum(classes.values(), Counter())
    sentence = f"{total[PASSES]:,} pass, {failures(total):,} fail and {total[NOT_APPLICABLE]:,} do not apply"
    page = replace_once(PAGE.read_text(), TOTAL, sentence)
    for kind in KINDS:
        page = replace_once(page, rf"\n\| {kind} \| \d+", f"\n| {kind} | {total[kind]}")
    rows = "".join(
        f"| {name} | {outcomes[PASSES]} | {failures(outcomes)} | {outcomes[NOT_APPLICABLE]} |\n"
        for name, outcomes in sorted(classes.items())
    )
    page = replace_once(page, r"(\| class \| pass .*\n.*\n)(?:.+\n)*", rf"\1{rows}")
    return {PAGE: page}


if __name__ == "__main__":
    for path, text in filled_pages().items():
        path.write_text(text)
