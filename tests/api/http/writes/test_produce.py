"""Records sent are records stored: every form of body, every kind of key, the right partition, an honest answer."""

import base64
import json
import time

import msgspec
import pytest
from yarl import URL

from api.http.writes import records_v3
from broker import batch_checks
from broker.batch_checks import LOOP_WEIGHT_MAX
from broker.errors import OutcomeUnknownError
from kraft_log.core.partitioner import partition_for_key
from metadata.requests import CreateTopicRequest
from tests.api.http.conftest import quick, waits_for_leaders
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import HEADER_BYTES, build_batch, read_header, rebuild_batch

RECORDS = "/v3/clusters/-/topics/t/records"
BATCH = "/v3/clusters/-/topics/t/records:batch"


def b64(content: bytes) -> str:
    return base64.b64encode(content).decode()


async def test_a_record_gets_a_receipt_that_says_where_it_is(api):
    await api.topic(partitions=4)
    record = {
        "partition_id": 3,
        "headers": [{"name": "a", "value": b64(b"\0\1")}, {"name": "a", "value": None}],
        "key": {"type": "BINARY", "data": b64(b"\xff\xfe")},
        "value": {"type": "JSON", "data": {"x": [1, 2.5, "ü"]}},
        "timestamp": 1_700_000_000_123,
    }
    answer = await api("POST", RECORDS, json=record)
    assert answer.status == 200
    assert answer.body == {
        "error_code": 200,
        "cluster_id": "fake-cluster",
        "topic_name": "t",
        "partition_id": 3,
        "offset": 0,
        "timestamp": 1_700_000_000_123,
        "key": {"type": "BINARY", "size": 2},
        "value": {"type": "JSON", "size": len(json.dumps({"x": [1, 2.5, "ü"]}))},
    }
    (stored,) = api.cluster.records("t", 3)
    assert stored.key == b"\xff\xfe"
    assert json.loads(stored.value) == {"x": [1, 2.5, "ü"]}
    assert stored.headers == (("a", b"\0\1"), ("a", None))
    assert stored.timestamp_ms == 1_700_000_000_123


async def test_a_json_value_is_stored_byte_for_byte(api):
    await api.topic()
    text = b'{"b" : 1.0,\n "a":1e2, "a": "\\u00fc"}'
    body = b'{"value":{"type":"JSON","data":' + text + b"}}"
    assert (await api("POST", RECORDS, data=body, headers={"Content-Type": "application/json"})).status == 200
    assert api.cluster.records("t")[0].value == text


@pytest.mark.parametrize("kind", ["BINARY", "STRING", "JSON"])
async def test_null_data_is_a_null_value_whatever_its_type(api, kind):
    await api.topic()
    body = {"key": {"type": "STRING", "data": "k"}, "value": {"type": kind, "data": None}}
    answer = await api("POST", RECORDS, json=body)
    assert answer.status == 200
    assert api.cluster.records("t")[0].value is None


async def test_a_time_may_be_written_for_people(api):
    await api.topic()
    for text in ("2023-11-14T22:13:20.123Z", "2023-11-14T23:13:20.123+01:00"):
        answer = await api("POST", RECORDS, json={"value": {"type": "STRING", "data": "x"}, "timestamp": text})
        assert answer.body["timestamp"] == 1_700_000_000_123


async def test_under_log_append_time_the_receipt_carries_the_brokers_time(api):
    await api.topic(message_timestamp_type="LogAppendTime")
    answer = await api("POST", RECORDS, json={"value": {"type": "STRING", "data": "x"}, "timestamp": 5})
    assert answer.body["timestamp"] == 1_800_000_000_000
    fetched = await api.fetch()
    assert fetched.body["records"][0]["timestamp_type"] == "LOG_APPEND_TIME"
    assert fetched.body["records"][0]["timestamp"] == 1_800_000_000_000


async def test_a_key_goes_where_every_kafka_client_sends_it(api):
    await api.topic(partitions=7)
    for number in range(40):
        key = f"key-{number}"
        answer = await api("POST", RECORDS, json={"key": {"type": "STRING", "data": key}})
        assert answer.body["partition_id"] == partition_for_key(key.encode(), 7)


