"""The public interface of the metadata quorum, for asyncio code on the node's loop.

`MetadataQuorum` is the interface, and `RaftQuorum` its implementation for every node: a voter, or an observer that
keeps the log without a vote.

When `propose` returns, the command is on the disks of a majority and applied on this node. After `NotLeader` nothing
was appended. After `OutcomeUnknown` the command may be committed. A leader may act as the controller only after a
`barrier()`.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol
from uuid import UUID

from kraft.generations import Standing, WholeLog
from kraft.quorum_config import QuorumConfig, StateMachine
from kraft.raft_member import RaftMember
from kraft.status import QuorumStatus, RoleChange, VoterStatus
from kraft.threaded_quorum import ThreadedQuorum

__all__ = ["MetadataQuorum", "QuorumStatus", "RaftQuorum", "RequestHandler", "RoleChange", "VoterStatus"]

RequestHandler = Callable[[int, bytes], Awaitable[bytes]]
"""Handles a request of another node: (node id, payload) -> payload. Runs on the node's loop, in its own task."""


class MetadataQuorum(Protocol):
    """One node's member of the quorum; all calls and callbacks are on the loop that called `start`."""

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader of its term; a stale leader resigns within two seconds."""

    @property
    def is_followed(self) -> bool:
        """Whether this node leads and a majority had contact with it within the minimum election timeout, so that they
        ignore every candidate.

        This is no proof: voters that take this node for dead elect another one sooner (S24). A `barrier` is one.
        """

    @property
    def leader_id(self) -> int | None:
        """The last known leader, or None."""

    @property
    def foreign_leader_id(self) -> int | None:
        """A leader that this voter does not follow, since its log is of another history (S22); else None."""

    @property
    def term(self) -> int:
        """The Raft term, which never decreases."""

    @property
    def last_applied(self) -> int:
        """The index of the last entry that this node has applied."""

    @property
    def connected_ids(self) -> frozenset[int]:
        """The nodes with an established peer link."""

    @property
    def unlinked_since_s(self) -> Mapping[int, float]:
        """The nodes that are dead or may be, with the loop's time at which their link was closed."""

    @property
    def failure(self) -> BaseException | None:
        """The fatal error of this member, such as a failed disk, or None; after it the node must stop."""

    async def start(self) -> None:
        """Open the files, restore the state machine, listen and connect; raises any error of these steps."""

    async def stop(self) -> None:
        """Close files and links; open proposals end in OutcomeUnknown. Safe to call twice and after a failure."""

    async def propose(self, command: bytes, *, timeout_s: float) -> object:
        """Commit and apply a command, and return the state machine's answer.

        Raises NotLeader (nothing was appended), OutcomeUnknown (the command may be committed: retry with the same
        command id), or RefusedError (MESSAGE_TOO_LARGE, or THROTTLING_QUOTA_EXCEEDED with too many open; nothing was
        appended).
        """

    async def wait_applied(self, index: int, *, timeout_s: float) -> None:
        """Return when this node has applied `index`, and the loop has run what the state machine posted until then.

        Raises TimeoutError, or OutcomeUnknown if the member stops.
        """

    async def barrier(self, *, timeout_s: float) -> int:
        """Return when this leader has applied everything that was acknowledged before the call, with that index.

        Call it before acting as the controller, and before a linearizable read. Raises NotLeader or OutcomeUnknown.
        """

    async def skip(self, count: int, *, timeout_s: float) -> None:
        """Commit `count` empty entries, so that no command gets their indexes; `timeout_s` is for each few thousand.

        Raises NotLeader or OutcomeUnknown.
        """

    async def log_voters(self, quorum_id: UUID) -> None:
        """Have the configured voters written to the log soon, with this origin; raises NotLeader, OutcomeUnknown.

        Only then can they change. Call it when no node of an older release is left.
        """

    async def change_voter(self, node_id: int, *, is_voter: bool, timeout_s: float) -> int:
        """Make a node a voter or an observer, and return the index at which that is committed.

        Raises NotLeader, also after a leader has resigned so that its successor can remove it; OutcomeUnknown; or
        RefusedError with nothing changed (`VoterChanges.change_voter`).
        """

    async def resign(self) -> bool:
        """Hand the leadership to another voter; False if this node does not lead, or no voter can take over."""

    async def standing(self) -> Standing:
        """What this node has of the log, for a recovery; raises OutcomeUnknown."""

    async def whole_log(self) -> WholeLog:
        """The state and all later commands, committed or not, for a recovery; raises OutcomeUnknown."""

    async def begin_generation(self, *, index: int, term: int, state: bytes, quorum_id: UUID) -> int:
        """Replace the log by this state, with this node as the only voter, and return the new generation.

        The node must start again afterwards. Raises RefusedError if there is a leader, or OutcomeUnknown.
        """

    def status(self) -> QuorumStatus:
        """The member's status. Term and leader are current; the rest is up to 0.25 s behind a change, else 0.75 s."""

    def on_role_change(self, callback: Callable[[RoleChange], None]) -> None:
        """Register a callback for every change of term or leader, in order."""

    def on_failure(self, callback: Callable[[BaseException], None]) -> None:
        """Register a callback for a fatal error, called once with `failure`."""

    def watch_for_deaths(self) -> None:
        """Look for the sign of death from now on (peers/deaths.py), and replace a leader that has it at once."""

    def doubt_death(self, node_id: int) -> None:
        """Ignore the signs of a node for a while, because one has misled another node."""

    def on_deaths_change(self, callback: Callable[[frozenset[int]], None]) -> None:
        """Register a callback that gets the nodes with the sign of death, when they or `unlinked_since_s` change."""

    async def request(self, node_id: int, payload: bytes, *, timeout_s: float) -> bytes:
        """Send a request to the handler of a node, which may be this one, and return its answer.

        Raises PeerUnavailable (the node did not start it), OutcomeUnknown (no answer in time, the link was lost, or the
        handler raised), or RefusedError (the payload is too long).
        """

    def on_request(self, handler: RequestHandler) -> None:
        """Set the handler of other nodes' requests; without one they end in PeerUnavailable."""

    def set_peer_endpoint(self, node_id: int, host: str, port: int) -> None:
        """Set the peer address under which a node is registered."""

    def forget_peer(self, node_id: int) -> None:
        """Stop dialing a node that left the cluster, unless it is a voter."""


class RaftQuorum(ThreadedQuorum):
    """A member on its own thread so that it and the node's loop do not delay each other."""

    def __init__(self, config: QuorumConfig, state_machine: StateMachine) -> None:
        super().__init__(config, lambda reports: RaftMember(config, state_machine, reports))
