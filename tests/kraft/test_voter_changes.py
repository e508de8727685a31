"""Voters that change. Each invariant has a schedule that passes, and fails when its bug is planted."""

import math
from unittest.mock import patch
from uuid import UUID

import pytest

from kraft import generations
from kraft.core import Core
from kraft.core_status import status_of
from kraft.entry_kinds import EntryKind
from kraft.errors import NotLeader
from kraft.generations import INDEX_JUMP, TERM_JUMP, Standing, best_standing
from kraft.voter_set import Lineage, VoterSet, VoterSets, decode_voter_set
from tests.kraft.simulated_cluster import SimulatedCluster, simulated
from wire.errors import ErrorCode, RefusedError


def carries_voters(message) -> bool:
    return any(command[0] == EntryKind.VOTERS for command, _, _ in message.get("entries", ()))


def led_by_first(cluster: SimulatedCluster) -> None:
    """Log the voters, and let node 1 lead."""
    cluster.log_voters()
    while (leader := cluster.leader()) != 1:
        cluster.converge()
        cluster.core(leader).resign()
    cluster.converge()


def only_between(cluster: SimulatedCluster, *groups: set[int]) -> None:
    pairs = {(one, other) for one in cluster.nodes for other in cluster.nodes}
    cluster.weather.blocked = {pair for pair in pairs if not any(set(pair) <= group for group in groups)}


def loses_nothing(cluster: SimulatedCluster) -> None:
    cluster.intercept = lambda *_: True
    cluster.heal()
    cluster.converge(within_s=8)
    cluster.check_acknowledged()


def two_leaders_change_in_turn(cluster: SimulatedCluster) -> None:
    """Node 1 adds a voter that only that voter knows of; the next leader removes node 1, without node 4."""
    cluster.change(4, is_voter=True)
    cluster.converge()
    cluster.intercept = lambda _, receiver, message: receiver == 5 or not carries_voters(message)
    cluster.ask_change(1, 5, is_voter=True)
    cluster.run_until(lambda: 5 in cluster.voter_ids(5))
    only_between(cluster, {2, 3, 4})
    cluster.intercept = lambda sender, receiver, message: (
        not ((receiver == 4 and message["type"] == "append_entries") or (sender != 2 and message["type"] == "pre_vote"))
    )
    cluster.run_until(lambda: cluster.core(2).is_leader)
    cluster.ask_change(2, 1, is_voter=False)
    cluster.run(0.3)
    cluster.propose(2, b"of-the-second")
    cluster.run(0.3)
    cluster.intercept = lambda *_: True
    only_between(cluster, {1, 4, 5})
    cluster.run(5)
    loses_nothing(cluster)


def a_leader_removes_both_others(cluster: SimulatedCluster) -> None:
    cluster.intercept = lambda _sender, _receiver, message: not carries_voters(message)
    cluster.ask_change(1, 2, is_voter=False)
    cluster.run_until(lambda: cluster.voter_ids(1) == [1, 3])
    only_between(cluster, {2, 3})
    cluster.ask_change(1, 3, is_voter=False)
    cluster.run(0.1)
    cluster.propose(1, b"alone")
    cluster.run(3)
    loses_nothing(cluster)


def a_set_is_truncated(cluster: SimulatedCluster) -> None:
    cluster.intercept = lambda _sender, _receiver, message: not carries_voters(message)
    cluster.ask_change(1, 3, is_voter=False)
    cluster.run_until(lambda: cluster.voter_ids(1) == [1, 2])
    cluster.isolate(1)
    cluster.run(3)
    loses_nothing(cluster)
    assert cluster.voter_ids(1) == [1, 2, 3]


def an_old_disk_returns(cluster: SimulatedCluster) -> None:
    """Node 3 runs on a new disk while node 2 is isolated, and then on its old one while node 1 is."""
    only_between(cluster, {1, 3})
    old_disk = cluster.nodes[3].disk
    cluster.wipe(3)
    cluster.start(3)
    cluster.run(1)
    cluster.propose(1, b"with-the-new-disk")
    cluster.run(0.5)
    cluster.crash(3)
    cluster.nodes[3].disk = old_disk
    cluster.start(3)
    only_between(cluster, {2, 3})
    cluster.run(3)
    loses_nothing(cluster)


