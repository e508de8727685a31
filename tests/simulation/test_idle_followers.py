"""An idle follower seldom asks its leader, and its long wait delays nothing (L1, S7).

The nodes have the default times of a real cluster. `PROMPT_S` is far below each of them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

import pytest

from broker.metrics import FOLLOWERS
from broker.record_deletion import delete_records
from broker.replication.leader import FOLLOWER_AWAY_MS
from broker.replication.replica import ACKS_ALL, ACKS_LEADER
from metadata.requests import CreateTopicRequest
from tests.broker.replication.brokers import batch
from tests.simulation.harness.machines.cluster import SimulatedCluster, simulated_cluster

PROMPT_S = 0.2
POLL_S = 0.5
"""The default of `replica.fetch.wait.max.ms`."""


class Idle:
    """Three nodes with one partition, whose followers have just begun a long wait."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster

    async def begin(self) -> None:
        cluster = self.cluster
        await cluster.begin()
        await cluster.until(cluster.is_fully_replicated, "in sync", 30)
        await cluster.run_for(1)
        state, self.key = cluster.states()[0], (cluster.topic.topic_id, 0)
        self.leader_id, *self.follower_ids = state.replicas
        self.node = cluster.processes[self.leader_id].node
        self.leader = self.node.replica(*self.key)
        self.followers = [cluster.processes[node_id].node.replica(*self.key) for node_id in self.follower_ids]
        await self.write(ACKS_ALL)
        await cluster.run_for(2 * POLL_S)
        await self.until_next_wait()

    async def until_next_wait(self) -> None:
        before = self.fetches()
        await self.cluster.until(lambda: self.fetches() >= before + 2, "both followers are answered", 6)

    def fetches(self) -> int:
        return self.node.counts.requests[FOLLOWERS].count

    async def at_leader(self, work: Awaitable[object]) -> None:
        """Run `work` in the leader's process, and check that it ends promptly."""
        context = self.cluster.processes[self.leader_id].os_process.context
        await asyncio.wait_for(self.cluster.loop.create_task(work, context=context), PROMPT_S)

    async def write(self, acks: int) -> None:
        await self.at_leader(self.leader.append(batch(b"1"), acks=acks, timeout_ms=30_000))

    def create_other_topic(self) -> None:
        self.cluster.ask(self.leader_id, CreateTopicRequest(name="other", partitions_count=3, replication_factor=3))

    async def write_to_other_topic(self) -> None:
        replicas = self.node._reconciler.replicas.values()
        led = next(replica for replica in replicas if replica.topic == "other" and replica.is_leader)
        await self.at_leader(led.append(batch(b"1"), acks=ACKS_ALL, timeout_ms=30_000))

    def is_deserted(self) -> bool:
        return self.leader._leader.is_deserted(self.cluster.loop.time() * 1000)


Story = Callable[[Idle], Awaitable[None]]


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with simulated_cluster(1, partitions_count=1) as simulated:
        simulated.settings = ()
        simulated.check = lambda: None  # the checkers know only the records of their own producers
        yield simulated


def play(cluster: SimulatedCluster, story: Story) -> None:
    async def live() -> None:
        idle = Idle(cluster)
        await idle.begin()
        await story(idle)

    cluster.loop.run_until_complete(live())


@pytest.mark.sampled(1)
def test_an_idle_follower_asks_every_five_seconds(cluster):
    async def story(idle: Idle) -> None:
        before = idle.fetches()
        await cluster.run_for(10 + PROMPT_S)
        assert idle.fetches() - before == 2 * 10 / 5

    play(cluster, story)


@pytest.mark.ci
def test_a_write_is_committed_at_once_and_followers_learn_that_as_soon_as_busy_ones(cluster):
    async def story(idle: Idle) -> None:
        await idle.write(ACKS_ALL)
        await cluster.run_for(POLL_S + PROMPT_S)
        assert [follower.high_watermark for follower in idle.followers] == [2, 2]

    play(cluster, story)


@pytest.mark.ci
def test_a_high_watermark_that_moves_late_wakes_an_idle_follower(cluster):
    async def story(idle: Idle) -> None:
        slow = cluster.processes[idle.follower_ids[1]].os_process
        slow.stop()
        await idle.write(ACKS_LEADER)
        await cluster.run_for(3 * POLL_S)
        assert idle.followers[0].high_watermark == 1
        slow.resume()
        await cluster.run_for(PROMPT_S)
        assert idle.followers[0].high_watermark == 2

    play(cluster, story)


