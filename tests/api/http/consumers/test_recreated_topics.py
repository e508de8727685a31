"""S17: a consumer instance applies neither a position nor a commit of a deleted topic to a new topic of that name."""

import pytest

from api.http.consumers import instances
from tests.api.http.harness.instance_client import Client
from tests.api.http.harness.real_groups import C, group_cluster

GONE = 40403


@pytest.fixture
async def api(tmp_path, monkeypatch):
    monkeypatch.setattr("broker.groups.membership.HEARTBEAT_S", 0.02)
    monkeypatch.setattr(instances, "SWEEP_S", 3600)  # so that a lost instance's member is still running
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 1)
        await made.produce("t", 0, "old 0", "old 1")
        yield made


async def recreate(api):
    assert (await api("DELETE", f"{C}/topics/t")).status == 204
    await api.ready("t", 1)
    await api.produce("t", 0, "new 0", "new 1", "new 2")


@pytest.mark.ci
async def test_no_request_of_the_instance_works_and_a_new_one_of_its_name_gets_every_record(api):
    old = await Client(api, nodes=(1,)).make(["t"], name="i")
    await old.values(2)
    await recreate(api)
    consumed = {"topic_name": "t", "partition_id": 0, "from": 0, "to": 2}
    offsets = {"consumer_group_id": "g", "instance_id": "i", "partitions": [consumed]}
    responses = [
        await old("GET", "/records"),
        await old("POST", "/offsets"),
        await old("POST", "/offsets", json={"offsets": [{"topic": "t", "partition": 0, "offset": 1}]}),
        await api("POST", f"{C}/records:batch", json={"atomic": True, "entries": [], "offsets": offsets}),
    ]
    assert [response.body["error_code"] for response in responses] == [GONE] * 4
    assert await api.committed("g") == {}
    new = await Client(api, nodes=(1,)).make(["t"], name="i")
    assert await new.values(3) == ["new 0", "new 1", "new 2"]
    assert len(api.cluster.running_nodes[0].groups.group("g").members) == 1


async def test_a_position_from_a_seek_belongs_to_the_old_topic_too(api):
    client = await Client(api, nodes=(1,)).make()
    await client("POST", "/assignments", json={"partitions": [{"topic": "t", "partition": 0}]})
    await client("POST", "/positions", json={"offsets": [{"topic": "t", "partition": 0, "offset": 2}]})
    await recreate(api)
    assert (await client("GET", "/records")).body["error_code"] == GONE


@pytest.mark.ci
async def test_an_instance_that_has_read_nothing_of_the_old_topic_stays(api):
    client = await Client(api, nodes=(1,)).make(["t"])
    await recreate(api)
    assert (await client.values(1))[:1] == ["new 0"]
