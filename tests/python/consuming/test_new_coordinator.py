"""A consumer keeps its partitions and its records when its group gets another coordinator (G7)."""

import asyncio
import time

import pytest
from confluent_kafka import Consumer

from broker.groups.shard import GroupShard
from kraft_log import AsyncClient
from kraft_log.core.consuming.instance import Instance
from kraft_log.testing import cluster
from tests.api.http.harness.instance_client import reload_coordinator
from tests.api.http.harness.real_groups import group_cluster
from tests.python.harness.both_clients import take, values
from tests.waiting import until, wait_until


@pytest.fixture
async def api(tmp_path, monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.member.POLL_RECORDS", 3)
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 1)
        await made.produce("t", 0, *"abcdef")
        yield made


@pytest.fixture
async def client(api):
    async with AsyncClient(api.cluster.url("")) as made:
        yield made


def warnings_in(caplog):
    return [one.message for one in caplog.records if one.name == "kraft_log" and one.levelname == "WARNING"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("commits", ["by itself", "by hand", "atomically"])
async def test_no_record_comes_twice_although_the_coordinator_changes_at_each(api, client, commits, caplog):
    await api.ready("out", 1)
    async with client.consume("t", group="g", auto_commit=commits != "by hand") as records:
        for expected in "abcdef":
            assert (await records.poll(30)).text == expected
            await reload_coordinator(api, "g")
            if commits == "atomically":
                async with client.atomic(commit=records) as batch:
                    batch.send("out", expected)
                assert batch.is_written
            elif commits == "by hand" and expected in "bf":
                assert await records.commit()
            await api.committed("g")  # this waits until the coordinator has loaded
        assert await records.poll(0) is None
    assert (await api.committed("g"), warnings_in(caplog)) == ({("t", 0): 6}, [])
    assert (await client.api.list_consumers("g"))["data"] == []


@pytest.mark.ci
async def test_a_stopped_consumer_commits_although_the_successor_loads_for_long(api, client, monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.member.LEAVE_S", 2.0)
    load, probe, probed_s = GroupShard._load_until, Instance.probe, []

    async def note_probe(instance):
        probed_s.append(time.monotonic())
        await probe(instance)

    async def load_late(shard, end_offset):
        await until(lambda: probed_s and probed_s[-1] > probed_s[0] + 2.0)
        await load(shard, end_offset)

    async with client.consume("t", group="g") as records:
        await records.poll(30)
        monkeypatch.setattr(Instance, "probe", note_probe)
        monkeypatch.setattr(GroupShard, "_load_until", load_late)
        await reload_coordinator(api, "g")
        records.stop()
    assert await api.committed("g") == {("t", 0): 1}


@pytest.mark.long
async def test_a_consumer_resumes_in_a_group_of_kip_848(api, client, caplog):
    await api.ready("other", 1)
    kafka = Consumer({"bootstrap.servers": api.cluster.bootstrap, "group.id": "g", "group.protocol": "consumer"})
    try:
        kafka.subscribe(["other"])
        await asyncio.to_thread(wait_until, lambda: kafka.poll(0.05) or kafka.assignment())
        async with client.consume("t", group="g", auto_commit=False) as records:
            await records.poll(30)
            await reload_coordinator(api, "g")
            assert await records.commit()
            assert [(await records.poll(30)).text for _ in range(5)] == list("bcdef")
    finally:
        await asyncio.to_thread(kafka.close)
    assert warnings_in(caplog) == []


@pytest.mark.long
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_consumer_outlasts_the_node_of_its_coordinator(connect, fault, caplog):
    with cluster(nodes=3) as own:
        kraft, name = connect(own.http_servers, timeout_s=60), own.create_topic()
        kraft.send_many(name, list("abc"))
        with kraft.consume(name, group=name, auto_commit=False) as records:
            next(records)
            coordinator = kraft.api.get_consumer_group(name)["coordinator"]["related"]
            getattr(own, fault)(int(coordinator.rpartition("/")[2]))
            kraft.send(name, "d")
            assert values(take(records, 3)) == list("bcd")
            assert records.commit()
    assert warnings_in(caplog) == []
