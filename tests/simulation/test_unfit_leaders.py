"""L1 and L7 on whole nodes with usual timeouts: who hands over, how soon, and that nothing moves back and forth."""

import asyncio

import pytest

from broker.calls.messages import Relay, Request, raw
from broker.errors import OutcomeUnknownError
from broker.handovers.unfit_handover import REST_MS
from broker.replication.leader_connection import PROBE_BYTES, LeaderConnection
from broker.replication.replica import ACKS_ALL
from metadata.requests import AlterConfigsRequest, ConfigChange
from tests.broker.replication.brokers import batch
from tests.simulation.harness.faults.partial_partitions import BlockedLinks, BlockedPort
from tests.simulation.harness.machines.cluster import SimulatedCluster, simulated_cluster
from tests.simulation.harness.machines.process import port_of
from wire.errors import RefusedError

DEFAULTS = (
    "broker.session.timeout.ms=6000",
    "broker.heartbeat.interval.ms=500",
    "replica.lag.time.max.ms=30000",
    "replica.rejoin.wait.max.ms=20000",
    "replica.fetch.wait.max.ms=500",
)
BALANCED_S = 6.0


class Story:
    """Partition 0 of a running cluster; `first`, `second` and `third` are its replicas."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.key = (cluster.topic.topic_id, 0)
        self.first, self.second, self.third = self.state.replicas

    @property
    def state(self):
        return self.cluster.states()[0]

    def reasons(self) -> str:
        return "\n".join(self.cluster.processes[self.second].node.health().reasons)

    async def write(self, padding_bytes: int = 0) -> bool:
        """Return whether the leader acknowledges a write with acks=all within half a second."""
        process = self.cluster.processes[self.state.leader]
        sent = self.cluster.watch.of(self.key).sent
        sent.add(value := len(sent))

        async def write() -> bool:
            try:
                records = batch((b"%d" % value).ljust(padding_bytes))
                await process.node.replica(*self.key).append(records, acks=ACKS_ALL, timeout_ms=500)
            except (RefusedError, OutcomeUnknownError):
                return False
            return True

        return await self.cluster.loop.create_task(write(), context=process.os_process.context)

    async def write_within(self, within_s: float, padding_bytes: int = 0) -> None:
        deadline_s = self.cluster.loop.time() + within_s
        while not await self.write(padding_bytes):
            assert self.cluster.loop.time() < deadline_s, self.state
            await self.cluster.run_for(0.1)

    async def keeps_leaders(self, for_s: float) -> bool:
        elections_count = self.cluster.watch.elections
        await self.cluster.run_for(for_s)
        return elections_count == self.cluster.watch.elections


def play(story, *, minimum: int = 2, settings: tuple[str, ...] = ()) -> None:
    async def live(cluster: SimulatedCluster) -> None:
        cluster.settings += DEFAULTS + settings
        await cluster.begin()
        change = ConfigChange(name="min.insync.replicas", value=str(minimum))
        cluster.ask(1, AlterConfigsRequest(name=cluster.topic.name, changes=(change,)))
        await cluster.run_for(3)
        one = Story(cluster)
        assert await one.write()
        await story(one)
        cluster.heal()
        await cluster.until(cluster.is_settled, "all in sync again", 30)

    with simulated_cluster(1, min_in_sync_replicas=minimum) as cluster:
        cluster.loop.run_until_complete(live(cluster))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("minimum", [1, 2, 3])
@pytest.mark.parametrize(("rejects", "idle_s"), [(True, 0), (False, 0), (False, 2)])
def test_a_leader_whose_port_is_blocked_hands_over_once_within_ten_seconds(rejects, idle_s, minimum):
    async def story(one: Story) -> None:
        cluster = one.cluster
        await cluster.run_for(idle_s)
        BlockedPort(one.first, "kafka", is_inbound=True, rejects=rejects).begin(cluster)
        deadline_s = cluster.loop.time() + 10
        while not await one.write() or one.state.leader == one.first:
            assert cluster.loop.time() < deadline_s, one.state
            await cluster.run_for(0.1)
        assert await one.keeps_leaders(2 * BALANCED_S)
        assert len(one.state.in_sync_replicas) == 3
        followers = " and ".join(map(str, sorted((one.second, one.third))))
        assert one.reasons().startswith(
            f"node {one.first} runs, but nodes {followers} can't reach its replication port "
        )
        assert f":{port_of(one.first)} ({'no answer' if not rejects else 'connection refused'})" in one.reasons()
        assert "\n" not in one.reasons()

    play(story, minimum=minimum)


@pytest.mark.ci
def test_a_port_that_fails_again_and_again_moves_its_leaderships_once_and_they_return_after_a_rest():
    async def story(one: Story) -> None:
        block = BlockedPort(one.first, "kafka", is_inbound=True, rejects=True)
        block.begin(one.cluster)
        await one.cluster.until(lambda: one.state.leader != one.first, "handed over", 5)
        for _ in range(2):
            block.end(one.cluster)
            assert await one.keeps_leaders(BALANCED_S)
            assert one.reasons() == ""
            block.begin(one.cluster)
            assert await one.keeps_leaders(3)
        block.end(one.cluster)
        await one.cluster.until(lambda: one.state.leader == one.first, "back", REST_MS / 1000 + 2 * BALANCED_S)

    play(story)


@pytest.mark.ci
def test_restarts_do_not_bring_a_blocked_leader_back():
    async def story(one: Story) -> None:
        cluster = one.cluster
        BlockedPort(one.first, "kafka", is_inbound=True, rejects=True).begin(cluster)
        await cluster.until(lambda: one.state.leader != one.first, "handed over", 5)
        for node_id in (one.first, one.third, one.first):
            cluster.kill(node_id)
            await cluster.run_for(1)
            cluster.start(node_id)
            await cluster.until(cluster.is_fully_replicated, "in sync", 20)
            assert one.state.leader != one.first
            epoch = one.state.leader_epoch
            await cluster.run_for(BALANCED_S)
            assert one.state.leader_epoch == epoch

    play(story)


@pytest.mark.ci
@pytest.mark.parametrize("rejects", [True, False])
def test_a_node_that_reaches_no_port_gives_up_its_leaderships_and_the_others_keep_theirs(rejects):
    async def story(one: Story) -> None:
        cluster, others = (
            one.cluster,
            [state.leader_epoch for state in one.cluster.states() if state.leader != one.first],
        )
        assert others
        kept = [index for index, state in enumerate(cluster.states()) if state.leader != one.first]
        BlockedPort(one.first, "kafka", is_inbound=False, rejects=rejects).begin(cluster)
        await cluster.until(lambda: one.state.leader != one.first, "handed over", 13)
        assert await one.keeps_leaders(2 * BALANCED_S)
        assert [cluster.states()[index].leader_epoch for index in kept] == others
        assert await one.write()
        assert "catching up" not in one.reasons()

    play(story)


@pytest.mark.ci
def test_one_of_two_nodes_with_a_blocked_link_gives_up_its_leaderships():
    async def story(one: Story) -> None:
        cluster = one.cluster
        lower, higher = sorted({*cluster.node_ids} - {cluster.controller_id})
        BlockedLinks(lower, (higher,), rejects=False).begin(cluster)
        await cluster.run_for(15)
        assert higher not in {state.leader for state in cluster.states()}
        assert await one.keeps_leaders(2 * BALANCED_S)

    play(story)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("fault", ["a moment without the port", "the leader stalls", "the followers stall"])
def test_short_faults_and_stalls_move_no_leader(fault):
    async def story(one: Story) -> None:
        cluster, elections_count = one.cluster, one.cluster.watch.elections
        block = BlockedPort(one.first, "kafka", is_inbound=True, rejects=True)
        stalled = {"the leader stalls": [one.first], "the followers stall": [one.second, one.third]}.get(fault, [])
        for _ in range(4):
            assert await one.write()
            if not stalled:
                block.begin(cluster)
            for node_id in stalled:
                cluster.processes[node_id].os_process.stop()
            await cluster.run_for(4.5 if stalled else 0.7)
            cluster.heal()
            await cluster.run_for(2.2)
        assert cluster.watch.elections == elections_count

    play(story)


@pytest.mark.ci
def test_a_leader_that_is_too_busy_to_answer_probes_in_time_keeps_its_partitions():
    async def story(one: Story) -> None:
        cluster, elections_count = one.cluster, one.cluster.watch.elections
        busy = next(state.leader for state in cluster.states() if state.leader != cluster.controller_id)
        os_process = cluster.processes[busy].os_process
        cluster.metadata._are_linked = lambda *_: True  # the peer link has its own thread, which is not busy
        for step in range(40):
            if step % 8 == 0:  # the followers must log in again, which takes several round trips
                for end in (end for other in cluster.node_ids for end in cluster.network.client_ends(other, busy)):
                    end.connection.break_off()
            os_process.stop()
            await cluster.run_for(0.9)
            os_process.resume()
            await asyncio.sleep(0.00005)  # sleeps: in virtual time, for less than a round trip
        await cluster.run_for(3)
        assert cluster.watch.elections == elections_count

    play(story)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("minimum", "is_both_ways"), [(1, True), (2, True), (2, False), (3, False)])
def test_a_leader_whose_large_packets_vanish_hands_over_and_health_names_the_link(minimum, is_both_ways):
    async def story(one: Story) -> None:
        outward = {(one.first, one.second), (one.first, one.third)}
        await one.cluster.run_for(1.2)  # the followers have just begun their longest polls
        one.cluster.network.narrow |= outward | {link[::-1] for link in outward if is_both_ways}
        await one.write_within(20, 2000)
        assert one.state.leader != one.first
        assert await one.keeps_leaders(2 * BALANCED_S)
        assert await one.write(2000)
        assert f"large packets are dropped between node {one.first} " in one.reasons()
        assert f":{port_of(one.first)}" in one.reasons()

    play(story, minimum=minimum)


@pytest.mark.ci
def test_a_follower_that_gets_no_large_packets_leaves_and_its_leader_stays():
    async def story(one: Story) -> None:
        epoch = one.state.leader_epoch
        one.cluster.network.narrow |= {(one.first, one.third), (one.second, one.third)}
        await one.write_within(15, 2000)
        for _ in range(6):
            await one.cluster.run_for(2)
            assert await one.write(2000)
        assert one.state.leader_epoch == epoch
        assert one.reasons().count(f"and node {one.third}, although small ones pass") == 2

    play(story)


@pytest.mark.ci
def test_followers_whose_records_arrive_slowly_move_no_leader_although_their_probes_drown(monkeypatch):
    async def drown(*_, **__) -> None:
        probes.append(None)
        await asyncio.Event().wait()

    async def story(one: Story) -> None:
        cluster, elections_count = one.cluster, one.cluster.watch.elections
        ends = [end for other in (one.second, one.third) for end in cluster.network.client_ends(other, one.first)]
        for end in ends:
            end.peer.window_bytes = PROBE_BYTES // 2
            end.pause_reading()
        assert not await one.write(20 * PROBE_BYTES)
        for _ in range(30):
            await cluster.run_for(0.4)
            for end in ends:
                end._is_paused = False
                end.os_process.context.run(end.deliver)
                end.pause_reading()
            assert [line for line in one.reasons().splitlines() if not line.startswith("writes with acks=all")] == []
        assert cluster.watch.elections == elections_count
        assert probes
        for end in ends:
            end.os_process.context.run(end.resume_reading)

    probes = []
    monkeypatch.setattr(LeaderConnection, "ask_for_large_answer", drown)
    play(story)


@pytest.mark.ci
@pytest.mark.parametrize("is_fenced", [True, False])
def test_a_follower_that_flaps_stops_stalling_writes_until_the_partition_needs_it(is_fenced):
    async def story(one: Story) -> None:
        cluster, stalls = one.cluster, []
        cluster.metadata.keeps_order = True  # a removal that overtakes its fence would count as no drop-out
        flapping, steady = sorted((one.second, one.third), key=lambda node_id: node_id == cluster.controller_id)
        links = BlockedLinks(flapping, (one.first, steady), rejects=False)
        fault = links if is_fenced else BlockedPort(flapping, "kafka", is_inbound=False, rejects=True)
        for _ in range(6 if is_fenced else 3):
            fault.begin(cluster)
            stalls.append(not await one.write())
            await cluster.run_for(3.5)
            fault.end(cluster)
            for _ in range(4):
                await cluster.run_for(1)
                assert await one.write()
        assert stalls == [True, True] + [False] * (len(stalls) - 2)
        if is_fenced:
            assert flapping not in one.state.in_sync_replicas
            assert one.reasons().count(f"node {flapping} keeps dropping out") == 1
            cluster.kill(steady)
            await one.write_within(5)

    play(story, settings=("broker.session.timeout.ms=3000",))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_sender_at_fault", [True, False])
def test_a_node_at_which_forwarded_records_vanish_gives_up_its_leaderships(is_sender_at_fault):
    async def story(one: Story) -> None:
        cluster, way = one.cluster, 1 if is_sender_at_fault else -1
        cluster.network.narrow |= {(one.first, other)[::way] for other in (one.second, one.third)}
        kept = {index: state.leader_epoch for index, state in enumerate(cluster.states()) if state.leader != one.first}
        sender_id, receiver_id = (one.first, one.second)[::way]
        sender = cluster.processes[sender_id]
        large = Relay(receiver_id, Request(sender_id, -1, 0, "", raw(bytes(2000))), 10)
        call = sender.node.calls.records.call(sender.node.image.brokers[receiver_id], large, timeout_s=10)
        with pytest.raises(OutcomeUnknownError):
            await cluster.loop.create_task(call, context=sender.os_process.context)
        await cluster.until(lambda: one.state.leader != one.first, "handed over", 14)
        await one.write_within(3, 2000)
        assert await one.keeps_leaders(BALANCED_S)
        assert {index: cluster.states()[index].leader_epoch for index in kept} == kept

    play(story, minimum=3 if is_sender_at_fault else 2)
