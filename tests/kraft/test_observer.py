"""An observer applies the whole log, once and in order, also before the voters are in the log."""

import asyncio
import contextlib

import pytest

from kraft.errors import NotLeader, OutcomeUnknown
from tests.kraft.quorum_clusters import ThreadCluster
from tests.waiting import until


@pytest.fixture
async def start_cluster(tmp_path):
    started = []

    async def start(*, voters: int, observers: int, running: list[int] | None = None, **settings: object):
        cluster = ThreadCluster(tmp_path, voters=voters, observers=observers, **settings)
        started.append(cluster)
        await asyncio.gather(*(cluster.start(node_id) for node_id in running or cluster.configs))
        return cluster

    yield start
    for cluster in started:
        await cluster.stop_all()


async def propose_many(leader, count: int, *, prefix: bytes = b"", size_bytes: int = 0) -> list[bytes]:
    commands = [prefix + b"%d" % n + bytes(size_bytes) for n in range(count)]
    for start in range(0, count, 500):
        await asyncio.gather(*(leader.propose(command, timeout_s=30) for command in commands[start : start + 500]))
    return commands


async def test_a_fresh_observer_takes_the_snapshot_and_the_entries_behind_it(start_cluster):
    cluster = await start_cluster(voters=1, observers=1, running=[1], snapshot_entries=100, retained_entries=10)
    leader = await cluster.leader()
    commands = await propose_many(leader, 250)
    follower = await cluster.start(2)
    await follower.wait_applied(leader.last_applied, timeout_s=30)
    commands += await propose_many(leader, 20, prefix=b"later-")
    await follower.wait_applied(leader.last_applied, timeout_s=30)
    assert cluster.machines[2].commands == commands
    assert cluster.machines[2].indexes == cluster.machines[1].indexes


async def test_a_snapshot_of_many_chunks_arrives_whole(start_cluster):
    cluster = await start_cluster(voters=1, observers=1, running=[1], snapshot_entries=30, retained_entries=5)
    leader = await cluster.leader()
    commands = await propose_many(leader, 40, size_bytes=100_000)
    follower = await cluster.start(2)
    await follower.wait_applied(leader.last_applied, timeout_s=30)
    assert cluster.machines[2].commands == commands
    assert cluster.machines[2].restores == 1


@pytest.mark.ci
async def test_an_observer_keeps_up_while_voters_compact(start_cluster):
    """Even if a busy machine causes an election meanwhile, all acknowledged commands are there, in one order."""
    cluster = await start_cluster(voters=3, observers=2, snapshot_entries=50, retained_entries=5)
    acknowledged: list[bytes] = []
    for start in range(0, 2000, 500):
        leader = await cluster.leader()
        commands = [b"%d" % n for n in range(start, start + 500)]
        answers = await asyncio.gather(*(leader.propose(c, timeout_s=30) for c in commands), return_exceptions=True)
        assert {type(a) for a in answers if isinstance(a, BaseException)} <= {NotLeader, OutcomeUnknown}
        acknowledged += [c for c, a in zip(commands, answers, strict=True) if not isinstance(a, BaseException)]
    assert acknowledged
    leader = await cluster.leader()
    applied = await leader.barrier(timeout_s=30)
    for node_id in (4, 5):
        await cluster.members[node_id].wait_applied(applied, timeout_s=30)
        observed = cluster.machines[node_id].commands
        assert [command for command in observed if command in set(acknowledged)] == acknowledged
        assert observed == cluster.machines[cluster.id_of(leader)].commands


@pytest.mark.ci
async def test_an_observer_follows_the_leader_and_falls_over_to_another_voter(start_cluster):
    cluster = await start_cluster(voters=3, observers=1)
    leader = await cluster.leader()
    follower = cluster.members[4]
    changes = []
    follower.on_role_change(changes.append)
    commands = await propose_many(leader, 10)
    await cluster.stop(cluster.id_of(leader))
    successor = await cluster.leader()
    commands += await propose_many(successor, 10, prefix=b"later-")
    await follower.wait_applied(successor.last_applied, timeout_s=30)
    assert cluster.machines[4].commands == commands
    assert follower.leader_id == changes[-1].leader_id == cluster.id_of(successor)
    assert not any(change.is_leader for change in changes)
    with pytest.raises(NotLeader) as refusal:
        await follower.propose(b"x", timeout_s=1)
    assert refusal.value.leader_id == follower.leader_id


async def test_an_observer_without_a_voter_has_no_leader(start_cluster):
    cluster = await start_cluster(voters=1, observers=1)
    await cluster.leader()
    await cluster.stop(1)
    await until(lambda: cluster.members[2].leader_id is None)
    await cluster.start(1)
    leader = await cluster.leader()
    await leader.propose(b"back", timeout_s=30)
    await until(lambda: cluster.machines[2].commands == [b"back"])


@pytest.mark.ci
async def test_observers_of_a_cluster_that_comes_and_goes_end_up_alike(start_cluster):
    cluster = await start_cluster(voters=3, observers=2, snapshot_entries=100, retained_entries=20)
    for round_number in range(3):
        leader = await cluster.leader()
        await propose_many(leader, 150, prefix=b"round-%d-" % round_number)
        stopped = cluster.id_of(leader)
        await cluster.stop(stopped)
        with contextlib.suppress(NotLeader, OutcomeUnknown):
            await (await cluster.leader()).propose(b"between", timeout_s=30)
        await cluster.start(stopped)
    leader = await cluster.leader()
    expected = cluster.machines[cluster.id_of(leader)].commands
    for node_id in (4, 5):
        await cluster.members[node_id].wait_applied(leader.last_applied, timeout_s=30)
        assert cluster.machines[node_id].commands == expected
