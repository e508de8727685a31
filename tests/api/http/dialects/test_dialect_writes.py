"""A write of v2 stores the keys that the dialect's product stores, in the partitions that the product chooses.

The expected keys are the output of Strimzi's bridge 1.1.0, orjson 3.11.7 and RapidJSON 1.1. The partitions are those
of that bridge, of librdkafka, and of aiokafka's murmur2.
"""

import json

import pytest

from api.http.dialects.table import DIALECTS
from tests.api.http.conftest import quick

STORED_KEYS = [
    # sent, Jackson, orjson, RapidJSON
    (r'"\uc11c\/"', '"서/"', '"서/"', '"서/"'),
    ('{ "b" : [null, true],\n"a": "1.50 x"}', *['{"b":[null,true],"a":"1.50 x"}'] * 3),
    (r'"\\u001f \u0022"', *[r'"\\u001f \""'] * 3),
    (r'"😀\ud83d\ude00"', r'"\uD83D\uDE00\uD83D\uDE00"', '"😀😀"', '"😀😀"'),
    (r'"\u001f\u0008"', r'"\u001F\b"', r'"\u001f\b"', r'"\u001F\b"'),
    ("[1.0,1.50,1e2,-0,-0.0,0.001]", *["[1.0,1.5,100.0,0,-0.0,0.001]"] * 3),
    ("[1e7,12345678.9]", "[1.0E7,1.23456789E7]", "[10000000.0,12345678.9]", "[10000000.0,12345678.9]"),
    ("[1e-4,1e-5]", "[1.0E-4,1.0E-5]", "[0.0001,0.00001]", "[0.0001,0.00001]"),
    ("[1e-6,1e-7]", "[1.0E-6,1.0E-7]", "[1e-6,1e-7]", "[0.000001,1e-7]"),
    ("[1e15,1e16]", "[1.0E15,1.0E16]", "[1000000000000000.0,1e+16]", "[1000000000000000.0,10000000000000000.0]"),
    ("[1e20,1e21]", "[1.0E20,1.0E21]", "[1e+20,1e+21]", "[100000000000000000000.0,1e21]"),
    ("[-9223372036854775809]", "[-9223372036854775809]", "[-9.223372036854776e+18]", "[-9223372036854776000.0]"),
]
COLUMNS = {"kraft": 0, "confluent": 1, "strimzi": 1, "karapace": 2, "pandaproxy": 3}
KEYS = ["서울", {"id": 7}, "Zürich", "😀", "ann"]
PARTITIONS = {
    "confluent": [4, 9, 9, 5, 4],
    "strimzi": [4, 9, 9, 5, 4],
    "karapace": [8, 7, 5, 6, 0],
    "pandaproxy": [0, 5, 5, 5, 4],
}


def under(*dialects):
    return pytest.mark.parametrize("settings", [quick(proxy_dialect=name) for name in dialects], ids=dialects)


async def write(api, records, form="json", path="/topics/t"):
    """Write records, which are a list or its JSON text."""
    text = records if isinstance(records, str) else json.dumps(records)
    headers = {"Content-Type": f"application/vnd.kafka.{form}.v2+json; charset=utf-8"}
    return await api("POST", path, data=f'{{"records":{text}}}'.encode(), headers=headers)


def partitions_in(answer):
    return [offset["partition"] for offset in answer.body["offsets"]]


@under(*DIALECTS)
async def test_json_keys_are_stored_with_the_bytes_of_the_product(api, settings):
    await api.topic()
    await write(api, "[" + ",".join(f'{{"key":{row[0]},"value":[1, 2]}}' for row in STORED_KEYS) + "]")
    stored = [(record.key.decode(), record.value) for record in api.cluster.records("t")]
    assert stored == [(row[COLUMNS[settings.proxy_dialect]], b"[1, 2]") for row in STORED_KEYS]


