"""Each cleaning of a seeded log keeps exactly the records that a model with a dict keeps, with any size of map."""

from collections import Counter
from dataclasses import replace
from random import Random
from typing import NamedTuple

import pytest

from logstore.compaction import offset_map
from tests.logstore.harness.cleaning_harness import COMPACT, clean, commit, read_batches
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import end
from wire.compression import Compression
from wire.record_batch import build_batch, check_batches

CONFIG = replace(COMPACT, segment_bytes=4000, delete_retention_ms=0)


class Written(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None
    timestamp_ms: int
    batch_offsets: range
    is_aborted: bool


class Model:
    """The records of a compacted log. `seen` counts the cases that its cleanings have met."""

    def __init__(self, seen):
        self.records = []
        self.clean_end = 0
        self.seen = seen

    def clean(self, log_end, buffer_bytes):
        keys_max = buffer_bytes // 32  # as the manual says
        last_offsets = {}
        map_end = log_end
        for record in self.records:
            if record.is_aborted or record.key is None or not self.clean_end <= record.offset < log_end:
                continue
            if record.key not in last_offsets and len(last_offsets) == keys_max:
                map_end = record.offset
                self.seen["a full map"] += 1
                self.seen["a full map within a batch"] += record.offset > record.batch_offsets.start
                break
            is_beyond_bitmaps = last_offsets.get(record.key, 0) >= self.clean_end + buffer_bytes // 4
            self.seen["a superseded offset beyond the bitmaps"] += is_beyond_bitmaps
            last_offsets[record.key] = record.offset
        self.records = [record for record in self.records if self.stays(record, last_offsets, map_end)]
        self.clean_end = map_end

    def stays(self, record, last_offsets, map_end):
        if record.offset >= map_end:
            return True
        if record.is_aborted or record.key is None:
            return False
        if record.value is None and record.batch_offsets.stop <= self.clean_end:
            self.seen["a removed tombstone"] += 1
            return False
        return last_offsets.get(record.key, -1) <= record.offset


def write_batch(log, draw, keys, *, tombstone_share):
    """Append a random batch, maybe as a transaction, and return its records."""
    fields = [
        (
            None if draw.random() < 0.005 else draw.choice(keys),
            None if draw.random() < tombstone_share else draw.randbytes(draw.choice((0, 3, 70))),
            (),
            draw.choice((1000, 1005, 900, 10**7)),
        )
        for _ in range(draw.choice((1, 1, 2, 5, 9, 40)))
    ]
    is_transactional = draw.random() < 0.2
    producer = {"producer_id": 7, "producer_epoch": 0, "is_transactional": True} if is_transactional else {}
    buffer = build_batch(fields, compression=draw.choice(list(Compression)), **producer)
    batches = check_batches(buffer, max_batch_bytes=1 << 20, has_sequences=False)
    first = log.append(buffer, batches, leader_epoch=1, now_ms=0).base_offset
    is_aborted = is_transactional and draw.random() < 0.5
    if is_transactional:
        end(log, 7, commits=not is_aborted)
    offsets = range(first, first + len(fields))
    return [
        Written(offset, key, value, timestamp_ms, offsets, is_aborted)
        for offset, (key, value, _, timestamp_ms) in zip(offsets, fields, strict=True)
    ]


def stored_records(log):
    """Return all records of the log's files, also those of aborted transactions."""
    batches = [batch for batch in read_batches(log, max_bytes=1 << 20) if not batch.is_control]
    return [
        (record.offset, record.key, record.value, record.timestamp_ms)
        for batch in batches
        for record in batch.records()
    ]


def compare_cleanings(seed, seen):
    draw = Random(seed)
    owner = Owner(SimulatedStorage()).open(CONFIG)
    log = owner.log(config=CONFIG)
    model = Model(seen)
    keys = [b"", *(b"%d" % key for key in range(draw.choice((4, 25, 500))))]
    tombstone_share = draw.choice((0, 0.2))
    for _ in range(3):
        for _ in range(draw.randint(1, 50)):
            model.records += write_batch(log, draw, keys, tombstone_share=tombstone_share)
        log.roll()
        cleanable_end = log.log_end_offset
        model.records += write_batch(log, draw, keys, tombstone_share=0)
        commit(owner, log)
        for _ in range(2):
            buffer_bytes = draw.choice((192, 960, 96_000))
            # Without dirty records, or with few, a due tombstone would cause a partial cleaning.
            log.compaction.tombstones_due_ms = {}
            clean(log, buffer_bytes=buffer_bytes)
            model.clean(cleanable_end, buffer_bytes)
            assert log.compaction.clean_end_offset == model.clean_end, f"seed {seed}"
            assert stored_records(log) == [record[:4] for record in model.records], f"seed {seed}"


@pytest.mark.parametrize(
    ("has_strong_hash", "seeds"),
    [(True, range(25)), (False, range(25, 35)), pytest.param(True, range(35, 1000), marks=pytest.mark.long)],
)
def test_a_cleaning_keeps_what_the_model_keeps(monkeypatch, has_strong_hash, seeds):
    monkeypatch.setattr(offset_map, "HAS_STRONG_HASH", has_strong_hash)
    seen = Counter()
    for seed in seeds:
        compare_cleanings(seed, seen)
    assert sorted(+seen) == [
        "a full map",
        "a full map within a batch",
        "a removed tombstone",
        "a superseded offset beyond the bitmaps",
    ]
