"""Checks a history of transactions for violations of T1 to T5, by what readers of committed records saw.

It shares no code with Kraft. A transaction counts as visible if any reader saw any of its records. Rules about missing
records need the history's `End`; all others hold in any state. `test_transaction_checker.py` plants each defect.
"""

import sys
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import accumulate, pairwise
from math import inf
from pathlib import Path

from tests.faults.harness.checkers.checker import Violation
from tests.faults.transactions.history import Due, End, Ending, Event, Position, Read, Transaction, load

MAY_BE_VISIBLE = {Ending.COMMITTED, Ending.UNKNOWN}


class _Facts:
    """A history, indexed."""

    def __init__(self, history: Iterable[Event]) -> None:
        events = defaultdict(list)
        for event in history:
            events[type(event)].append(event)
        self.transactions: list[Transaction] = events[Transaction]
        self.positions: list[Position] = events[Position]
        self.dues: list[Due] = events[Due]
        self.end: End | None = next(iter(events[End]), None)
        self.writes = {write.value: write for one in self.transactions for write in one.writes}
        assert sum(len(one.writes) for one in self.transactions) == len(self.writes), "the history sends a value twice"
        self.views: dict[tuple[str, int], list[tuple[int, str]]] = defaultdict(list)
        """What each reader saw of each partition, in its order."""
        self.seen_s: dict[str, dict[str, float]] = defaultdict(dict)
        """By value: when each reader first saw it."""
        for read in events[Read]:
            self.views[read.reader, read.partition] += read.records
            for _, value in read.records:
                self.seen_s[value].setdefault(read.reader, read.ended_s)

    def first_seen_s(self, transaction: Transaction) -> float:
        return min((at_s for write in transaction.writes for at_s in self.seen_s[write.value].values()), default=inf)

    def is_visible(self, transaction: Transaction) -> bool:
        return self.first_seen_s(transaction) < inf

    def processors(self, group: str) -> list[Transaction]:
        return [one for one in self.transactions if one.progress is not None and one.progress.group == group]


def check(history: Iterable[Event]) -> list[Violation]:
    facts = _Facts(history)
    rules = (_records, _views, _isolation, _atomicity, _deadlines, _fencing, _positions, _processing)
    return [violation for rule in rules for violation in rule(facts)]


def _records(facts: _Facts) -> Iterator[Violation]:
    """S12, S13: what is read was sent, and lies at one offset: the acknowledged one."""
    positions = {(partition, *record) for (_, partition), records in facts.views.items() for record in records}
    copies = Counter(value for _, _, value in positions)
    for partition, offset, value in sorted(positions):
        write, where = facts.writes.get(value), f"partition {partition}"
        if write is None or write.partition != partition:
            yield Violation("phantom", where, f"{value} at {offset} was never sent there")
        elif copies[value] > 1:
            yield Violation("duplicate", where, f"{value} at {offset} is one of {copies[value]} copies")
        elif write.offset not in (None, offset):
            yield Violation("misplaced", where, f"{value} was acknowledged at {write.offset} and read at {offset}")


def _views(facts: _Facts) -> Iterator[Violation]:
    """T1, T2: all readers see the same records in the same order, as far as each has read."""
    longest = {key[1]: key for key in sorted(facts.views, key=lambda key: len(facts.views[key]))}
    for (reader, partition), records in facts.views.items():
        other, where = longest[partition], f"partition {partition}"
        if step := next(((a, b) for a, b in pairwise(records) if a[0] >= b[0]), None):
            yield Violation("nonmonotonic-poll", where, f"{reader} read {step[1]} after {step[0]}")
        if pair := next(((a, b) for a, b in zip(records, facts.views[other], strict=False) if a != b), None):
            yield Violation("readers-disagree", where, f"{reader} read {pair[0]} where {other[0]} read {pair[1]}")


def _isolation(facts: _Facts) -> Iterator[Violation]:
    """T1, T2: no record is read before its commit was sent, or although its transaction was aborted."""
    for one in filter(facts.is_visible, facts.transactions):
        if one.ending not in MAY_BE_VISIBLE:
            readers = sorted({reader for write in one.writes for reader in facts.seen_s[write.value]})
            yield Violation(f"{one.ending}-read", one.name, f"it was {one.ending}, and read by {readers}")
        elif (early_s := one.commit_sent_s - facts.first_seen_s(one)) > 0:
            yield Violation("read-before-commit", one.name, f"it was read {early_s:.3f} s before its commit was sent")


