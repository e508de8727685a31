"""Records and receipts of a batch are, byte for byte, those that the declared types give one by one."""

import json
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.json import encode
from msgspec.structs import astuple

from api.http.protocol import json_guard
from api.http.protocol.errors import ApiError, bad_request
from api.http.writes import records_batch, records_v3, v2_answers
from api.http.writes.batch_entries import BatchEntries
from api.http.writes.records_v2 import OffsetsV2, OffsetV2
from api.http.writes.request_writes import WriteResult

NOW_MS = 1_700_000_000_000
CONTENTS = {"STRING": ["", "ü", "x" * 5000], "BINARY": ["", "AAA="], "JSON": [12, {"a": "b"}]}
DATA = [None, *({"type": kind, "data": data} for kind, some in CONTENTS.items() for data in [None, *some])]
FIELDS = {
    "partition_id": [None, 0, 3],
    "key": DATA,
    "value": DATA,
    "headers": [None, [], [{"name": "a"}], [{"name": "", "value": None}], [{"name": "b", "value": "AA=="}] * 2],
    "timestamp": [None, 0, 2**60, "2025-01-31T08:00:00Z"],
}
ENTRY = st.fixed_dictionaries(
    {"id": st.text('a",\n\\%ü', min_size=1, max_size=3)},
    optional={name: st.sampled_from(values) for name, values in FIELDS.items()},
)
OUTCOME = st.tuples(st.integers(0, 1), st.integers(9, 10), st.sampled_from([-1, 77]), st.booleans())


@pytest.mark.ci
@given(st.lists(st.tuples(ENTRY, OUTCOME), min_size=1, max_size=4), st.booleans(), st.booleans())
def test_a_batch_has_the_records_and_receipts_of_its_single_entries(rows, is_duplicate, has_date_times):
    decoded = records_v3.batch_decoder.decode(json.dumps({"entries": [entry for entry, _ in rows]})).entries
    entries = BatchEntries(decoded, NOW_MS)
    assert encode(entries.records) == encode(records_v3.fields_of(decoded, NOW_MS))
    assert entries.named_partitions == [entry.named_partition for entry in decoded]

    partitions, offsets, times, failed = zip(*(outcome for _, outcome in rows), strict=True)
    errors = {index: bad_request("no") for index, has_failed in enumerate(failed) if has_failed}
    written = WriteResult(partitions, offsets, times, errors, {}, is_duplicate)
    settings = SimpleNamespace(receipts_have_date_times=has_date_times)
    context = SimpleNamespace(node=SimpleNamespace(cluster_id="c"), settings=settings)
    produce = SimpleNamespace(context=context, topic=SimpleNamespace(name="t"))
    successes = [
        records_v3.ProduceBatchResponseSuccessEntry(
            entry.id, *astuple(records_v3.receipt_of(produce, written, index, entry, entries.records[index]))
        )
        for index, entry in enumerate(decoded)
        if index not in errors
    ]
    failures = [records_v3.failure(decoded[index].id, error) for index, error in errors.items()]
    expected = records_v3.ProduceBatchResponse(successes, failures)
    assert records_batch._receipts(produce, entries, written) == encode(expected)

    in_v2 = OffsetsV2(list(map(OffsetV2, partitions, offsets)), duplicate=is_duplicate or UNSET)
    assert v2_answers._all_written(written, (None, None)) == encode(in_v2)


@pytest.mark.parametrize("name", FIELDS)
async def test_the_count_of_quotes_is_exact_so_that_a_repeated_field_shows(name):
    for value in FIELDS[name]:
        body = encode({"entries": [{"id": "1"}, {name: value, "id": "2"}]})
        repeated = body.replace(encode(name), b"%b:null,%b" % (encode(name), encode(name)), 1)
        batch = await json_guard.decode_unchecked(records_v3.batch_decoder, repeated)
        quotes_min = BatchEntries(batch.entries, NOW_MS).quotes_min
        assert quotes_min == body.count(b'"')
        with pytest.raises(ApiError, match="given twice"):
            await json_guard.check_no_repeats(batch, repeated, stored=records_v3.STORED, quotes_min=quotes_min)
