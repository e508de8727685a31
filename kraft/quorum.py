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
"""Handles a request of another node: (node id, payload) -> answer. It runs on the node's loop, in its own task."""


class MetadataQuorum(Protocol):
    """One node's member of the quorum; all calls and callbacks are on the loop that called `start`."""

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader of its term; a stale leader resigns within two seconds."""

    @property
    def is_followed(self) -> bool:
        """Whether this node leads, and a majority has answered it within the minimum election timeout.

        Those voters normally ignore every candidate. Yet this does not prove that no other node leads, because voters
        that take this node for dead elect another leader sooner (S24). Only a `barrier` proves it.
        """

    @property
    def leader_id(self) -> int | None:
        """The last known leader, or None."""

    @property
    def foreign_leader_id(self) -> int | None:
        """The id of a leader that this voter ignores because their logs have different histories (S22), or None."""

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
        """The loop's time at which the link closed, for each node that has lost its link and is or may be dead."""

    @property
    def failure(self) -> BaseException | None:
        """The fatal error of this member, such as a failed disk, or None; after it the node must stop."""

    async def start(self) -> None:
        """Open the files, restore the state machine, listen and connect; raises any error of these steps."""

    async def stop(self) -> None:
        """Close files and links; open proposals end in OutcomeUnknown. Safe to call twice and after a failure."""

    async def propose(self, command: bytes, *, timeout_s: float) -> object:
        """Commit and apply a command, and return the state machine's answer.

        Raises NotLeader if nothing was appended. Raises OutcomeUnknown if the command may be committed: retry with the
        same command id. Raises RefusedError, with nothing appended, if the command is too long (MESSAGE_TOO_LARGE) or
        too many proposals are open (THROTTLING_QUOTA_EXCEEDED).
        """

    async def wait_applied(self, index: int, *, timeout_s: float) -> None:
        """Wait until this node has applied the entry at `index`.

        The calls that the state machine has posted to the node's loop up to that entry have then run too. Raises
        TimeoutError, or OutcomeUnknown if the member stops.
        """

    async def barrier(self, *, timeout_s: float) -> int:
        """Wait until this leader has applied everything that was acknowledged before the call, and return that index.

        Call it before acting as the controller, and before a linearizable read. Raises NotLeader or OutcomeUnknown.
        """

    async def skip(self, count: int, *, timeout_s: float) -> None:
        """Commit `count` empty entries, so that no command gets their indexes.

        The entries are committed in parts of a few thousand, and `timeout_s` applies to each part. Raises NotLeader or
        OutcomeUnknown.
        """

    async def log_voters(self, quorum_id: UUID) -> None:
        """Ask the leader to write the configured voters to the log soon, with `quorum_id` as the quorum's origin.

        The voters can change only once they are in the log. Older releases can't read that entry, so call this when no
        node of an older release is left. Raises NotLeader or OutcomeUnknown.
        """

    async def change_voter(self, node_id: int, *, is_voter: bool, timeout_s: float) -> int:
        """Make a node a voter or an observer, and return the index at which that change is committed.

        Raises NotLeader, OutcomeUnknown, or RefusedError with nothing changed (`VoterChanges.change_voter`). A leader
        that is asked to remove itself resigns and raises NotLeader, so that its successor can remove it.
        """

    async def resign(self) -> bool:
        """Hand the leadership to another voter; False if this node does not lead, or no voter can take over."""

    async def standing(self) -> Standing:
        """Return this node's report on its log, voters and links, for a recovery. Raises OutcomeUnknown."""

    async def whole_log(self) -> WholeLog:
        """Return the applied state and all later commands, committed or not, for a recovery. Raises OutcomeUnknown."""

    async def begin_generation(self, *, index: int, term: int, state: bytes, quorum_id: UUID) -> int:
        """Replace the log by this state, with this node as the only voter, and return the new generation.

        The node must start again afterwards. Raises RefusedError if there is a leader, or OutcomeUnknown.
        """

    def status(self) -> QuorumStatus:
        """Return this member's view of the quorum, without waiting for the quorum's thread.

        The term and the leader are current. The other fields are up to 0.25 s old after a new commit, and up to 0.75 s
        old otherwise.
        """

    def on_role_change(self, callback: Callable[[RoleChange], None]) -> None:
        """Register a callback for every change of term or leader, in order."""

    def on_failure(self, callback: Callable[[BaseException], None]) -> None:
        """Register a callback for a fatal error, called once with `failure`."""

    def watch_for_deaths(self) -> None:
        """Start to look for the sign of death at other nodes (peers/deaths.py), and replace a dead leader at once."""

    def doubt_death(self, node_id: int) -> None:
        """Ignore the signs of death of `node_id` for a while, because another node has seen a false sign (L3)."""

    def on_deaths_change(self, callback: Callable[[frozenset[int]], None]) -> None:
        """Register a callback that gets the ids of the nodes with the sign of death.

        It is called whenever these ids or `unlinked_since_s` change.
        """

    async def request(self, node_id: int, payload: bytes, *, timeout_s: float) -> bytes:
        """Send a request to the handler of a node, which may be this node, and return the answer.

        Raises PeerUnavailable if the node did not start the request, and RefusedError if the payload is too long.
        Raises OutcomeUnknown if no answer came in time, the link was lost, or the handler raised.
        """

    def on_request(self, handler: RequestHandler) -> None:
        """Set the handler for the requests of other nodes. Until it is set, their requests end in PeerUnavailable."""

    def set_peer_endpoint(self, node_id: int, host: str, port: int) -> None:
        """Note the address of the peer listener with which a broker has registered, and keep a link to that broker."""

    def forget_peer(self, node_id: int) -> None:
        """Stop dialing a node that left the cluster, unless it is a voter."""


class RaftQuorum(ThreadedQuorum):
    """A node's `MetadataQuorum`. Raft has its own thread, so Raft and the node's loop can't delay each other."""

    def __init__(self, config: QuorumConfig, state_machine: StateMachine) -> None:
        super().__init__(config, lambda reports: RaftMember(config, state_machine, reports))
