"""Markers have Kafka's bytes, and only brokers write them."""

import pytest

from tests.wire.batch_view import with_records
from wire.errors import RefusedError
from wire.markers import Marker, build_marker, read_marker, skip_markers
from wire.record_batch import RecordBatch, build_batch, check_batches
from wire.record_filter import empty_batch


def control(key, value):
    batch = RecordBatch(build_batch([(key, value, (), 5)], producer_id=7, producer_epoch=2), 0)
    batch.attributes = 0x30
    return batch


@pytest.mark.parametrize(("commits", "key"), [(False, b"\0\0\0\0"), (True, b"\0\0\0\1")])
def test_a_marker_is_one_control_record_without_a_sequence(commits, key):
    marker = Marker(7, 2, commits, 258)
    batch = RecordBatch(build_marker(marker, timestamp_ms=5), 0)
    assert (batch.size_bytes, batch.attributes, batch.base_sequence, batch.crc_is_valid()) == (78, 0x30, -1, True)
    assert batch.records() == [(0, 5, key, b"\0\0\0\0\1\2", ())]
    assert read_marker(batch) == marker
    with pytest.raises(RefusedError, match="only brokers"):
        check_batches(batch.source, max_batch_bytes=1000)


def test_other_batches_are_no_markers():
    assert read_marker(RecordBatch(build_batch([(bytes(4), bytes(6), (), 5)]), 0)) is None
    assert read_marker(control(b"\0\0\0\2", b"")) is None
    assert read_marker(RecordBatch(empty_batch(control(bytes(4), bytes(6))), 0)) is None


@pytest.mark.parametrize(("key", "value"), [(None, bytes(6)), (bytes(3), bytes(6)), (bytes(4), bytes(5))])
def test_a_short_marker_is_refused(key, value):
    with pytest.raises(RefusedError, match="too short"):
        read_marker(control(key, value))


@pytest.mark.parametrize("other", [{"producer_id": 8}, {"producer_epoch": 1}, {"is_transactional": False}])
def test_no_batch_passes_with_the_verification_of_another(other):
    fields = {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0, "is_transactional": True}
    one, two = (build_batch([(None, b"v", (), 5)], **fields | changed) for changed in ({}, other))
    assert len(check_batches(one + one, max_batch_bytes=1000)) == 2
    for buffer in (one + two, two + one):
        with pytest.raises(RefusedError, match="not of one transaction"):
            check_batches(buffer, max_batch_bytes=1000)


@pytest.mark.parametrize("horizon_ms", [None, 1_000, 2**62])
def test_skip_markers_stops_at_the_first_other_or_incomplete_batch(horizon_ms):
    marker = bytes(build_marker(Marker(10, 0, commits=False, coordinator_epoch=10), timestamp_ms=10))
    if horizon_ms is not None:
        marker = with_records(RecordBatch(marker, 0), [0], horizon_ms=horizon_ms).source
    others = [build_batch([(b"k", b"v" * size, (), 0)]) for size in range(25)]
    assert len(marker) in map(len, others)
    for rest in (b"", marker[:-1], *(other + marker for other in others)):
        assert skip_markers(memoryview(b"x" + marker * 3 + rest), 1) == 1 + 3 * len(marker)
