"""A transactional log compared with a list, through cleanings, truncations at both ends, copies and power failures.

A reader of committed records gets all of them below the last stable offset, and no others (T1), whatever happens to
indexes and snapshots; no open transaction is forgotten; a producer can always send its next sequence (S13).
"""

from dataclasses import replace
from random import Random
from typing import NamedTuple

import pytest

from logstore.compaction import cleaner
from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.transaction_walk import TransactionData, TransactionWalk
from logstore.log import aborts
from logstore.producers.producer_table import ProducerTable
from logstore.producers.transactions import Transactions
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, as_map, begin
from tests.logstore.harness.damaged_logs import flip, truncate_file
from tests.logstore.harness.owner import Owner, expire
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import copy, end, read_committed, send
from tests.logstore.harness.verification import verify_directory
from tests.logstore.redo.rings import give_rings

PLAIN = -1
PRODUCERS = (1, 2, 3)
WITHOUT_SEQUENCES = 3
POLICIES = ("delete", "compact", "compact,delete")
STEPS = {
    "write": 30, "end_transaction": 18, "commit": 12, "checkpoint": 8, "snapshot": 3, "clean": 8, "truncate": 3,
    "delete_records": 1, "forget_producers": 1, "restart": 5, "spoil_index": 2, "move_to_copy": 1,
}  # fmt: skip


class Entry(NamedTuple):
    """A batch of the list: records (offset, key, value), or a marker with `commits`."""

    offset: int
    producer_id: int
    epoch: int
    records: tuple = ()
    commits: bool | None = None


class PowerFailureError(BaseException):
    pass


class InterruptedStorage(SimulatedStorage):
    """Stops the process at one of its next calls."""

    calls_left = float("inf")

    def _enter(self, operation, path):
        self.calls_left -= 1
        if self.calls_left < 0:
            raise PowerFailureError