async def test_unkeyed_records_of_a_request_stay_together_and_the_next_request_moves_on(api):
    await api.topic(partitions=3)
    seen = []
    for _ in range(6):
        entries = [{"id": str(i), "value": {"type": "STRING", "data": "x"}} for i in range(10)]
        answer = await api("POST", BATCH, json={"entries": entries})
        (partition,) = {success["partition_id"] for success in answer.body["successes"]}
        seen.append(partition)
    assert seen == [0, 1, 2, 0, 1, 2]


@pytest.mark.ci
async def test_a_batch_of_ten_thousand_is_written_and_answered_in_order(api):
    await api.topic()
    entries = [{"id": f"e{i}", "value": {"type": "STRING", "data": f"v{i}"}} for i in range(10_000)]
    answer = await api("POST", BATCH, json={"entries": entries})
    assert answer.status == 207
    assert answer.body["failures"] == []
    assert [(s["id"], s["offset"]) for s in answer.body["successes"]] == [(f"e{i}", i) for i in range(10_000)]
    assert [record.value for record in api.cluster.records("t")] == [f"v{i}".encode() for i in range(10_000)]


@pytest.mark.ci
async def test_one_entry_too_many_an_empty_batch_and_a_double_id_are_refused_whole(api):
    await api.topic()
    entry = {"value": {"type": "STRING", "data": "x"}}
    for entries, word in (
        ([{"id": str(i), **entry} for i in range(10_001)], "10001"),
        ([], "empty"),
        ([{"id": "same", **entry}, {"id": "other", **entry}, {"id": "same", **entry}], "same"),
    ):
        answer = await api("POST", BATCH, json={"entries": entries})
        assert answer.status == 422
        assert answer.body["error_code"] == 42208
        assert word in answer.body["message"]
        assert answer.body["outcome"] == "not_written"
    assert api.cluster.records("t") == []


async def test_entries_fail_alone(api):
    await api.topic(partitions=2, max_message_bytes="2000")
    entries = [
        {"id": "good", "partition_id": 0, "value": {"type": "STRING", "data": "x"}},
        {"id": "nowhere", "partition_id": 9, "value": {"type": "STRING", "data": "x"}},
        {"id": "large", "partition_id": 0, "value": {"type": "STRING", "data": "y" * 3000}},
        {"id": "too", "partition_id": 1, "value": {"type": "STRING", "data": "z"}},
    ]
    answer = await api("POST", BATCH, json={"entries": entries})
    assert answer.status == 207
    assert [success["id"] for success in answer.body["successes"]] == ["good", "too"]
    assert [(f["id"], f["error_code"]) for f in answer.body["failures"]] == [("nowhere", 40402), ("large", 413)]
    assert {failure["outcome"] for failure in answer.body["failures"]} == {"not_written"}
    assert [record.value for record in api.cluster.records("t", 0)] == [b"x"]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("node", [1, 2])
@pytest.mark.parametrize("partition", [0, None])
async def test_a_record_that_the_topic_does_not_take_fails_alone(two_nodes, node, partition):
    """Without a key in a compacted topic: also where another node leads, and where all go to one partition."""
    await two_nodes.replicated("t", [[1], [2]], cleanup_policy="compact")
    key = {"type": "STRING", "data": "k"}
    entries = [
        {"id": f"{i}", "partition_id": i % 2 if partition is None else 0} | ({} if i in (1, 2) else {"key": key})
        for i in range(6)
    ]
    answer = await two_nodes("POST", BATCH, json={"entries": entries}, node=node)
    assert answer.status == 207
    assert [success["id"] for success in answer.body["successes"]] == ["0", "3", "4", "5"]
    failures = [(failure["id"], failure["error_code"], failure["outcome"]) for failure in answer.body["failures"]]
    assert failures == [("1", 40002, "not_written"), ("2", 40002, "not_written")]
    assert "give it a key" in answer.body["failures"][0]["message"]
    assert sum(len(two_nodes.cluster.records("t", index)) for index in (0, 1)) == 4


