"""Which node serves a consumer with a rack, and how soon (KIP-392, S31).

A name such as KAFKA-14372 is the bug of another broker that a test guards against.
"""

import asyncio
from unittest.mock import patch

import pytest

from broker.replication.replica import ACKS_LEADER
from metadata.broker_settings import CLUSTER_WIDE, FOLLOWER_READS
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from tests.simulation.harness.machines.process import port_of
from tests.simulation.racks.zones import (
    FAR,
    LEADER,
    LONG_WAIT_MS,
    NEAR,
    PROMPT_S,
    RETURN_S,
    SPARE,
    WRITTEN,
    Consumer,
    InRacks,
    election_of,
    scenario,
)

END = len(WRITTEN)
NOT_LEADER = "NOT_LEADER_OR_FOLLOWER"
both_kinds_of_clients = pytest.mark.parametrize("has_session", [False, True])


def set_follower_reads(value):
    return AlterBrokerConfigsRequest(broker_id=CLUSTER_WIDE, changes=(ConfigChange(name=FOLLOWER_READS, value=value),))


# ---- the leader's choice


@pytest.mark.ci
@scenario()
async def test_the_leader_names_the_follower_in_the_consumers_rack_and_serves_all_others(zones):
    racks = ["rack-2", "rack-3", "rack-1", "elsewhere", ""]
    assert [await zones.fetch(LEADER, 0, rack=rack) for rack in racks] == [NEAR, FAR, WRITTEN, WRITTEN, WRITTEN]
    assert await zones.fetch(LEADER, 0, version=11) == NEAR
    assert await asyncio.wait_for(zones.fetch(LEADER, END, wait_ms=LONG_WAIT_MS), PROMPT_S) == NEAR, "KAFKA-13767"
    assert await zones.fetch(LEADER, END + 1) == "OFFSET_OUT_OF_RANGE"


@pytest.mark.ci
@both_kinds_of_clients
@scenario()
async def test_a_consumer_that_comes_back_is_served_and_is_sent_away_again_after_a_minute(zones, has_session):
    consumer = Consumer(zones, has_session=has_session)
    assert [await consumer.fetch(LEADER, offset) for offset in (0, 0, END)] == [NEAR, WRITTEN, []]
    await zones.run_for(RETURN_S - 6)
    assert await consumer.fetch(LEADER, END) == []
    await zones.run_for(6)
    assert await consumer.fetch(LEADER, END) == NEAR, "Redpanda 11748: nothing else is new to the session"
    assert await consumer.fetch(LEADER, END) == []


@pytest.mark.ci
@scenario("replica.lag.time.max.ms=1000")
async def test_a_follower_that_is_out_of_sync_is_not_named_and_does_not_serve(zones):
    """KAFKA-14372. The follower still has the consumer's offset, and a live session."""
    waiting = await Consumer(zones, has_session=True).begin_wait(NEAR, END)
    zones.cluster.machines[NEAR].sync_s = (2.5, 2.5)
    await zones.write(b"slow")
    assert NEAR not in zones.state.in_sync_replicas
    assert await asyncio.wait_for(waiting, 0.3) == LEADER
    assert (await zones.fetch(LEADER, 0), await zones.fetch(NEAR, 0)) == ([*WRITTEN, b"slow"], LEADER)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("ends", ["killed", "stopping", "without power"])
@scenario()
async def test_a_follower_that_is_dead_or_fenced_is_not_named(zones, ends):
    """Redpanda 11767 and KAFKA-15390."""
    cluster = zones.cluster
    if ends == "killed":
        cluster.kill(NEAR)
        await zones.run_for(0.002)
        assert NEAR in zones.state.in_sync_replicas
    else:
        cluster.fail_power(NEAR) if ends == "without power" else cluster.processes[NEAR].terminate()
        await zones.until(lambda: not zones.node(LEADER).image.brokers[NEAR].in_service)
    assert await zones.fetch(LEADER, 0) == WRITTEN


