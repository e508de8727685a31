"""A coordinator that was isolated, and turns out to lead still, keeps its promises (D2, D3)."""

import asyncio
from unittest.mock import patch

import pytest

from broker.coordination import host
from broker.coordination.shard import _PendingWrite
from broker.replication.replica import Replica
from broker.schedules.shard import ScheduleShard
from tests.schedules.sites import HOUR_S, eventually
from tests.waiting import until


async def coordinator_with_a_schedule(site):
    await site.schedule(id="c", delay_s=HOUR_S)
    (shard,) = (one for one in site.node.coordinators.schedules.loaded_shards() if one.core.count)
    return shard


@pytest.mark.ci
async def test_deliveries_go_on_without_a_request_after_isolation_that_has_changed_no_leader(site, monkeypatch):
    monkeypatch.setattr(host, "RESTART_S", 0.01)
    shard = await coordinator_with_a_schedule(site)

    def never_commit(last_offset, write):
        shard._wait(_PendingWrite(last_offset + 1, write, shard._key), 60_000)
        asyncio.get_running_loop().call_soon(shard.replica.end_waits)

    shard._commit_in_order = never_commit  # the leader notices its isolation while the intent waits for its replicas
    site.move_time(HOUR_S + 1)
    await until(lambda: shard.is_over)
    assert await eventually(site.values) == ["v"]


async def test_a_cancel_holds_its_schedule_until_it_is_committed_even_during_a_network_partition(site):
    shard = await coordinator_with_a_schedule(site)
    timetable = shard.core.timetable(site.node.image.topic("t").topic_id)
    with patch.object(ScheduleShard, "_advance"):  # no write takes effect
        cancelling = asyncio.create_task(site.cancel("c"))
        await until(lambda: shard._pending)
        with patch.object(Replica, "is_isolated", new=True):
            site.node.coordinators.redirect_waiting()
        await asyncio.sleep(0)
        assert timetable.held
    shard.execute(lambda *_: shard._advance())
    assert await cancelling