async def test_where_all_or_none_is_written_the_records_at_fault_are_named(api):
    await api.topic(cleanup_policy="compact")
    batches = build_batch([(b"k", b"", (), 1)]) + build_batch([(b"k", b"", (), 1), (None, b"", (), 1)])
    headers = {"Content-Type": "application/vnd.kafka.recordbatch"}
    answer = await api("POST", RECORDS + "?partition_id=0", data=bytes(batches), headers=headers)
    assert (
        answer.status, answer.body["outcome"], [one["index"] for one in answer.body["record_errors"]],
    ) == (400, "not_written", [2])  # fmt: skip
    assert api.cluster.records("t") == []


async def test_many_records_are_split_into_batches_that_the_topic_takes(api):
    await api.topic(max_message_bytes="5000")
    entries = [{"id": str(i), "value": {"type": "STRING", "data": f"{i:03}" + "x" * 997}} for i in range(100)]
    answer = await api("POST", BATCH, json={"entries": entries})
    assert [success["offset"] for success in answer.body["successes"]] == list(range(100))
    assert all(len(batch) <= 5000 for batch in api.cluster.log("t").batches)
    assert 20 <= len(api.cluster.log("t").batches) <= 34


async def test_a_topic_says_how_its_batches_are_compressed(api):
    await api.topic(compression_type="zstd")
    entries = [{"id": str(i), "value": {"type": "STRING", "data": "again and again " * 10}} for i in range(100)]
    assert (await api("POST", BATCH, json={"entries": entries})).status == 207
    assert len(api.cluster.log("t").batches[0]) < 2000
    assert len(api.cluster.records("t")) == 100


async def test_a_record_above_the_topics_limit_is_too_large(api):
    await api.topic(max_message_bytes="1000")
    answer = await api("POST", RECORDS, json={"value": {"type": "STRING", "data": "x" * 2000}})
    assert (answer.status, answer.body["error_code"]) == (413, 413)
    assert "max.message.bytes" in answer.body["message"]
    assert answer.body["outcome"] == "not_written"


@pytest.mark.parametrize("count", [1, LOOP_WEIGHT_MAX + 1])
async def test_a_record_batch_that_no_consumer_could_read_is_refused(api, count):
    """The one form of body whose records the client has built itself."""
    await api.topic()
    good = build_batch([(None, b"x", (), 1000)] * count)
    like = read_header(good)
    payload = good[HEADER_BYTES:-1] + b"\x01"  # minus one headers
    bad = rebuild_batch(like, payload, attributes=0, base_timestamp=1000, max_timestamp=1000, record_count=count)
    kind = {"Content-Type": "application/vnd.kafka.recordbatch"}
    path = "/v3/clusters/-/topics/t/partitions/0/records"
    answer = await api("POST", path, data=bytes(bad), headers=kind)
    assert (answer.status, answer.body["outcome"]) == (400, "not_written")
    assert "claims -1 headers" in answer.body["message"]
    assert (await api("POST", path, data=bytes(good), headers=kind)).status == 200
    assert len(api.cluster.records("t")) == count


async def test_of_the_batches_that_a_connection_sends_only_the_first_are_all_read(api, monkeypatch):
    """Reading every record costs twice as much as all else that becomes of a batch."""
    await api.topic()
    read, check = [], batch_checks.check_records_of
    monkeypatch.setattr(batch_checks, "check_records_of", lambda *of: (read.append(of), check(*of)))
    batch = bytes(build_batch([(None, b"x", (), 1000)] * 100))
    kind = {"Content-Type": "application/vnd.kafka.recordbatch"}
    for _ in range(batch_checks.FIRST_BATCHES + 20):
        assert (await api("POST", RECORDS + "?partition_id=0", data=batch, headers=kind)).status == 200
    assert len(read) == batch_checks.FIRST_BATCHES + 1


