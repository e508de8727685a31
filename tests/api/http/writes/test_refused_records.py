"""A refused record is named and costs no other, and a node's own joining or compression gets no record refused."""

import base64
import io
import json
import random

import pytest
import pytest_asyncio

from api.http.settings import HttpSettings
from api.http.writes import lines
from metadata.requests import AlterConfigsRequest, ConfigChange
from tests.api.http.conftest import Api
from tests.api.http.harness.raw_connection import RawConnection
from tests.clusters import RealCluster
from tests.waiting import until
from wire.record_batch import Compression, build_batch, iterate_batches

pytestmark = pytest.mark.asyncio(loop_scope="module")
C = "/v3/clusters/-"
LEADER, OTHER = 1, 2
THROUGH = pytest.mark.parametrize("node", [LEADER, OTHER])
RECORD_LIMIT = {"compression_type": "zstd", "max_decompressed_message_bytes": "10000"}
LARGE_AND_CHECKED = {"max_message_bytes": str(16 << 20), "message_timestamp_before_max_ms": "86400000"}
ZEROS = b"0" * (9 << 20)
NOISE = random.Random(1).randbytes(15_000).replace(b"\n", b"n")
BATCHES = {"Content-Type": "application/vnd.kafka.recordbatch"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000"]
    async with RealCluster(tmp_path_factory.mktemp("refused"), 3, settings, http=HttpSettings()) as cluster:
        yield Api(cluster)


@pytest.fixture
def topic(request):
    return "".join(filter(str.isalnum, request.node.name))


async def create(api, name, **configs):
    await api.replicated(name, [[LEADER]], **configs)
    await api.cluster.led(name, 1)


async def alter(api, name, key, value):
    nodes = api.cluster.running_nodes
    change = AlterConfigsRequest(name=name, changes=(ConfigChange(name=key, value=value),))
    await nodes[0].admin(change, timeout_s=30)
    await until(lambda: all(node.image.topic(name).configs.get(key) == value for node in nodes))


def entries_of(values, **fields):
    contents = [{"type": "BINARY", "data": base64.b64encode(value).decode()} for value in values]
    key = {"type": "STRING", "data": "k"}
    return [{"id": str(index), "key": key, "value": value, **fields} for index, value in enumerate(contents)]


async def write(api, name, values, *, headers=(), node=LEADER):
    """Return the error code and the message of each refused value, by its index."""
    body = io.BytesIO(json.dumps({"entries": entries_of(values, partition_id=0)}).encode())
    headers = {"Content-Type": "application/json", **dict(headers)}
    answer = await api("POST", f"{C}/topics/{name}/records:batch", data=body, headers=headers, node=node)
    assert answer.status == 207, answer
    return {int(failure["id"]): (failure["error_code"], failure["message"]) for failure in answer.body["failures"]}


async def idempotence(api):
    producer_id = (await api("POST", f"{C}/producers", json={})).body["producer_id"]
    return {"Producer-Id": str(producer_id), "Producer-Epoch": "0", "Producer-Seq": "0"}


def replica_of(api, name):
    node = api.cluster.members[LEADER].node
    return node.replica(node.image.topic(name).topic_id, 0)


async def stored(api, name):
    fetched = await replica_of(api, name).fetch(0, max_bytes=64 << 20)
    return [record.value for batch in iterate_batches(fetched.slice.data) for record in batch.records()]


@THROUGH
async def test_a_line_above_the_limit_for_compressed_records_is_stored_once_in_parts(nodes, topic, node):
    await create(nodes, topic, **RECORD_LIMIT)
    before = [b"line %d %b" % (number, b"x" * 100) for number in range(6000)]
    body = b"\n".join([*before, b"0" * 15_000, NOISE, b"1" * 20_000, b"after"])
    answer = await nodes("POST", f"{C}/topics/{topic}/lines", data=body, node=node)
    assert (answer.status, answer.body) == (200, {"stored": 6004, "left_out": 0})
    values = await stored(nodes, topic)
    assert (values[:6000], b"".join(values)) == (before, body.replace(b"\n", b""))
    assert not {b"0" * 15_000, b"1" * 20_000} & {*values}


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("max.decompressed.message.bytes", "100"),
        ("max.message.bytes", "70"),
        ("cleanup.policy", "compact"),
    ],
)
async def test_a_line_that_a_changed_setting_refuses_gets_503_and_is_not_left_out(
    nodes, topic, monkeypatch, key, value
):
    monkeypatch.setattr(lines, "PART_BYTES", 1)
    await create(nodes, topic, **RECORD_LIMIT)
    async with RawConnection(nodes.cluster.members[OTHER].http.port) as connection:
        await connection.send_head("POST", f"{C}/topics/{topic}/lines", "Transfer-Encoding: chunked")
        await connection.send_chunk(b"first line of the body\n")
        await until(lambda: replica_of(nodes, topic).high_watermark == 1)
        await alter(nodes, topic, key, value)
        await connection.send_chunk(b"0" * 5000 + b"\n")
        head = await connection.read_head()
        assert (head.status, key.encode() in await connection.read_body(head)) == (503, True)


