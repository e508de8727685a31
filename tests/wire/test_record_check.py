"""A leader refuses exactly the records that the parser refuses."""

import lz4.frame
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wire.batch_view import view
from wire import compression, record_check, record_filter
from wire.compression import Compression, compress
from wire.errors import ErrorCode, InvalidRecordsError, RefusedError
from wire.record_batch import build_batch, rebuild_batch
from wire.record_check import HEADERS_CHECKED_MAX, check_records
from wire.records import encode_varint as number

BYTES = st.one_of(st.none(), st.binary(max_size=80), st.sampled_from([b"x" * 64, b"x" * 9000]))
HEADERS = st.lists(st.tuples(st.text(max_size=3), BYTES), max_size=3)
RECORDS = st.lists(st.tuples(BYTES, BYTES, HEADERS, st.integers(-(2**40), 2**40)), min_size=1, max_size=9)
ATTRIBUTES, NULL, ZERO, ONE = b"\0", number(-1), number(0), number(1)
VALUE = number(1) + b"v"
PLAIN = build_batch([(None, b"v", (), 0)])[61:]
LONGER = build_batch([(None, b"v" * 20, (), 0)])[61:]


def made(payload, *, count=1, codec=Compression.NONE, base_timestamp=0):
    """A batch with these header fields, whatever its records are."""
    like = view(build_batch([(None, b"", (), 0)] * count))
    fields = {"base_timestamp": base_timestamp, "max_timestamp": base_timestamp, "record_count": count}
    return view(rebuild_batch(like, payload, attributes=int(codec), **fields))


def one(*fields):
    body = b"".join(fields)
    return number(len(body)) + body


def reads(batch):
    """As readers do: the records, at the offsets that a producer gives; the message where they cannot."""
    try:
        records = batch.records()
    except RefusedError as refused:
        return refused.message
    return "" if list(range(batch.record_count)) == [record.offset for record in records] else "other offsets"


def checks(batch):
    try:
        check_records(batch)
    except RefusedError as refused:
        return refused.message if refused.code is ErrorCode.INVALID_RECORD else f"another code: {refused!r}"
    return ""


@given(records=RECORDS, codec=st.sampled_from(Compression))
def test_whatever_a_producer_builds_is_taken(records, codec):
    assert checks(view(build_batch(records, compression=codec))) == ""


@pytest.mark.ci
@given(records=RECORDS, data=st.data())
def test_a_broken_record_is_refused_where_a_reader_fails(records, data):
    batch = view(build_batch(records))
    payload = bytearray(batch.plain_records())
    for _ in range(data.draw(st.integers(1, 3))):
        payload[data.draw(st.integers(0, len(payload) - 1))] = data.draw(st.integers(0, 255))
    if data.draw(st.booleans()):
        del payload[data.draw(st.integers(1, len(payload))) :]
    broken = made(payload, count=batch.record_count, base_timestamp=batch.base_timestamp)
    found = reads(broken)
    if "UTF-8" not in found:
        assert bool(checks(broken)) == bool(found), (found, checks(broken))


def test_an_offset_delta_of_three_bytes_is_read_whole():
    """If only two of its bytes were read, the third would pass for the key's size, and the broken record for valid."""
    count = 8192
    before = bytes(build_batch([(None, b"", (), 0)] * count)[61:])
    valid = made(before + one(ATTRIBUTES, ZERO, number(count), NULL, VALUE, ZERO), count=count + 1)
    broken = made(before + one(ATTRIBUTES, ZERO, number(count), VALUE, ZERO), count=count + 1)
    assert (reads(valid), checks(valid)) == ("", "")
    assert reads(broken)
    assert checks(broken)
    assert record_check.malformed_reason(broken)


@pytest.mark.parametrize("codec", [codec for codec in Compression if codec])
def test_what_does_not_decompress_is_refused(codec):
    twice = compress(codec, compress(codec, bytes(PLAIN) * 100))
    assert "decompress as" in checks(made(PLAIN, codec=codec))
    assert checks(made(twice, codec=codec)) != ""


@pytest.mark.sampled(2)
@pytest.mark.parametrize("options", [{}, {"content_checksum": True, "block_checksum": True}, {"store_size": False}])
@pytest.mark.parametrize("count", [1, 20_000])
def test_lz4_is_refused_where_java_clients_cannot_read_it(options, count):
    payload = bytes(build_batch([(None, b"v", (), 0)] * count)[61:])
    independent = lz4.frame.compress(payload, block_linked=False, **options)
    assert checks(made(independent, codec=Compression.LZ4, count=count)) == ""
    two_frames = independent + lz4.frame.compress(b"", block_linked=False, **options)
    assert "more than one frame" in checks(made(two_frames, codec=Compression.LZ4, count=count))
    if count > 1:
        linked = lz4.frame.compress(payload, block_linked=True, **options)
        assert "depend on each other" in checks(made(linked, codec=Compression.LZ4, count=count))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("codec", Compression)