def test_a_deletion_of_records_does_not_wait_for_idle_followers(cluster):
    async def story(idle: Idle) -> None:
        node = idle.node
        await idle.at_leader(
            delete_records(idle.leader, 1, image=lambda: node.image, purgatory=node.purgatory, timeout_s=30)
        )
        assert [follower.log.log_start_offset for follower in idle.followers] == [1, 1]

    play(cluster, story)


@pytest.mark.ci
def test_a_log_start_that_moves_without_an_event_arrives_with_the_next_full_read(cluster):
    """Retention moves it so."""

    async def story(idle: Idle) -> None:
        cluster.act_as(idle.leader_id, lambda: idle.leader.log.delete_records_before(1))
        await cluster.run_for(5 + PROMPT_S)
        assert [follower.log.log_start_offset for follower in idle.followers] == [1, 1]

    play(cluster, story)


@pytest.mark.ci
def test_s7_an_idle_follower_never_looks_silent(cluster):
    """Otherwise a leader refuses writes while the controller is away."""

    async def story(idle: Idle) -> None:
        # A write to another partition shifts the requests against the full reads, and is no news of this one.
        idle.create_other_topic()
        await cluster.run_for(4)
        await idle.write_to_other_topic()
        for _ in range(80):
            await cluster.run_for(0.1)
            assert not idle.is_deserted()

    play(cluster, story)


@pytest.mark.ci
def test_s7_a_leader_that_does_not_know_its_successor_is_left_as_soon_as_by_a_busy_follower(cluster):
    async def story(idle: Idle) -> None:
        follower = cluster.processes[idle.follower_ids[0]].node
        cluster.act_as(follower.broker_id, lambda: follower._fetchers.unfollow(idle.key))
        await cluster.run_for(POLL_S + FOLLOWER_AWAY_MS / 1000 + PROMPT_S)
        assert idle.is_deserted()

    play(cluster, story)


@pytest.mark.ci
def test_a_new_partition_ends_the_wait_and_that_is_no_death(cluster):
    async def story(idle: Idle) -> None:
        before = cluster.states()[0]
        idle.create_other_topic()
        await cluster.run_for(PROMPT_S)
        await idle.write_to_other_topic()
        for _ in range(40):
            await cluster.run_for(0.1)
            assert not idle.is_deserted()
        assert cluster.states()[0] == before
        assert not any(broker.fenced for broker in idle.node.image.brokers.values())

    play(cluster, story)


@pytest.mark.ci
def test_a_follower_that_is_killed_in_its_wait_leaves_the_in_sync_replicas_in_time(cluster):
    async def story(idle: Idle) -> None:
        cluster.kill(idle.follower_ids[0])
        await cluster.until(lambda: len(cluster.states()[0].in_sync_replicas) == 2, "it left", 2 + POLL_S + PROMPT_S)

    play(cluster, story)


@pytest.mark.ci
def test_s7_a_follower_with_a_partition_that_is_due_in_seconds_still_gets_a_new_log_start(cluster):
    """A throttle makes a partition wait so long."""

    async def story(idle: Idle) -> None:
        await idle.until_next_wait()  # this one begins with a full read, so it lasts for 5 s
        for node_id in idle.follower_ids:
            fetcher = cluster.processes[node_id].node._fetchers._fetchers[idle.leader_id]
            fetcher._wait((0, 0), cluster.loop.time() + 9.5)
        await idle.until_next_wait()
        await cluster.run_for(PROMPT_S)
        cluster.act_as(idle.leader_id, lambda: idle.leader.log.delete_records_before(1))
        cluster.act_as(idle.leader_id, idle.leader.announce_change)
        await cluster.run_for(POLL_S + PROMPT_S)
        assert [follower.log.log_start_offset for follower in idle.followers] == [1, 1]

    play(cluster, story)


@pytest.mark.ci
def test_a_partition_at_rest_is_not_read_and_its_followers_stay_caught_up(cluster):
    async def story(idle: Idle) -> None:
        reads = idle.leader.counts.fetches
        await cluster.run_for(15)
        assert idle.leader.counts.fetches == reads
        for follower in idle.leader.follower_states():
            assert cluster.loop.time() - follower.last_caught_up_ms / 1000 < 5 + PROMPT_S

    play(cluster, story)
