"""A cleaning that is due only for tombstones rewrites only their segments, and brings nothing back after a crash."""

from dataclasses import replace
from itertools import count
from random import Random

import pytest

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import find_cleanable, plan_cleaning, replace_segments
from logstore.compaction.cleaning import Cleaning
from tests.logstore.harness.cleaning_harness import (
    COMPACT,
    append_keyed,
    as_map,
    begin,
    clean,
    clean_before_a_truncation,
    commit,
    read_batches,
    read_keyed,
)
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.transaction_harness import end, read_committed, send
from wire.compression import Compression
from wire.record_filter import delete_horizon_ms

CONFIG = replace(COMPACT, delete_retention_ms=1000, segment_bytes=2000)


class Table:
    """A compacted log in which each segment is too large to be merged with the next one."""

    def __init__(self):
        self.storage = FragileStorage()
        self.owner = Owner(self.storage).open(CONFIG)
        self.log = self.owner.log(config=CONFIG)

    def add_segment(self, *records):
        append_keyed(self.log, [(b"filler-%d" % self.log.log_end_offset, bytes(1100))])
        for record in records:
            append_keyed(self.log, [record])
        self.seal()

    def seal(self):
        self.log.roll()
        self.log.sync_again()
        commit(self.owner, self.log)

    def tombstones(self):
        return [key for _, key, value in read_keyed(self.log) if value is None]

    def is_due(self, now_ms):
        return find_cleanable(self.log, now_ms, drops_tombstones=True).is_due

    def clean_partly(self, now_ms):
        """Return the base offsets of the segments whose records the cleaning has read or written."""
        self.storage.calls.clear()
        assert clean(self.log, now_ms=now_ms).plan.is_partial
        assert not self.is_due(now_ms)
        used = {path for name, path in self.storage.calls if name in {"pread", "pwrite"} and ".log" in path}
        return sorted({int(path.rpartition("/")[2][:20]) for path in used})


def test_each_tombstone_goes_on_time_and_costs_only_its_segment():
    table = Table()
    table.add_segment((b"a", b"1"), (b"b", b"1"), (b"c", b"1"))
    for now_ms, key in (0, b"a"), (100, b"b"), (200, b"c"):
        table.add_segment((key, None))
        table.add_segment()
        clean(table.log, now_ms=now_ms)
    for now_ms, base_offset, left in (1000, 4, [b"b", b"c"]), (1100, 7, [b"c"]), (1200, 10, []):
        assert not table.is_due(now_ms - 1)
        assert table.clean_partly(now_ms) == [base_offset]
        assert table.tombstones() == left
    assert not {b"a", b"b", b"c"} & as_map(read_keyed(table.log)).keys()
    assert not table.is_due(10**9)


def test_a_later_tombstone_of_the_same_segment_stays_until_its_own_time():
    table = Table()
    table.add_segment((b"a", None), (b"next", b"1"))
    clean(table.log, now_ms=0)
    append_keyed(table.log, [(b"b", None), (b"kept", b"1")])
    append_keyed(table.log, [(b"last", b"1")])
    table.seal()
    clean(table.log, now_ms=500)
    assert len(table.log.segments) == 2, "merged"
    table.clean_partly(1000)
    assert (table.tombstones(), table.is_due(1499)) == ([b"b"], False)
    table.clean_partly(1500)
    assert (table.tombstones(), as_map(read_keyed(table.log))[b"kept"]) == ([], b"1")


def test_the_dirty_part_stays_as_it_is():
    table = Table()
    table.add_segment((b"old", None), (b"new", b"1"))
    table.add_segment()
    clean(table.log, now_ms=0)
    table.add_segment((b"new", None))
    before = table.log.compaction.clean_end_offset, table.log.basis
    assert table.clean_partly(5000) == [0]
    assert (table.log.compaction.clean_end_offset, table.log.basis) == before
    assert [value for _, key, value in read_keyed(table.log) if key == b"new"] == [b"1", None]
    assert delete_horizon_ms(read_batches(table.log)[-1]) is None


def test_a_tombstone_beyond_the_clean_end_stays_although_its_leader_has_dated_it():
    table = Table()
    table.add_segment((b"a", None), (b"b", None), (b"c", b"1"))
    clean(table.log, now_ms=0)
    table.log.config = replace(CONFIG, min_cleanable_dirty_ratio=1.0)
    table.log.compaction.clean_end_offset = 2
    table.clean_partly(1000)
    assert table.tombstones() == [b"b"]


def test_tombstones_stay_if_a_replica_has_left_the_in_sync_set_since_they_were_found():
    table = Table()
    table.add_segment((b"a", None), (b"b", b"1"))
    clean(table.log, now_ms=0)
    assert not find_cleanable(table.log, 1000, drops_tombstones=False).is_due
    found = find_cleanable(table.log, 1000, drops_tombstones=True)
    cleaning = Cleaning(table.log.disk.storage, plan_cleaning(found, 1000, drops_tombstones=False), buffer_bytes=1024)
    assert not any(isinstance(done, CleanedSegment) for done in iter(cleaning.step, None))
    assert cleaning.tombstones_due_ms == {2: 1000}


