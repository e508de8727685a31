"""Compaction removes records from a batch and keeps the others unchanged; malformed batches are refused."""

import random

import lz4.frame
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wire.batch_view import view, walk, with_records
from wire.compression import Compression
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import HEADER_BYTES, build_batch, rebuild_batch
from wire.record_filter import delete_horizon_ms, empty_batch, keyless_records, record_timestamps
from wire.record_walk import COPY_BYTES, RecordWalk

BYTES = st.one_of(st.none(), st.binary(max_size=80), st.sampled_from([b"x" * 64, b"x" * 9000, b"x" * 20_000]))
HEADERS = st.lists(st.tuples(st.text(max_size=3), BYTES), max_size=2)
RECORDS = st.lists(st.tuples(BYTES, BYTES, HEADERS, st.integers(-(2**40), 2**40)), min_size=1, max_size=90)


@pytest.mark.ci
@given(records=RECORDS, seed=st.randoms(use_true_random=False), horizon_ms=st.one_of(st.none(), st.integers(0, 2**45)))
def test_the_records_that_stay_are_as_they_were(records, seed, horizon_ms):
    compression = seed.choice(list(Compression))
    made = build_batch(
        records, compression=compression, producer_id=9, producer_epoch=3, base_sequence=5, base_offset=70
    )
    batch = view(made)
    whole = batch.records()
    walked = walk(batch)
    for record in whole:
        assert walked.advance()
        assert 70 + walked.offset_delta == record.offset
        assert (walked.key() if walked.has_key else None) == record.key
        assert walked.is_tombstone == (record.value is None)
    assert not walked.advance()
    assert keyless_records(batch) == [index for index, record in enumerate(whole) if record.key is None]
    kept = [index for index in range(len(whole)) if seed.random() < 0.5] or [0]
    found = with_records(batch, kept, horizon_ms=horizon_ms)
    assert found.records() == [whole[index] for index in kept]
    assert delete_horizon_ms(found) == horizon_ms
    assert (
        found.base_offset, found.last_offset, found.producer_id, found.producer_epoch, found.base_sequence,
    ) == (70, batch.last_offset, 9, 3, 5)  # fmt: skip
    assert found.max_timestamp == max(whole[index].timestamp_ms for index in kept)
    empty = view(empty_batch(found))
    assert empty.records() == []
    assert (
        empty.size_bytes, empty.last_offset, empty.last_sequence,
    ) == (HEADER_BYTES, batch.last_offset, batch.last_sequence)  # fmt: skip


@given(payload=st.binary(max_size=60), count=st.integers(-1, 5))
def test_bytes_that_are_no_records_are_refused(payload, count):
    batch = view(build_batch([(b"k", b"v", (), 1)] * 5))
    made = rebuild_batch(batch, payload, attributes=0, base_timestamp=0, max_timestamp=0, record_count=count)
    odd = view(made)
    code = ErrorCode.NONE
    pieces = []
    try:
        record = walk(odd)
        while record.advance():
            pieces.append(payload[record.start : record.end])
    except RefusedError as refused:
        code = refused.code
    assert code in {ErrorCode.NONE, ErrorCode.INVALID_RECORD}
    if code is ErrorCode.NONE:
        assert len(pieces) == count
        assert b"".join(pieces) == payload


@pytest.mark.parametrize("list_records", [keyless_records, record_timestamps])
def test_a_thread_can_rest_while_it_lists_the_records_of_a_refusal(list_records):
    rests = []
    assert len(list_records(view(build_batch([(None, b"v", (), 1)] * 5000)), lambda: rests.append(1))) == 5000
    assert len(rests) >= 10


def test_neighbouring_records_that_are_copied_in_pieces_stay_whole():
    batch = view(build_batch([(b"%d" % key, bytes([key]) * (COPY_BYTES // 3), (), key) for key in range(12)]))
    kept = [*range(8), 9, 10, 11]
    assert with_records(batch, kept).records() == [batch.records()[index] for index in kept]


def test_a_batch_that_ends_inside_a_record_is_refused():
    batch = view(build_batch([(b"key", b"value", (), 1)]))
    data = batch.plain_records()
    for size_bytes in range(len(data)):
        with pytest.raises(RefusedError):
            RecordWalk(batch, data[:size_bytes]).check_remaining()


@pytest.mark.parametrize("offset_deltas", [(-1, 0), (1, 1), (1, 0), (0, 2)])
def test_offsets_that_do_not_rise_within_their_batch_are_refused(offset_deltas):
    batch = view(build_batch([(None, None, (), 1)] * 2))
    zigzag = {-1: 1, 0: 0, 1: 2, 2: 4}
    data = b"".join(bytes([12, 0, 0, zigzag[delta], 1, 1, 0]) for delta in offset_deltas)
    with pytest.raises(RefusedError, match="offset"):
        RecordWalk(batch, data).check_remaining()


def lz4_batch(level):
    """Return a batch of text, which lz4's slow compressor makes much smaller than its fast one does."""
    chance = random.Random(1)
    words = [chance.randbytes(4).hex().encode() for _ in range(12)]
    records = [(b"%d" % key, b" ".join(chance.choices(words, k=20)), (), 1) for key in range(200)]
    return view(build_batch(records, compression=Compression.LZ4, compression_level=level))


@pytest.mark.parametrize("level", [None, 9])
def test_the_default_level_of_lz4_is_its_fast_compressor(level):
    batch = lz4_batch(level)
    data = batch.plain_records()
    fast_bytes = len(lz4.frame.compress(data, compression_level=0))
    assert len(lz4.frame.compress(data, compression_level=9)) < 0.8 * fast_bytes
    assert batch.size_bytes - HEADER_BYTES == pytest.approx(fast_bytes, rel=0.05)


@pytest.mark.parametrize("level", [None, 3, 12])
@pytest.mark.parametrize("removed", [5, 20, 150])
def test_an_lz4_batch_does_not_grow_when_it_loses_records(level, removed):
    batch = lz4_batch(level)
    cleaned = with_records(batch, range(removed, batch.record_count))
    assert cleaned.records() == batch.records()[removed:]
    assert cleaned.size_bytes <= batch.size_bytes
