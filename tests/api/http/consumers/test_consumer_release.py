"""An instance with `rebalance.timeout.ms` keeps its partitions in a rebalance until its client releases them (G5)."""

import asyncio

import pytest

from tests.api.http.harness.instance_client import Client, instance_of
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 2)
        for partition in range(2):
            await made.produce("t", partition, *(f"{partition}:{n}" for n in range(3)))
        yield made


async def member(api, **settings):
    return await Client(api, nodes=(1,)).make(["t"], **settings)


def failure(answer):
    return answer.status, answer.body["error_code"]


@pytest.mark.ci
async def test_the_next_owner_begins_after_the_release_and_at_the_last_commit(api):
    first = await member(api, rebalance_timeout_ms=60_000)
    await first.values(6)
    assert (await first("GET", "/assignments")).body["must_release"] is False
    waiting = asyncio.ensure_future(first("GET", "/records?timeout=60000"))
    held = instance_of(api, first)
    await until(held.polling.locked)
    second = await member(api)
    assert failure(await waiting) == (409, 40911)
    assert await second.poll(1_200) == [], "more than two of the coordinator's heartbeats"
    assert (await first("GET", "/assignments")).body["must_release"] is True
    assert (await second("GET", "/assignments")).body == {"partitions": []}
    done = [{"topic": "t", "partition": partition, "offset": 0} for partition in range(2)]
    assert (await first("POST", "/offsets", json={"offsets": done})).status == 204
    assert (await first("POST", "/release")).status == 204
    assert sorted(await first.values(2) + await second.values(2)) == ["0:1", "0:2", "1:1", "1:2"]


@pytest.mark.ci
async def test_an_instance_that_does_not_release_in_time_is_deleted_and_cannot_commit(api):
    first = await member(api, rebalance_timeout_ms=1_000)
    await first.values(6)
    second = await member(api)
    assert len(await second.values(6)) == 6
    assert failure(await first("POST", "/offsets")) == (404, 40403)
    assert await api.committed("g") == {("t", 0): 0, ("t", 1): 0}


@pytest.mark.ci
async def test_latest_is_committed_before_a_record_is_delivered_and_release_goes_back_to_it(api):
    first = await member(api, rebalance_timeout_ms=60_000, auto_offset_reset="latest")
    await api.produce("t", 0, "new")
    assert await first.values(1) == ["new"]
    assert await api.committed("g") == {("t", 0): 3, ("t", 1): 3}
    assert (await first("POST", "/release")).status == 204
    assert await first.values(1) == ["new"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "settings", [{"rebalance.timeout.ms": 999}, {"rebalance.timeout.ms": 1000, "auto.commit.enable": True}]
)
async def test_a_timeout_that_cannot_work_is_refused(api, settings):
    answer = await api("POST", "/consumers/g", node=1, json=settings)
    assert failure(answer) == (422, 42204)
    assert "rebalance.timeout.ms" in answer.body["message"]