def test_tombstones_are_found_after_a_cleaning_that_merged_their_segment_and_was_given_up():
    table = Table()
    append_keyed(table.log, [(b"small", b"1")])
    table.seal()
    table.add_segment((b"a", None), (b"b", b"1"))
    table.log.config = replace(CONFIG, segment_bytes=1000)
    clean(table.log, now_ms=0)
    table.log.config = CONFIG
    cleaning = begin(table.log, now_ms=1)
    assert replace_segments(table.log, cleaning.plan, cleaning.step())
    cleaning.discard()
    assert table.clean_partly(1000) == [0]
    assert table.tombstones() == []


def test_tombstones_that_a_trim_has_deleted_call_for_no_cleaning():
    table = Table()
    table.add_segment((b"a", None))
    table.add_segment()
    clean(table.log, now_ms=0)
    table.log.delete_records_before(2)
    assert not table.is_due(1000)


def test_tombstones_after_a_batch_that_is_too_large_stay_although_they_are_dated(monkeypatch):
    table = Table()
    append_keyed(table.log, [(b"early", None)])
    append_keyed(table.log, [(b"gone", b"x" * 5000)], compression=Compression.ZSTD)
    table.add_segment((b"late", None))
    table.add_segment((b"later", None))
    clean(table.log, now_ms=0)
    monkeypatch.setattr("wire.compression.DECOMPRESSED_BYTES_MAX", 2000)
    monkeypatch.setattr("wire.compression.RATIO_ALWAYS_ALLOWED", 1)
    clean(table.log, now_ms=1)
    table.clean_partly(1000)
    monkeypatch.undo()
    assert table.tombstones() == [b"late", b"later"]


def test_s13_the_last_batches_of_a_producer_and_of_the_log_stay():
    table = Table()
    for sequence in range(7):
        append_keyed(table.log, [(b"%d" % sequence, None)], producer_id=5, producer_epoch=0, base_sequence=sequence)
    append_keyed(table.log, [(b"a", None)])
    append_keyed(table.log, [(b"b", None)])
    table.seal()
    clean_before_a_truncation(table.log, now_ms=0)
    table.clean_partly(1000)
    assert read_keyed(table.log) == []
    assert [batch.base_offset for batch in read_batches(table.log)] == [2, 3, 4, 5, 6, 8]


def with_transactions():
    """Two segments with due tombstones and abort markers, between segments without tombstones."""
    table = Table()
    log = table.log
    send(log, 1, (b"kept", b"aborted"))
    table.add_segment((b"a", b"1"), (b"b", b"1"), (b"kept", b"1"))
    end(log, 1, commits=False)
    send(log, 2, (b"a", None))
    end(log, 2, commits=True)
    send(log, 3, (b"b", b"aborted"))
    table.add_segment()
    table.add_segment()
    end(log, 3, commits=False)
    table.add_segment((b"b", None))
    table.add_segment()
    clean(log, now_ms=0)
    log.compaction.markers_due_ms = None
    send(log, 4, (b"a", b"aborted"))
    end(log, 4, commits=False)
    commit(table.owner, log)
    return table


def test_t1_all_markers_and_their_index_entries_stay():
    table = with_transactions()
    log = table.log

    def transactions():
        batches = [batch.base_offset for batch in read_batches(log) if batch.is_transactional]
        return batches, log.aborted_ranges(0, log.log_end_offset)

    before = transactions()
    assert len(table.clean_partly(1000)) == 2
    assert transactions() == before
    assert (len(before[1]), table.tombstones()) == (3, [])


def test_markers_cause_one_full_cleaning_when_the_last_of_them_is_due():
    table = Table()
    for now_ms in 0, 400:
        send(table.log, 1, (b"k", b"aborted"))
        end(table.log, 1, commits=False)
        end(table.log, 1, commits=False)
        table.seal()
        clean(table.log, now_ms=now_ms)
    assert not table.is_due(1399)
    assert table.is_due(1400)
    assert not clean(table.log, now_ms=1400).plan.is_partial
    assert sum(batch.is_control for batch in read_batches(table.log)) == 1, "the producer's last"


@pytest.mark.parametrize("is_power_failure", [True, pytest.param(False, marks=pytest.mark.ci)])
def test_a_crash_at_any_step_brings_no_deleted_key_and_no_aborted_record_back(is_power_failure):
    for left in count():
        table = with_transactions()
        before = read_committed(table.log)
        table.storage.changes_left, is_over = left, False
        try:
            is_over = clean(table.log, now_ms=1000).plan.is_partial
            assert is_over
        except PowerFailureError:
            pass
        table.storage.changes_left = -1
        table.storage.crash(Random(left)) if is_power_failure else table.storage.kill()
        log = Owner(table.storage).open(CONFIG).log(config=CONFIG)
        found = read_committed(log)
        assert log.damaged_from is None, f"step {left}"
        assert set(found) <= set(before), f"step {left}"
        assert as_map(found) == as_map(before), f"step {left}"
        assert not {b"a", b"b"} & as_map(found).keys()
        if is_over:
            assert None not in [value for _, _, value in found]
            assert left > 30
            return