def _atomicity(facts: _Facts) -> Iterator[Violation]:
    """T1, T2: in the end every reader has all records of each transaction that is committed or visible."""
    if facts.end is None:
        return
    for one in facts.transactions:
        if not facts.is_visible(one):
            if one.ending is Ending.COMMITTED:
                yield Violation("lost-commit", one.name, "its commit was acknowledged, and no reader saw it")
        elif one.ending in MAY_BE_VISIBLE:
            for reader in facts.end.readers:
                if missing := [write for write in one.writes if reader not in facts.seen_s[write.value]]:
                    yield Violation("torn-transaction", one.name, f"it is visible, but {reader} lacks {missing[0]}")
                    break


def _deadlines(facts: _Facts) -> Iterator[Violation]:
    """T3: no open transaction keeps readers from committed records for longer than allowed."""
    for due in facts.dues:
        committed = (one for one in facts.transactions if one.committed_s is not None)
        writes = [write for one in committed if one.committed_s <= due.since_s for write in one.writes]
        for reader in due.readers:
            if late := [write for write in writes if facts.seen_s[write.value].get(reader, inf) > due.deadline_s]:
                what = f"{reader} lacked {len(late)} committed records at the deadline, such as {late[0]}"
                yield Violation("stalled-reader", f"partition {late[0].partition}", what)


def _fencing(facts: _Facts) -> Iterator[Violation]:
    """T4: a fenced producer neither writes nor commits."""
    stored = facts.end.stored if facts.end else ()
    for one in facts.transactions:
        fenced = [write for write in one.writes if write.is_fenced]
        if written := [write for write in fenced if write.offset is not None or write.value in stored]:
            yield Violation("fenced-write", one.name, f"{written[0]} was written after a successor had started")
        if fenced and one.ending is Ending.COMMITTED:
            yield Violation("fenced-commit", one.name, "its commit was acknowledged after a successor had started")


def _positions(facts: _Facts) -> Iterator[Violation]:
    """T5: a group's offset comes from a commit; a stable one is not behind an acknowledged or visible commit."""
    for group in sorted({position.group for position in facts.positions}):
        earliest_s, certain = {0: -inf}, [(-inf, 0)]
        for one in facts.processors(group):
            if one.ending in MAY_BE_VISIBLE and (facts.end is None or facts.is_visible(one)):
                offset = one.progress.end
                earliest_s[offset] = min(earliest_s.get(offset, inf), one.commit_sent_s)
                certain.append((min(one.committed_s or inf, facts.first_seen_s(one)), offset))
        certain.sort()
        floors = list(accumulate((offset for _, offset in certain), max))
        for position in (one for one in facts.positions if one.group == group):
            floor = floors[bisect_left(certain, (position.began_s,)) - 1]
            if position.ended_s < earliest_s.get(position.offset, inf):
                yield Violation("uncommitted-offset", group, f"no transaction had committed {position}")
            elif position.is_stable and position.offset < floor:
                yield Violation("stale-offset", group, f"{floor} was committed before {position}")


def _processing(facts: _Facts) -> Iterator[Violation]:
    """T5: visible transactions have processed each input record once, up to the group's last offset."""
    for group, last in facts.end.positions.items() if facts.end else ():
        done = 0
        for one in sorted(filter(facts.is_visible, facts.processors(group)), key=lambda one: one.progress.start):
            if (start := one.progress.start) != done:
                name = "processed-twice" if start < done else "never-processed"
                yield Violation(name, group, f"{one.name} began at {start}, and the one before it ended at {done}")
            done = one.progress.end
        if last != done:
            name = "records-without-offset" if last < done else "offset-without-records"
            yield Violation(name, group, f"its offset is {last}, and the output up to {done} is visible")


if __name__ == "__main__":
    found = check(load(Path(sys.argv[1])))
    sys.stdout.writelines(f"{one.name} in {one.partition}: {one.what}\n" for one in found)
    sys.exit(bool(found))