async def test_a_record_from_the_future_is_refused_alone(api):
    """Microseconds for milliseconds: retention would keep it, and all that lies with it, for ever."""
    await api.topic()
    record = {"value": {"type": "STRING", "data": "x"}}
    late = {**record, "timestamp": time.time_ns() // 1000}
    answer = await api("POST", RECORDS, json=late)
    assert (answer.status, answer.body["outcome"]) == (400, "not_written")
    assert "message.timestamp.after.max.ms=3600000" in answer.body["message"]
    entries = [{"id": "good", **record}, {"id": "late", **late}, {"id": "too", **record}]
    answer = await api("POST", BATCH, json={"entries": entries})
    assert [success["id"] for success in answer.body["successes"]] == ["good", "too"]
    assert [(f["id"], f["error_code"]) for f in answer.body["failures"]] == [("late", 40002)]
    assert len(api.cluster.records("t")) == 2


@pytest.mark.parametrize(
    ("declared", "parsed"),
    [
        (records_v3.ProduceRequest, records_v3.RecordV3),
        (records_v3.ProduceBatchRequestEntry, records_v3.EntryV3),
        (records_v3.ProduceBatchRequest, records_v3.BatchV3),
    ],
)
def test_the_document_has_the_fields_that_are_parsed(declared, parsed):
    assert set(declared.__struct_fields__) == set(parsed.__struct_fields__)


@pytest.mark.parametrize(
    ("query", "media_type", "reason"),
    [
        ("key=k", "application/json", "each record has its own key"),
        ("key=k", "application/x-ndjson", "it is for application/octet-stream"),
        ("partition_id=0", "application/json", "write it in the record"),
    ],
)
async def test_a_parameter_that_does_not_fit_the_body_is_refused_with_the_reason(api, query, media_type, reason):
    await api.topic()
    answer = await api("POST", f"{RECORDS}?{query}", data=b"{}", headers={"Content-Type": media_type})
    assert (answer.status, answer.body["outcome"]) == (400, "not_written")
    assert query.partition("=")[0] in answer.body["message"]
    assert reason in answer.body["message"]
    assert api.cluster.records("t") == []


async def test_octets_are_one_record_without_base64(api):
    await api.topic(partitions=2)
    headers = {"Content-Type": "application/octet-stream"}
    answer = await api("POST", RECORDS + "?key=k%C3%BC", data=b"\0\xff raw", headers=headers)
    partition = partition_for_key("kü".encode(), 2)
    assert (answer.status, answer.body["partition_id"]) == (200, partition)
    (record,) = api.cluster.records("t", partition)
    assert (record.key, record.value) == ("kü".encode(), b"\0\xff raw")


@pytest.mark.parametrize(
    ("escaped", "key"), [("%FFa%2Bb+c", b"\xffa+b c"), ("%EF%BF%BD", "\ufffd".encode()), ("", b"")]
)
async def test_the_key_of_octets_is_octets(api, escaped, key):
    """Also where they are no UTF-8."""
    await api.topic()
    url = URL(api.cluster.url(f"{RECORDS}?key={escaped}"), encoded=True)
    async with api.cluster.client.post(url, data=b"v") as answer:
        assert answer.status == 200
    assert api.cluster.records("t")[0].key == key


async def test_every_line_of_ndjson_is_a_record(api):
    await api.topic()
    headers = {"Content-Type": "application/x-ndjson"}
    answer = await api("POST", RECORDS, data=b'{"a": 1}\n\n"text"\n7\n', headers=headers)
    assert [offset["offset"] for offset in answer.body["offsets"]] == [0, 1, 2]
    assert [record.value for record in api.cluster.records("t")] == [b'{"a": 1}', b'"text"', b"7"]


@pytest.mark.parametrize("line", [b"[1,2]", b'[\n{"a":1},\n{"a":2}\n]'])
async def test_an_array_in_ndjson_is_not_stored_as_one_record(api, line):
    await api.topic()
    answer = await api("POST", RECORDS, data=b'{"a":0}\n' + line, headers={"Content-Type": "application/x-ndjson"})
    assert (answer.status, answer.body["error_code"], answer.body["outcome"]) == (400, 40002, "not_written")
    assert "value 2 of the body is an array" in answer.body["message"]
    assert api.cluster.records("t") == []


async def test_msgpack_carries_bytes_as_bytes(api):
    await api.topic(partitions=2)
    records = [
        {"key": b"\xff", "value": b"\0\1", "headers": [{"name": "h", "value": b"v"}], "partition_id": 1},
        {"value": "text", "timestamp": 7, "partition": 1},
        {"partition_id": 1},
    ]
    body = msgspec.msgpack.encode({"records": records})
    answer = await api("POST", RECORDS, data=body, headers={"Content-Type": "application/msgpack"})
    assert [(o["partition"], o["offset"]) for o in answer.body["offsets"]] == [(1, 0), (1, 1), (1, 2)]
    first, second, third = api.cluster.records("t", 1)
    assert (first.key, first.value, first.headers) == (b"\xff", b"\0\1", (("h", b"v"),))
    assert (second.value, second.timestamp_ms) == (b"text", 7)
    assert (third.key, third.value) == (None, None)


@pytest.mark.parametrize("count", [0, 1, 19, 20])
async def test_msgpack_keeps_any_number_of_headers_in_their_order(api, count):
    await api.topic()
    headers = [{"name": f"h{number % 3}", "value": b"%d" % number} for number in range(count)]
    headers[:1] = [{"name": "empty"}] * min(count, 1)
    body = msgspec.msgpack.encode({"records": [{"value": b"a", "headers": headers}, {"value": b"b"}]})
    await api("POST", RECORDS, data=body, headers={"Content-Type": "application/msgpack"})
    first, second = api.cluster.records("t", 0)
    assert list(first.headers) == [(header["name"], header.get("value")) for header in headers]
    assert (first.value, second.value, second.headers) == (b"a", b"b", ())


async def test_record_batches_pass_through_as_they_are(api):
    await api.topic(partitions=2)
    batch = build_batch([(b"k", b"v1", (), 5), (None, b"v2", [("h", b"x")], 6)])
    path = "/v3/clusters/-/topics/t/partitions/1/records"
    headers = {"Content-Type": "application/vnd.kafka.recordbatch"}
    answer = await api("POST", path, data=bytes(batch) * 2, headers=headers)
    assert answer.status == 200, answer
    assert tuple(answer.body[name] for name in ("base_offset", "last_offset", "record_count")) == (0, 3, 4)
    assert [record.value for record in api.cluster.records("t", 1)] == [b"v1", b"v2"] * 2
    answer = await api("POST", path, data=bytes(batch)[:-1], headers=headers)
    assert (answer.status, answer.body["error_code"]) == (400, 40002)
    assert (await api("POST", RECORDS, data=bytes(batch), headers=headers)).status == 400
    assert (await api("POST", RECORDS + "?partition_id=1", data=bytes(batch), headers=headers)).status == 200


async def test_a_partition_of_the_path_and_of_the_record_must_agree(api):
    await api.topic(partitions=2)
    path = "/v3/clusters/-/topics/t/partitions/1/records"
    assert (await api("POST", path, json={"partition_id": 1})).status == 200
    assert (await api("POST", path, json={})).body["partition_id"] == 1
    answer = await api("POST", path, json={"partition_id": 0})
    assert answer.status == 400
    assert "partition_id" in answer.body["message"]


async def test_a_conditional_append_is_refused_with_the_offset_that_it_met(api):
    await api.topic()
    assert (await api("POST", RECORDS + "?expected_offset=0", json={})).status == 200
    answer = await api("POST", RECORDS + "?expected_offset=0", json={})
    assert (answer.status, answer.body["error_code"], answer.body["outcome"]) == (412, 41201, "not_written")
    assert answer.body["log_end_offset"] == 1
    assert (await api("POST", RECORDS + "?expected_offset=1", json={})).status == 200


async def test_a_conditional_append_means_one_partition(api):
    await api.topic(partitions=2)
    entries = [{"id": str(i), "partition_id": i} for i in range(2)]
    answer = await api("POST", BATCH + "?expected_offset=0", json={"entries": entries})
    assert answer.status == 400
    assert "expected_offset" in answer.body["message"]


@pytest.mark.parametrize("header", ["Producer-Id", "Producer-Epoch", "Producer-Seq"])
async def test_what_is_not_supported_yet_is_refused_and_not_ignored(api, header):
    await api.topic()
    answer = await api("POST", RECORDS, json={}, headers={header: "1"})
    assert answer.status == 400
    assert header in answer.body["message"]


@pytest.mark.parametrize("acks", ["all", "-1", "0", "1"])
async def test_acks_are_a_query_parameter(api, acks):
    await api.topic()
    assert (await api("POST", f"{RECORDS}?acks={acks}&timeout=1000", json={})).status == 200


@pytest.mark.parametrize(
    ("query", "word"),
    [
        ("acks=2", "acks"),
        ("timeout=0", "timeout"),
        ("timeout=x", "timeout"),
        ("wait=1", "wait"),
        ("acks=1&acks=1", "acks"),
    ],
)
async def test_a_wrong_parameter_is_named(api, query, word):
    await api.topic()
    answer = await api("POST", f"{RECORDS}?{query}", json={})
    assert (answer.status, answer.body["error_code"]) == (400, 40002)
    assert word in answer.body["message"]


# -- S15: what is answered -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("failure", "status", "code", "outcome"),
    [
        (RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, "too few"), 503, 50003, "not_written"),
        (RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "disk full"), 507, 50003, "not_written"),
        (OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "who knows"), 503, 50003, "unknown"),
    ],
)
async def test_a_failed_produce_says_whether_anything_was_written(api, cluster, failure, status, code, outcome):
    await api.topic()
    cluster.nodes[0].append_failures.append(failure)
    answer = await api("POST", RECORDS, json={})
    assert (answer.status, answer.body["error_code"], answer.body["outcome"]) == (status, code, outcome)
    assert answer.headers["Retry-After"] == "1"
    cluster.nodes[0].append_failures.append(failure)
    answer = await api("POST", BATCH, json={"entries": [{"id": "a", "partition_id": 0}]})
    assert (answer.status, answer.body["outcome"]) == (status, outcome)


