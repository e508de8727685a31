"""Replication over long and thin links: moves yield to writes, followers join, and health names a slow follower."""

import asyncio
from statistics import median
from unittest.mock import Mock

import pytest

from api.http.metrics.health_series import health_families
from broker.health.conditions import Condition
from broker.replication.fetcher import LeaderFetcher
from broker.replication.replica import ACKS_LEADER
from broker.steps import Pace
from tests.simulation.distance.far_nodes import FAR, LEADER, NEAR, PROMISED_S, story

THIN = 500_000


@story
async def test_simulated_link_adds_its_delay_and_the_time_of_the_bytes(far):
    far.thin_link(0.1, THIN)
    assert await far.write("orders") == pytest.approx(0.1, abs=0.01)
    assert await far.write("orders", size_bytes=THIN) == pytest.approx(1.1, abs=0.02)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("round_trip_s", "batch_bytes", "write_s", "share"),
    [(0.03, 20_000, 0.3, 0.75), (0.03, 200_000, 1.3, 0.75), (PROMISED_S, 20_000, 0.8, 0.55)],
)
@story
async def test_move_uses_most_of_a_thin_link_and_hardly_delays_writes(far, round_trip_s, batch_bytes, write_s, share):
    await far.fill("archive", partitions_count=4, batches_count=6 * THIN // batch_bytes, batch_bytes=batch_bytes)
    link = far.thin_link(round_trip_s, THIN)
    await far.write("orders")
    await far.move_to_far_node("archive")
    began_s = far.now_s()
    assert median(await far.write_steadily("orders", 5)) < write_s
    await far.cluster.until(lambda: link.sent_bytes >= 6 * THIN, "all copied", 10)
    assert 6 / (far.now_s() - began_s) > share
    await far.cluster.until(lambda: far.has_moved("archive"), "the move done", 3)


@pytest.mark.ci
@pytest.mark.parametrize(("round_trip_s", "load"), [(0.6, 0.3), (0.1, 0.8)], ids=["long link", "nearly full link"])
@story
async def test_l1_follower_that_keeps_up_joins_beside_replicas_in_sync(far, round_trip_s, load):
    rate = THIN / 2
    await far.fill("clicks", partitions_count=2, batches_count=10, batch_bytes=20_000)
    far.thin_link(round_trip_s, rate)
    await far.write("orders")
    await far.move_to_far_node("clicks")
    writes = far.write_steadily("orders", 16), far.write_steadily("clicks", 16, bytes_per_s=load * rate)
    await asyncio.gather(*writes, far.cluster.until(lambda: far.has_moved("clicks"), "joined under load", 15))


@pytest.mark.ci
@story
async def test_move_that_can_never_catch_up_does_not_stop_other_writes(far):
    await far.fill("clicks", partitions_count=4, batches_count=20, batch_bytes=20_000)
    far.thin_link(0.03, 200_000)
    await far.move_to_far_node("clicks")
    times_s, _ = await asyncio.gather(
        far.write_steadily("orders", 25), far.write_steadily("clicks", 25, bytes_per_s=300_000, acks=ACKS_LEADER)
    )
    assert median(times_s) < 3
    assert times_s[-1] < 6
    assert far.node().follower_lag.lags_s[FAR, False] > 5


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("case", "within_s"), [("usual", 0.6), ("fetch begins in steps", 0.3)])
@story
async def test_new_partition_ends_a_poll_without_a_new_connection(far, monkeypatch, case, within_s):
    if case == "fetch begins in steps":
        monkeypatch.setattr("api.kafka.records.fetch.AT_ONCE", 1)
        monkeypatch.setattr("api.kafka.records.fetch.Pace", _SlowPace)
    far.thin_link(0.01 if case == "fetch begins in steps" else PROMISED_S)
    await far.cluster.run_for(2)
    fetcher = far.node(FAR)._fetchers._fetchers[LEADER]
    connection = fetcher._connection
    if case == "fetch begins in steps":
        await far.write("orders", acks=ACKS_LEADER)
        await far.cluster.run_for(0.03)
    await far.create("new", (LEADER, NEAR, FAR))
    assert await far.write("new") < within_s
    assert fetcher._connection is connection


