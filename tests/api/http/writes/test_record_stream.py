"""Many records in one request: receipts flow while it is open, in order; a lone record keeps its real status."""

import json

import msgspec
import pytest

from api.http.protocol.errors import ApiError
from api.http.protocol.media import JSON_V2
from api.http.writes.document_stream import DocumentStream
from tests.api.http.conftest import quick
from tests.api.http.harness.raw_connection import RawConnection
from tests.api.http.harness.record_documents import document
from tests.waiting import until

RECORDS = "/v3/clusters/-/topics/t/records"
JSON = {"Content-Type": "application/json"}


async def chunked(*pieces: bytes):
    for piece in pieces:
        yield piece


async def test_concatenated_documents_get_a_receipt_each_in_order(api):
    await api.topic()
    for separator in (b"", b"\n", b" \r\n\t"):
        body = separator.join(document(f"v{i}") for i in range(20))
        answer = await api("POST", RECORDS, data=body, headers=JSON)
        assert answer.status == 200
        offsets = [receipt["offset"] for receipt in answer.body]
        assert offsets == list(range(offsets[0], offsets[0] + 20))
    assert len({len(batch) for batch in api.cluster.log("t").batches}) == 1, "each body became one batch"


@pytest.mark.sampled(2)
@pytest.mark.parametrize("size", [1, 2, 3, 1000])
async def test_a_byte_order_mark_before_the_first_document_is_dropped(api, size):
    await api.topic()
    body = "\ufeff".encode() + document("ü") + document("\ufeff")
    pieces = [body[at : at + size] for at in range(0, len(body), size)]
    answer = await api("POST", RECORDS, data=chunked(*pieces), headers=JSON)
    assert [receipt["error_code"] for receipt in answer.body] == [200, 200]
    assert await api.values() == ["ü", "\ufeff"]


async def test_receipts_flow_while_the_request_is_still_open(api, cluster):
    await api.topic()
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", RECORDS, "Transfer-Encoding: chunked", "Content-Type: application/json")
        for number in range(3):
            await connection.send_chunk(document(f"v{number}"))
            if number == 0:
                assert (await connection.read_head()).status == 200
            receipt = json.loads(await connection.read_chunk())
            assert receipt["offset"] == number
        await connection.send_chunk(b"")
        assert await connection.read_chunk() == b""


