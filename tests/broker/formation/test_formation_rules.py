"""All interleavings of three voters that start, crash and lose their disks: no cluster replaces one with data (S16).

The search calls the real rules. The rest is a model of the quorum: a majority of formatted voters that know each
other's directory elects the one with the longest log, which writes an entry to all that are present.
"""

from functools import cache
from itertools import combinations
from typing import NamedTuple
from uuid import UUID

import pytest

from broker.formation.formation_rules import LOST_METADATA, Format, Join, Offer, next_step, reasons_to_wait, unformatted

VOTERS = frozenset({1, 2, 3})
PAIRS = tuple(combinations(sorted(VOTERS), 2))
DISKS_LOST = 2


def directory(voter, disk, use=0):
    """The id of a voter's disk; `use` 1: the one that it makes when it joins."""
    return UUID(int=voter << 8 | disk << 4 | use, version=4)


class Voter(NamedTuple):
    disk: int = 0
    """How many were lost before."""
    known: tuple = ()
    """The directories in the file or, once formatted, in the log."""
    formatted_as: UUID | None = None
    length: int = 0
    """Of the log."""


class State(NamedTuple):
    voters: tuple
    links: tuple
    """For each pair None, or both hellos, which can be older than what the voters have done since."""


@cache
def decide(number, known, hellos):
    return next_step(number, VOTERS, dict(known), dict(hellos))


def listed(directories):
    return tuple(sorted(directories.items()))


def fresh(number, disk):
    return Voter(disk, ((number, directory(number, disk)),))


def hello(number, voter):
    return voter.formatted_as or unformatted(dict(voter.known)[number])


def hellos_to(number, links):
    pairs = [(pair, hellos) for pair, hellos in zip(PAIRS, links, strict=True) if hellos and number in pair]
    return tuple((pair[pair[0] == number], hellos[pair[0] == number]) for pair, hellos in pairs)


def replaced(state, number, voter, *, keeps_links=False):
    voters = tuple(voter if other == number else state.voters[other - 1] for other in (1, 2, 3))
    links = tuple(
        None if number in pair and not keeps_links else link for pair, link in zip(PAIRS, state.links, strict=True)
    )
    return state._replace(voters=voters, links=links)


def formation_steps(state, number):
    """What the rules have an unformatted voter do, also if a crash interrupts it."""
    voter = state.voters[number - 1]
    step = decide(number, voter.known, hellos_to(number, state.links))
    if isinstance(step, Offer):
        known = listed(step.directories)
        state = replaced(state, number, voter._replace(known=known), keeps_links=True)
        yield state
        for receiver in step.receivers:
            other = state.voters[receiver - 1]
            if other.formatted_as is None and dict(other.known)[receiver] == step.directories[receiver]:
                yield replaced(state, receiver, other._replace(known=known), keeps_links=True)
    elif isinstance(step, Format):
        formatted = voter._replace(formatted_as=step.directories[number])
        yield replaced(state, number, formatted)
        yield replaced(state, number, formatted, keeps_links=True)  # the others don't see it yet
    elif isinstance(step, Join):
        yield replaced(state, number, Voter(voter.disk, (), directory(number, voter.disk, use=1)))


def elections(state):
    """Each leader that a majority can elect, and what it writes."""
    for present in (*PAIRS, (1, 2, 3)):
        for leader in present:
            at = state.voters[leader - 1]
            committed = dict(at.known)
            if at.formatted_as is None or committed.get(leader) != at.formatted_as:
                continue
            votes = [
                number
                for number in present
                if (voter := state.voters[number - 1]).formatted_as is not None
                and dict(voter.known).get(number) == voter.formatted_as == committed.get(number)
                and dict(voter.known).get(leader) == at.formatted_as
                and voter.length <= at.length
            ]
            if len(votes) >= 2:
                yield present, leader


def written(state, present, leader):
    at = state.voters[leader - 1]
    ids = {number: state.voters[number - 1].formatted_as for number in present}
    known = listed(dict(at.known) | {number: one for number, one in ids.items() if one is not None})
    length = at.length + (known != at.known or at.length == 0)
    for number, one in ids.items():
        if one is not None:
            voter = state.voters[number - 1]._replace(known=known, length=length)
            state = replaced(state, number, voter, keeps_links=True)
    return state


def next_states(state):
    for number, voter in enumerate(state.voters, start=1):
        if voter.formatted_as is None:
            yield from formation_steps(state, number)
        is_list_stored = number == 1 or voter.formatted_as is not None
        yield replaced(state, number, voter if is_list_stored else fresh(number, voter.disk))  # it restarts
        if sum(one.disk for one in state.voters) < DISKS_LOST:
            yield replaced(state, number, fresh(number, voter.disk + 1))
    for at, pair in enumerate(PAIRS):
        if state.links[at] is None:
            hellos = tuple(hello(number, state.voters[number - 1]) for number in pair)
            yield state._replace(links=(*state.links[:at], hellos, *state.links[at + 1 :]))
    for present, leader in elections(state):
        longest = max(voter.length for voter in state.voters)
        assert longest == state.voters[leader - 1].length, f"node {leader} leads without committed entries: {state}"
        yield written(state, present, leader)


@pytest.mark.ci
def test_no_interleaving_replaces_a_cluster_that_has_data():
    start = State(tuple(fresh(number, 0) for number in (1, 2, 3)), (None, None, None))
    seen, waiting = {start}, [start]
    while waiting:
        for state in next_states(waiting.pop()):
            if state not in seen:
                seen.add(state)
                waiting.append(state)
    assert any(all(voter.length for voter in state.voters) for state in seen), "a cluster forms at all"


def test_a_voter_with_records_but_without_metadata_takes_part_in_no_new_cluster():
    own = {number: directory(number, 0) for number in VOTERS}
    fresh_hellos = {number: unformatted(one) for number, one in own.items()}
    assert next_step(1, VOTERS, {1: own[1]}, {2: LOST_METADATA, 3: fresh_hellos[3]}) is None
    assert next_step(1, VOTERS, {}, {2: fresh_hellos[2], 3: fresh_hellos[3]}) is None
    assert next_step(1, VOTERS, {}, {2: own[2], 3: own[3]}) == Join()


def test_an_operator_learns_what_a_voter_waits_for():
    known = {1: directory(1, 0)}
    assert reasons_to_wait(frozenset({2, 3}), known, {2: directory(2, 0)}) == [
        "voter 3 is not connected",
        "voter 2 has data of a cluster",
    ]
    assert "this node has records, but no metadata" in reasons_to_wait(frozenset({2}), {}, {2: LOST_METADATA})[0]