class _SlowPace:
    async def pause_if_due(self):
        await asyncio.sleep(0.015)  # sleeps: virtual time


def slow_followers(far):
    """Return what the near node, which has no part in the trouble, says about slow followers."""
    return [one.text for one in far.node(NEAR).health().findings if one.condition is Condition.FOLLOWER_SLOW]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("cause", "text"),
    [
        ("link", "the link between them is too slow"),
        ("core", "the core of node 3 is full"),
        ("disk", "whose disk is slow"),
        ("stuck partition", "check its log"),
    ],
)
@story
async def test_health_names_the_follower_that_writes_wait_for_and_the_cause(far, monkeypatch, cause, text):
    await far.create("pair", (LEADER, FAR))  # a slow disk stays in sync if it has the only second copy
    await far.write("pair")
    if cause == "disk":
        far.cluster.machines[FAR].sync_s = (2.5, 2.5)
    elif cause == "stuck partition":
        monkeypatch.setattr(LeaderFetcher, "_append", Mock(side_effect=OSError("no descriptors")))
    else:
        far.thin_link(0.03, 20_000)
    if cause == "core":
        far.node(FAR).load.busy_share = lambda: 1.0
    said = []
    for _ in range(22):
        await far.write("pair", size_bytes=30_000, acks=ACKS_LEADER)
        await far.cluster.run_for(1)
        said += slow_followers(far)
    assert said[-1].startswith("writes with acks=all on node 1 wait")
    assert "s for node 3" in said[-1]
    assert text in said[-1]
    assert any("link" in one for one in said) == (cause == "link")
    assert bool(far.node(FAR).reporter.report().is_busy) == (cause == "core")
    lags_s = await lag_metric(far)
    assert lags_s['follower="3",in_sync="true"'] >= 2
    assert lags_s['follower="2",in_sync="true"'] == 0
    monkeypatch.undo()
    far.cluster.heal()
    await far.cluster.until(lambda: not slow_followers(far), "the condition gone", 20)


async def lag_metric(far):
    _, family = await health_families(far.node(), Pace())
    return {line.split("{")[1].split("}")[0]: float(line.split()[-1]) for line in family._pieces}


@pytest.mark.ci
@story
async def test_far_idle_or_frozen_follower_is_not_called_slow(far):
    far.separate(PROMISED_S)
    for second in range(25):
        if second == 15:
            far.cluster.processes[FAR].os_process.stop()
        if second % 5 == 0:
            await far.write("orders", acks=ACKS_LEADER)
        await far.cluster.run_for(1)
        assert not slow_followers(far)


@story
async def test_s23_leader_is_confirmed_by_replicas_that_answer_after_the_barrier_has_begun(far):
    assert await far.start(far.replica("orders").is_confirmed())
    far.separate(0.4)
    began_s = far.now_s()
    far.node()._link.ask = lambda *_, timeout_s, **__: asyncio.wait_for(asyncio.Event().wait(), timeout_s)
    assert await far.start(far.replica("orders").is_confirmed())
    assert far.now_s() - began_s == pytest.approx(0.4, abs=0.01)


@story
async def test_l7_port_of_a_far_node_passes_its_probe(far):
    far.thin_link(0.55)
    assert await far.start(far.node().port_probes._probe(far.node().image.brokers[FAR])) is None


@story
async def test_h3_recovery_is_advised_only_when_an_election_is_overdue(far, monkeypatch):
    def conditions():
        return {finding.condition for finding in far.node().health().findings}

    await far.cluster.run_for(5)
    monkeypatch.setattr(type(far.node().quorum), "leader_id", property(lambda _: None, lambda *_: None), raising=False)
    await far.cluster.run_for(2.5)
    assert conditions() == {Condition.NO_CONTROLLER}
    await far.cluster.run_for(5)
    assert Condition.MAJORITY_MISSING in conditions()
