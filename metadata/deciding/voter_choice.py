"""Chooses the voters of a cluster that keeps them by itself, and the next change on the way there. Pure.

The goal is the largest odd number, up to the wanted one, that the nodes allow. The choice is for the most racks, then
the most machines, then for the present voters. A voter that is down keeps its place until it counts as lost.

Invariants (V13): only a running node that has caught up becomes a voter; deaths take no living voter away from three
or fewer; every change brings the voters closer to one choice, so the changes end.
"""

from collections.abc import Collection, Sequence
from enum import Enum
from typing import Final, NamedTuple

from metadata.locations import Location

KEPT_DESPITE_DEATHS: Final = 3


class Fitness(Enum):
    """How fit a node is to vote."""

    SETTLED = "settled"
    """In service for a while, and up to date."""
    FRESH = "fresh"
    """Up to date, but just started: it fills a free place, and takes no other node's."""
    ABSENT = "absent"
    """Down for a short time, or still copying the log."""
    LOST = "lost"
    DRAINED = "drained"


class Candidate(NamedTuple):
    """A voter, or a node that may become one."""

    node_id: int
    is_voter: bool
    fitness: Fitness
    location: Location


class VoterStep(NamedTuple):
    """Make this node a voter, or an observer; `reason` is for the operator."""

    node_id: int
    is_voter: bool
    reason: str


def choose_voters(nodes: Sequence[Candidate], wanted: int, *, leader_id: int) -> set[int]:
    """The voters to have; the present ones if no node can vote."""
    voters = [node for node in nodes if node.is_voter]
    staying = [node for node in voters if node.fitness not in (Fitness.LOST, Fitness.DRAINED)]
    lost = [node for node in voters if node.fitness is Fitness.LOST]
    settled, fresh = (
        [node for node in nodes if not node.is_voter and node.fitness is fitness]
        for fitness in (Fitness.SETTLED, Fitness.FRESH)
    )
    if any(node.fitness is Fitness.ABSENT for node in voters):  # no swap while the quorum has little to spare
        settled, fresh = [], settled + fresh
    able = len(staying) + len(settled) + len(fresh)
    if not able:
        return {node.node_id for node in voters}
    goal = _odd(min(wanted, able))
    dead = [node for node in nodes if not node.is_voter and node.fitness in (Fitness.ABSENT, Fitness.LOST)]
    if min(wanted, able + len(lost) + (len(dead) if len(staying) > 1 else 0)) >= KEPT_DESPITE_DEATHS:
        goal = max(goal, KEPT_DESPITE_DEATHS)
    chosen: list[Candidate] = []
    for group in (staying + settled, fresh, lost):
        _fill(chosen, group, goal, leader_id)
    return {node.node_id for node in chosen}


def next_voter_step(nodes: Sequence[Candidate], chosen: Collection[int], *, leader_id: int) -> VoterStep | None:
    """The next change, or None. A lost voter leaves first, since it counts against every majority; then new voters
    come, and the others leave last, so that the quorum is never smaller than its goal.
    """
    leaving = sorted(
        (node for node in nodes if node.is_voter and node.node_id not in chosen),
        key=lambda node: (node.node_id == leader_id, node.fitness is not Fitness.ABSENT, node.node_id),
    )
    if lost := [node for node in leaving if node.fitness is Fitness.LOST]:
        return VoterStep(lost[0].node_id, is_voter=False, reason="it is lost")
    if joining := sorted(node.node_id for node in nodes if not node.is_voter and node.node_id in chosen):
        return VoterStep(joining[0], is_voter=True, reason=f"the voters are to be {sorted(chosen)}")
    if not leaving:
        return None
    reason = "it is drained" if leaving[0].fitness is Fitness.DRAINED else f"the voters are to be {sorted(chosen)}"
    return VoterStep(leaving[0].node_id, is_voter=False, reason=reason)


def _odd(count: int) -> int:
    return count - 1 + count % 2


def _fill(chosen: list[Candidate], group: Sequence[Candidate], goal: int, leader_id: int) -> None:
    """Add the best of `group`, one after another, until `goal` nodes are chosen."""

    def merit(node: Candidate) -> tuple[bool, bool, bool, bool, bool, int]:
        locations = {one.location for one in chosen}
        return (
            node.fitness is not Fitness.ABSENT,
            node.location.rack not in {location.rack for location in locations},
            node.location not in locations,
            node.is_voter,
            node.node_id == leader_id,
            -node.node_id,
        )

    left = list(group)
    while left and len(chosen) < goal:
        chosen.append(best := max(left, key=merit))
        left.remove(best)
