"""A compacted log compared with a plain list, through random appends, unfinished cleanings, truncations and crashes.

Some cleanings lack the space for most copies, and pass over those segments. A reader ends with the last value of each
key, wherever it starts; no record changes its offset or value (S12); durable records are not lost (S1); a crash does
not count as damage (S18).
"""

from dataclasses import replace
from random import Random

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import complete, is_current, note_damage_found, replace_segments
from logstore.compaction.segment_scan import DamagedSegmentError
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, as_map, begin, commit, read_keyed
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.redo.rings import give_rings
from wire.compression import Compression

CONFIG = replace(COMPACT, segment_bytes=500, delete_retention_ms=2000)


class CompactedLogAgainstList(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.storage = SimulatedStorage()
        self.records: list[tuple[int, bytes, bytes | None]] = []
        self.sequence = self.count = 0
        self.batches: list[tuple[int, int, int]] = []
        self.settled: set[tuple[int, int, int]] = set()
        self.clock_ms = 10_000
        self.cleaning = None
        self.is_damaged = False
        self.cleaned_end = 0
        self.open()

    def open(self):
        self.owner = Owner(self.storage).open(CONFIG)
        self.log = self.owner.log(config=CONFIG)
        self.cleaning = None

    # ---- what may happen

    @rule(
        keys=st.lists(st.tuples(st.integers(0, 5), st.booleans()), min_size=1, max_size=4),
        is_idempotent=st.booleans(),
        compression=st.sampled_from([Compression.NONE, Compression.GZIP]),
    )
    def append(self, keys, is_idempotent, compression):
        self.write(keys, is_idempotent, compression)

    def write(self, keys, is_idempotent, compression):
        records = []
        for key, is_tombstone in keys:
            self.count += 1
            records.append((b"key%d" % key, None if is_tombstone else b"value%d" % self.count))
        options = {"producer_id": 7, "producer_epoch": 0, "base_sequence": self.sequence} if is_idempotent else {}
        found = append_keyed(self.log, records, timestamp_ms=self.clock_ms, compression=compression, **options)
        if is_idempotent:
            self.batches.append((self.sequence, len(records), found.base_offset))
            self.sequence += len(records)
        self.records += [(found.base_offset + index, *record) for index, record in enumerate(records)]

    @rule(seed=st.integers(0, 99), is_idempotent=st.booleans())
    def append_many(self, seed, is_idempotent):
        """Enough for several segments, and all of them ready to be cleaned."""
        if self.log.log_end_offset > 150:
            return
        random = Random(seed)
        for _ in range(12):
            keys = [(random.randint(0, 5), random.random() < 0.2) for _ in range(random.randint(1, 3))]
            self.write(keys, is_idempotent, Compression.NONE)
        self.log.roll()
        commit(self.owner, self.log)

    @rule(later_ms=st.integers(0, 3000))
    def wait(self, later_ms):
        self.clock_ms += later_ms

    @rule()
    def roll(self):
        if self.log.segments.active is not None:
            self.log.roll()

    @rule()
    def commit(self):
        commit(self.owner, self.log)

    @rule()
    def checkpoint(self):
        self.owner.directory.checkpoint()

    @rule()
    def settle(self):
        self.owner.settle()

    @rule(buffer_bytes=st.sampled_from([100, 10_000]))
    def begin_cleaning(self, buffer_bytes):
        self.begin_to_clean(buffer_bytes)

    @rule(buffer_bytes=st.sampled_from([100, 10_000]), room_bytes=st.integers(70, 300), steps=st.sampled_from([2, 999]))
    def clean_on_a_full_disk(self, buffer_bytes, room_bytes, steps):
        self.begin_to_clean(buffer_bytes, room_bytes)
        self.go_on_cleaning(steps)

    def begin_to_clean(self, buffer_bytes, room_bytes=None):
        if self.cleaning is None:
            self.cleaning = begin(self.log, now_ms=self.clock_ms, buffer_bytes=buffer_bytes, room_bytes=room_bytes)
            self.settled |= {*self.batches[:-5]}

    @rule()
    def clean_all(self):
        self.begin_to_clean(10_000)
        self.go_on_cleaning(1000)

    @rule(steps=st.integers(1, 9))
    def go_on(self, steps):
        self.go_on_cleaning(steps)

    def go_on_cleaning(self, steps):
        for _ in range(steps):
            if self.cleaning is None:
                return
            try:
                done = self.cleaning.step()
            except DamagedSegmentError as damaged:  # it was truncated meanwhile
                note_damage_found(self.log, self.cleaning.plan, damaged)
                self.is_damaged = bool(self.log.gaps)
                self.cleaning = None
                return
            except FileNotFoundError:  # a truncation has deleted a segment, so the node's cleaner ignores this too
                assert not is_current(self.log, self.cleaning.plan)
                self.cleaning = None
                return
            self.cleaned_end = max(self.cleaned_end, self.cleaning.end_offset)
            if done is None:
                complete(self.log, self.cleaning)
                self.cleaning = None
            elif isinstance(done, CleanedSegment) and not replace_segments(self.log, self.cleaning.plan, done):
                self.cleaning.discard()
                self.cleaning = None

    @rule(part=st.floats(0, 1))
    def truncate(self, part):
        """Never below what was committed and cleaned (S5), since every replica has those records."""
        offset = int(self.log.log_end_offset * part)
        if offset >= self.log.log_end_offset or offset <= self.cleaned_end:
            return
        self.log.truncate_to(offset)
        self.lost_end()

    def lost_end(self):
        end = self.log.log_end_offset
        self.records = [record for record in self.records if record[0] < end]
        self.batches = [batch for batch in self.batches if batch[2] < end]
        self.settled &= {*self.batches}
        self.sequence = sum(self.batches[-1][:2]) if self.batches else 0

    # ---- how a process may end

    @rule()
    def kill(self):
        end = self.log.log_end_offset
        self.storage.kill()
        self.open()
        assert self.log.log_end_offset == end

    @rule(seed=st.integers(0, 2**32))
    def lose_power(self, seed):
        durable = self.log.durable_end_offset
        self.storage.crash(Random(seed))
        self.open()
        assert durable <= self.log.log_end_offset, f"seed {seed}"
        self.lost_end()

    @rule()
    def lose_snapshots(self):
        """After that only the batches themselves show what their producers wrote."""
        self.storage.kill()
        for path in self.storage.paths(".snapshot"):
            self.storage.unlink(path)
        self.open()

    # ---- what must hold

    @invariant()
    def a_reader_ends_with_the_last_value_of_each_key(self):
        assert self.log.damaged_from is None
        assert not self.is_damaged
        found = read_keyed(self.log, 0, max_bytes=1 << 20)
        assert set(found) <= set(self.records)
        assert as_map(found) == as_map(self.records)
        clean_end_offset = self.log.compaction.clean_end_offset
        assert clean_end_offset <= self.log.log_end_offset
        clean = [key for offset, key, _ in found if offset < clean_end_offset]
        assert len(clean) == len(set(clean))

    @rule(part=st.floats(0, 1), max_bytes=st.integers(1, 600))
    def read_from_anywhere(self, part, max_bytes):
        start = int(self.log.log_end_offset * part)
        found = read_keyed(self.log, start, max_bytes=max_bytes)
        assert as_map(found) == as_map([record for record in self.records if record[0] >= start])

    @invariant()
    def retries_are_known(self):
        """S13: the last five batches of a producer are known, even if all their records were superseded.

        Fewer if later ones were truncated since the last cleaning: a producer has at most five requests in flight, so
        it had the answers to the earlier ones.
        """
        known = self.log.producers.state(self.log.segments).entries.get(7)
        found = [] if known is None else [(batch.base_sequence, batch.base_offset) for batch in known.batches]
        due = [batch for batch in self.batches[-5:] if batch not in self.settled]
        expected = [(sequence, offset) for sequence, _, offset in due]
        assert [one for one in found if one in expected] == expected


TestCompactedLogAgainstList = CompactedLogAgainstList.TestCase
TestCompactedLogAgainstList.settings = settings(
    max_examples=40, stateful_step_count=25, deadline=None, suppress_health_check=list(HealthCheck), print_blob=True
)


def test_a_truncation_may_delete_a_segment_that_a_cleaning_has_yet_to_read():
    model = CompactedLogAgainstList()
    for seed in 89, 74, 1:
        model.append_many(seed, is_idempotent=False)
    model.begin_cleaning(buffer_bytes=100)
    model.append_many(0, is_idempotent=False)
    model.log.truncate_to(model.cleaning.plan.files[-1].base_offset - 1)
    model.lost_end()
    # The cleaning would otherwise stop at the end of the segment before, which the truncation has shortened.
    model.append([(0, False)], is_idempotent=False, compression=Compression.NONE)
    model.clean_all()
    assert model.cleaning is None
    model.a_reader_ends_with_the_last_value_of_each_key()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_longer_histories_of_a_compacted_log():
    """Cleanings that a crash interrupts between two segments, and those after them."""
    run_state_machine_as_test(
        CompactedLogAgainstList,
        settings=settings(TestCompactedLogAgainstList.settings, max_examples=500, stateful_step_count=50),
    )


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_model_holds_with_a_redo_log(monkeypatch):
    seen = give_rings(monkeypatch, __name__)
    run_state_machine_as_test(
        CompactedLogAgainstList,
        settings=settings(CompactedLogAgainstList.TestCase.settings, max_examples=200, stateful_step_count=60),
    )
    assert seen["replayed"]