class LogAgainstList:
    def __init__(self, seed: int):
        self.random = Random(seed)
        self.config = replace(
            COMPACT,
            cleanup_policy=POLICIES[seed % 3],
            segment_bytes=self.random.choice([300, 700, 3000]),
            delete_retention_ms=self.random.choice([0, 20]),
            retention_bytes=1500,
        )
        self.storage = InterruptedStorage()
        self.entries: list[Entry] = []
        self.committed_end = self.clock_ms = 0
        self.open()

    def open(self):
        self.owner = Owner(self.storage).open(self.config)
        self.log = self.owner.log(config=self.config)

    def run(self, steps: int):
        for name in self.random.choices(list(STEPS), list(STEPS.values()), k=steps):
            self.clock_ms += 1
            if name != "move_to_copy" and self.random.random() < 0.08:
                self.storage.calls_left = self.random.randrange(self.random.choice([6, 60]))
            try:
                getattr(self, name)()
                self.storage.calls_left = float("inf")
            except PowerFailureError:
                self.storage.calls_left = float("inf")
                self.storage.crash(self.random)
                self.open()
            self.entries = [entry for entry in self.entries if entry.offset < self.log.log_end_offset]
            if self.random.random() < 0.4:  # a read repairs indexes, and must not be needed for that
                self.check()
        for found in verify_directory(self.storage, "data"):
            assert [one for one in found.findings if "lacks an abort" in one.message] == []

    # ---- the list

    def epoch_of(self, producer_id):
        return max((entry.epoch for entry in self.entries if entry.producer_id == producer_id), default=0)

    def transactions(self):
        """(batches, marker or None) of each transaction."""
        ended, batches = [], {}
        for entry in self.entries:
            if entry.commits is not None and entry.producer_id in batches:
                ended.append((batches.pop(entry.producer_id), entry))
            elif entry.records and entry.producer_id != PLAIN:
                batches.setdefault(entry.producer_id, []).append(entry)
        return ended + [(found, None) for found in batches.values()]

    def undecided(self, high_watermark):
        """The offsets of the records of each transaction without a marker below `high_watermark`."""
        return [
            [record[0] for batch in batches for record in batch.records]
            for batches, marker in self.transactions()
            if marker is None or marker.offset >= high_watermark
        ]

    # ---- what may happen

    def write(self):
        random, offset = self.random, self.log.log_end_offset
        producer_id = random.choice([PLAIN, *PRODUCERS])
        epoch = self.epoch_of(producer_id)
        sequence = sum(len(entry.records) for entry in self.entries if entry[1:3] == (producer_id, epoch))
        pairs = [
            (b"key%d" % random.randrange(6), None if random.random() < 0.1 else b"%d" % self.clock_ms)
            for _ in range(random.randint(1, 3))
        ]
        records = tuple((at, *pair) for at, pair in enumerate(pairs, offset))
        self.entries.append(Entry(offset, producer_id, epoch, records))
        if producer_id == PLAIN:
            append_keyed(self.log, pairs)
        else:
            send(
                self.log,
                producer_id,
                *pairs,
                epoch=epoch,
                sequence=-1 if producer_id == WITHOUT_SEQUENCES else sequence,
            )
        assert self.log.log_end_offset == offset + len(pairs)

    def end_transaction(self):
        producer_id, commits = self.random.choice(PRODUCERS), self.random.random() < 0.5
        epoch = self.epoch_of(producer_id) + (self.random.random() < 0.3)
        self.entries.append(Entry(self.log.log_end_offset, producer_id, epoch, commits=commits))
        end(self.log, producer_id, commits=commits, epoch=epoch)

    def commit(self):
        self.owner.settle()
        if self.entries:
            offset = self.random.choice([self.log.log_end_offset, *(entry.offset for entry in self.entries[-4:])])
            self.committed_end = max(self.committed_end, offset)
            self.log.advance_high_watermark(self.committed_end)

    def checkpoint(self):
        self.owner.directory.checkpoint()
        if self.random.random() < 0.7:
            self.owner.settle()

    def snapshot(self):
        self.log.producers.take_snapshot_if_new(self.log.segments, self.log.log_end_offset, batches_min=1)

    def clean(self):
        cleaning = begin(self.log, now_ms=self.clock_ms, buffer_bytes=self.random.choice([100, 10_000]))
        if cleaning is None:
            return
        try:
            while (done := cleaning.step()) is not None:
                if isinstance(done, CleanedSegment):
                    assert cleaner.replace_segments(self.log, cleaning.plan, done)
                    if self.random.random() < 0.1:
                        return
            cleaner.complete(self.log, cleaning)
        finally:
            cleaning.discard()

    def truncate(self):
        offsets = [entry.offset for entry in self.entries if entry.offset >= self.committed_end]
        if offsets:
            self.log.truncate_to(self.random.choice(offsets))

    def delete_records(self):
        if self.config.deletes_old_segments and self.random.random() < 0.5:
            self.log.delete_records_before(self.random.randint(0, self.log.high_watermark))
        else:
            expire(self.log, 1000)

    def forget_producers(self):
        """Not with compaction, where a restart finds older sequences of a forgotten producer, but not its last."""
        if not self.config.compacts:
            self.log.known_producers().expire(1)

    def restart(self):
        self.random.choice([self.owner.close, self.storage.kill, lambda: self.storage.crash(self.random)])()
        if self.random.random() < 0.3:
            for path in self.storage.paths(".snapshot"):
                if self.random.random() < 0.7:
                    self.storage.unlink(path)
        self.open()

    def spoil_index(self):
        for path in self.storage.paths(".txnindex"):
            size_bytes, draw = len(self.storage.file(path).live), self.random.randrange(5)
            if draw == 0:
                self.storage.unlink(path)
            elif draw == 1:
                truncate_file(self.storage, path, self.random.randint(0, size_bytes))
            elif draw == 2 and size_bytes:
                flip(self.storage, path, self.random.randrange(size_bytes), self.random.randrange(8))

    def move_to_copy(self):
        """A new replica copies the log, and leads."""
        leader, self.storage = self.log, InterruptedStorage()
        self.open()
        copy(leader, self.log)
        self.owner.settle()
        assert self.log.log_end_offset == leader.log_end_offset
        self.log.delete_records_before(leader.log_start_offset)

    # ---- what must hold

    def check(self):
        log = self.log
        assert log.damaged_from is None
        assert self.committed_end <= log.log_end_offset
        start, stable_offset = log.log_start_offset, log.last_stable_offset
        # Both bounds are equal unless a restart lowered the high watermark, or the log starts inside a transaction.
        lowest = min([log.high_watermark, *(offsets[0] for offsets in self.undecided(log.high_watermark))])
        hidden = [offset for offsets in self.undecided(self.committed_end) for offset in offsets if offset >= start]
        assert max(lowest, start) <= stable_offset <= min([log.high_watermark, *hidden])
        self.check_open_transactions()
        self.check_records(self.random.choice([start, self.random.randint(start, stable_offset)]), stable_offset)

    def check_open_transactions(self):
        expected = {batches[0].producer_id: batches for batches, marker in self.transactions() if marker is None}
        for producer_id, batches in expected.items():
            if batches[-1].offset >= self.log.log_start_offset:
                assert producer_id in self.log.known_producers().entries
                assert self.log.has_open_transaction(producer_id, batches[0].epoch)
        assert {one.producer_id for one in self.log.open_transactions()} <= set(expected)

    def check_records(self, start, stable_offset):
        hidden = {
            batch for batches, marker in self.transactions() if not (marker and marker.commits) for batch in batches
        }
        visible = [record for entry in self.entries if entry not in hidden for record in entry.records]
        expected = [record for record in visible if start <= record[0] < stable_offset]
        found = read_committed(self.log, start, max_bytes=self.random.choice([1, 300, 10_000]))
        if not self.config.compacts:
            assert found == expected
        assert set(found) <= set(expected)
        if self.log.high_watermark == self.committed_end:
            assert as_map(found) == as_map(expected)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(6))
def test_t1_a_reader_gets_the_committed_records_and_no_others(seed):
    LogAgainstList(seed).run(200)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6, 90))
def test_t1_through_many_histories(seed):
    LogAgainstList(seed).run(300)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 90), marks=pytest.mark.long)])
def test_t1_with_a_redo_log(monkeypatch, seeds):
    seen = give_rings(monkeypatch, __name__)
    for seed in seeds:
        LogAgainstList(seed).run(250)
    assert seen["replayed"]
    assert seen["lagging"]


MUTANTS = {
    "last stable offset ignores open ones": (Transactions, "first_open_offset", lambda _, offset: offset),
    "last stable offset trusts an uncommitted marker": (Transactions, "stable_offset", Transactions.first_open_offset),
    "cleaner goes to the high watermark": (cleaner, "_cleanable_end_offset", lambda log: log.high_watermark),
    "cleaner ignores aborts": (TransactionWalk, "abort_of", lambda *_: None),
    "marker goes before its data": (TransactionWalk, "on_marker", lambda *_: TransactionData.ABSENT),
    "open transaction's producer forgotten": (ProducerTable, "_oldest", lambda _, queue, *__: list(queue)),
    "lost index counts as empty": (aborts, "_replay", lambda *_: ([], 0)),
}


@pytest.mark.ci
@pytest.mark.parametrize("name", MUTANTS)
def test_the_model_finds_the_mutant(name, monkeypatch):
    monkeypatch.setattr(*MUTANTS[name])
    with pytest.raises((AssertionError, KeyError)):
        any(LogAgainstList(seed).run(200) for seed in range(9))
