"""The status of a quorum member, as immutable values that any thread may read."""

from dataclasses import dataclass, field
from uuid import UUID


@dataclass(frozen=True, slots=True)
class RoleChange:
    """This node's term and leader. `leader_id` is None while no leader is known.

    A leader may act as the controller only after a `barrier()`.
    """

    term: int
    leader_id: int | None
    is_leader: bool
    leader_silent_ms: int = field(default=0, compare=False)
    """Time since the last message of the last leader; 0 if unknown."""


@dataclass(frozen=True, slots=True)
class VoterStatus:
    """One voter. `match_index`, `lag` and `silent_ms` are None unless this node leads or is that voter."""

    node_id: int
    host: str
    port: int
    match_index: int | None
    lag: int | None
    silent_ms: int | None
    directory_ok: bool
    directory_id: UUID | None = None


@dataclass(frozen=True, slots=True)
class ObserverStatus:
    """A node without a vote that answers the leader."""

    node_id: int
    match_index: int
    lag: int
    """The committed entries that it lacks."""
    silent_ms: int
    directory_id: UUID
    may_vote: bool


@dataclass(frozen=True, slots=True)
class MemberClaim:
    """A node of another quorum with this cluster id has dialed this node, because that quorum lists it as a member."""

    node_id: int
    """The node that dialed."""
    origin: bytes
    """The origin of its quorum (peers/origins.py)."""
    directory_id: UUID | None = None
    """The directory that its quorum has for this node, if it lists this node as a voter."""


@dataclass(frozen=True, slots=True)
class QuorumStatus:
    """A member's view of the quorum. Its log has the entries `log_start_index` to `log_end_index`, both inclusive."""

    node_id: int
    term: int
    leader_id: int | None
    commit_index: int
    last_applied: int
    log_start_index: int
    log_end_index: int
    snapshot_index: int
    voters: tuple[VoterStatus, ...]
    observers: tuple[ObserverStatus, ...] = ()
    """Known to the leader only, and only once the voters are in the log."""
    are_voters_logged: bool = False
    generation: int = 0
    directory_id: UUID | None = None
    """Of this node's journal."""
    refused_links: tuple[str, ...] = ()
    """Why this node has lately refused links to nodes that claim to be of its cluster."""
    origin: bytes = b""
    """The origin of this quorum (peers/origins.py); empty until the voters are in the log."""
    member_claims: tuple[MemberClaim, ...] = ()
    """The claims of the last few seconds."""

    @property
    def voter_ids(self) -> list[int]:
        return [voter.node_id for voter in self.voters]
