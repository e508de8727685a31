"""The packed timetable agrees with a plain dict, and keeps its promise of memory."""

import random
import tracemalloc

import pytest

from broker.schedules import sorted_rows
from broker.schedules.records import digest_of
from broker.schedules.timetable import OBSTACLES_MAX, Entry, Timetable


def test_a_timetable_agrees_with_a_dict(monkeypatch):
    monkeypatch.setattr(sorted_rows, "CHUNK_ROWS_MAX", 4)
    rng, timetable, model = random.Random(1), Timetable(), {}
    for offset in range(2_000):
        digest = digest_of(str(rng.randrange(60)))
        if rng.random() < (0.8 if offset // 250 % 2 else 0.3):
            timetable.remove(digest)
            model.pop(digest, None)
        else:
            model[digest] = Entry(digest, rng.randrange(100), offset)
            timetable.put(model[digest])
        ordered, now_ms = sorted(model.values(), key=lambda entry: entry[1:]), rng.randrange(100)
        assert (model.get(digest), len(model)) == (timetable.get(digest), len(timetable))
        assert [entry for entry in ordered if entry.time_ms <= now_ms][:9] == timetable.due(now_ms, 9)
        assert sum(entry.time_ms < now_ms for entry in ordered) == (timetable.overdue(now_ms) or [0])[0]
        assert ordered[1:] == list(timetable.entries_after(ordered[0].position if ordered else b""))


def test_a_held_schedule_is_neither_due_nor_next():
    timetable = Timetable()
    first, second = Entry(digest_of("a"), 10, 0), Entry(digest_of("b"), 20, 1)
    timetable.put(first)
    timetable.put(second)
    timetable.held.add(first.digest)
    assert ([second], 20) == (timetable.due(20, 9), timetable.next_time())


def test_a_postponed_schedule_stays_overdue_until_it_ends():
    timetable, digests = Timetable(), [digest_of(str(number)) for number in range(OBSTACLES_MAX + 9)]
    for number, digest in enumerate(digests):
        timetable.put(Entry(digest, 10 + number, number))
        timetable.postpone(digest, f"reason {number}", due_ms=10 + number, until_ms=9_000)
    assert [] == timetable.due(8_999, 9)
    assert (len(digests), 10, "reason 0") == timetable.overdue(5_000)
    assert "reason 7" == timetable.obstacle_of(digests[7])
    assert "see the reasons of other schedules" in timetable.obstacle_of(digests[-1])
    for digest in digests:
        timetable.remove(digest)
    assert timetable.overdue(5_000) is None


@pytest.mark.long
@pytest.mark.ci
def test_a_schedule_takes_about_sixty_bytes():
    entries = [Entry(digest_of(str(number)), number * 7919 % 10_007, number) for number in range(3_000)]
    tracemalloc.start()
    try:
        timetable = Timetable()
        for entry in entries:
            timetable.put(entry)
        assert tracemalloc.get_traced_memory()[0] / len(entries) < 65
    finally:
        tracemalloc.stop()
