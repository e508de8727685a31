"""Chooses the voters of a cluster that maintains them by itself, and the next change toward that choice (pure).

The goal is the largest odd number of voters that the nodes allow, up to the wanted number. The choice prefers more
racks, then more machines, and then the present voters. A voter that is down stays a voter until it counts as lost.

Invariants (V13): Only a running node that has caught up becomes a voter. In a quorum of three or fewer, no running
voter loses its vote because other nodes have died. Every change brings the voters closer to one choice, so the changes
come to an end.
"""

from collections.abc import Collection, Sequence
from enum import Enum
from typing import Final, NamedTuple

from metadata.locations import Location

KEPT_DESPITE_DEATHS: Final = 3


class Fitness(Enum):
    """How fit a node is to vote."""

    SETTLED = "settled"
    """The node has been in service for a while, and its copy of the quorum's log is up to date."""
    FRESH = "fresh"
    """The node is up to date, but has just started. It may fill a vacancy, or replace a lost or drained voter."""
    ABSENT = "absent"
    """The node has been down for a short time, or is still copying the quorum's log."""
    LOST = "lost"
    DRAINED = "drained"


class Candidate(NamedTuple):
    """A voter, or a node that may become one."""

    node_id: int
    is_voter: bool
    fitness: Fitness
    location: Location


class VoterStep(NamedTuple):
    """One change of the voters: the node becomes a voter, or an observer. `reason` is for the operator."""

    node_id: int
    is_voter: bool
    reason: str


def choose_voters(nodes: Sequence[Candidate], wanted: int, *, leader_id: int) -> set[int]:
    """Return the ids of the nodes that should be the voters, or the present voters if no node is fit to vote."""
    voters = [node for node in nodes if node.is_voter]
    staying = [node for node in voters if node.fitness not in (Fitness.LOST, Fitness.DRAINED)]
    lost = [node for node in voters if node.fitness is Fitness.LOST]
    settled, fresh = (
        [node for node in nodes if not node.is_voter and node.fitness is fitness]
        for fitness in (Fitness.SETTLED, Fitness.FRESH)
    )
    if any(node.fitness is Fitness.ABSENT for node in voters):  # no swap while the quorum has little to spare
        fresh = settled + fresh
        settled = []
    able = len(staying) + len(settled) + len(fresh)
    if not able:
        return {node.node_id for node in voters}
    goal = _odd(min(wanted, able))
    # Dead nodes still count toward three voters, so that their death takes no vote from a running voter (V13). Dead
    # observers do not count for a sole voter, which must not get a second voter without a third.
    dead = [node for node in nodes if not node.is_voter and node.fitness in (Fitness.ABSENT, Fitness.LOST)]
    if min(wanted, able + len(lost) + (len(dead) if len(staying) > 1 else 0)) >= KEPT_DESPITE_DEATHS:
        goal = max(goal, KEPT_DESPITE_DEATHS)
    chosen: list[Candidate] = []
    for group in (staying + settled, fresh, lost):
        _fill(chosen, group, goal, leader_id)
    return {node.node_id for node in chosen}


def next_voter_step(nodes: Sequence[Candidate], chosen: Collection[int], *, leader_id: int) -> VoterStep | None:
    """Return the next change that brings the voters closer to `chosen`, or None if they are there.

    A lost voter leaves first, because it counts against every majority. Then the new voters join. The other voters
    leave last, so that their leaving never makes the quorum smaller than its goal.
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
    """Return the largest odd number that is at most `count`."""
    return count - 1 + count % 2


def _fill(chosen: list[Candidate], group: Sequence[Candidate], goal: int, leader_id: int) -> None:
    """Append the best nodes of `group` to `chosen`, one after another, until `chosen` has `goal` nodes."""

    def merit(node: Candidate) -> tuple[bool, bool, bool, bool, bool, int]:
        locations = {voter.location for voter in chosen}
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
