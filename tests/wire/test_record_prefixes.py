"""The beginnings of keys and values are those that a full parse finds, or there is no answer (C3)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wire.record_prefixes import HEADERS_MAX, prefixes_of
from wire.records import encode_records, parse_records

contents = st.none() | st.builds(bytes.ljust, st.binary(max_size=7), st.sampled_from([0, 0, 63, 64, 8191]))
headers = st.lists(st.tuples(st.sampled_from(["id", "ix", "idx", ""]), contents), max_size=3)
rows = st.lists(st.tuples(contents, contents, headers, st.integers(0, 10**6)), min_size=1, max_size=4)


def parsed_prefixes(data, count, *, of_keys):
    records = parse_records(data, count=count, base_offset=0, last_offset_delta=count - 1, base_timestamp=0)
    prefixes, in_headers = set(), set()
    for record in records:
        if (content := record.key if of_keys else record.value) is not None:
            named = [value for name, value in record.headers if name == "id" and value]
            in_headers.add(named[-1]) if named else prefixes.add(content[:5])
    return prefixes, in_headers


@given(rows, st.sampled_from([1, 40]), st.booleans())
def test_usual_records_have_an_answer(records, times, of_keys):
    data, count = b"".join(encode_records(records * times, 0)), len(records) * times
    assert prefixes_of(data, count, 5, of_keys=of_keys, header=b"id") == parsed_prefixes(data, count, of_keys=of_keys)


@pytest.mark.ci
def test_no_changed_byte_gets_a_wrong_answer():
    records = [(b"key", b"v" * 70, (), 0), (None, None, (), 100), (b"k" * 64, b"abc", (), 9000)]
    records.insert(1, (b"k", b"v", (("id", b"i" * 64), ("id", None), ("x", b"y")), 1))
    intact = b"".join(encode_records(records, 0))
    for position in range(len(intact)):
        for byte in (*range(10), 0x7E, 0x7F, 0x80, 0x81, 0x82, 0xFF):
            data = intact[:position] + bytes([byte]) + intact[position + 1 :]
            for of_keys in (False, True):
                if (found := prefixes_of(data, len(records), 5, of_keys=of_keys, header=b"id")) is not None:
                    assert found == parsed_prefixes(data, len(records), of_keys=of_keys)
        assert prefixes_of(intact[:position], len(records), 5, of_keys=False, header=b"id") is None


def test_a_batch_with_very_many_headers_has_no_answer():
    count = HEADERS_MAX // 50 + 1
    data = b"".join(encode_records([(None, b"value", [("", None)] * 50, 0)] * count, 0))
    assert prefixes_of(data, count, 5, of_keys=False, header=b"id") is None
