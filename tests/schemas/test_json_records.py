"""JSON in and JSON out over HTTP, streams and searches; and topics that validate (C3)."""

import asyncio
import base64
import json
import os
import signal
import uuid

import pytest

from schemas.framing import prefix_of
from tests.api.http.harness.real_groups import C
from tests.api.kafka.harness.raw_client import RawClient
from tests.schemas.examples import ENDLESS_NULLS, ORDER, ORDER_WITH_NOTE, ORDERS, record, text_of
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import Compression, build_batch

pytestmark = pytest.mark.asyncio(loop_scope="module")

TEA = {"id": 1, "item": "tea"}
TEA_IN_AVRO = b"\x02\x06tea"
TYPES = {"AVRO": "AVRO", "JSON": "JSONSCHEMA", "PROTOBUF": "PROTOBUF"}
OCTETS = {"Content-Type": "application/octet-stream"}
VALIDATES = {"confluent_value_schema_validation": "true"}


async def topic_with(api, name, schema, kind="AVRO", **configs):
    """A topic that node 1 leads; returns the id of the schema of its values."""
    await api.replicated(name, [[1]], **configs)
    await api.cluster.led(name, 1)
    return await api.register(f"{name}-value", schema, kind)


def binary(content):
    return {"type": "BINARY", "data": base64.b64encode(content).decode()}


@pytest.mark.parametrize("kind", ORDERS)
async def test_json_is_written_read_and_searched_by_the_latest_schema(api, name, kind):
    schema_id = await topic_with(api, name, ORDERS[kind], kind)
    for item in ("tea", "coffee"):
        receipt = (await api.write(name, json={"value": {"data": {"id": 1, "item": item}}}, node=2)).body["value"]
    assert tuple(receipt[key] for key in ("type", "schema_id", "subject", "schema_version")) == (
        TYPES[kind],
        schema_id,
        f"{name}-value",
        1,
    )
    expected = {"type": TYPES[kind], "data": TEA, "schema_id": schema_id}
    assert (await api.decoded(name))[0] == expected
    path = f"{C}/topics/{name}"
    consumed = await api.ok("POST", f"{path}/partitions/-/records:consume?format=schema", json={"from_beginning": True})
    assert consumed["partition_data_list"][0]["records"][0]["value"] == expected
    for search, count in (("", 2), ("&json=item:tea", 1), ("&contains=tea%22", 1), ("&json=id>1", 0)):
        address = f"{path}/records:stream?offset=earliest&timeout=0&format=schema{search}"
        async with api.cluster.client.get(
            api.cluster.url(address), headers={"Accept": "application/x-ndjson"}
        ) as answer:
            values = [
                one["value"] for one in map(json.loads, (await answer.read()).split(b"\n")[:-1]) if "value" in one
            ]
        assert (len(values), values[:1]) == (count, [expected][:count]), search
    address = f"{path}/records:stream?offset=earliest&timeout=0&format=binary&search_decoded=1&json=item:coffee"
    async with api.cluster.client.get(api.cluster.url(address), headers={"Accept": "application/x-ndjson"}) as answer:
        found = [line for line in map(json.loads, (await answer.read()).splitlines()) if "value" in line]
    assert found == (await api.ok("GET", f"{path}/partitions/0/records?offset=1&format=binary"))["records"]