@under(*PARTITIONS)
async def test_a_key_goes_to_the_partition_of_the_product_in_every_spelling(api, settings):
    await api.topic(partitions=12)
    records = [*({"key": key} for key in KEYS), {"key": "ann", "partition": 11}]
    for text in (json.dumps(records), json.dumps(records, ensure_ascii=False, separators=(",", ":"))):
        assert partitions_in(await write(api, text)) == [*PARTITIONS[settings.proxy_dialect], 11]
    assert partitions_in(await write(api, [{"key": "ann"}], path="/topics/t/partitions/3")) == [3]


@under(*PARTITIONS)
async def test_plain_json_and_v3_keep_krafts_keys_and_partitions(api):
    await api.topic(partitions=12)
    await api("POST", "/topics/t", json={"records": [{"key": {"id": 7}, "partition": 0}]})
    await api("POST", "/v3/clusters/-/topics/t/partitions/0/records", json={"key": {"type": "JSON", "data": {"id": 7}}})
    assert [record.key for record in api.cluster.records("t")] == [b'{"id": 7}'] * 2
    assert partitions_in(
        await api(
            "POST", "/topics/t", data=b'{"records":[{"key":{"id":7}}]}', headers={"Content-Type": "application/json"}
        )
    ) == [9]


@under("strimzi", "karapace")
@pytest.mark.parametrize("form", ["json", "binary"])
async def test_a_header_has_its_name_in_key_or_name(api, form):
    await api.topic()
    await write(api, [{"key": None, "headers": [{"key": "a", "value": "MQ=="}, {"name": "b", "value": None}]}], form)
    assert [(record.key, list(record.headers)) for record in api.cluster.records("t")] == [
        (None, [("a", b"1"), ("b", None)])
    ]


@under("strimzi")
async def test_an_async_write_responds_without_offsets_unless_a_record_has_failed(api):
    await api.topic()
    assert (await write(api, [{"key": "서울", "value": "a"}], "text", "/topics/t?async=true")).status == 204
    assert [(record.key.decode(), record.value) for record in api.cluster.records("t")] == [("서울", b"a")]
    assert (await write(api, [{"value": "a"}], "text", "/topics/t?async=false")).status == 200
    partly = await write(api, [{"partition": 0}, {"partition": 1}], "text", "/topics/t?async=true")
    assert [offset["error_code"] for offset in partly.body["offsets"]] == [None, 40402]


@under("strimzi")
async def test_invalid_records_are_refused_with_their_field(api):
    await api.topic()
    for records, form, message in [
        ([{"headers": [{"value": "MQ=="}]}], "json", "headers[0]: a header needs either key or name"),
        ([{"headers": [{"key": "a", "name": "b"}]}], "json", "headers[0]: a header needs either key or name"),
        ('[{"headers":[{"key":"a","key":"b"}]}]', "json", "headers[0].key is given twice"),
        ([{"valeu": "a"}], "text", "records[0].valeu is not a field"),
        ([{"value": 7}], "text", "records[0].value must be a string"),
        ([{}, {"key": "k" * 20_000}], "json", "records[1].key has 20002 bytes"),
        (r'[{"key":"\udc00"}]', "json", "not valid JSON"),
        (r'[{"key":"\ud800 and more"}]', "json", "not valid JSON"),
    ]:
        answer = await write(api, records, form)
        assert (answer.status, answer.body["outcome"]) == (400, "not_written")
        assert message in answer.body["message"]
    assert api.cluster.records("t") == []


@under("kraft", "confluent", "pandaproxy")
async def test_a_write_for_another_product_is_refused_with_the_setting(api):
    await api.topic()
    for answer, status, dialects in [
        (await write(api, [{"headers": [{"key": "a"}]}]), 400, "karapace or strimzi"),
        (await write(api, [{"value": "a"}], "text"), 415, "strimzi"),
        (await write(api, [{"value": "a"}], path="/topics/t?async=true"), 400, "strimzi"),
    ]:
        assert answer.status == status
        assert f"http.proxy.dialect={dialects}," in answer.body["message"]
    assert api.cluster.records("t") == []