@THROUGH
async def test_each_record_gets_the_outcome_that_it_gets_alone(nodes, topic, node):
    await create(nodes, topic, max_message_bytes="16000", **RECORD_LIMIT)
    values = [b"a" * 500, b"0" * 12_000, NOISE, b"b" * 500, NOISE + NOISE[::-1], b"1" * 12_000, b"c"]
    failures = await write(nodes, topic, values, node=node)
    assert {index: code for index, (code, _) in failures.items()} == {1: 40002, 4: 413, 5: 40002}
    assert "max.decompressed.message.bytes" in failures[1][1]
    assert "max.message.bytes" in failures[4][1]
    assert await stored(nodes, topic) == [values[index] for index in (0, 2, 3, 6)]


async def test_an_idempotent_batch_is_not_compressed_if_that_would_get_a_record_refused(nodes, topic):
    await create(nodes, topic, **RECORD_LIMIT)
    values = [b"0" * 5000, NOISE]
    assert await write(nodes, topic, values, headers=await idempotence(nodes)) == {}
    assert await stored(nodes, topic) == values


async def test_s15_a_written_idempotent_batch_is_not_refused_after_the_limit_for_its_record_has_fallen(nodes, topic):
    await create(nodes, topic, **RECORD_LIMIT)
    headers = await idempotence(nodes)
    assert await write(nodes, topic, [b"0" * 5000], headers=headers) == {}
    await alter(nodes, topic, "max.decompressed.message.bytes", "100")
    assert await write(nodes, topic, [b"0" * 5000], headers=headers) == {}
    assert await stored(nodes, topic) == [b"0" * 5000]


async def test_an_atomic_batch_names_every_entry_that_is_too_large_and_writes_nothing(nodes, topic):
    await create(nodes, topic, max_message_bytes="2000")
    entries = entries_of([b"a", NOISE, b"b", NOISE], topic_name=topic)
    for entry in entries:
        del entry["id"]
    answer = await nodes("POST", f"{C}/records:batch", json={"atomic": True, "entries": entries})
    assert (answer.status, [error["index"] for error in answer.body["record_errors"]]) == (413, [1, 3])
    assert await stored(nodes, topic) == []


async def test_a_request_for_schedules_names_every_entry_that_is_too_large(nodes, topic):
    await create(nodes, topic, max_message_bytes="2000")
    entries = entries_of([b"a", NOISE, b"b", NOISE], delay_s=60)
    answer = await nodes("POST", f"{C}/topics/{topic}/schedules:batch", json={"entries": entries})
    assert (answer.status, [error["index"] for error in answer.body["record_errors"]]) == (413, [1, 3])


async def test_records_that_were_joined_for_a_higher_limit_than_the_leaders_are_divided_and_keep_their_order(
    nodes, topic, monkeypatch
):
    await create(nodes, topic, max_message_bytes="2000")
    monkeypatch.setattr("api.http.writes.batch_building.message_bytes_max", lambda *_: 1 << 20)
    values = [b"%0900d" % number for number in range(7)]
    values[4] = NOISE
    failures = await write(nodes, topic, values, node=OTHER)
    assert {index: code for index, (code, _) in failures.items()} == {4: 413}
    assert await stored(nodes, topic) == values[:4] + values[5:]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("is_idempotent", [False, True])
@pytest.mark.parametrize("codec", ["gzip", "zstd"])
@pytest.mark.parametrize("count", [900, 1])
async def test_records_that_compress_by_over_256_times_pass_a_leader_that_decodes_them(
    nodes, topic, count, codec, is_idempotent
):
    await create(nodes, topic, compression_type=codec, **LARGE_AND_CHECKED)
    values = [b"before", *[ZEROS[: len(ZEROS) // count]] * count, b"after"]
    headers = await idempotence(nodes) if is_idempotent else {}
    assert await write(nodes, topic, values, headers=headers, node=OTHER) == {}
    assert await stored(nodes, topic) == values
    assert len((await replica_of(nodes, topic).fetch(0, max_bytes=64 << 20)).slice.data) < 100_000


@pytest.mark.ci
async def test_a_record_that_fits_only_with_the_topics_codec_is_stored_unless_its_leader_decodes_it(nodes, topic):
    await create(nodes, topic, compression_type="zstd", max_message_bytes="20000")
    assert await write(nodes, topic, [ZEROS]) == {}
    await alter(nodes, topic, "cleanup.policy", "compact")
    (code, message) = (await write(nodes, topic, [b"before", ZEROS, b"after"]))[1]
    assert (code, "max.message.bytes" in message) == (413, True)
    assert await stored(nodes, topic) == [ZEROS, b"before", b"after"]


async def test_a_producers_own_batch_keeps_its_limit_of_256_times(nodes, topic):
    await create(nodes, topic, cleanup_policy="compact")
    batch = build_batch([(b"k", ZEROS, (), 1)], compression=Compression.ZSTD)
    answer = await nodes("POST", f"{C}/topics/{topic}/partitions/0/records", data=bytes(batch), headers=BATCHES)
    assert (answer.status, "8388608 bytes" in answer.body["message"]) == (400, True)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("cleanup.policy", "compact"),
        ("confluent.key.schema.validation", "true"),
        ("confluent.value.schema.validation", "true"),
    ],
)
async def test_the_refusal_for_a_missing_key_or_schema_names_its_setting_before_any_colon(nodes, topic, key, value):
    await create(nodes, topic, **{key: value})
    entries = entries_of([b"a", b"b"], **{"key": None} if key == "cleanup.policy" else {})
    answer = await nodes("POST", f"{C}/topics/{topic}/records:batch", json={"entries": entries})
    # A pending schedule shows only that part of the reason.
    assert [f"{key}={value}" in one["message"].partition(": ")[0] for one in answer.body["failures"]] == [True, True]