@pytest.mark.ci
async def test_each_way_to_name_a_schema_makes_the_bytes_of_a_serializer(api, name):
    schema_id = await topic_with(api, name, ORDER)
    await api.register(f"{name}-value", ORDER_WITH_NOTE)
    ways = [
        {"schema_id": schema_id},
        {"schema_version": 1},
        {"subject": f"{name}-value", "schema_version": 1, "type": "AVRO"},
        {"type": "AVRO", "schema": text_of(ORDER)},
    ]
    records = [{"key": {"type": "STRING", "data": "k"}, "value": {"data": TEA, **way}} for way in ways]
    await api.write(name, data="\n".join(map(json.dumps, records)), headers={"Content-Type": "application/json"})
    await api.write(name, json={"value": {"data": None}})
    entries = [{"topic_name": name, **records[0]}]
    await api.ok("POST", f"{C}/records:batch", json={"atomic": True, "entries": entries})
    stored = base64.b64encode(prefix_of(schema_id) + TEA_IN_AVRO).decode()
    found = (await api.fetch(name, query="format=binary")).body["records"]
    assert [one["value"] and one["value"]["data"] for one in found] == [stored] * 4 + [None, stored]


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("value", "status", "reason"),
    [
        ({"data": {"id": "1", "item": ""}}, 422, "does not fit schema"),
        ({"data": TEA, "schema_id": 999_999}, 422, "Schema 999999 not found"),
        ({"data": TEA, "type": "PROTOBUF"}, 422, "of the type AVRO, not PROTOBUF"),
        ({"data": 1, "type": "AVRO", "schema": '"int"'}, 422, "incompatible"),
        ({"data": TEA, "schema_id": 1, "schema_version": 1}, 400, "one of schema_id"),
        ({"data": "a", "type": "STRING", "schema_id": 1}, 400, "takes no schema"),
        ({"data": TEA, "schema_idd": 1}, 400, "not a field"),
    ],
)
async def test_an_entry_that_does_not_fit_fails_alone(api, name, value, status, reason):
    await topic_with(api, name, ORDER)
    refused = await api.write(name, json={"value": value})
    assert (refused.status, refused.body["outcome"]) == (status, "not_written")
    assert reason in refused.body["message"]
    if "schema_idd" not in value:
        entries = [{"id": "bad", "value": value}, {"id": "good", "value": {"data": TEA}}]
        answer = (await api("POST", f"{C}/topics/{name}/records:batch", json={"entries": entries})).body
        assert [[one["id"] for one in answer[key]] for key in ("successes", "failures")] == [["good"], ["bad"]]


async def test_a_payload_larger_than_its_json_is_still_split_into_batches(api, name):
    await topic_with(api, name, record(("text", "string", "x" * 600)), max_message_bytes="1000")
    entries = [{"id": str(index), "value": {"data": {}}} for index in range(3)]
    assert (await api("POST", f"{C}/topics/{name}/records:batch", json={"entries": entries})).body["failures"] == []


@pytest.mark.ci
async def test_v2_writes_and_reads_the_json_of_avro(api, name):
    await api.ready(name, 1)
    kind, value = "application/vnd.kafka.avro.v2+json", TEA | {"note": {"string": "hot"}}
    body = {"value_schema": text_of(ORDER_WITH_NOTE), "key_schema": '"int"', "records": [{"key": 5, "value": value}]}
    written = await api.ok("POST", f"/topics/{name}", json=body, headers={"Content-Type": kind})
    assert [one["schema_id"] for one in await api.decoded(name)] == [written["value_schema_id"]]
    expected = [{"topic": name, "key": 5, "value": value, "partition": 0, "offset": 0}]
    assert await api.ok("GET", f"/topics/{name}/partitions/0/records", headers={"Accept": kind}) == expected
    await api.ok("POST", f"/consumers/{name}", json={"name": "a", "format": "avro", "auto.offset.reset": "earliest"})
    await api(
        "POST", f"/consumers/{name}/instances/a/assignments", json={"partitions": [{"topic": name, "partition": 0}]}
    )
    assert await api.ok("GET", f"/consumers/{name}/instances/a/records?timeout=20000") == expected


@pytest.mark.ci
async def test_a_worker_of_a_queue_gets_its_job_decoded(api, name):
    schema_id = await topic_with(api, name, ORDER)
    await api(
        "POST",
        f"{C}/groups/{name}/configs:alter",
        json={"data": [{"name": "share.auto.offset.reset", "value": "earliest"}]},
    )
    await api.write(name, json={"value": {"data": TEA}})
    wanted = {"topics": [name], "timeout": 30_000}
    [job] = (await api.ok("POST", f"{C}/share-groups/{name}/records:acquire?format=schema", json=wanted))["records"]
    assert job["value"] == {"type": "AVRO", "data": TEA, "schema_id": schema_id}


