"""To parse a part of a batch, or a small batch in place, gives the records that parsing the whole batch does."""

import random
from itertools import pairwise
from types import SimpleNamespace

import pytest

from api.http.protocol.errors import ApiError
from api.http.reads import batch_records
from api.http.reads.batch_records import Allowance, records_in
from wire import records as wire_records
from wire.record_batch import (
    HEADER_BYTES,
    Compression,
    RecordBatch,
    build_batch,
    iterate_batches,
    rebuild_batch,
    stamp_log_append_time,
)
from wire.records import encode_records


def random_batch(chance, base_offset):
    """Some are compressed, have the leader's time, or have lost records to compaction."""
    fields = [
        (
            chance.choice((None, b"key", bytes(70))),
            chance.choice((None, b"", b"v", bytes(100), bytes(600), bytes(9000) if chance.random() < 0.1 else b"w")),
            chance.choice(((), (), [("name", b"content")])),
            1000 + chance.choice((0, 0, 5, -5, 10**9)),
        )
        for _ in range(chance.choice((1, 1, 1, 2, 16, 17, 70)))
    ]
    kind = chance.randrange(8)
    batch = build_batch(
        fields, base_offset=base_offset, compression=Compression.GZIP if kind == 0 else Compression.NONE
    )
    if kind == 1:
        stamp_log_append_time(batch, 0, timestamp_ms=7)
    if kind in (2, 3):
        whole = RecordBatch(batch, 0)
        ends = [len(b"".join(encode_records(fields[:count], whole.base_timestamp))) for count in range(len(fields) + 1)]
        kept = [whole.plain_records()[start:end] for start, end in pairwise(ends) if chance.random() < 0.6]
        times = {"base_timestamp": whole.base_timestamp, "max_timestamp": whole.max_timestamp}
        batch = rebuild_batch(whole, b"".join(kept), attributes=0, record_count=len(kept), **times)
    return bytes(batch)


def fetched(data, start):
    next_offset = list(iterate_batches(data))[-1].next_offset
    return SimpleNamespace(data=memoryview(data), start_offset=start, next_offset=next_offset)


def take(data, start, max_records, weight=20_000):
    allowance = Allowance()
    allowance.left = weight
    runs, following = records_in(fetched(data, start), max_records=max_records, allowance=allowance)
    return [(kind, record) for kind, records in runs for record in records], following, allowance.left


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(3))
def test_an_answer_is_what_parsing_whole_batches_gives(seed, monkeypatch):
    chance, data, end = random.Random(seed), b"", 0
    for _ in range(25):
        batch = random_batch(chance, end + chance.choice((0, 0, 3)))
        data, end = data + batch, RecordBatch(batch, 0).next_offset
    limits = [
        (chance.randrange(end), chance.choice((1, 2, 20, 999)), chance.choice((12, 90, 9999))) for _ in range(150)
    ]
    answers = [take(data, *some) for some in limits]
    monkeypatch.setattr(batch_records, "SMALL_BATCH_RECORDS", 0)
    monkeypatch.setattr(RecordBatch, "parse_runs", lambda batch, *_: [batch.records()])
    assert answers == [take(data, *some) for some in limits]


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.GZIP])
@pytest.mark.parametrize("count", [50, 5000])
def test_one_record_of_a_large_batch_is_parsed_without_the_others(monkeypatch, count, compression):
    data = bytes(build_batch([(None, b"%100d" % at, (), 1000) for at in range(count)], compression=compression))
    parsed, new_record = [], wire_records._new_record
    monkeypatch.setattr(wire_records, "_new_record", lambda fields: parsed.append(fields) or new_record(fields))
    [(_, record)], following, _ = take(data, 30, 1)
    assert (record.offset, record.value, following, len(parsed)) == (30, b"%100d" % 30, 31, 2)


def test_a_small_batch_with_any_wrong_byte_is_read_or_refused_as_by_the_whole_parser(monkeypatch):
    batch = build_batch([(b"k", b"value", [("a", b"b")], 1000), (None, b"other", (), 1001)])
    after = bytes(build_batch([(None, bytes(300), (), 1000)], base_offset=2))

    def outcomes():
        for at in range(HEADER_BYTES, len(batch)):
            for byte in (0, 1, 2, 0x7E, 0xFF):
                try:
                    yield take(bytes(batch[:at]) + bytes([byte]) + batch[at + 1 :] + after, 0, 9)
                except ApiError as error:
                    yield error.message

    found = list(outcomes())
    monkeypatch.setattr(batch_records, "SMALL_BATCH_RECORDS", 0)
    assert found == list(outcomes())
    assert set(map(type, found)) == {str, tuple}


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.GZIP])
@pytest.mark.parametrize(("max_bytes", "count"), [(1, 1), (1_000, 1), (10_100, 10), (10**6, 60)])
@pytest.mark.parametrize("batch_records_count", [1, 3, 60])
def test_max_bytes_ends_an_answer_inside_a_batch_but_not_before_its_first_record(
    compression, max_bytes, count, batch_records_count
):
    fields = [(b"k" * 100, b"v" * 800, [("h", b"c" * 99)], 1000)] * batch_records_count
    data = b"".join(
        build_batch(fields, base_offset=offset, compression=compression) for offset in range(0, 60, batch_records_count)
    )
    runs, following = records_in(fetched(data, 0), max_records=999, allowance=Allowance(max_bytes))
    offsets = [record.offset for _, records in runs for record in records]
    assert offsets == list(range(following))
    assert count - (count == 10) <= following <= count  # the headers of many batches may take a record's place
