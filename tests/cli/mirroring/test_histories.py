"""The mirror's core in seeded histories (M1, M3, M4), and bugs that these must find."""

from collections import Counter
from dataclasses import replace

import pytest

from cli.mirroring import partition_mirror
from cli.mirroring.partition_mirror import PartitionMirror, StoppedError
from tests.broker.replication.model_checkers import ViolationError
from tests.cli.mirroring.histories import History
from wire.messages.fetch import PartitionData
from wire.record_batch import RecordBatch, build_batch

HUNTED_SEEDS = 400


def run(seeds):
    counts = Counter()
    for seed in seeds:
        try:
            counts += History(seed).run()
        except ViolationError as violation:
            violation.add_note(f"seed {seed}")
            raise
    return counts


@pytest.mark.parametrize("seeds", [range(40), pytest.param(range(40, 1000), marks=pytest.mark.long)], ids=str)
def test_m1_m3_m4_a_copy_has_the_committed_records_of_one_history_whatever_happens(seeds):
    assert run(seeds).keys() == {"records", "stops", "losses", "markers", "promotions", "refused promotions"}


def aborts_ignored(real):
    return lambda fetched: real(replace(fetched, aborted=()))


def producers_kept(_):
    return lambda batches: bytearray().join(batch.buffer for batch in batches)


def last_batch_not_compared(_):
    return lambda ours, theirs: True


def compaction_taken_for_divergence(_):
    return lambda ours, theirs: ours == theirs


def crc_not_checked(_):
    return lambda batch: True


def epochs_not_sent(real):
    def advance(mirror, last):
        real(mirror, last)
        mirror.last_epoch = -1

    return advance


def earlier_end_ignored(real):
    return lambda mirror, start, end: real(mirror, start, max(end, mirror.position))


def loss_not_reported(real):
    return lambda mirror, start, end: real(mirror, start, end)[:0]


def marker_in_place_of_records(_):
    return lambda mirror, offset: True


def offsets_not_capped(_):
    return lambda mirror, offset: offset


def offsets_capped_at_what_is_fetched(_):
    return lambda mirror, offset: min(offset, mirror.position)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("bug", "owner", "name", "invariant"),
    [
        (aborts_ignored, partition_mirror, "visible_batches", "M1"),
        (producers_kept, partition_mirror, "without_producers", "M3"),
        (last_batch_not_compared, partition_mirror, "_is_same", "M1"),
        (compaction_taken_for_divergence, partition_mirror, "_is_same", "M1"),
        (crc_not_checked, RecordBatch, "crc_is_valid", "M1"),
        (epochs_not_sent, PartitionMirror, "_advance", "M1"),
        (earlier_end_ignored, PartitionMirror, "on_bounds", "M1"),
        (loss_not_reported, PartitionMirror, "on_bounds", "M1"),
        (marker_in_place_of_records, PartitionMirror, "_has_no_record_at", "M1"),
        (offsets_not_capped, PartitionMirror, "capped", "M4"),
        (offsets_capped_at_what_is_fetched, PartitionMirror, "capped", "M4"),
    ],
    ids=lambda value: value.__name__ if callable(value) and not isinstance(value, type) else "",
)
def test_a_planted_bug_is_found(monkeypatch, bug, owner, name, invariant):
    monkeypatch.setattr(owner, name, bug(getattr(owner, name)))
    with pytest.raises(ViolationError) as raised:
        run(range(HUNTED_SEEDS))
    assert raised.value.name == invariant, raised.value


def test_an_old_message_format_stops_the_partition_after_the_batches_before_it():
    def answer(records):
        return PartitionData(high_watermark=9, last_stable_offset=9, log_start_offset=0, records=memoryview(records))

    old = (1).to_bytes(8) + (23).to_bytes(4) + bytes(4) + b"\1" + bytes(18)
    mirror = PartitionMirror(start_offset=0, end_offset=0, last=None)
    mirror.on_fetch(answer(build_batch([(None, b"new", (), 0)]) + old))
    with pytest.raises(StoppedError, match=r"at offset 1 .* use MirrorMaker 2"):
        mirror.on_fetch(answer(old))
    assert mirror.next_write().records_count == 1
