"""Decides the next step of a damaged replica (pure, S18). `repairs.py` collects the facts, and takes the step.

A log has *inner gaps* if it knows exactly which offsets it lacks. Any other damage has *stopped* it
(`logstore/log/damage.py`). Invariants:

- S3: a replica is emptied only after the controller has stopped counting on it.
- S18: a replica with records is emptied only after its leader has read its own log and found no gap. No step gives a
  record up, because only an operator may do that (`accepted_losses.py`).
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Literal

Role = Literal["leader", "follower", "leaderless", "unassigned"]


class Step(Enum):
    """What a damaged replica does next."""

    REPORT = auto()
    """Stop fetching, and have the controller take the replica out of the in-sync and eligible replicas."""
    COPY = auto()
    """Empty the log, and copy the leader's."""
    PAUSE = auto()
    """Do nothing, until a request to the controller or a change of the metadata has ended this state."""
    PATCH = auto()
    """Ask the other replicas for the batches of a gap, and write them in place."""
    HAND_OVER = auto()
    """Let an intact in-sync follower lead."""
    REFILL = auto()
    """Write a gap's segment again, with batches of other replicas that do not fit in place."""
    CHECK_LEADER = auto()
    """Ask the leader whether its whole log is intact, which allows a copy."""
    WAIT_FOR_NODE = auto()
    """Retry later, because a replica that has not responded may have the only intact batches."""
    LOST = auto()
    """Retry later, but expect that only an operator ends the damage."""


class Phase(Enum):
    """How far a change has come that takes the replica out of its role."""

    NONE = auto()
    LEAVING = auto()
    """The leader is intact, and the controller is being asked to do without this follower."""
    CLEARED = auto()
    """The leader is intact, and the controller does without this follower."""
    TRUNCATING = auto()
    """An operator gives up the end of this leader's log, and the controller is being asked to note that loss (G4)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """All that the next step depends on. The defaults describe a follower whose gap no replica can repair."""

    role: Role = "follower"
    phase: Phase = Phase.NONE
    is_sole: bool = False
    """Whether the partition has no other replica."""
    is_last: bool = False
    """Whether no other replica is in sync or eligible."""
    is_stopped: bool = False
    is_reported: bool = False
    """Whether the controller has processed the step `REPORT`, and does not count on the replica as a follower."""
    is_worthless: bool = False
    """Whether the log can't help any other replica, because it is empty or must be set aside as a whole (S25)."""
    has_untried_gap: bool = False
    has_successor: bool = False
    """Whether another in-sync replica is intact, as far as the last attempt has shown."""
    has_holder: bool = False
    """Whether another replica has any version of a gap's offsets."""
    has_exact_donor: bool = False
    """Whether another replica has some of a gap's very batches. In a compacted log it may have another version."""
    has_silent_replica: bool = False

    @property
    def keeps_role(self) -> bool:
        """Whether the replica leads or follows in spite of its damage, while its readers wait at the gaps."""
        return self.role != "unassigned" and not self.is_stopped


def next_step(facts: Facts) -> Step:
    """Return the step of the first row that applies. The numbered rows are the repair's table."""
    leads = facts.role == "leader"
    follows = facts.role == "follower"
    must_leave = not facts.keeps_role and not facts.is_sole

    # 1. The replica is no longer assigned to this broker.
    if facts.role == "unassigned":
        return Step.PAUSE
    # 2. It can't keep its role, has other replicas, and is not reported yet.
    if must_leave and not facts.is_reported:
        return Step.REPORT
    # 3. It is cleared for a copy.
    if facts.phase is Phase.CLEARED:
        return Step.COPY
    # 4. It is in any other phase.
    if facts.phase is not Phase.NONE:
        return Step.PAUSE
    # 5. It is reported and does not lead, and its log is worthless.
    if must_leave and not leads and facts.is_worthless:
        return Step.COPY
    # 6. It has a gap that this attempt has not tried.
    if facts.has_untried_gap:
        return Step.PATCH
    # 7. It leads, and has an intact in-sync follower.
    if leads and facts.has_successor:
        return Step.HAND_OVER
    # 8. It leads, is not stopped, and has a gap of which another replica has the very batches.
    if leads and facts.keeps_role and facts.has_exact_donor:
        return Step.REFILL
    # 9. It follows, and is stopped or has a gap of which another replica has a version.
    if follows and (facts.is_stopped or facts.has_holder):
        return Step.CHECK_LEADER
    # 10. It has a gap about which another replica has not responded.
    if facts.has_silent_replica:
        return Step.WAIT_FOR_NODE
    # 11. No other row applies.
    return Step.LOST


def following(facts: Facts) -> Literal["follow", "wait", "copy"]:
    """Return what the reconciler does with a damaged replica whose partition has another leader."""
    if next_step(facts) is Step.COPY:
        return "copy"
    if facts.keeps_role and facts.phase is Phase.NONE:
        return "follow"
    return "wait"


def verify(facts: Facts) -> None:
    """Assert that the facts do not contradict each other."""
    assert not (facts.is_sole and (facts.is_reported or facts.has_successor)), facts
    assert not (facts.is_last and facts.has_successor), facts
    assert facts.has_holder or not facts.has_exact_donor, facts
