"""Bodies with too many items are refused before anything is written, and long answers have every item."""

import pytest

from api.http.protocol import json_guard, long_lists
from api.http.reads import batch_records
from wire.record_batch import Compression, build_batch
from wire.records import RUN_HEADERS_MAX

C = "/v3/clusters/-"
RECORDS = f"{C}/topics/t/partitions/0/records"
JSON, LINES, PACKED = "application/json", "application/x-ndjson", "application/msgpack"
BATCHES = "application/vnd.kafka.recordbatch"
PACKED_MAPS = b"\xdd" + (210_000).to_bytes(4) + b"\x80" * 210_000
REFUSED = {
    "documents": (RECORDS, JSON, b"{}" * 60_000, "at most 50000"),
    "nesting": (RECORDS, JSON, b'{"value":{"type":"JSON","data":' + b"[" * 900_000, "nested too deeply"),
    "lines": (RECORDS, LINES, b"1\n" * 400_000, "at most 50000"),
    "records": ("/topics/t", JSON, b'{"records":[%b{}]}' % (b"{}," * 210_000), "200000 records and headers"),
    "packed": (RECORDS, PACKED, b"\x81\xa7records" + PACKED_MAPS, "200000 records"),
    "packed headers": (RECORDS, PACKED, b"\x81\xa7records\x91\x81\xa7headers" + PACKED_MAPS, "200000 records"),
    "values": (f"{C}/topics", JSON, b'{"configs":[%b1]}' % (b"1," * 210_000), "more than 200000 values"),
    "batches": (RECORDS, BATCHES, build_batch([(None, b"", (), 0)]) * 2001, "2000 record"),
}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("name", REFUSED)
async def test_too_many_items_are_refused(api, name):
    path, kind, body, message = REFUSED[name]
    await api.topic()
    answer = await api("POST", path, data=body, headers={"Content-Type": kind})
    assert answer.status // 100 == 4, answer
    assert message in answer.body["message"], answer
    assert api.cluster.records("t") == []


async def test_what_records_hold_does_not_count(api):
    await api.topic()
    text = b"[%b{}]" % (b"{}," * 210_000)
    assert (
        await api("POST", "/topics/t", data=b'{"records":[{"value":%b}]}' % text, headers={"Content-Type": JSON})
    ).status == 200
    assert [record.value for record in api.cluster.records("t")] == [text]


@pytest.mark.parametrize("size", [1, 3, 7, 20, 1000])
async def test_lines_are_the_same_wherever_they_are_split(monkeypatch, size):
    monkeypatch.setattr(json_guard, "LINES_BYTES", size)
    documents = [b"12", b'{"a":\n[1,\n2]}', b'"x\\n"', b"345", b"{}", b"true"]
    found = await json_guard.decode_lines(b'12\n{"a":\n[1,\n2]}\n"x\\n" 345 {}true\n', count_max=10)
    assert list(map(bytes, found)) == documents


@pytest.mark.sampled(2)
@pytest.mark.parametrize("encoding", ["identity", "gzip"])
@pytest.mark.parametrize("size", [1, 1500])
async def test_a_list_that_is_sent_in_chunks_is_the_same(api, monkeypatch, encoding, size):
    await api.topic(partitions=6)
    whole = await api("GET", f"{C}/topics/t/partitions")
    monkeypatch.setattr(long_lists, "WHOLE_BYTES_MAX", size)
    monkeypatch.setattr(long_lists, "CHUNK_BYTES", size)
    chunked = await api("GET", f"{C}/topics/t/partitions", headers={"Accept-Encoding": encoding})
    assert (chunked.body, chunked.headers["Transfer-Encoding"]) == (whole.body, "chunked")


@pytest.mark.ci
async def test_a_large_batch_is_read_in_several_answers(api, monkeypatch):
    monkeypatch.setattr(batch_records, "ANSWER_WEIGHT_MAX", 100)
    await api.topic()
    values = [f"{number:100}" for number in range(3000)]
    await api("POST", "/topics/t", json={"records": [{"value": value} for value in values]})
    read, answers = [], 0
    while len(read) < len(values):
        body = (await api.fetch(query=f"offset={len(read)}&format=json")).body
        read, answers = read + [record["value"]["data"] for record in body["records"]], answers + 1
        assert body["next_offset"] == len(read)
    assert read == values
    assert answers > 3


@pytest.mark.sampled(1)
@pytest.mark.parametrize("position", [0, 1, 2])
async def test_a_record_with_too_many_headers_is_named_and_its_neighbours_are_read(api, position):
    await api.topic()
    records = [(None, b"%d" % number, (), 10 + number) for number in range(3)]
    records[position] = (None, None, [("", None)] * (RUN_HEADERS_MAX + 1), 10 + position)
    batch = bytes(build_batch(records, compression=Compression.GZIP))
    assert (await api("POST", RECORDS, data=batch, headers={"Content-Type": BATCHES})).status == 200
    read, offset = [], 0
    for _ in range(3):
        answer = await api.fetch(query=f"offset={offset}")
        read += (
            [answer.body["offset"]]
            if answer.status == 422
            else [one["value"]["data"] for one in answer.body["records"]]
        )
        offset = answer.body["next_offset"]
    assert read == [number if number == position else str(number) for number in range(3)]
    assert offset == 3
