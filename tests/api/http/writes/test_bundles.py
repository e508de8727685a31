"""A bundle writes each part as that part's own request would, and is refused whole before it writes anything."""

import asyncio

import msgspec
import pytest

from api.http.writes import bundles
from broker.errors import OutcomeUnknownError
from runtime.background.client_tasks import current_request
from tests.api.http.conftest import quick
from tests.api.http.harness.fake_node import FakeReplica
from wire.errors import ErrorCode
from wire.record_batch import build_batch

TOPIC = "/v3/clusters/-/topics/t"
PACKED = {"Content-Type": "application/msgpack"}
encode = msgspec.msgpack.encode


@pytest.fixture(autouse=True)
def no_stragglers(monkeypatch):
    """A stall of this process would otherwise make the outcome of the later parts unknown."""
    monkeypatch.setattr(bundles, "STRAGGLER_WAIT_S", 60)


def packed(partition, *records, sequence=0):
    rows = [record if isinstance(record, dict) else {"value": record} for record in records]
    producer = {"producer_id": 7, "producer_epoch": 0, "base_sequence": sequence}
    return {"partition_id": partition, "body": encode({"records": rows}), "producer": producer}


def batch(partition, *values, producer_id=8):
    records = [(None, value, (), 7) for value in values]
    built = build_batch(records, producer_id=producer_id, producer_epoch=0, base_sequence=0)
    return {"partition_id": partition, "body": bytes(built)}


def post(api, *parts, headers=PACKED):
    return api("POST", f"{TOPIC}/records:bundle", data=encode({"parts": parts}), headers=headers)


def stored(api, partitions_count):
    return [[record.value for record in api.cluster.records("t", at)] for at in range(partitions_count)]


async def test_parts_are_forwarded_to_their_leaders_and_a_second_copy_writes_nothing(two_nodes):
    api = two_nodes
    await api.replicated("t", [[1], [2], [2]])
    parts = packed(1, b"a", {"value": "b", "headers": [{"name": "h"}]}), batch(2, b"c"), packed(0, b"d")
    expected = [{"outcome": "written", "offset": 0, "leader_id": leader_id} for leader_id in (2, 2, 1)]
    for _ in range(2):
        assert (await post(api, *parts)).body == {"results": expected}
    assert stored(api, 3) == [[b"d"], [b"a", b"b"], [b"c"]]
    alone = {**PACKED, "Producer-Id": "7", "Producer-Epoch": "0", "Producer-Seq": "0"}
    repeated = await api("POST", f"{TOPIC}/partitions/1/records", data=parts[0]["body"], headers=alone)
    assert repeated.body["duplicate"] is True


async def test_a_part_that_fails_takes_no_other_with_it(api):
    await api.topic(partitions=5, max_message_bytes="200")
    unknown_partition = packed(9, b"x")
    gap = packed(3, b"x", sequence=5)
    await post(api, packed(3, b"first"))
    answer = await post(api, packed(0, bytes(300)), packed(1, {"value": 1}), packed(2, b"good"), gap, unknown_partition)
    assert [(result["outcome"], result.get("error_code")) for result in answer.body["results"]] == [
        ("not_written", 413),
        ("not_written", 40002),
        ("written", None),
        ("not_written", 40901),
        ("not_written", 40402),
    ]
    assert stored(api, 4) == [[], [], [b"good"], [b"first"]]


@pytest.mark.parametrize("settings", [quick(batch_records_max=10)], ids=[""])
async def test_a_malformed_or_oversized_bundle_writes_no_part(api, monkeypatch):
    monkeypatch.setattr(bundles, "RECORDS_AND_HEADERS_MAX", 20)
    await api.topic(partitions=3)
    headers = {"headers": [{"name": "h"}] * 9}
    for parts, status, words in [
        ([packed(0, b"again")], 400, "same partition"),
        ([packed(1, b"x") | {"body": b"\xc1"}], 400, "parts[1].body"),
        ([packed(1)], 422, "parts[1].body is empty"),
        ([packed(1, b"x", sequence=-1)], 400, "base_sequence"),
        ([batch(1, b"x", producer_id=-1)], 400, "producer id"),
        ([batch(1, b"x") | {"body": batch(1, b"x")["body"] * 2}], 400, "exactly one"),
        ([batch(1, b"x") | {"body": bytes(100)}], 400, "parts[1].body"),
        ([packed(1, *[b"x"] * 5), batch(2, *[b"x"] * 5)], 422, "at most 10"),
        ([packed(1, headers), packed(2, headers)], 422, "records and headers"),
        ([packed(at, b"x") for at in range(1, 501)], 400, "500"),
    ]:
        answer = await post(api, packed(0, b"good"), *parts)
        assert (answer.status, answer.body["outcome"]) == (status, "not_written"), words
        assert words in answer.body["message"]
    numbered = {**PACKED, "Producer-Id": "7", "Producer-Epoch": "0", "Producer-Seq": "0"}
    assert (await post(api, packed(0, b"good"), headers=numbered)).status == 400
    assert (await post(api, packed(0, b"good"), headers={"Content-Type": "application/json"})).status == 415
    assert stored(api, 3) == [[], [], []]


async def test_s15_a_part_that_stalls_or_may_be_written_is_unknown(api, monkeypatch):
    append, requests = FakeReplica.append, []
    is_written = asyncio.Event()

    async def append_badly(replica, buffer, **options):
        requests.append(current_request())
        if b"stalls" in buffer:
            await asyncio.Event().wait()
        if b"lost" in buffer:
            await is_written.wait()  # the first part to end starts the short wait for the others
            raise OutcomeUnknownError(ErrorCode.UNKNOWN_SERVER_ERROR, "a bug")
        appended = await append(replica, buffer, **options)
        is_written.set()
        return appended

    monkeypatch.setattr(FakeReplica, "append", append_badly)
    monkeypatch.setattr(bundles, "STRAGGLER_WAIT_S", 0.02)
    await api.topic(partitions=3)
    answer = await post(api, packed(0, b"stalls"), packed(1, b"lost"), packed(2, b"good"))
    assert [result["outcome"] for result in answer.body["results"]] == ["unknown", "unknown", "written"]
    assert api.cluster.context(1).in_flight.held_bytes >= 0
    assert requests[0] is not None, "the parts' tasks wait in the fair queue"
    assert all(request is requests[0] for request in requests)