def the_leader_dies_in_a_removal(cluster: SimulatedCluster) -> None:
    cluster.intercept = lambda _, receiver, message: receiver == 3 or not carries_voters(message)
    cluster.ask_change(1, 3, is_voter=False)
    cluster.run(0.3)
    cluster.crash(1)
    cluster.run_until(lambda: cluster.core(2).is_leader or cluster.core(3).is_leader, within_s=8)


def the_only_other_voter_has_an_old_set(cluster: SimulatedCluster) -> None:
    cluster.crash(3)
    cluster.change(4, is_voter=True)
    cluster.change(1, is_voter=False)
    cluster.crash(1)
    cluster.crash(2)
    cluster.start(3)
    assert (cluster.voter_ids(3), cluster.voter_ids(4)) == ([1, 2, 3], [2, 3, 4])
    cluster.run(3)
    cluster.run_until(lambda: cluster.core(4).is_followed, within_s=8)


def the_leader_reaches_observers_only(cluster: SimulatedCluster) -> None:
    only_between(cluster, {1, 4, 5})
    cluster.run(0.5)
    cluster.core(1).ask_all_followers()
    cluster.run(0.1)
    assert cluster.core(1).is_leader
    assert not cluster.core(1).is_followed


def the_leader_is_removed(cluster: SimulatedCluster) -> None:
    cluster.change(1, is_voter=False)
    cluster.commit(b"without-the-first")
    loses_nothing(cluster)
    assert cluster.voter_ids(1) == [2, 3]


def recover_on(cluster: SimulatedCluster, node_id: int) -> None:
    core = cluster.core(node_id)
    log = generations.whole_log_of(core)
    index, term = log.last_index + INDEX_JUMP, core.term + TERM_JUMP
    generations.begin_generation(core, index=index, term=term, state=log.state, quorum_id=UUID(int=7))
    cluster.crash(node_id)
    cluster.start(node_id)


def the_old_majority_returns(cluster: SimulatedCluster) -> None:
    cluster.commit(b"before")
    cluster.converge()
    cluster.isolate(3)
    cluster.commit(b"old")
    recover_on(cluster, 3)
    cluster.run_until(lambda: cluster.core(3).is_leader)
    cluster.propose(3, b"new")
    cluster.heal()
    cluster.run(3)
    assert cluster.machine(3).applied == [b"before", b"new"]
    assert all(cluster.machine(node_id).applied == [b"before", b"old"] for node_id in (1, 2, 4, 5))


def keeps_cut_sets(sets: VoterSets, _journal, entries, **_) -> None:
    sets._later |= {at: (term, decode_voter_set(one[1:])) for one, at, term in entries if one[0] == EntryKind.VOTERS}


def removes_itself(core: Core) -> None:
    if core._request is not None:
        core._append_voters(core.voters.changed(core.config.node_id, None), core.voters.lineage)


def counts_observers(core: Core) -> bool:
    since = core.now() - core.config.election_timeout_min_s
    if core.is_leader:
        return core.is_majority(1 + sum(at > since for at in core.last_response_at.values()))
    return core.leader_contact_at > since


SCHEDULES = {
    "V1": (two_leaders_change_in_turn, Core, "_has_applied_own_term", lambda _: True),
    "V2": (a_leader_removes_both_others, Core, "_has_no_open_change", lambda _: True),
    "V3": (a_set_is_truncated, VoterSets, "follow", keeps_cut_sets),
    "V4": (an_old_disk_returns, Core, "_next_directory", lambda _core, _record, directory: directory),
    "V5": (the_leader_dies_in_a_removal, Core, "_last_index_for", lambda core, _: core.journal.last_index),
    "V6": (the_only_other_voter_has_an_old_set, Core, "_takes_candidate", Core.is_from_committed_directory),
    "V7": (the_leader_reaches_observers_only, Core, "has_leader_contact", counts_observers),
    "V8": (the_leader_is_removed, Core, "resign", removes_itself),
    "V9": (the_old_majority_returns, Lineage, "conflicts_with", lambda *_: False),
}


@pytest.fixture
def five():
    """Three voters, of which node 1 leads, and two observers."""
    with simulated(3, observers=2) as cluster:
        led_by_first(cluster)
        yield cluster


@pytest.mark.sampled(2)
@pytest.mark.parametrize("invariant", SCHEDULES)
def test_each_invariant_of_voter_changes_holds_in_its_schedule(five, invariant):
    SCHEDULES[invariant][0](five)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("invariant", SCHEDULES)
