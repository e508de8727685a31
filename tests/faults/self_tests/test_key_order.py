"""The checker of the keys' order finds what is planted in a history, and accepts what a failure explains."""

import pytest

from tests.faults.harness.checkers.key_order import KILLED, Handling, MemberFailure, check_key_order

OVERTAKEN = "B0 B1 B2 A0"
"""Members and numbers of one key, a second apart, beginning at 100 s. Each handling has taken 10 s."""
LOST = "the group's coordinator has changed"


@pytest.mark.parametrize(
    ("history", "failures", "faults", "names"),
    [
        ("A0 A1 B2", [], [], []),
        ("A0 B2", [], [], ["key-skipped"]),
        ("A0 B2", [("A", 100, KILLED)], [(0, 200)], ["key-skipped"]),
        ("A0 A1", [], [], ["key-unread"]),
        ("A0 A1 B1 B2", [], [], ["key-repeated"]),
        ("A0 A1 B1 B2", [("A", 101.5, KILLED)], [], []),
        ("A0 A1 B1 C1 C2", [("A", 101.5, KILLED)], [], ["key-repeated"]),
        ("A0 A1 B1 B2", [("A", 120, KILLED)], [], ["key-repeated"]),
        ("A0 A1 B1 B2", [("A", 120, KILLED)], [(100, 119)], []),
        (OVERTAKEN, [], [(0, 200)], ["key-out-of-order"]),
        (OVERTAKEN, [("C", 102, KILLED)], [], ["key-out-of-order"]),
        (OVERTAKEN, [("A", 99, LOST)], [(95, 98)], []),
        (OVERTAKEN, [("A", 99, LOST)], [(5, 8)], ["member-failed-without-fault"]),
    ],
)
def test_only_a_failure_of_its_member_lets_a_record_come_again(history, failures, faults, names):
    handlings = [Handling(step[0], "k", int(step[1]), 90 + at, 100 + at) for at, step in enumerate(history.split())]
    found = check_key_order(handlings, [MemberFailure(*one) for one in failures], faults, {"k": 3})
    assert [name for name, _ in found] == names