async def test_what_cannot_be_decoded_is_shown_as_stored_with_the_reason(api, name):
    schema_id = await topic_with(api, name, ORDER)
    guid = uuid.UUID((await api.ok("GET", f"/schemas/ids/{schema_id}"))["guid"])
    header = {"name": "__value_schema_id", "value": base64.b64encode(b"\x01" + guid.bytes).decode()}
    await api.write(name, json={"headers": [header], "value": binary(TEA_IN_AVRO)})
    for content in (b"text", prefix_of(999_999) + b"\xff", prefix_of(schema_id) + b"\xff"):
        await api.write(name, data=content, headers=OCTETS)
    by_header, text, unknown, broken = await api.decoded(name)
    assert (by_header, text) == (
        {"type": "AVRO", "data": TEA, "schema_id": schema_id},
        {"type": "STRING", "data": "text"},
    )
    assert (unknown["type"], unknown["schema_id"]) == ("BINARY", 999_999)
    assert "does not exist" in unknown["error"]
    assert broken["type"] == "BINARY"
    assert "payload" in broken["error"]
    assert (await api.decoded(name, "&max_value_bytes=5"))[0] == {
        "type": "STRING",
        "data": '{"id"',
        "size": 21,
        "schema_id": schema_id,
    }


async def test_an_answer_ends_when_its_json_is_large_and_loses_no_record(api, name, monkeypatch):
    monkeypatch.setattr("api.http.reads.schema_decoding.DECODED_BYTES_MAX", 30)
    await topic_with(api, name, ORDER)
    entries = [
        {
            "id": str(n),
            "value": {
                "type": "AVRO",
                "data": TEA,
                "subject": f"{name}-{n}",
                "schema": text_of(record(("id", "long"), ("item", "string"), doc=str(n))),
            },
        }
        for n in range(5)
    ]
    await api("POST", f"{C}/topics/{name}/records:batch", json={"entries": entries})
    pages, offset = [], 0
    while offset < 5:
        page = (await api.fetch(name, query=f"format=schema&offset={offset}")).body
        pages.append([one["offset"] for one in page["records"] if one["value"]["data"] == TEA])
        offset = page["next_offset"]
    assert pages == [[0, 1], [2, 3], [4]]


async def test_ten_bytes_that_never_end_cost_their_record_and_not_the_node(api, name):
    schema_id = await topic_with(api, name, ENDLESS_NULLS[0])
    for payload in (b"\x02\x00", ENDLESS_NULLS[1], b"\x00"):
        await api.write(name, data=prefix_of(schema_id) + payload, headers=OCTETS)
    assert [None if "error" in one else one["data"] for one in await api.decoded(name)] == [[None], None, []]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("number", "is_blamed"), [(signal.SIGPROF, True), (signal.SIGKILL, False)])
async def test_a_worker_that_ends_is_replaced(api, name, number, is_blamed):
    await topic_with(api, name, ORDER)
    assert (await api.write(name, json={"value": {"data": TEA}})).status == 200
    worker = api.cluster.running_nodes[0].schemas.converter
    os.kill(worker._process.pid, signal.SIGSTOP)
    writing = asyncio.create_task(api.write(name, json={"value": {"data": TEA}}))
    while worker._fair_lock._holder is None:  # noqa: ASYNC110 - nothing announces it
        await asyncio.sleep(0.001)
    os.kill(worker._process.pid, number)
    if is_blamed:
        os.kill(worker._process.pid, signal.SIGCONT)
    assert (await writing).status == (422 if is_blamed else 503)
    assert (await api.write(name, json={"value": {"data": TEA}})).status == 200


async def produce(api, topic, *values, compression=Compression.NONE, headers=(), **stamp):
    """Over the Kafka protocol; returns the answer for the partition."""
    batch = build_batch([(None, value, headers, 1) for value in values], compression=compression, **stamp)
    request = ProduceRequest(
        None, -1, 30_000, [TopicProduceData(topic, partition_data=[PartitionProduceData(0, batch)])]
    )
    client = await RawClient.connect(api.cluster.members[1].listener.port)
    try:
        return (await client.ask(ApiKey.PRODUCE, request, 9)).responses[0].partition_responses[0]
    finally:
        client.close()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("compression", [Compression.NONE, Compression.GZIP])
