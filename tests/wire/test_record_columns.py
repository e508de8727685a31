"""Columns give the same bytes and the same records as the encoder and parser that take one record at a time."""

import random

import pytest

from wire.compression import Compression
from wire.errors import RefusedError
from wire.record_batch import HEADER_BYTES, assemble_batch, build_batch, read_header, stamp_log_append_time
from wire.record_columns import Columns, encode_columns, parse_columns
from wire.records import encode_records

NOW_MS = 1_700_000_000_000
SIZES = (0, 1, 2, 5, 20, 54, 55, 56, 57, 58, 63, 64, 65, 200, 8182, 8191, 8192, 9000)
"""Around those at which a length takes a byte more."""


def text(chance, sizes=SIZES):
    return chance.randbytes(chance.choice(sizes)).replace(b"\0", b"-")


def as_lists(columns):
    return [list(column) for column in columns]


def plain_columns(batch):
    return as_lists(Columns.of(batch.records()))


@pytest.mark.parametrize("count", [1, 2, 64, 65, 130, 8200])
def test_columns_are_encoded_as_their_records(count):
    chance = random.Random(count)
    sizes = SIZES if count < 1000 else SIZES[:8]
    for has_keys, headers in ((False, ()), (True, ()), (True, (("a", b"1"), ("é", None)))):
        values = [chance.randbytes(chance.choice(sizes)) for _ in range(count)]
        keys = values[::-1] if has_keys else None
        records = [(keys and keys[index], value, headers, NOW_MS) for index, value in enumerate(values)]
        batch = assemble_batch(encode_columns(keys, values, headers), count=count, timestamps=(NOW_MS, NOW_MS))
        assert batch == build_batch(records)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(10))
def test_records_of_text_without_headers_are_parsed_as_columns(seed):
    chance = random.Random(seed)
    keys = [[None], [b"", b"k", b"\n" * 63], [None, b"", b"\0\1"]][seed % 3]
    deltas = [0] if seed % 2 else [0, 1, -1, 64, -70_000, 1 << 33]
    count, sizes = (8200, SIZES[:4]) if seed == 0 else (chance.randrange(1, 140), SIZES)
    records = [(chance.choice(keys), text(chance, sizes), (), NOW_MS + chance.choice(deltas)) for _ in range(count)]
    built = build_batch(records, base_offset=seed * 1000, compression=Compression(seed % 5))
    if seed % 4 == 3:
        stamp_log_append_time(built, 0, timestamp_ms=7)
    batch = read_header(built)
    assert as_lists(parse_columns(batch)) == plain_columns(batch)


@pytest.mark.ci
def test_no_content_is_taken_for_a_record():
    """Values hold encoded records and parts of them; some records have what only the other parser reads."""
    chance, parsed = random.Random(1), 0
    for _ in range(1500):
        inner = b"\0" + b"".join(encode_records([(None, b"v", (), 0)] * 4, 0))
        contents = [inner[chance.randrange(9) : chance.randrange(len(inner))] for _ in range(3)]
        contents += [b"", b"\0", b"\1", b"x", b"y" * 64, None]
        records = [
            (chance.choice(contents), chance.choice(contents), chance.choice([()] * 9 + [[("", b"")]]), NOW_MS)
            for _ in range(chance.randrange(1, 4))
        ]
        batch = read_header(build_batch(records))
        if (columns := parse_columns(batch)) is not None:
            parsed += 1
            assert as_lists(columns) == plain_columns(batch), records
    assert 200 < parsed < 1300


def test_a_changed_byte_gives_the_same_records_or_none():
    built = build_batch([(key, b"value", (), NOW_MS + 1) for key in (None, b"key", b"")])
    counts = [23, 26, 27, 57, 60]  # of the last offset delta, the base timestamp and the record count
    refused = 0
    for at in [*counts, *range(HEADER_BYTES, len(built))]:
        for byte in (0, 1, 2, 4, 0x7F, 0x80, 0xFF, built[at] ^ 1, (built[at] + 2) % 256, (built[at] - 2) % 256):
            batch = read_header(bytes([*built[:at], byte, *built[at + 1 :]]))
            columns = parse_columns(batch)
            try:
                expected = plain_columns(batch)
            except RefusedError:
                refused += 1
                assert columns is None, (at, byte)
            else:
                assert columns is None or as_lists(columns) == expected, (at, byte)
    assert refused > 100
