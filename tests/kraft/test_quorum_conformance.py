"""What every `MetadataQuorum` promises, asked of voters of 1, 3 and 5, and of an observer."""

import asyncio
import threading
import time

import pytest
import structlog.testing

from kraft.errors import NotLeader, OutcomeUnknown, PeerUnavailable
from kraft.quorum import RoleChange  # noqa: TC001  # a value here, an annotation there
from tests.kraft.quorum_clusters import ThreadCluster
from tests.waiting import until
from wire.errors import RefusedError

VOTERS = [1, 3, 5]


@pytest.fixture
async def cluster(request, tmp_path):
    """All voters and one observer (node count+1) running."""
    cluster = ThreadCluster(tmp_path, voters=request.param, observers=1)
    await asyncio.gather(*(cluster.start(node_id) for node_id in range(1, request.param + 2)))
    yield cluster
    await cluster.stop_all()


def observer_of(cluster):
    return cluster.members[max(cluster.machines)]


every_size = pytest.mark.parametrize("cluster", VOTERS, indirect=True)
without_five = pytest.mark.parametrize("cluster", VOTERS[:-1], indirect=True)
where_a_majority_is_left = pytest.mark.parametrize("cluster", VOTERS[1:], indirect=True)


@pytest.mark.sampled(1)
@every_size
async def test_a_proposal_is_answered_when_it_is_applied_here_and_reaches_all_in_one_order(cluster):
    leader = await cluster.leader()
    answers = [await leader.propose(b"command-%d" % n, timeout_s=30) for n in range(20)]
    assert answers == list(range(1, 21))
    for node_id, member in cluster.members.items():
        await member.wait_applied(leader.last_applied, timeout_s=30)
        assert cluster.machines[node_id].commands == [b"command-%d" % n for n in range(20)]
    assert len({tuple(machine.indexes) for machine in cluster.machines.values() if not machine.restores}) == 1


@pytest.mark.sampled(1)
@every_size
async def test_proposals_made_at_once_are_committed_in_the_order_of_their_calls(cluster):
    leader = await cluster.leader()
    answers = await asyncio.gather(*(leader.propose(b"%d" % n, timeout_s=30) for n in range(500)))
    assert answers == list(range(1, 501))
    assert cluster.machines[cluster.id_of(leader)].commands == [b"%d" % n for n in range(500)]


@pytest.mark.sampled(1)
@every_size
async def test_only_the_leader_takes_proposals_and_the_others_name_it(cluster):
    leader = await cluster.leader()
    for member in cluster.others(leader):
        with pytest.raises(NotLeader) as refusal:
            await member.propose(b"x", timeout_s=30)
        assert refusal.value.leader_id == cluster.id_of(leader)
        with pytest.raises(NotLeader):
            await member.barrier(timeout_s=30)
    assert len(cluster.machines[cluster.id_of(leader)].commands) == 0


@pytest.mark.sampled(1)
@without_five
async def test_a_barrier_stands_behind_everything_acknowledged_before_it(cluster):
    leader = await cluster.leader()
    await leader.propose(b"before", timeout_s=30)
    applied = leader.last_applied
    assert await leader.barrier(timeout_s=30) >= applied
    assert leader.last_applied >= applied


@pytest.mark.sampled(1)
@without_five
async def test_barriers_made_at_once_all_pass(cluster):
    leader = await cluster.leader()
    indexes = await asyncio.gather(*(leader.barrier(timeout_s=30) for _ in range(50)))
    assert max(indexes) <= leader.last_applied


@pytest.mark.sampled(1)
@without_five
async def test_a_command_too_long_is_refused_with_the_limit(cluster):
    leader = await cluster.leader()
    with pytest.raises(RefusedError, match="524288"):
        await leader.propose(bytes(512 * 1024 + 1), timeout_s=30)
    assert await leader.propose(bytes(512 * 1024), timeout_s=30) == 1


@pytest.mark.sampled(1)
@without_five
async def test_waiting_for_an_index_ends_with_it_or_with_the_time(cluster):
    leader = await cluster.leader()
    index = leader.last_applied + 2
    for member in cluster.members.values():
        with pytest.raises(TimeoutError):
            await member.wait_applied(index, timeout_s=0.05)
    waits = [asyncio.ensure_future(member.wait_applied(index, timeout_s=30)) for member in cluster.members.values()]
    await leader.propose(b"one", timeout_s=30)
    await leader.propose(b"two", timeout_s=30)
    await asyncio.gather(*waits)


