"""The v2 routes speak as the REST proxies do that people know."""

import base64

import msgpack
import msgspec
import pytest

from kraft_log.core.partitioner import partition_for_key
from wire.errors import ErrorCode, RefusedError

JSON_V2 = {"Content-Type": "application/vnd.kafka.json.v2+json"}
BINARY_V2 = {"Content-Type": "application/vnd.kafka.binary.v2+json"}


async def test_json_values_are_stored_as_their_text_and_come_back_as_json(api):
    await api.topic()
    body = b'{"records":[{"key": "k", "value": {"a": 1.0}}, {"value": "text"}, {"value": null}, {"value": 12}, {}]}'
    answer = await api("POST", "/topics/t", data=body, headers=JSON_V2)
    assert answer.status == 200
    assert answer.body == {
        "offsets": [
            {"partition": 0, "offset": n, "error_code": None, "error": None, "outcome": None} for n in range(5)
        ],
        "key_schema_id": None,
        "value_schema_id": None,
    }
    stored = [(record.key, record.value) for record in api.cluster.records("t")]
    assert stored == [(b'"k"', b'{"a": 1.0}'), (None, b'"text"'), (None, None), (None, b"12"), (None, None)]
    fetched = await api("GET", "/topics/t/partitions/0/records?offset=0")
    assert fetched.body[0] == {"topic": "t", "key": "k", "value": {"a": 1.0}, "partition": 0, "offset": 0}
    assert [record["value"] for record in fetched.body] == [{"a": 1.0}, "text", None, 12, None]
    assert fetched.headers["Content-Type"] == "application/vnd.kafka.json.v2+json"


async def test_binary_values_are_base64(api):
    await api.topic()
    value = base64.b64encode(b"\xff\0").decode()
    answer = await api(
        "POST", "/topics/t", data=msgspec.json.encode({"records": [{"value": value}]}), headers=BINARY_V2
    )
    assert answer.status == 200
    assert api.cluster.records("t")[0].value == b"\xff\0"
    path = "/topics/t/partitions/0/records?offset=0&timeout=1000&max_bytes=100000"
    fetched = await api("GET", path, headers={"Accept": "application/vnd.kafka.binary.v2+json"})
    assert fetched.body[0]["value"] == value
    refused = await api("GET", path)
    assert (refused.status, refused.body["error_code"]) == (422, 42207)
    assert "binary.v2" in refused.body["message"]


@pytest.mark.parametrize(
    "content_type",
    ["application/json", "application/json; charset=utf-8", "APPLICATION/JSON", "application/x-www-form-urlencoded",
     "application/vnd.kafka.v2+json", "application/vnd.kafka.json.v2+json; charset=utf-8"],
)  # fmt: skip
async def test_plain_json_is_accepted(api, content_type):
    await api.topic()
    headers = {"Content-Type": content_type}
    answer = await api("POST", "/topics/t", data=b'{"records":[{"value":1}]}', headers=headers)
    assert (answer.status, api.cluster.records("t")[0].value) == (200, b"1")


async def test_an_unknown_format_is_refused_with_what_is_there(api):
    await api.topic()
    headers = {"Content-Type": "application/vnd.kafka.thrift.v2+json"}
    answer = await api("POST", "/topics/t", data=b"{}", headers=headers)
    assert (answer.status, answer.body["error_code"]) == (415, 415)
    assert "application/vnd.kafka.json.v2+json" in answer.body["message"]


async def test_records_go_where_they_say_or_where_their_key_says(api):
    await api.topic(partitions=5)
    body = {"records": [{"value": 1, "partition": 3}, {"key": "a", "value": 2}, {"value": 3}, {"value": 4}]}
    answer = await api("POST", "/topics/t", json=body, headers=JSON_V2)
    first, second, third, fourth = [offset["partition"] for offset in answer.body["offsets"]]
    assert (first, second) == (3, partition_for_key(b'"a"', 5))
    assert fourth == third


async def test_a_partition_in_the_path(api):
    await api.topic(partitions=2)
    answer = await api(
        "POST", "/topics/t/partitions/1", json={"records": [{"value": 1}, {"value": 2}]}, headers=JSON_V2
    )
    assert [(o["partition"], o["offset"]) for o in answer.body["offsets"]] == [(1, 0), (1, 1)]
    offsets = await api("GET", "/topics/t/partitions/1/offsets")
    assert offsets.body == {"beginning_offset": 0, "end_offset": 2}
    conflicting = {"records": [{"value": 1, "partition": 0}]}
    assert (await api("POST", "/topics/t/partitions/1", json=conflicting, headers=JSON_V2)).status == 400


async def test_msgpack_without_base64(api):
    await api.topic()
    headers = {"Content-Type": "application/msgpack"}
    body = msgspec.msgpack.encode({"records": [{"key": b"\xff", "value": "text"}]})
    assert (await api("POST", "/topics/t", data=body, headers=headers)).status == 200
    path = "/topics/t/partitions/0/records?offset=0"
    fetched = await api("GET", path, headers={"Accept": "application/msgpack"})
    assert [(r["key"], r["value"]) for r in msgpack.unpackb(fetched.body)] == [(b"\xff", b"text")]


async def test_some_failed_is_200_with_each_failure_all_failed_is_the_first_ones_status(api, cluster):
    await api.topic(partitions=2)
    body = {"records": [{"value": 1, "partition": 0}, {"value": 2, "partition": 9}]}
    answer = await api("POST", "/topics/t", json=body, headers=JSON_V2)
    assert answer.status == 200
    good, bad = answer.body["offsets"]
    assert (good["offset"], good["error_code"]) == (0, None)
    assert (bad["offset"], bad["error_code"], bad["outcome"]) == (None, 40402, "not_written")
    answer = await api("POST", "/topics/t", json={"records": [{"value": 2, "partition": 9}]}, headers=JSON_V2)
    assert (answer.status, answer.body["error_code"]) == (404, 40402)
    cluster.nodes[0].append_failures = [RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, "too few")] * 2
    body = {"records": [{"value": 1, "partition": 0}, {"value": 2, "partition": 1}]}
    answer = await api("POST", "/topics/t", json=body, headers=JSON_V2)
    assert (answer.status, answer.body["error_code"]) == (503, 50003)


async def test_topics_partitions_and_brokers_are_listed(api):
    await api.topic("b", partitions=2)
    await api.topic("a", retention_ms="5")
    assert (await api("GET", "/topics")).body == ["a", "b"]
    topic = (await api("GET", "/topics/b")).body
    assert (topic["name"], [partition["partition"] for partition in topic["partitions"]]) == ("b", [0, 1])
    assert topic["partitions"][0]["replicas"][0] == {"broker": 1, "leader": True, "in_sync": True}
    assert (await api("GET", "/topics/a")).body["configs"] == {"retention.ms": "5"}
    assert (await api("GET", "/topics/b/partitions")).body == topic["partitions"]
    assert (await api("GET", "/topics/b/partitions/1")).body == topic["partitions"][1]
    assert (await api("GET", "/brokers")).body == {"brokers": [1]}


async def test_unknown_topics_and_partitions_have_their_codes(api):
    await api.topic()
    for method, path, code in (
        ("GET", "/topics/none", 40401),
        ("POST", "/topics/none", 40401),
        ("GET", "/topics/t/partitions/1", 40402),
        ("POST", "/topics/t/partitions/1", 40402),
        ("GET", "/topics/t/partitions/1/records", 40402),
        ("GET", "/topics/t/partitions/1/offsets", 40402),
    ):
        answer = await api(method, path)
        assert (answer.status, answer.body["error_code"]) == (404, code), path
