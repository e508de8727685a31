"""The checker of transactions accepts every legal outcome, and names each defect that is planted in a history."""

from pathlib import Path

import pytest

from tests.faults.transactions.checker import check
from tests.faults.transactions.history import (
    Due,
    End,
    Ending,
    Event,
    Position,
    Progress,
    Read,
    Transaction,
    Write,
    load,
    save,
)

READERS = ("one", "two")


class History:
    """A transaction of each ending, with a record in both partitions; commits are sent at second 10."""

    def __init__(self) -> None:
        self.transactions = {
            ending: Transaction(
                ending,
                "raw",
                [Write(at, f"{ending}/{at}", offset) for at in (0, 1)],
                Progress("g", 5, 7 + offset),
                ending,
                10,
            )
            for offset, ending in enumerate(Ending)
        }
        self.committed, self.fenced, self.unknown = (
            self.transactions[one] for one in ("committed", "fenced", "unknown")
        )
        self.committed.progress, self.committed.committed_s = Progress("g", 0, 5), 12
        self.fenced.writes[1] = Write(1, "fenced/1", is_fenced=True)
        self.reads: list[Read] = []
        self.more: list[Event] = [Due(READERS, 15, 60)]
        self.last_offset = 5
        self.stored = {"committed/0", "aborted/0", "fenced/0"}
        self.show("committed")

    def show(self, ending: str, *, readers=READERS, partitions=(0, 1), at_s: float = 20) -> None:
        for write in (self.transactions[ending].writes[at] for at in partitions):
            self.reads += [Read(reader, write.partition, at_s, ((write.offset, write.value),)) for reader in readers]

    def answer(self, offset: int, *, at_s: float, is_stable: bool = True) -> None:
        self.more.append(Position("g", offset, at_s, at_s + 0.1, is_stable))

    def events(self, *, has_ended: bool = True) -> list[Event]:
        end = [End(READERS, {"g": self.last_offset}, frozenset(self.stored))] if has_ended else []
        return [*self.transactions.values(), *self.reads, *self.more, *end]

    def found(self, *, has_ended: bool = True) -> set[str]:
        return {violation.name for violation in check(self.events(has_ended=has_ended))}


@pytest.fixture
def history() -> History:
    return History()


def test_an_unanswered_commit_may_take_effect_or_not(history):
    assert history.found() == set()
    history.show("unknown")
    history.last_offset = history.unknown.progress.end
    assert history.found() == set()


def test_an_offset_may_be_old_during_a_commit_and_if_it_need_not_be_stable(history):
    history.answer(0, at_s=11)
    history.answer(5, at_s=11)
    history.answer(0, at_s=13, is_stable=False)
    assert history.found() == set()


def test_a_history_is_the_same_after_it_was_saved(history, tmp_path: Path):
    history.answer(5, at_s=11)
    save(history.events(), tmp_path / "history")
    assert load(tmp_path / "history") == history.events()


@pytest.mark.parametrize(
    ("record", "name"),
    [
        ((9, "other"), "phantom"),
        ((9, "committed/1"), "phantom"),
        ((9, "committed/0"), "duplicate"),
        ((9, "unknown/0"), "misplaced"),
        ((0, "committed/0"), "nonmonotonic-poll"),
    ],
)
def test_a_record_at_the_wrong_offset_is_found(history, record, name):
    history.reads.append(Read("one", 0, 30, (record,)))
    assert name in history.found(has_ended=False)


@pytest.mark.parametrize("ending", ["aborted", "abandoned", "fenced"])
def test_t1_one_reader_sees_one_record_that_was_not_committed(history, ending):
    history.show(ending, readers=["two"], partitions=[0])
    assert history.found(has_ended=False) == {f"{ending}-read"}


def test_t1_an_open_transaction_is_read(history):
    history.show("committed", readers=["early"], at_s=9)
    assert history.found() == {"read-before-commit"}


@pytest.mark.parametrize("part", [{"partitions": [0]}, {"readers": ["one"]}])
def test_t1_half_a_transaction_is_visible_in_the_end(history, part):
    history.show("unknown", **part)
    history.last_offset = history.unknown.progress.end
    assert history.found(has_ended=False) == set()
    assert history.found() == {"torn-transaction"}


def test_t2_an_acknowledged_commit_is_aborted(history):
    history.unknown.ending = Ending.COMMITTED
    assert history.found() == {"lost-commit"}


def test_t2_a_later_reader_skips_what_earlier_ones_saw(history):
    history.show("unknown", readers=[*READERS, "later"])
    assert history.found(has_ended=False) == {"readers-disagree"}


def test_t3_committed_records_are_held_back_too_long_or_for_ever(history):
    history.reads.clear()
    assert history.found(has_ended=False) == {"stalled-reader"}
    history.show("committed", at_s=61)
    assert history.found() == {"stalled-reader"}


def test_t4_the_write_of_a_fenced_producer_is_acknowledged(history):
    history.fenced.writes[1].offset = 9
    assert history.found() == {"fenced-write"}


def test_t4_the_write_of_a_fenced_producer_is_refused_but_stored(history):
    history.stored.add("fenced/1")
    assert history.found() == {"fenced-write"}


def test_t4_a_fenced_producer_commits(history):
    history.fenced.ending = Ending.COMMITTED
    assert history.found(has_ended=False) == {"fenced-commit"}


@pytest.mark.parametrize(("ending", "at_s"), [("committed", 9), ("aborted", 30), ("unknown", 30)])
def test_t5_a_pending_or_aborted_offset_is_answered(history, ending, at_s):
    history.answer(history.transactions[ending].progress.end, at_s=at_s, is_stable=False)
    assert history.found() == {"uncommitted-offset"}


def test_t5_a_stable_offset_is_behind_an_acknowledged_commit(history):
    history.answer(0, at_s=13)
    assert history.found() == {"stale-offset"}


def test_t5_a_stable_offset_is_behind_visible_records(history):
    history.show("unknown")
    history.answer(5, at_s=21)
    assert history.found(has_ended=False) == {"stale-offset"}


@pytest.mark.parametrize(("offset", "name"), [(0, "records-without-offset"), (8, "offset-without-records")])
def test_t5_only_the_records_or_only_the_offset_take_effect(history, offset, name):
    history.last_offset = offset
    assert history.found() == {name}


@pytest.mark.parametrize(("start", "name"), [(4, "processed-twice"), (6, "never-processed")])
def test_t5_input_is_not_processed_exactly_once(history, start, name):
    history.unknown.progress, history.last_offset = Progress("g", start, 20), 20
    history.show("unknown")
    assert history.found() == {name}
