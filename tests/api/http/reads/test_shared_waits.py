"""Long polls beyond a node's budget share their waits, and still get their records, errors and timeouts."""

import asyncio

import pytest

from api.http.reads import many_partitions
from api.http.reads.tails import TAILS
from api.http.routing.context import CONTEXT
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until


@pytest.mark.ci
async def test_long_polls_beyond_the_budget_share_one_wait_for_each_partition(tmp_path, monkeypatch):
    monkeypatch.setattr(many_partitions, "OWN_WAITS_MAX", 3)
    async with group_cluster(tmp_path) as api:
        await api.ready("t", 3)
        app = api.cluster.nodes[0].http._app

        async def poll(timeout_ms=60_000):
            return await api("POST", f"{C}/topics/t/partitions/-/records:consume?timeout={timeout_ms}", json={}, node=1)

        async def begin_polls():
            await until(lambda: not (app[CONTEXT].own_waits_count or app[TAILS]._waits))
            polls = asyncio.gather(*(poll() for _ in range(5)))
            # One poll has waits of its own, and all five share the wait for added partitions.
            await until(lambda: sorted(len(wait.watchers) for wait in app[TAILS]._waits.values()) == [4, 4, 4, 5])
            return polls

        def values_in(response):
            return [one["value"]["data"] for part in response.body["partition_data_list"] for one in part["records"]]

        for partition in range(3):  # each node leads one
            polls = await begin_polls()
            assert values_in(await poll(50)) == []
            await api.produce("t", partition, f"in {partition}")
            assert [*map(values_in, await polls)] == [[f"in {partition}"]] * 5
        polls = await begin_polls()
        await api("DELETE", f"{C}/topics/t")
        assert all("error_code" in str(response.body) for response in await polls)
