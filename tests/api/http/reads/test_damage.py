"""A damaged range of a log is answered with 500 and the offset from which to continue (S18)."""

import pytest

from tests.api.http.conftest import Api
from wire.record_batch import build_batch

RECORDBATCH = "application/vnd.kafka.recordbatch"
CONSUME = "/v3/clusters/-/topics/t/partitions/-/records:consume"


@pytest.fixture
async def damaged(two_nodes: Api) -> Api:
    """Topic t with two partitions of four records; offsets 1 and 2 of `bad`, which node 2 leads, are damaged."""
    api = two_nodes
    await api.topic(partitions=2)
    api.bad, api.good = api.cluster.led_by("t", 2), api.cluster.led_by("t", 1)
    for number in range(4):
        for partition in range(2):
            body = {"partition_id": partition, "value": {"type": "STRING", "data": str(number)}}
            await api("POST", "/v3/clusters/-/topics/t/records", json=body)
    api.cluster.log("t", api.bad).damaged = (1, 3)
    return api


def damage_of(answer) -> tuple[object, ...]:
    return answer.status, answer.body["error_code"], answer.body["next_offset"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("node", [1, 2], ids=["through another node", "at the leader"])
async def test_a_reader_of_a_damaged_range_learns_where_to_continue(damaged, node):
    api = damaged
    before = await api.fetch(partition=api.bad, node=node)
    assert [record["value"]["data"] for record in before.body["records"]] == ["0"]
    answer = await api.fetch(partition=api.bad, query="offset=1", node=node)
    assert damage_of(answer) == (500, 50002, 3)
    assert "offsets 1 to 2" in answer.body["message"]
    v2 = {"Accept": "application/vnd.kafka.binary.v2+json"}
    assert damage_of(await api("GET", f"/topics/t/partitions/{api.bad}/records?offset=2", node=node, headers=v2)) == (
        500,
        50002,
        3,
    )
    after = await api.fetch(partition=api.bad, query="offset=3", node=node)
    assert [record["value"]["data"] for record in after.body["records"]] == ["3"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("node", [1, 2])
async def test_a_pull_reports_damage_in_the_entry_of_its_partition(damaged, node):
    api = damaged
    positions = [{"partition_id": partition, "offset": 1} for partition in range(2)]
    answer = await api("POST", CONSUME, json={"offsets": positions}, node=node)
    assert answer.status == 200
    parts = {part["partition_id"]: part for part in answer.body["partition_data_list"]}
    assert (parts[api.bad]["error_code"], parts[api.bad]["next_offset"]) == (50002, 3)
    assert len(parts[api.good]["records"]) == 3
    alone = await api("POST", CONSUME, json={"offsets": positions[api.bad : api.bad + 1]}, node=node)
    assert damage_of(alone) == (500, 50002, 3)
    assert alone.body["partition_id"] == api.bad


@pytest.mark.sampled(1)
@pytest.mark.parametrize("node", [1, 2])
async def test_an_unreadable_batch_does_not_hold_up_what_lies_around_it(two_nodes, node):
    """It was appended unread: its checksum is valid, its content is not."""
    api = two_nodes
    await api.topic()
    for value in (b"a", b"b", b"c"):
        path = "/v3/clusters/-/topics/t/partitions/0/records"
        written = await api("POST", path, data=good_batch(value), headers={"Content-Type": RECORDBATCH})
        assert written.status == 200, written
    batches = api.cluster.log("t").batches
    batches[1] = unreadable(batches[1])
    first = await api.fetch(node=node)
    assert ([r["value"]["data"] for r in first.body["records"]], first.body["next_offset"]) == (["a"], 1)
    answer = await api.fetch(query="offset=1", node=node)
    assert damage_of(answer) == (500, 50002, 2)
    alone = await api("POST", CONSUME, json={"offsets": [{"partition_id": 0, "offset": 1}]}, node=node)
    assert damage_of(alone) == (500, 50002, 2)
    assert [r["value"]["data"] for r in (await api.fetch(query="offset=2", node=node)).body["records"]] == ["c"]


async def test_bytes_that_a_client_broke_are_its_own_mistake(damaged):
    batch = bytearray(good_batch(b"x"))
    batch[-1] ^= 1
    path = f"/v3/clusters/-/topics/t/partitions/{damaged.bad}/records"
    answer = await damaged("POST", path, data=bytes(batch), headers={"Content-Type": RECORDBATCH})
    assert (answer.status, answer.body["error_code"], answer.body["outcome"]) == (400, 40002, "not_written")


def good_batch(value: bytes) -> bytes:
    return bytes(build_batch([(None, value, (), 7)]))


def unreadable(batch: bytes) -> bytes:
    """Its record's length says more than there is, under a CRC that is right."""
    raw = bytearray(batch)
    raw[61] = 0x7E
    raw[17:21] = crc32c(bytes(raw[21:])).to_bytes(4, "big")
    return bytes(raw)


def crc32c(data: bytes) -> int:
    """Castagnoli, bit by bit."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF
