"""A long poll fetches only those of its node's partitions that have changed, and misses no change of the others."""

import asyncio

import pytest
import pytest_asyncio

from api.http.reads import many_partitions
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
PARTITIONS = 20


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("idle"), size=1) as made:
        yield made


@pytest.fixture
def fetched_partitions(monkeypatch):
    partitions, fetch = [], many_partitions.fetch_batches

    def note(context, topic, partition, *arguments, **options):
        partitions.append(partition)
        return fetch(context, topic, partition, *arguments, **options)

    monkeypatch.setattr(many_partitions, "fetch_batches", note)
    return partitions


async def poll(api, topic, offsets, timeout_ms):
    body = {"offsets": [{"partition_id": number, "offset": offsets.get(number, 0)} for number in range(PARTITIONS)]}
    response = await api("POST", f"{C}/topics/{topic}/partitions/-/records:consume?timeout={timeout_ms}", json=body)
    assert response.status == 200, response
    return response.body["partition_data_list"]


def values_in(parts):
    return [(part["partition_id"], one["value"]["data"]) for part in parts for one in part["records"]]


def watched_count(api, topic):
    node = api.cluster.nodes[0].node
    replicas = [replica for replica in node.replicas() if replica.name.startswith(f"{topic}-")]
    return sum(replica.high_watermark_key in node.purgatory._purgatory._watchers for replica in replicas)


async def test_a_long_poll_fetches_only_the_partition_that_has_got_a_record(api, fetched_partitions):
    await api.ready("sparse", PARTITIONS)
    await api.produce("sparse", 3, "old", "older")
    waiting = asyncio.ensure_future(poll(api, "sparse", {3: 2}, 60_000))
    await until(lambda: watched_count(api, "sparse") == PARTITIONS)
    await api.produce("sparse", 7, "new")
    parts = await waiting

    assert (values_in(parts), fetched_partitions) == ([(7, "new")], [7])
    ends = [{3: 2, 7: 1}.get(number, 0) for number in range(PARTITIONS)]
    for field in "next_offset", "high_watermark", "last_stable_offset":
        assert [part[field] for part in parts] == ends
    await until(lambda: not watched_count(api, "sparse"))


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
