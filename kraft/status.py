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
    """One voter, as this node sees it.

    `match_index`, `lag` and `silent_ms` are None unless this node leads or is that voter. `directory_ok` is False if
    the voter is not known to have its committed directory, without which it counts for no majority.
    """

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
    """An observer that answers the leader, as the leader sees it. An observer keeps the log but has no vote."""

    node_id: int
    match_index: int
    lag: int
    """The number of committed entries that the observer lacks."""
    silent_ms: int
    directory_id: UUID
    may_vote: bool


@dataclass(frozen=True, slots=True)
class MemberClaim:
    """The claim of another quorum with the same cluster id that this node is one of its members (V14).

    A node of that quorum makes the claim in its hello when it dials this node.
    """

    node_id: int
    """The node that dialed."""
    origin: bytes
    """The origin of the claiming quorum (peers/origins.py)."""
    directory_id: UUID | None = None
    """The directory id that the claiming quorum has for this node, if it lists this node as a voter."""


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
    """The observers that answer the leader. Only the leader knows them, and only once the voters are in the log."""
    are_voters_logged: bool = False
    generation: int = 0
    directory_id: UUID | None = None
    """The directory id in this node's journal."""
    refused_links: tuple[str, ...] = ()
    """Why this node has lately refused links to nodes that claim to be of its cluster."""
    origin: bytes = b""
    """The origin of this quorum (peers/origins.py); empty until the voters are in the log."""
    member_claims: tuple[MemberClaim, ...] = ()
    """The claims of the last few seconds in which other quorums have said that this node is their member."""
    repaired_file: str | None = None
    """The name of a damaged file of the metadata directory that this node has written again within the last day."""
    repair_failure: str | None = None
    """The name of a damaged file that this node can't write again, with the reason in parentheses."""

    @property
    def voter_ids(self) -> list[int]:
        return [voter.node_id for voter in self.voters]