async def test_a_topic_that_validates_names_each_record_without_its_schema(api, name, compression):
    good = prefix_of(await topic_with(api, name, ORDER, **VALIDATES)) + b"any payload"
    foreign = prefix_of(await api.register("other", "int")) + b"\x02"
    refused = await produce(api, name, good, b"garbage", None, foreign, b"", compression=compression)
    assert (refused.error_code, [one.batch_index for one in refused.record_errors]) == (
        ErrorCode.INVALID_RECORD,
        [1, 3, 4],
    )
    assert (
        (accepted := await produce(api, name, good, None, compression=compression)).error_code,
        accepted.base_offset,
    ) == (0, 0)
    assert (await produce(api, name, *[good] * 3000, b"garbage")).error_code == ErrorCode.INVALID_RECORD
    await api.ok("PUT", f"/config/{name}-value", json={"compatibility": "NONE"})
    await api.register(f"{name}-value", "int", node=2)
    assert (await produce(api, name, foreign)).error_code == 0, "the node asks again before it refuses"


@pytest.mark.ci
async def test_a_header_that_names_a_schema_counts_instead_of_the_first_bytes(api, name):
    good, foreign = prefix_of(await topic_with(api, name, ORDER, **VALIDATES)), prefix_of(2**30)
    guid = b"\1" + uuid.UUID((await api.ok("GET", f"/subjects/{name}-value/versions/1"))["guid"]).bytes
    for value, header, named, passes in (
        2
        * [  # the second time the node knows the schema
            (good, "trace", foreign, True),
            (foreign, "trace", good, False),
            (foreign, "__value_schema_id", good, True),
            (foreign, "__value_schema_id", guid, True),
            (foreign, "__key_schema_id", guid, False),
            (good, "__value_schema_id", foreign, False),
            (good, "__value_schema_id", guid[:-1], False),
            (good, "__value_schema_id", b"", True),
        ]
    ):
        assert (not (await produce(api, name, value, headers=[(header, named)])).error_code) == passes, (header, named)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("node", [1, 2], ids=["leader", "other"])
async def test_no_route_passes_garbage(api, name, node):
    prefix = prefix_of(await topic_with(api, name, ORDER, **VALIDATES, schema_validation_payload="true"))
    bad, good = binary(prefix + b"\x02"), binary(prefix + TEA_IN_AVRO)
    entries = [{"id": "bad", "value": bad}, {"id": "good", "value": good}]
    answer = (await api("POST", f"{C}/topics/{name}/records:batch", json={"entries": entries}, node=node)).body
    assert [(one["id"], "does not fit schema" in one["message"]) for one in answer["failures"]] == [("bad", True)]
    atomic = {"atomic": True, "entries": [{"topic_name": name, "value": one} for one in (good, bad)]}
    refused = await api("POST", f"{C}/records:batch", json=atomic, node=node)
    assert [one["index"] for one in refused.body["record_errors"]] == [1]
    assert (await api("POST", f"/topics/{name}", json={"records": [{"value": TEA}]}, node=node)).status == 400
    batch, headers = build_batch([(None, b"garbage", (), 1)]), {"Content-Type": "application/vnd.kafka.recordbatch"}
    assert (
        await api("POST", f"{C}/topics/{name}/partitions/0/records", data=batch, headers=headers, node=node)
    ).status == 400
    assert [one["data"] for one in await api.decoded(name)] == [TEA]


async def test_without_the_registry_nothing_passes_and_nothing_overtakes_the_retry(api, name, monkeypatch):
    good = prefix_of(await topic_with(api, name, record(name=name), **VALIDATES))
    producer = {"producer_id": 77, "producer_epoch": 0}

    async def fail(_call):
        raise RefusedError(ErrorCode.NOT_COORDINATOR, "it is moving")

    with monkeypatch.context() as patch:
        patch.setattr(api.cluster.running_nodes[0].schemas, "_send", fail)
        patch.setattr("broker.schemas.validation.WAIT_S", 0.05)
        assert (await produce(api, name, good, **producer, base_sequence=0)).error_code == ErrorCode.NOT_ENOUGH_REPLICAS
    overtaking = await produce(api, name, good, **producer, base_sequence=1)
    assert overtaking.error_code == ErrorCode.NOT_ENOUGH_REPLICAS
    assert (await produce(api, name, good, **producer, base_sequence=0)).error_code == 0