@pytest.mark.ci
@pytest.mark.parametrize("event", ["election", "restart"])
@scenario()
async def test_a_follower_is_named_only_once_it_serves(zones, event):
    """A consumer that was sent there too early would stay at the leader for a minute."""
    if event == "election":
        zones.cluster.ask(LEADER, election_of(FAR))
        await zones.until(lambda: zones.replica(FAR).is_leader)
    else:
        zones.cluster.kill(NEAR)
        await zones.until(lambda: NEAR not in zones.state.in_sync_replicas)
        zones.cluster.start(NEAR)
    async with asyncio.timeout(15):
        while await zones.fetch(zones.state.leader, 0) != NEAR:
            await zones.run_for(0.05)
    assert await zones.fetch(NEAR, 0) == WRITTEN


# ---- what a follower serves


@pytest.mark.ci
@scenario(nodes_count=4)
async def test_a_follower_serves_only_its_own_rack_and_every_other_node_names_the_leader(zones):
    assert await zones.fetch(NEAR, 0) == await zones.fetch(NEAR, 0, version=11) == WRITTEN
    assert await zones.fetch(FAR, 0) == LEADER, "KAFKA-13778: a follower never names a follower"
    assert await zones.fetch(SPARE, 0, rack="rack-4") == LEADER
    assert await zones.fetch(NEAR, 0, version=10) == NOT_LEADER, "KAFKA-9004"
    assert await zones.fetch(NEAR, 0, rack="") == await zones.fetch(SPARE, 0, rack="") == NOT_LEADER
    assert await zones.fetch(NEAR, 0, partition=1) == "UNKNOWN_TOPIC_OR_PARTITION"


@pytest.mark.sampled(1)
@both_kinds_of_clients
@scenario()
async def test_s31_a_follower_serves_nothing_beyond_its_high_watermark(zones, has_session):
    consumer, far = Consumer(zones, has_session=has_session), zones.cluster.processes[FAR].os_process
    far.stop()
    await zones.write(b"uncommitted", acks=ACKS_LEADER)
    await zones.until(lambda: zones.replica(NEAR).log.durable_end_offset == END + 1)
    assert await consumer.fetch(NEAR, 0) == WRITTEN
    waiting = await consumer.begin_wait(NEAR, END)
    far.resume()
    assert await asyncio.wait_for(waiting, 0.5 + PROMPT_S) == [b"uncommitted"], "KAFKA-14334"


@pytest.mark.ci
@scenario()
async def test_s31_a_lagging_follower_makes_no_consumer_reset_its_position(zones):
    """Redpanda 16146. The consumer has read more at the leader than the follower knows to be committed."""
    await zones.write(b"new")
    assert (zones.replica(LEADER).high_watermark, zones.replica(NEAR).high_watermark) == (END + 1, END)
    assert [await zones.fetch(NEAR, offset) for offset in (END + 1, END + 2, -1)] == [[], LEADER, LEADER]


@pytest.mark.ci
@scenario()
async def test_a_follower_leaves_epochs_that_may_not_fit_to_the_leader(zones):
    with patch("broker.replication.fetcher.SHORT_POLL_MS", 400):  # delays the new leader's first response
        await zones.admin(election_of(FAR))
        assert await zones.fetch(NEAR, 0) == FAR, "the new leader has not confirmed the follower's log yet"
    await zones.write(b"new", b"newer")
    await zones.run_for(1)
    now = zones.state.leader_epoch

    async def outcomes(offset, **epochs):
        return await zones.fetch(NEAR, offset, **epochs), await zones.fetch(FAR, offset, **epochs)

    assert await outcomes(END, current_leader_epoch=now, last_fetched_epoch=now - 1) == ([b"new", b"newer"], NEAR)
    assert await outcomes(END + 1, last_fetched_epoch=now) == ([b"newer"], NEAR)
    assert await outcomes(END, current_leader_epoch=now - 1) == (FAR, "FENCED_LEADER_EPOCH")
    assert await outcomes(END, current_leader_epoch=now + 1) == (NOT_LEADER, "UNKNOWN_LEADER_EPOCH")
    assert await zones.fetch(NEAR, END + 1, last_fetched_epoch=now - 1) == FAR
    assert (await Consumer(zones).data(FAR, END + 1, last_fetched_epoch=now - 1)).diverging_epoch.end_offset == END


