"""The packed timetable agrees with a plain dict, and keeps its promise of memory."""

import random
import tracemalloc

import pytest

from broker.schedules import sorted_rows
from broker.schedules.records import digest_of
from broker.schedules.timetable import OBSTACLES_MAX, PROBE_RECORDS, Cause, Entry, Timetable


@pytest.mark.ci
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
        assert (timetable.get(digest), len(timetable)) == (model.get(digest), len(model))
        assert timetable.due(now_ms, 9) == [entry for entry in ordered if entry.time_ms <= now_ms][:9]
        assert (timetable.overdue(now_ms) or [0])[0] == sum(entry.time_ms < now_ms for entry in ordered)
        assert list(timetable.entries_after(ordered[0].position if ordered else b"")) == ordered[1:]


def test_a_held_schedule_is_neither_due_nor_next():
    timetable = Timetable()
    first, second = Entry(digest_of("a"), 10, 0), Entry(digest_of("b"), 20, 1)
    timetable.put(first)
    timetable.put(second)
    timetable.held.add(first.digest)
    assert (timetable.due(20, 9), timetable.next_time()) == ([second], 20)


def test_a_postponed_schedule_stays_overdue_until_it_ends():
    timetable, digests = Timetable(), [digest_of(str(number)) for number in range(OBSTACLES_MAX + 9)]
    for number, digest in enumerate(digests):
        timetable.put(Entry(digest, 10 + number, number))
        timetable.postpone(digest, f"reason {number}", Cause.RECORD, 9_000)
    assert timetable.due(8_999, 9) == []
    assert timetable.overdue(5_000) == (len(digests), 10, "reason 0")
    assert timetable.obstacle_of(digests[7]) == "reason 7"
    assert "see the reasons of other schedules" in timetable.obstacle_of(digests[-1])
    for digest in digests:
        timetable.remove(digest)
    assert timetable.overdue(5_000) is None


def refused_timetable(count):
    timetable = Timetable()
    for number in range(count):
        timetable.put(Entry(digest_of(str(number)), 10, number))
        timetable.postpone(digest_of(str(number)), "refused", Cause.RECORD, 10)
    return timetable


def retry(timetable, now_ms, is_accepted=lambda _: False):
    """Run rounds as a coordinator does, and return the offsets of the schedules that were tried."""
    tried = []
    while (next_ms := timetable.next_time()) is not None and next_ms <= now_ms:
        timetable.begin_retries(now_ms, 20, lambda _: 5_000)
        for entry in timetable.due(now_ms, 20):
            tried.append(entry.offset)
            if is_accepted(entry.offset):
                timetable.on_written([entry.digest])
                timetable.remove(entry.digest)
            else:
                timetable.postpone(entry.digest, "refused", Cause.RECORD, now_ms)
    return tried


@pytest.mark.ci
@pytest.mark.parametrize("count", [40, 1_000])
def test_refused_schedules_cost_the_same_however_many_they_are_and_each_is_retried(count):
    timetable = refused_timetable(count)
    for now_ms in range(0, 60_000, 100):
        retry(timetable, now_ms)
    tried = [offset for now_ms in range(60_000, 100_000, 100) for offset in retry(timetable, now_ms)]
    assert len(tried) == len(set(tried)) == 8 * PROBE_RECORDS
    assert timetable.overdue(50_000) == (count, 10, "refused")
    assert [entry.offset for entry in timetable.entries_after()] == list(range(count))


def test_d2_one_success_or_a_change_has_all_schedules_retried():
    timetable = refused_timetable(300)
    assert len(retry(timetable, 200, lambda offset: offset % 3 == 0)) < 600
    assert len(timetable) == 200
    timetable.retry_all([Cause.OUTAGE, Cause.PERMISSION])
    assert retry(timetable, 200) == []
    timetable.retry_all([Cause.RECORD])
    retry(timetable, 200, lambda offset: offset == 151)
    assert len(timetable) == 199


def test_retries_leave_room_for_a_schedule_that_has_just_become_due():
    timetable = refused_timetable(100)
    timetable.put(fresh := Entry(digest_of("fresh"), 150, 100))
    timetable.retry_all()
    timetable.begin_retries(200, 20, lambda _: 5_000)
    assert timetable.due(200, 20)[19] == fresh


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
