"""Checks what the members of a group did with each key (G5). It shares no code with the product.

The records of a key carry the numbers 0, 1, 2 and so on. Times are those of the machine's monotonic clock.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

COMMITTED_S = 5.0
"""While the cluster is well, a member commits a processed record within this time."""
AFTERMATH_S = 60.0
"""For how long after a fault the members may still fail because of it, as when leaderships move back."""


class Handling(NamedTuple):
    """A member has processed a record. `began_s` is when it took the record, or the batch with the record."""

    member: str
    key: str
    number: int
    began_s: float
    ended_s: float


class MemberFailure(NamedTuple):
    """A member was killed, or its client has reported an error or a warning."""

    member: str
    at_s: float
    what: str


KILLED = "killed"
Span = tuple[float, float]


def check_key_order(
    handlings: Iterable[Handling], failures: Sequence[MemberFailure], faults: Sequence[Span], written: Mapping[str, int]
) -> list[tuple[str, str]]:
    """Return the name and description of each violation.

    `handlings` are in the order of their ends, `faults` are the times in which the cluster was not well, and `written`
    is the number of acknowledged records of each key.

    A member that overtakes another always repeats a record, because it begins at the committed offset. So the order of
    a key holds if no record is skipped, and none is repeated unless one of its two members has failed.
    """

    def is_after_fault(at_s: float) -> bool:
        return any(began_s <= at_s <= ended_s + AFTERMATH_S for began_s, ended_s in faults)

    def may_be_uncommitted(one: Handling) -> bool:
        return any(
            one.began_s <= at_s <= one.ended_s + (AFTERMATH_S if is_after_fault(at_s) else COMMITTED_S)
            for member, at_s, _ in failures
            if member == one.member
        )

    found = [
        ("member-failed-without-fault", str(failure))
        for failure in failures
        if failure.what != KILLED and not is_after_fault(failure.at_s)
    ]
    counts: dict[str, int] = {}
    earlier: dict[tuple[str, int], list[Handling]] = {}
    for one in handlings:
        count = counts.get(one.key, 0)
        if one.number > count:
            found.append(("key-skipped", f"{one} came before number {count}"))
        same = earlier.setdefault((one.key, one.number), [])
        same.append(one)
        # Of all the times that a record was processed, only one can have been committed.
        if len(certain := [other for other in same if not may_be_uncommitted(other)]) > 1 and certain[-1] is one:
            name = "key-repeated" if one.number == count - 1 else "key-out-of-order"
            found.append((name, f"{one} came after number {count - 1} and repeats {certain[-2]}"))
        counts[one.key] = max(count, one.number + 1)
    found += [
        ("key-unread", f"{counts.get(key, 0)} of the {count} records of {key} were processed")
        for key, count in written.items()
        if counts.get(key, 0) < count
    ]
    return found