def test_a_planted_bug_in_voter_changes_is_found(five, invariant):
    schedule, owner, name, bug = SCHEDULES[invariant]
    with patch.object(owner, name, bug, create=True), pytest.raises(AssertionError):
        schedule(five)


def test_one_voter_grows_to_three_and_outlasts_the_loss_of_the_first():
    with simulated(1, observers=2, snapshot_entries=20, retained_entries=2) as cluster:
        cluster.commit(*[b"%d" % number for number in range(50)])
        cluster.log_voters()
        for node_id in (2, 3):
            assert isinstance(cluster.change(node_id, is_voter=True), int)
        cluster.commit(*[b"later-%d" % number for number in range(50)])
        for node_id in (1, 2, 3):
            cluster.crash(node_id)
        cluster.start(2)
        cluster.start(3)
        cluster.commit(b"last")
        loses_nothing(cluster)


def test_a_repeated_change_succeeds_without_an_entry(five):
    index = five.change(4, is_voter=True)
    assert (five.change(4, is_voter=True), five.change(5, is_voter=False)) == (index, index)


def refusal_of(cluster: SimulatedCluster, node_id: int, *, is_voter: bool) -> RefusedError:
    before = cluster.core(cluster.leader()).voters
    refusal = cluster.change(node_id, is_voter=is_voter)
    assert isinstance(refusal, RefusedError)
    assert cluster.core(cluster.leader()).voters == before
    return refusal


def test_a_change_that_would_leave_no_majority_is_refused(five):
    five.nodes[3].paused_until = math.inf
    assert "[1, 3] would have no majority" in refusal_of(five, 2, is_voter=False).message
    assert isinstance(five.change(3, is_voter=False), int)


def test_a_node_that_has_just_stopped_answering_gets_no_vote(five):
    five.isolate(4)
    five.run(0.01)
    assert ErrorCode.REQUEST_TIMED_OUT is refusal_of(five, 4, is_voter=True).code


def test_a_node_that_may_not_vote_gets_no_vote(five):
    five.crash(4)
    five.nodes[4].may_vote = False
    five.start(4)
    assert "process.roles" in refusal_of(five, 4, is_voter=True).message
    assert [observer.may_vote for observer in status_of(five.core(1)).observers] == [False, True]


def test_a_quorum_has_from_one_to_seven_voters():
    with simulated(1, observers=7) as cluster:
        cluster.log_voters()
        assert "last voter" in refusal_of(cluster, 1, is_voter=False).message
        for node_id in range(2, 8):
            cluster.change(node_id, is_voter=True)
        assert "at most 7" in refusal_of(cluster, 8, is_voter=True).message


def test_a_leader_that_resigns_has_a_successor_at_once(five):
    began = five.now
    outcomes = five.ask_change(1, 1, is_voter=False)
    five.run_until(lambda: five.core(2).is_followed and five.core(5).leader_id == 2)
    assert five.now - began < 0.05
    assert isinstance(outcomes[0], NotLeader)


def test_the_leader_logs_a_new_address_and_admits_a_new_disk(five):
    five.wipe(2)
    five.nodes[2].port = 99
    five.start(2)
    five.run_until(lambda: five.core(2).has_committed_directory)
    five.converge()
    assert five.core(5).voters.members[2].address == ("simulated", 99)


def standing(node_id: int, commit_index: int, *term_ends: tuple[int, int]) -> Standing:
    facts = {"directory": b"", "may_vote": True, "lineage": Lineage(), "voters": VoterSet({}), "leader_id": None}
    return Standing(node_id=node_id, term=9, commit_index=commit_index, term_ends=term_ends, **facts)


@pytest.mark.parametrize(
    ("other", "best"),
    [
        (standing(2, 4, (2, 12)), 2),  # longer, and its uncommitted entries may be acknowledged
        (standing(2, 4, (2, 4), (3, 5)), 1),  # of a later term, but without a committed entry
        (standing(2, 4, (2, 9), (4, 10)), 2),
        (standing(2, 11, (-1, 11)), 2),  # an observer that has only the state
    ],
)
def test_a_recovery_takes_the_most_recent_log_that_has_all_committed_entries(other, best):
    assert best_standing([standing(1, 9, (2, 9)), other]).node_id == best
