"""A long poll fetches only the partitions that have changed, and misses no change of the others."""

import asyncio

import pytest
import pytest_asyncio

from api.http.reads import idle_partitions, many_partitions
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
PARTITIONS = 18


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("idle")) as made:
        yield made


@pytest.fixture
def fetched_partitions(monkeypatch):
    partitions, fetch = [], many_partitions.fetch_batches

    def note(context, topic, partition, *arguments, **options):
        partitions.append(partition)
        return fetch(context, topic, partition, *arguments, **options)

    monkeypatch.setattr(many_partitions, "fetch_batches", note)
    monkeypatch.setattr(idle_partitions, "ANSWER_S", 60)  # on a slow machine, fetches would take over
    return partitions


async def poll(api, topic, offsets, timeout_ms):
    body = {"offsets": [{"partition_id": number, "offset": offsets.get(number, 0)} for number in range(PARTITIONS)]}
    response = await api("POST", f"{C}/topics/{topic}/partitions/-/records:consume?timeout={timeout_ms}", json=body)
    assert response.status == 200, response
    return response.body["partition_data_list"]


def values_in(parts):
    return [(part["partition_id"], one["value"]["data"]) for part in parts for one in part["records"]]


def watched_count(api, topic):
    return sum(
        replica.name.startswith(f"{topic}-") and replica.high_watermark_key in node.purgatory._purgatory._watchers
        for node in api.cluster.running_nodes
        for replica in node.replicas()
    )


@pytest.mark.parametrize("partition", [6, 7, 8])  # each node leads one
async def test_a_long_poll_fetches_only_the_partition_that_has_got_a_record(api, fetched_partitions, partition):
    await api.ready(topic := f"sparse{partition}", PARTITIONS)
    await api.produce(topic, 3, "old", "older")
    waiting = asyncio.ensure_future(poll(api, topic, {3: 2}, 60_000))
    await until(lambda: watched_count(api, topic) == PARTITIONS)
    await api.produce(topic, partition, "new")
    parts = await waiting

    assert (values_in(parts), fetched_partitions) == ([(partition, "new")], [partition])
    ends = [{3: 2, partition: 1}.get(number, 0) for number in range(PARTITIONS)]
    for field in "next_offset", "high_watermark", "last_stable_offset":
        assert [part[field] for part in parts] == ends
    await until(lambda: not watched_count(api, topic))


async def test_a_long_poll_fetches_the_partitions_of_a_leader_that_does_not_know_the_call(
    api, fetched_partitions, monkeypatch
):
    await api.ready("mixed", PARTITIONS)
    for node in api.cluster.running_nodes:
        monkeypatch.delitem(node.calls.records.incoming._handlers, "WatchIdle")
    waiting = asyncio.ensure_future(poll(api, "mixed", {}, 60_000))
    await until(lambda: len(fetched_partitions) >= 2 * 12)  # a read and a wait for each partition of another node
    await api.produce("mixed", partition := fetched_partitions[0], "new")
    assert values_in(await waiting) == [(partition, "new")]


async def test_a_trim_does_not_end_a_long_poll_and_a_timeout_does(api):
    await api.ready("trimmed", PARTITIONS)
    await api.produce("trimmed", 0, "old")
    assert values_in(await poll(api, "trimmed", {0: 1}, 20)) == []
    await until(lambda: not watched_count(api, "trimmed"))
    waiting = asyncio.ensure_future(poll(api, "trimmed", {0: 1}, 60_000))
    await until(lambda: watched_count(api, "trimmed") == PARTITIONS)
    trim = await api("POST", f"{C}/topics/trimmed/partitions/0/records:trim", json={"before_offset": 1})
    assert trim.status == 200, trim
    await api.produce("trimmed", 5, "new")
    assert values_in(await waiting) == [(5, "new")]