@pytest.mark.parametrize("cluster", [1], indirect=True)
async def test_a_wait_ends_after_what_the_state_machine_has_posted_to_the_loop(cluster):
    """A node gets its images this way, and must apply a new ACL to the request after the one that added it."""
    leader, observer = await cluster.leader(), observer_of(cluster)
    await leader.propose(b"before", timeout_s=30)
    await observer.wait_applied(leader.last_applied, timeout_s=30)
    loop, posted, is_loop_held = asyncio.get_running_loop(), [], threading.Event()

    def apply(_, command):
        is_loop_held.wait(30)
        loop.call_soon_threadsafe(posted.append, command)

    cluster.machines[cluster.id_of(observer)].apply = apply
    await leader.propose(b"command", timeout_s=30)
    index, deadline_s = leader.last_applied, time.monotonic() + 30
    is_loop_held.set()
    while observer.last_applied < index and time.monotonic() < deadline_s:
        time.sleep(0.001)  # noqa: ASYNC251 # sleeps: the loop must stand still while the other thread applies
    await observer.wait_applied(index, timeout_s=30)
    assert posted == [b"command"]


@pytest.mark.sampled(1)
@without_five
async def test_a_cancelled_caller_does_not_affect_others(cluster):
    leader = await cluster.leader()
    calls = [asyncio.ensure_future(leader.propose(b"%d" % n, timeout_s=30)) for n in range(100)]
    await asyncio.sleep(0)
    for call in calls[::2]:
        call.cancel()
    await asyncio.gather(*calls, return_exceptions=True)
    await leader.propose(b"after", timeout_s=30)
    commands = cluster.machines[cluster.id_of(leader)].commands
    assert commands[-1] == b"after"
    assert {b"%d" % n for n in range(1, 100, 2)} <= set(commands)
    assert len(set(commands)) == len(commands), "nothing is applied twice"


@pytest.mark.sampled(1)
@every_size
async def test_status_describes_the_quorum(cluster):
    leader = await cluster.leader()
    await leader.propose(b"x", timeout_s=30)
    await until(lambda: leader.status().last_applied == leader.last_applied)
    status = leader.status()
    assert status.leader_id == status.node_id == cluster.id_of(leader)
    assert status.term == leader.term
    assert status.last_applied <= status.commit_index <= status.log_end_index
    own = next(voter for voter in status.voters if voter.node_id == status.node_id)
    assert (own.match_index, own.lag, own.directory_ok) == (status.log_end_index, 0, True)
    await until(lambda: all(voter.lag == 0 for voter in leader.status().voters), what="all voters caught up")
    await until(lambda: all(status.leader_id == other.status().leader_id for other in cluster.others(leader)))


@pytest.mark.sampled(1)
@every_size
async def test_requests_reach_the_handler_of_any_node_and_of_this_one(cluster):
    for node_id, member in cluster.members.items():

        async def answer(asker: int, payload: bytes, node_id: int = node_id) -> bytes:
            return b"%d asked %d: %s" % (asker, node_id, payload)

        member.on_request(answer)
    leader = await cluster.leader()
    for node_id in cluster.members:
        asker = cluster.id_of(leader)
        assert await leader.request(node_id, b"hi", timeout_s=30) == b"%d asked %d: hi" % (asker, node_id)


@pytest.mark.sampled(1)
@without_five
@pytest.mark.plants_bug
async def test_a_failed_request_has_a_reason(cluster):
    await cluster.leader()
    observer = observer_of(cluster)
    with pytest.raises(PeerUnavailable):
        await observer.request(99, b"", timeout_s=30)
    with pytest.raises(PeerUnavailable):
        await observer.request(1, b"no handler is set", timeout_s=30)
    with pytest.raises(PeerUnavailable):
        await observer.request(cluster.id_of(observer), b"nor has the node itself one", timeout_s=30)

    asked = []

    async def answer(_asker: int, payload: bytes) -> bytes:
        asked.append(payload)
        if payload == b"raise":
            raise ValueError("no")
        await asyncio.sleep(60)
        return b""

    cluster.members[1].on_request(answer)
    with pytest.raises(OutcomeUnknown, match="ValueError"):
        await observer.request(1, b"raise", timeout_s=30)
    with pytest.raises(OutcomeUnknown, match="within"):
        await observer.request(1, b"sleep", timeout_s=0.5)
    call = asyncio.ensure_future(observer.request(1, b"sleep", timeout_s=60))
    await until(lambda: asked == [b"raise", b"sleep", b"sleep"])
    await cluster.stop(1)
    with pytest.raises(OutcomeUnknown):
        await call