async def test_in_a_batch_every_entry_carries_its_own_outcome(api, cluster):
    await api.topic(partitions=2)
    cluster.nodes[0].append_failures.append(OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "who knows"))
    entries = [{"id": "a", "partition_id": 0}, {"id": "b", "partition_id": 1}]
    answer = await api("POST", BATCH, json={"entries": entries})
    assert answer.status == 207
    assert [success["id"] for success in answer.body["successes"]] == ["b"]
    assert [(f["id"], f["error_code"], f["outcome"]) for f in answer.body["failures"]] == [("a", 50003, "unknown")]


@waits_for_leaders
async def test_a_leader_that_is_just_being_made_known_is_waited_for(api, cluster):
    await api.topic()
    cluster.nodes[0].replica_failures += [RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "not yet")] * 3
    assert (await api("POST", RECORDS, json={})).status == 200


async def test_no_leader_is_worth_a_retry(api, cluster):
    await api.topic()
    cluster.nodes[0].replica_failures += [RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, "none")] * 1000
    answer = await api("POST", RECORDS, json={})
    assert (answer.status, answer.body["error_code"], answer.body["outcome"]) == (503, 50003, "not_written")
    assert answer.headers["Retry-After"] == "1"


class TestBounds:
    @pytest.fixture
    def settings(self):
        return quick(batch_records_max=10)

    async def test_a_request_has_a_bound_of_records(self, api):
        await api.topic()
        headers = {"Content-Type": "application/x-ndjson"}
        assert (await api("POST", RECORDS, data=b"1\n" * 10, headers=headers)).status == 200
        assert (await api("POST", RECORDS, data=b"1\n" * 11, headers=headers)).status == 422


@pytest.mark.parametrize("path", ["/v3/clusters/-/topics/{}/records", "/topics/{}"])
async def test_the_clusters_own_topics_are_not_for_clients_to_write(api, path):
    """A record there is what a coordinator believes of its groups."""
    await api.cluster.nodes[0].admin(CreateTopicRequest(name="__consumer_offsets", internal=True), timeout_s=10)
    answer = await api("POST", path.format("__consumer_offsets"), json={"records": [{"value": "x"}]})
    assert (answer.status, answer.body["error_code"]) == (400, 40002)
    assert api.cluster.records("__consumer_offsets") == []