@pytest.mark.ci
@pytest.mark.parametrize("lost", ["all", "leader's port", "controller"])
@scenario()
async def test_l6_a_follower_that_loses_contact_redirects_its_waiting_consumers(zones, lost):
    waiting = await Consumer(zones, has_session=True).begin_wait(NEAR, END)
    if lost == "all":
        zones.block_links(NEAR, LEADER, FAR)
    elif lost == "leader's port":
        zones.cluster.network.block_port(NEAR, port_of(LEADER), rejects=True)
    else:
        zones.cluster.metadata.rejected |= {(NEAR, LEADER), (NEAR, FAR)}
    assert await asyncio.wait_for(waiting, PROMPT_S if lost == "leader's port" else 4) == LEADER
    assert await zones.fetch(NEAR, 0) == LEADER


@pytest.mark.ci
@scenario()
async def test_a_waiting_consumer_follows_the_leadership(zones):
    waiting = await Consumer(zones, has_session=True).begin_wait(NEAR, END)
    await zones.admin(election_of(FAR))
    assert waiting.result() == FAR
    assert await zones.fetch(NEAR, 0) == WRITTEN, "a follower with consumers gets the new leader's response at once"


# ---- the rounds of replication


async def requests_per_write(zones, pause_s, consumer=None):
    """Write single records, and return the followers' requests for each. The consumer must get each record at once."""
    await zones.write(b"first")
    await zones.run_for(pause_s)
    before = zones.replication_requests()
    for _ in range(3):
        await zones.write(b"single")
        await zones.run_for(0.015)
        assert consumer is None or zones.replica(LEADER).high_watermark == len(consumer.seen)
        await zones.run_for(pause_s)
    return (zones.replication_requests() - before) / 3


@pytest.mark.ci
@scenario()
async def test_only_a_follower_with_consumers_gets_each_high_watermark_at_once(zones):
    """KAFKA-9731. Without consumers a write costs each follower one round, and two more if the polls after it end."""
    assert [await requests_per_write(zones, pause_s) for pause_s in (0.1, 1.2)] == [2, 6]
    consumer = Consumer(zones, has_session=True).start()
    assert await requests_per_write(zones, 0.1, consumer) == 3
    assert await requests_per_write(zones, 1.2, consumer) < 7
    assert {*consumer.served_by} == {NEAR}
    consumer.os_process.kill()
    await zones.run_for(75)
    assert await requests_per_write(zones, 0.1) == 2


class WithoutSessions(InRacks):
    def start(self, node_id):
        super().start(node_id)
        self.loop.call_later(0.5, lambda: setattr(self.processes[node_id].kafka.sessions, "_slots", 0))


@pytest.mark.ci
@scenario(make=WithoutSessions)
async def test_a_follower_without_a_fetch_session_gets_high_watermarks_at_once_and_does_not_spin(zones):
    assert len(zones.cluster.processes[LEADER].kafka.sessions) == 0
    assert await requests_per_write(zones, 0.1, Consumer(zones).start()) == 3


# ---- turning it on and off


@pytest.mark.ci
@scenario()
async def test_disabling_follower_reads_brings_consumers_back_to_the_leader_without_an_error(zones):
    consumer = Consumer(zones, has_session=True).start()
    await consumer.gets(WRITTEN)
    await zones.admin(set_follower_reads("false"))
    assert (await zones.fetch(NEAR, 0), await zones.fetch(LEADER, 0)) == (LEADER, WRITTEN)
    await zones.write(b"off")
    await consumer.gets([*WRITTEN, b"off"])
    assert consumer.served_by == [NEAR, NEAR, NEAR, LEADER]
    await zones.admin(set_follower_reads(None))
    assert (await zones.fetch(NEAR, 0), await zones.fetch(LEADER, 0)) == ([*WRITTEN, b"off"], NEAR)