def test_no_large_copy_holds_up_other_threads(monkeypatch, codec):
    """The interpreter lock is held while `bytes` or `bytearray` copies or fills memory."""

    def small(made_by):
        def make(source):
            assert (source if isinstance(source, int) else len(source)) < 1 << 20
            return made_by(source)

        return make

    batch = view(build_batch([(None, b"%d" % number * 1000, (), 0) for number in range(1500)], compression=codec))
    for module in (compression, record_filter, record_check):
        for made_by in (bytes, bytearray):
            monkeypatch.setattr(module, made_by.__name__, small(made_by), raising=False)
    assert checks(batch) == ""


@pytest.mark.parametrize(
    ("payload", "count", "reason"),
    [
        (PLAIN * 2, 1, "bytes remain after the last of 1 records"),
        (LONGER, 2, "end inside a record"),
        (PLAIN + b"x", 1, "1 bytes remain"),
        (PLAIN[:-1], 1, "claims 7 bytes, 6 are left"),
        (PLAIN, 9, "announces 9 records"),
    ],
)
def test_counts_that_lie_are_refused(payload, count, reason):
    assert reason in checks(made(payload, count=count))


@pytest.mark.parametrize(
    ("record", "reason"),
    [
        (one(ATTRIBUTES, ZERO, ONE, NULL, VALUE, number(-1)), "claims -1 headers"),
        (one(ATTRIBUTES, ZERO, ONE, NULL, VALUE, number(2**30)), "claims 1073741824 headers"),
        (one(ATTRIBUTES, ZERO, ONE, NULL, VALUE, ONE, NULL, NULL), "claims a header's name of -1 bytes"),
        (one(ATTRIBUTES, ZERO, ONE, NULL, VALUE, ONE, ZERO, number(-2)), "claims a header's value of -2 bytes"),
        (one(ATTRIBUTES, ZERO, ONE, NULL, number(-2), ZERO, ZERO), "claims a value of -2 bytes"),
        (one(ATTRIBUTES, ZERO, ONE, number(5000), VALUE, ZERO), "claims a key of 5000 bytes"),
        (one(ATTRIBUTES, ZERO, ZERO, NULL, VALUE, ZERO), "has an offset delta of 0, expected 1"),
        (one(ATTRIBUTES, number(2**62 + 1), ONE, NULL, VALUE, ZERO), "timestamp delta"),
        (one(ATTRIBUTES, ZERO, ONE, NULL, VALUE, ZERO, b"xx"), "does not end where its fields do"),
    ],
)
def test_the_record_at_fault_is_named(record, reason):
    with pytest.raises(InvalidRecordsError, match=reason) as refused:
        check_records(made(PLAIN + record, count=2), first_index=40)
    assert [record.batch_index for record in refused.value.records] == [41]


def test_a_headers_name_may_be_any_bytes():
    assert checks(made(one(ATTRIBUTES, ZERO, ZERO, NULL, VALUE, ONE, ONE, b"\xff", NULL))) == ""


def test_a_long_check_rests_now_and_then():
    rests = []
    check_records(view(build_batch([(None, b"v", (), 0)] * 1200)), rest=lambda: rests.append(1))
    assert len(rests) == 3


@pytest.mark.parametrize(("position", "is_refused"), [(HEADERS_CHECKED_MAX - 1, True), (HEADERS_CHECKED_MAX, False)])
def test_only_the_first_headers_of_a_record_are_checked(position, is_refused):
    headers = [NULL + NULL if index == position else ZERO + NULL for index in range(1000)]
    assert bool(checks(made(one(ATTRIBUTES, ZERO, ZERO, NULL, VALUE, number(1000), *headers)))) == is_refused


TIMES = st.one_of(st.integers(-70, 70), st.integers(-9000, 9000), st.integers(-(2**40), 2**40))


@given(records=st.lists(st.tuples(BYTES, BYTES, st.just(()), TIMES), min_size=1, max_size=5))
def test_the_summary_has_the_range_of_the_timestamps_and_notices_a_missing_key(records):
    summary = check_records(view(build_batch(records)))
    deltas = [timestamp - records[0][3] for *_, timestamp in records]
    assert (summary.timestamp_delta_min, summary.timestamp_delta_max) == (min(deltas), max(deltas))
    assert summary.has_keyless == any(key is None for key, *_ in records)


def test_a_timestamp_that_no_header_could_hold_is_refused():
    record = one(ATTRIBUTES, number(2**62), ZERO, NULL, VALUE, ZERO)
    assert "64 bits" in checks(made(record, base_timestamp=2**62))