@pytest.mark.sampled(1)
@every_size
async def test_a_node_that_joins_later_catches_up(cluster):
    leader = await cluster.leader()
    late = max(cluster.machines)
    await cluster.stop(late)
    for n in range(30):
        await leader.propose(b"%d" % n, timeout_s=30)
    member = await cluster.start(late)
    await member.wait_applied(leader.last_applied, timeout_s=30)
    assert cluster.machines[late].commands == [b"%d" % n for n in range(30)]


@pytest.mark.sampled(1)
@where_a_majority_is_left
async def test_another_voter_takes_over_from_a_stopped_leader_and_nothing_is_lost(cluster):
    leader = await cluster.leader()
    changes: dict[int, list[RoleChange]] = {node_id: [] for node_id in cluster.members}
    for node_id, member in cluster.members.items():
        member.on_role_change(changes[node_id].append)
    for n in range(10):
        await leader.propose(b"%d" % n, timeout_s=30)
    old_id, old_term = cluster.id_of(leader), leader.term
    await cluster.stop(old_id)
    successor = await cluster.leader()
    new_id = cluster.id_of(successor)
    assert new_id != old_id
    assert successor.term > old_term
    assert await successor.propose(b"10", timeout_s=30) == 11
    for node_id, member in cluster.members.items():
        await member.wait_applied(successor.last_applied, timeout_s=30)
        assert cluster.machines[node_id].commands == [b"%d" % n for n in range(11)]
        await until(lambda node_id=node_id: changes[node_id] and changes[node_id][-1].leader_id == new_id)
        last = changes[node_id][-1]
        assert (last.term, last.is_leader) == (successor.term, node_id == new_id)
        terms = [change.term for change in changes[node_id]]
        assert terms == sorted(terms)


@pytest.mark.ci
@where_a_majority_is_left
async def test_without_a_majority_a_proposal_ends_as_unknown_and_not_later_than_its_time(cluster):
    leader = await cluster.leader()
    voters = [each for each in cluster.members if each < max(cluster.machines) and cluster.members[each] is not leader]
    await asyncio.gather(*(cluster.stop(node_id) for node_id in voters))
    loop = asyncio.get_running_loop()
    begun_s = loop.time()
    with pytest.raises(OutcomeUnknown):
        await leader.propose(b"lost?", timeout_s=0.3)
    assert loop.time() - begun_s < 5.0
    assert cluster.machines[cluster.id_of(leader)].commands == []


@pytest.mark.sampled(1)
@without_five
async def test_stop_ends_what_is_open_and_can_be_called_twice(cluster):
    leader = await cluster.leader()
    wait = asyncio.ensure_future(leader.wait_applied(10**6, timeout_s=60))
    await asyncio.sleep(0)
    await leader.stop()
    await leader.stop()
    with pytest.raises(OutcomeUnknown):
        await wait
    assert not leader.is_leader
    with pytest.raises((NotLeader, OutcomeUnknown)):
        await leader.propose(b"x", timeout_s=1)
    with pytest.raises(PeerUnavailable):
        await leader.request(1, b"", timeout_s=1)


@pytest.mark.sampled(1)
@without_five
async def test_a_state_machine_that_raises_stops_its_node_for_good(cluster):
    leader = await cluster.leader()
    failures: list[BaseException] = []
    leader.on_failure(failures.append)
    with pytest.raises(OutcomeUnknown):
        await leader.propose(b"raise", timeout_s=30)
    await until(lambda: failures)
    assert isinstance(leader.failure, ZeroDivisionError)
    assert failures == [leader.failure]
    await until(lambda: not leader.is_leader)
    with pytest.raises((NotLeader, OutcomeUnknown)):
        await leader.propose(b"x", timeout_s=1)


@pytest.mark.sampled(1)
@without_five
async def test_a_request_that_a_change_of_the_leader_leaves_in_doubt_logs_no_traceback(cluster):
    async def answer(_asker: int, _payload: bytes) -> bytes:
        raise OutcomeUnknown("leadership was lost")

    await cluster.leader()
    cluster.members[1].on_request(answer)
    with structlog.testing.capture_logs() as log, pytest.raises(OutcomeUnknown, match="leadership was lost"):
        await observer_of(cluster).request(1, b"", timeout_s=30)
    assert [event for event in log if event.get("exc_info")] == []