@pytest.mark.parametrize("settings", [quick(first_receipt_wait_s=5.0)], ids=[""])
@pytest.mark.parametrize("pieces", [1, 2, 3])
async def test_one_chunked_document_has_a_real_status(api, pieces):
    await api.topic()
    for body, status in ((document("x") + b"\n", 200), (b'{"value": 5}', 400), (b'{"value"', 400), (b"", 400)):
        size = max(1, -(-len(body) // pieces))
        parts = [body[at : at + size] for at in range(0, len(body), size)]
        answer = await api("POST", RECORDS, data=chunked(*parts), headers=JSON)
        assert answer.status == status, (body, answer)


async def test_a_record_of_more_than_half_a_mebibyte_is_a_record(api):
    await api.topic()
    large = "x" * 900_000
    answer = await api("POST", RECORDS, data=chunked(document(large), document("y"), document(large)), headers=JSON)
    assert [receipt["offset"] for receipt in answer.body] == [0, 1, 2]
    assert [len(record.value) for record in api.cluster.records("t")] == [900_000, 1, 900_000]


async def test_a_bad_record_of_a_stream_fails_alone(api):
    await api.topic(max_message_bytes="2000")
    documents = [
        document("a"),
        b'{"value": 7}',
        document("b"),
        b'{"partition_id": 9}',
        document("c" * 3000),
        document("d"),
    ]
    for data in (b"".join(documents), chunked(*documents)):
        before = len(api.cluster.records("t")) if api.cluster.logs else 0
        answer = await api("POST", RECORDS, data=data, headers=JSON)
        assert answer.status == 200
        assert [receipt["error_code"] for receipt in answer.body] == [200, 40002, 200, 40402, 413, 200]
        assert {r["outcome"] for r in answer.body if r["error_code"] != 200} == {"not_written"}
        assert [record.value for record in api.cluster.records("t")[before:]] == [b"a", b"b", b"d"]


@pytest.mark.parametrize("settings", [quick(first_receipt_wait_s=5.0)], ids=[""])
async def test_lines_of_json_without_their_content_type_get_an_error_status(api):
    await api.topic()
    lines = [b'{"lamps":1}\n', b'{"value":2}\n']
    for data in (b"".join(lines), chunked(*lines), chunked(b"".join(lines))):
        answer = await api("POST", RECORDS, data=data, headers=JSON)
        assert (answer.status, answer.body["outcome"]) == (400, "not_written")
        assert "Content-Type: application/x-ndjson" in answer.body["message"]
        assert "/lines. In the first document, lamps is not" in answer.body["message"]
    lines.append(document("a"))
    for data in (b"".join(lines), chunked(*lines)):
        answer = await api("POST", RECORDS, data=data, headers=JSON)
        assert (answer.status, [receipt["error_code"] for receipt in answer.body]) == (200, [40002, 40002, 200])


async def test_an_open_stream_that_begins_without_a_record_continues(api, cluster):
    await api.topic()
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", RECORDS, "Transfer-Encoding: chunked", "Content-Type: application/json")
        await connection.send_chunk(b'{"lamps":1}')
        assert (await connection.read_head()).status == 200
        assert json.loads(await connection.read_chunk())["error_code"] == 40002
        await connection.send_chunk(document("a"))
        assert json.loads(await connection.read_chunk())["offset"] == 0


async def test_the_zero_time_of_go_means_no_timestamp(api):
    await api.topic()
    unset = {"timestamp": "0001-01-01T00:00:00Z"}
    await api("POST", RECORDS, json={})
    await api("POST", RECORDS, json=unset)
    await api("POST", f"{RECORDS}:batch", json={"entries": [{"id": "1", **unset}]})
    await api("POST", "/topics/t", json={"records": [unset]}, headers={"Content-Type": JSON_V2})
    await api("POST", RECORDS, json={"timestamp": "1969-12-31T23:59:58Z"})
    now_ms, *dated, early = [record["timestamp"] for record in (await api.fetch(query="offset=0")).body["records"]]
    assert ([time_ms >= now_ms for time_ms in dated], early) == ([True] * 3, -2000)


async def test_what_came_before_garbage_is_written_and_the_garbage_ends_the_stream(api, cluster):
    await api.topic()
    answer = await api("POST", RECORDS, data=chunked(document("a"), document("b"), b"garbage"), headers=JSON)
    assert [receipt["error_code"] for receipt in answer.body] == [200, 200, 40002]
    assert [record.value for record in api.cluster.records("t")] == [b"a", b"b"]
    answer = await api("POST", RECORDS, data=document("a") + b"garbage", headers=JSON)
    assert answer.status == 400, "a whole body is refused whole"
    assert len(api.cluster.records("t")) == 2


class TestIdle:
    @pytest.fixture
    def settings(self):
        return quick(stream_idle_s=0.1)

    async def test_a_stream_that_sends_nothing_is_ended(self, api, cluster):
        await api.topic()
        async with RawConnection(cluster.listeners[0].port) as connection:
            await connection.send_head("POST", RECORDS, "Transfer-Encoding: chunked", "Content-Type: application/json")
            await connection.send_chunk(document("x"))
            assert (await connection.read_head()).status == 200
            assert json.loads(await connection.read_chunk())["error_code"] == 200
            assert json.loads(await connection.read_chunk())["error_code"] == 408
            assert await connection.read_chunk() == b""
            assert await connection.is_closed()


class TestDocumentBound:
    @pytest.fixture
    def settings(self):
        return quick(body_bytes_max=10_000)

    async def test_a_stream_has_no_bound_but_each_of_its_documents_has(self, api):
        await api.topic()
        many = [document("x" * 5000) for _ in range(20)]
        answer = await api("POST", RECORDS, data=chunked(*many), headers=JSON)
        assert len(answer.body) == 20
        answer = await api("POST", RECORDS, data=chunked(document("x"), document("y" * 20_000)), headers=JSON)
        assert [receipt["error_code"] for receipt in answer.body] == [200, 413]
        answer = await api("POST", RECORDS, data=chunked(document("y" * 20_000)), headers=JSON)
        assert (answer.status, answer.body["error_code"]) == (413, 413)


class TestDocumentStream:
    """The scanner by itself."""

    @pytest.mark.parametrize("size", [1, 2, 3, 5, 7, 1000])
    def test_the_same_documents_are_found_however_the_stream_is_split(self, size):
        documents = [
            b"{}",
            b'{"a":"}{\\"]["}',
            b'{"a":{"b":[{"c":"\\\\"},[]]}}',
            b'{ "\\\\\\"" : 1 }',
            '{"ü":"✓"}'.encode(),
        ]
        whole = b" \n\x1e".join(documents) + b"\n"
        stream = DocumentStream(document_bytes_max=1000)
        found = [found for at in range(0, len(whole), size) for found in stream.feed(whole[at : at + size])]
        stream.finish()
        assert found == documents
        assert [msgspec.json.decode(document) for document in found]

    @pytest.mark.parametrize("garbage", [b"[1]", b'"text"', b"1", b"x", b"}", b"]", b",{}"])
    def test_the_stream_refuses_what_is_no_object(self, garbage):
        with pytest.raises(ApiError, match="object"):
            DocumentStream(document_bytes_max=1000).feed(garbage)

    def test_reports_garbage_after_the_documents_before_it(self):
        stream = DocumentStream(document_bytes_max=1000)
        assert stream.feed(b"{} x") == [b"{}"]
        with pytest.raises(ApiError):
            stream.feed(b"{}")

    def test_the_stream_refuses_an_end_inside_a_document_and_a_document_above_the_bound(self):
        stream = DocumentStream(document_bytes_max=100)
        assert stream.feed(b'{"a":') == []
        with pytest.raises(ApiError, match="ends inside"):
            stream.finish()
        with pytest.raises(ApiError, match="100 bytes"):
            stream.feed(b'"' + b"x" * 100)

    @pytest.mark.ci
    def test_looks_at_no_byte_twice(self):
        """A document of 4 MiB in pieces of 1 KiB: a scanner that starts over with each piece would read 8 GiB."""
        stream = DocumentStream(document_bytes_max=8 * 1024 * 1024)
        pieces = [b'{"a":"', *[b"\\n{" * 341 + b"x" for _ in range(4096)], b'"}']
        found = [found for piece in pieces for found in stream.feed(piece)]
        assert found == [b"".join(pieces)]


async def test_a_client_that_goes_away_leaves_nothing_behind(api, cluster):
    await api.topic()
    connection = RawConnection(cluster.listeners[0].port)
    async with connection:
        await connection.send_head("POST", RECORDS, "Transfer-Encoding: chunked", "Content-Type: application/json")
        await connection.send_chunk(document("x"))
        assert (await connection.read_head()).status == 200
    await until(lambda: cluster.listeners[0]._count.total == 1)  # the test's own pooled client holds it
    assert cluster.context(1).in_flight.held_bytes == 0
