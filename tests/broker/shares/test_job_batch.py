"""A part of a batch has exactly the chosen records, as they were."""

import random

import pytest

from broker.shares.job_batch import JobBatch
from tests.wire.batch_view import with_records
from wire.errors import RefusedError
from wire.record_batch import Compression, RecordBatch, build_batch


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.ZSTD])
@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_part_has_the_chosen_records(compression, is_compacted):
    draw = random.Random(random.getrandbits(32))
    fields = [(b"k", b"v" * draw.choice([0, 70, 9000]), [("h", b"1")], 1000 + draw.randrange(999)) for _ in range(40)]
    whole = RecordBatch(build_batch(fields, compression=compression, base_offset=100), 0)
    if is_compacted:
        whole = with_records(whole, draw.sample(range(40), 25))
    records, batch = {record.offset: record for record in whole.records()}, JobBatch(whole)
    spans, offset = [], 90
    while offset < batch.end:
        first, end = batch.records_from(offset, offset + draw.randint(1, 14))
        assert not records.keys() & range(offset, first)
        if first < end:
            end, size_bytes = batch.fit(first, end, 10_000, is_plain=True)
            assert size_bytes == len(batch.part([(first, end)], is_plain=True)) <= 10_000
            assert batch.record(first)[0] == records[first].timestamp_ms
            spans.append((first, end))
        offset = end
    assert [offset for span in spans for offset in range(*span)] == [*records]
    part = RecordBatch(batch.part(spans[::2], is_plain=False), 0)
    assert part.crc_is_valid()
    assert part.records() == [records[offset] for span in spans[::2] for offset in range(*span)]


def test_records_whose_lengths_are_wrong_are_refused():
    buffer = build_batch([(None, b"value", (), 1)] * 3)
    buffer[61] += 2
    with pytest.raises(RefusedError):
        JobBatch(RecordBatch(buffer, 0)).fit(0, 1, 1000, is_plain=False)
